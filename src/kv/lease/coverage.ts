import { subtract } from '../engine/bytes.ts'
import type { Bounds } from '../engine/engine.ts'

/**
 * The key boundaries of a range that has a replica on this node. `held` is true while a lease guarantees that the
 * replica is up to date.
 */
export interface Span extends Bounds {
  held: boolean
}

/**
 * True if this node's copy of all keys in [start, end) is guaranteed to be current, because it holds a lease on every
 * range involved. Only then is a local lookup of subscriptions certain to find all subscribers.
 */
export function leasesCover(spans: readonly Span[], start: Uint8Array, end: Uint8Array): boolean {
  const held = spans.filter((span) => span.held)
  return subtract({ start, end }, held).length === 0
}
