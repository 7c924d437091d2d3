/** Siblings are topics that differ in exactly one level, whichever it is. */

/** Only this many levels, counted from the last, are searched for siblings. */
const LEVELS_MAX = 12

/** Returns the indexes of the levels to search, the last level first. */
export function searchedLevels(topic: string): number[] {
  return [...topic.split('/').keys()].reverse().slice(0, LEVELS_MAX)
}

export function withLevel(topic: string, at: number, name: string): string {
  return topic.split('/').with(at, name).join('/')
}

/** Returns the index of the level in which a sibling differs, or -1 if the topics are not siblings. */
export function differingLevel(topic: string, other: string): number {
  const [a, b] = [topic.split('/'), other.split('/')]
  const at = a.findIndex((name, i) => name !== b[i])
  return a.length === b.length && at === a.findLastIndex((name, i) => name !== b[i]) ? at : -1
}

/** True for a sibling whose differing level contains the text. A text with a slash is matched with the whole topic. */
export function isWanted(topic: string, other: string, text: string): boolean {
  const level = other.split('/')[differingLevel(topic, other)]
  return level !== undefined && (text.includes('/') ? other : level).toLowerCase().includes(text.toLowerCase())
}

/** Names each topic without the leading and trailing levels that all of them share. */
export function shortNames(topics: readonly string[]): string[] {
  const split = topics.map((topic) => topic.split('/'))
  const shortest = Math.min(...split.map(({ length }) => length))
  const isShared = (at: number) => split.every((levels) => levels.at(at) === split[0]!.at(at))
  let [head, tail] = [0, 0]
  while (head < shortest - 1 && isShared(head)) head++
  while (head + tail < shortest - 1 && isShared(-1 - tail)) tail++
  return split.map((levels, i) => levels.slice(head, levels.length - tail).join('/') || topics[i]!)
}

/** Proposes a stream that records a topic together with its siblings. */
export function proposeStream(topic: string): { name: string; filter: string } {
  const [first = '', ...rest] = topic.split('/')
  const name = first.replaceAll(/[^\w-]/g, '').slice(0, 32) || 'history'
  return { name, filter: rest.length === 0 || /^(\$|$)/.test(first) ? topic : `${first}/#` }
}
