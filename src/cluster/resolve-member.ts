/** Length of the id prefix that tables show. It is also the shortest prefix accepted as a reference to a node. */
export const ID_PREFIX_LENGTH = 8

/** Finds the members that an operator's argument refers to. Tries the full id, then the name, then an id prefix. */
export function resolveMembers<Node extends { id: string; name: string }>(
  members: readonly Node[],
  text: string,
): readonly Node[] {
  const byId = members.filter(({ id }) => id === text)
  if (byId.length > 0) return byId
  const byName = members.filter(({ name }) => name === text)
  if (byName.length > 0 || text.length < ID_PREFIX_LENGTH) return byName
  return members.filter(({ id }) => id.startsWith(text))
}
