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
 * Returns this node's replicas of the ranges that have been merged into the range `by`, and are therefore obsolete. A
 * replica is left out if this node's replica of the preceding range may still need it to apply the merge, unless that
 * one is in `replaced`.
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
 * Whether a merged-away range that begins at `start` is still needed on this store, because the local replica of its
 * left neighbour may not have applied the merge yet. Neighbours in `gone` are ignored.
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
 * Whether the descriptor `by` is from before a split of its range, while this store already has an uninitialized
 * replica of the range that the split created. A replica initialized from `by` would later apply the split and create
 * that other replica a second time, forgetting any Raft vote that it has cast.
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
