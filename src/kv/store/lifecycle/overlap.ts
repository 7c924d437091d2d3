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
 * Returns the local replicas that can be deleted because their ranges were merged into the range `by`.
 *
 * A merge joins a right-hand range to its left neighbour, whose replica needs the right-hand data to apply the merge.
 * So a replica is not returned while its left neighbour on this node has yet to apply the merge. Neighbours listed in
 * `replaced` are ignored.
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
 * After a range was merged into its left neighbour, its replica is obsolete. This returns true if the replica must
 * still be kept, because the neighbour's replica on this node needs its data to apply the merge.
 * @param start the first key of the obsolete range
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
    const isLeft = id === into || (end !== undefined && start !== undefined && compareBytes(end, start) === 0)
    if (isLeft && !gone.includes(left) && epoch.version < version) return true
  }
  return false
}

/**
 * True if it is unsafe to initialize a replica from the range descriptor `by`, because it predates a split. The danger
 * arises if this node already has an empty replica of the range that was split off. Replaying the split would create
 * that replica again, and erase any Raft vote that it has cast.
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
