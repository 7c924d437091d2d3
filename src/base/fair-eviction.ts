/**
 * Who gives something up where a bound on all together is reached: the owner that has most, so that none can keep the
 * others out. Null where that is nobody but `newcomer`, or who would then have fewer than it.
 * @param owners one entry for each thing, by its owner
 */
export function whoHasMost<Owner>(owners: Iterable<Owner>, newcomer: Owner): Owner | null {
  const counts = new Map<Owner, number>()
  for (const owner of owners) counts.set(owner, (counts.get(owner) ?? 0) + 1)
  let most: Owner | null = null
  let count = (counts.get(newcomer) ?? 0) + 1
  for (const [owner, its] of counts) {
    if (its <= count) continue
    most = owner
    count = its
  }
  return most
}
