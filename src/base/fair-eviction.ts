/**
 * Chooses which owner must give up an item when `requester` adds one to a full shared pool. The owner with the most
 * items is chosen, so that no owner can crowd out the others. Returns null if the eviction would leave that owner with
 * fewer items than `requester`.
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
