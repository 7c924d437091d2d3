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
 * Returns this node's obsolete replicas: those whose ranges have been merged into the range `by`. A replica is not
 * obsolete while its left neighbour on this node may still need it to apply the merge. Neighbours listed in `replaced`
 * do not count.
 *
 * A merge is detected from the descriptors alone. A range keeps its start key for life, and the boundary version at any
 * key only increases. So a range no longer exists if another range with a higher version covers its start key.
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
 * Whether this store must keep its replica of a range that was merged into its left neighbour. It must while the
 * neighbour's local replica may not have applied the merge yet. `start` is the merged range's first key. Neighbours in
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
 * Whether the range descriptor `by` is too old to initialize a replica from. That is so if the range has split since,
 * and this store already has an uninitialized replica of the new range. A replica initialized from `by` would replay
 * the split and create the new range's replica again, erasing any Raft vote that it has cast.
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
