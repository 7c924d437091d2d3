import { compareBytes, overlaps, within } from '../../engine/bytes.ts'
import type { Bounds } from '../../engine/engine.ts'
import type { RangeDescriptor } from '../../range/coprocessor.ts'
import { FIRST_KEY } from '../../snapshot/index.ts'
import type { Absorption } from '../replica/raft-schema.ts'

/**
 * An initialized replica with two versions of its range descriptor: the one on disk, and the one after the latest
 * applied log entry.
 */
interface InitializedReplica {
  readonly descriptor: RangeDescriptor
  readonly range: { readonly latest: RangeDescriptor }
}

/**
 * Returns this node's replicas that are obsolete because their ranges were merged into the range `by`. A replica is
 * left out if its left neighbour on this node may still need its data to apply the merge. The needs of neighbours
 * listed in `replaced` are ignored.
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
 * Whether this store must keep its replica of a range that was merged into its left neighbour. The neighbour's local
 * replica needs that data until it has applied the merge. `start` is the merged range's first key. Neighbours listed in
 * `gone` are ignored.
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
 * Whether the range descriptor `by` predates a split whose new range already has an uninitialized replica on this
 * store. Such a descriptor must not be used to initialize a replica. Replaying the split would recreate the new range's
 * replica and erase any Raft vote that it has cast.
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
