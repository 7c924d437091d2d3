/** Maximum number of tags per node. Traffic rules select nodes by their tags. */
export const TAGS_MAX = 16
const TAG = /^[\w.:/-]{1,64}$/
const ZONE = 'zone='

/** True if the text is valid as a node's tag. */
export function isTag(text: string): boolean {
  return TAG.test(text)
}

/**
 * A traffic rule selects nodes by tag. Returns true if the text is a valid selector: either a plain tag or `zone=NAME`.
 */
export function isRuleTag(text: string): boolean {
  return isTag(text.startsWith(ZONE) ? text.slice(ZONE.length) : text)
}

/** Returns all tags that select a node: its own tags, and `zone=NAME` if it has a zone. */
export function tagsOf({ zone, tags }: { zone: string | null; tags: readonly string[] }): string[] {
  return [...(zone === null ? [] : [ZONE + zone]), ...tags]
}
