/**
 * Chooses the owner that loses an item when a pool shared by several owners is full and `requester` wants to add one.
 * It is the owner with the most items, so that no owner can crowd out the others. Returns null if that owner would end
 * up with fewer items than `requester`.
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
