/** What the ranges of each key space store, in words for an operator. */
export const KEY_SPACE_CONTENTS: Readonly<Record<string, string>> = {
  cluster: 'settings',
  dist: 'routes',
  inbox: 'sessions and queues',
  retain: 'retained messages',
  delayed: 'delayed messages',
  stream: 'streams',
}

/** Lists what these ranges store. A range's id begins with the name of its key space, as in `inbox-1`. */
export function contentsOf(ranges: readonly string[]): string {
  const contents = ranges.map((id) => KEY_SPACE_CONTENTS[id.split('-')[0]!] ?? id)
  return [...new Set(contents)].join(', ')
}
