import { compareBytes, overlaps, within } from '../../engine/bytes.ts'
import type { Bounds } from '../../engine/engine.ts'
import type { RangeDescriptor } from '../../range/coprocessor.ts'
import { FIRST_KEY } from '../../snapshot/index.ts'
import type { Absorption } from '../replica/raft-schema.ts'

/** An initialized replica, with its persisted and its latest applied descriptor. */
interface InitializedReplica {
  readonly descriptor: RangeDescriptor
  readonly range: { readonly latest: RangeDescriptor }
}

/**
 * Returns the local replicas whose ranges have been merged into `by`. Excludes those that a local left replica, other
 * than one in `replaced`, may still need in order to apply the merge.
 *
 * A range owns its start key for its whole lifetime, and the boundary version at any key only increases. So if another
 * range with a higher version covers that key, the range no longer exists.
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
 * Whether the local replica of a left-hand neighbour, other than those in `gone`, may still have to apply a merge with
 * the range that begins at `start`.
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
 * store. Applying that split would create the new replica a second time, although it may already have voted.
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
