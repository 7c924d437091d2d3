import { compareBytes, FIRST_KEY, overlaps, within } from '../../engine/bytes.ts'
import type { Bounds } from '../../engine/engine.ts'
import type { RangeDescriptor } from '../../range/coprocessor.ts'
import type { Absorption } from '../replica/raft-schema.ts'

/**
 * A replica that has been initialized with its range's data. `latest` is the range descriptor as of the last applied
 * log entry, and may be newer than `descriptor`, which is on disk.
 */
interface InitializedReplica {
  readonly range: { readonly latest: RangeDescriptor; readonly descriptor: RangeDescriptor }
}

/**
 * Returns the local replicas that can be deleted because their ranges were merged into the range `by`. A replica is
 * kept while its left neighbour on this node still needs its data to apply the merge. Neighbours in `replaced` are
 * ignored.
 *
 * A range counts as merged if a range with a higher version covers its start key. This works because start keys never
 * change, and every split or merge increases the version.
 */
export function absorbedBy<Local extends InitializedReplica>(
  replicas: Iterable<Local>,
  by: RangeDescriptor,
  replaced: readonly unknown[],
): Local[] {
  const all = [...replicas]
  const absorbed = all.filter(({ range: { latest } }) => {
    const isLater = latest.id !== by.id && latest.epoch.version < by.epoch.version
    return isLater && within(latest.start ?? FIRST_KEY, by)
  })
  const proof = { into: by.id, version: by.epoch.version }
  // A replica that is kept still applies its log, so it may need its own right neighbour in turn.
  for (let deleted = absorbed; ;) {
    const gone = [...deleted, ...replaced]
    const unneeded = deleted.filter(({ range }) => !isNeeded(all, range.latest, proof, gone))
    if (unneeded.length === deleted.length) return deleted
    deleted = unneeded
  }
}

/**
 * True if the replica of a merged-away range must be kept, because its left neighbour on this node needs the data to
 * apply the merge.
 * @param start the first key of the merged-away range
 * @param gone neighbouring replicas to ignore
 */
export function isNeeded(
  replicas: Iterable<InitializedReplica>,
  { start }: Bounds,
  { into, version }: Absorption,
  gone: readonly unknown[],
): boolean {
  for (const left of replicas) {
    const { id, end, epoch } = left.range.latest
    // The new range of a split has no replica until the split is written, and it may be the left neighbour.
    if (epoch.version !== left.range.descriptor.epoch.version && !gone.includes(left)) return true
    const isLeft = id === into || (end !== undefined && start !== undefined && compareBytes(end, start) === 0)
    if (isLeft && !gone.includes(left) && epoch.version < version) return true
  }
  return false
}

/**
 * True if the range descriptor `by` predates a split, and this node already has an empty replica of the range that was
 * split off. Initializing from `by` is then unsafe: replaying the split would recreate that replica and erase its Raft
 * vote.
 */
export function isOutgrown(
  by: RangeDescriptor,
  uninitialized: Iterable<{ readonly descriptor: RangeDescriptor }>,
): boolean {
  for (const { descriptor } of uninitialized) {
    const isLater = descriptor.id !== by.id && descriptor.epoch.version > by.epoch.version
    if (isLater && overlaps(descriptor, by)) return true
  }
  return false
}
