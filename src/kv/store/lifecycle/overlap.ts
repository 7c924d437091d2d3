import { compareBytes, FIRST_KEY, overlaps, within } from '../../engine/bytes.ts'
import type { Bounds } from '../../engine/engine.ts'
import type { RangeDescriptor } from '../../range/coprocessor.ts'
import type { Absorption } from '../replica/raft-schema.ts'

/**
 * A replica that has been initialized with its range's data. `latest` is the range descriptor as of the last applied
 * log entry, and may be newer than the descriptor on disk.
 */
interface InitializedReplica {
  readonly range: { readonly latest: RangeDescriptor }
}

/**
 * Returns this node's obsolete replicas: those whose ranges were merged into the range `by`.
 *
 * To apply a merge, the left range's replica needs the right range's data. A right replica is therefore not returned
 * while its local left neighbour may still need it, unless that neighbour is listed in `replaced`.
 *
 * A merge is detected from the range descriptors alone. A range never changes its start key, and each split or merge
 * increases the version of the ranges involved. So a range no longer exists if another range with a higher version
 * covers its start key.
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
  const gone = [...absorbed, ...replaced]
  return absorbed.filter(({ range }) => !isNeeded(all, range.latest, proof, gone))
}

/**
 * Whether the local replica of a range that was merged into its left neighbour must still be kept. It must be kept
 * until the neighbour's local replica has applied the merge, which needs its data. `start` is the first key of the
 * merged-away range. Neighbours listed in `gone` are ignored.
 */
export function isNeeded(
  replicas: Iterable<InitializedReplica>,
  { start }: Bounds,
  { into, version }: Absorption,
  gone: readonly unknown[],
): boolean {
  for (const left of replicas) {
    const { id, end, epoch } = left.range.latest
    const isLeft = id === into || (end !== undefined && start !== undefined && compareBytes(end, start) === 0)
    if (isLeft && !gone.includes(left) && epoch.version < version) return true
  }
  return false
}

/**
 * True if the range descriptor `by` is too old to initialize a replica from. That is the case if the range has since
 * been split, and this store already has an uninitialized replica of the split-off range. A replica that started from
 * `by` would replay the split. That would recreate the split-off replica and erase any Raft vote that it has cast.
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
