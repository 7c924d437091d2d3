/**
 * Keeps a shared pool fair: when it is full and `requester` wants to add an item, the owner with the most items must
 * give one up. Returns that owner. Returns null if no owner has at least two more items than `requester`, because an
 * eviction would then not make the pool fairer.
 * @param owners the owner of each item in the pool
 */
export function chooseOwnerToEvict<Owner>(owners: Iterable<Owner>, requester: Owner): Owner | null {
  const counts = new Map<Owner, number>()
  for (const owner of owners) counts.set(owner, (counts.get(owner) ?? 0) + 1)
  let largest: Owner | null = null
  let count = (counts.get(requester) ?? 0) + 1
  for (const [owner, ownerCount] of counts) {
    if (ownerCount <= count) continue
    largest = owner
    count = ownerCount
  }
  return largest
}
