/** What traffic rules choose nodes by. */
export const TAGS_MAX = 16
const TAG = /^[\w.:/-]{1,64}$/
const ZONE = 'zone='

/** A node's own. */
export function isTag(text: string): boolean {
  return TAG.test(text)
}

/** A rule may also name a zone. */
export function isRuleTag(text: string): boolean {
  return isTag(text.startsWith(ZONE) ? text.slice(ZONE.length) : text)
}

/** All that a node is found by: its zone is a tag as well. */
export function tagsOf({ zone, tags }: { zone: string | null; tags: readonly string[] }): string[] {
  return [...(zone === null ? [] : [ZONE + zone]), ...tags]
}
