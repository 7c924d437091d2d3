import { subtract } from '../engine/bytes.ts'
import type { Bounds } from '../engine/engine.ts'

/**
 * The key boundaries of a range, as the local replica knows them. `held` is true if that replica has a valid lease: the
 * time-limited right to rely on its own copy of the range's data.
 */
export interface Span extends Bounds {
  held: boolean
}

/**
 * A lease on a range lets this node rely on its local copy of that range for a limited time. Returns true if such
 * leases cover every key of [start, end), such as all subscription routes of a tenant. Only then is the local routing
 * table sure to find all subscribers of a topic.
 */
export function leasesCover(spans: readonly Span[], start: Uint8Array, end: Uint8Array): boolean {
  const held = spans.filter((span) => span.held)
  return subtract({ start, end }, held).length === 0
}
