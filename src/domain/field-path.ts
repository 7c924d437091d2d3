/** The names by which connectors and stream queries select a part of a message, such as `payload.a[0]` or `topic[1]`. */

/** One step of a path into JSON: `.name`, `[0]`, `["any name"]` or, as in rules, `['any name']`. */
const STEP = /\.([^.[\]\s]+)|\[(0|[1-9]\d*)\]|\["([^"]*)"\]|\['([^']*)'\]/gy

/**
 * Returns the keys of a path that begins with `root`, or null if the text is no such path. An index is a key too.
 * @param allowsSingleQuotes false for a path that is stored, because earlier releases could not read it otherwise
 */
export function parseFieldPath(text: string, root: string, allowsSingleQuotes = false): string[] | null {
  const steps = [...text.slice(root.length).matchAll(STEP)]
  if (root + steps.map(([step]) => step).join('') !== text) return null
  if (!allowsSingleQuotes && steps.some(([step]) => step.startsWith("['"))) return null
  return steps.map(([, name, index, quoted, singleQuoted]) => (name ?? index ?? quoted ?? singleQuoted)!)
}

/** Returns N of `topic[N]`, or null for any other text. */
export function parseTopicLevel(text: string): number | null {
  const level = /^topic\[(\d{1,3})\]$/.exec(text)?.[1]
  return level === undefined ? null : Number(level)
}

/** Returns NAME of `userProperty[NAME]`, or null for any other text. */
export function parseUserProperty(text: string): string | null {
  return /^userProperty\[(.+)\]$/.exec(text)?.[1] ?? null
}
