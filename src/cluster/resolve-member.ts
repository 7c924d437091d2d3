import type { Member } from './member-list.ts'

/** So much of an id is shown in tables, and is enough to name its node. */
export const ID_LETTERS = 8

/** The nodes that an operator means by an id, a name, or the beginning of an id: the first of these that anybody has. */
export function membersNamed(members: readonly Member[], text: string): readonly Member[] {
  const byId = members.filter(({ id }) => id === text)
  if (byId.length > 0) return byId
  const byName = members.filter(({ name }) => name === text)
  if (byName.length > 0 || text.length < ID_LETTERS) return byName
  return members.filter(({ id }) => id.startsWith(text))
}
