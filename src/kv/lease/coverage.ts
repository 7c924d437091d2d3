import { subtract } from '../engine/bytes.ts'
import type { Bounds } from '../engine/engine.ts'

/**
 * The key boundaries of a range that has a replica on this node. `held` is true if the replica has a valid lease, which
 * lets this node treat its local copy of the range as up to date for a limited time.
 */
export interface Span extends Bounds {
  held: boolean
}

/**
 * True if every key in [start, end) lies in a range for which this node holds a lease. A lease guarantees for a limited
 * time that the local copy of the range is up to date.
 *
 * For example, the keys may be all subscription routes of a tenant. A local lookup is sure to find all subscribers only
 * if the result is true.
 */
export function leasesCover(spans: readonly Span[], start: Uint8Array, end: Uint8Array): boolean {
  const held = spans.filter((span) => span.held)
  return subtract({ start, end }, held).length === 0
}
