import { subtract } from '../engine/bytes.ts'
import type { Bounds } from '../engine/engine.ts'

/**
 * The key boundaries of a range as the local replica knows them, and whether that replica has a valid lease on the
 * range.
 */
export interface Span extends Bounds {
  held: boolean
}

/**
 * True if the ranges on which this node holds a lease cover every key of [start, end), such as all subscription routes
 * of a tenant. Only then is the local routing table sure to find all subscribers of a topic.
 */
export function leasesCover(spans: readonly Span[], start: Uint8Array, end: Uint8Array): boolean {
  const held = spans.filter((span) => span.held)
  return subtract({ start, end }, held).length === 0
}
