import { compareBytes } from '../engine/bytes.ts'

/**
 * The key boundaries of a range as the local replica knows them, and whether that replica has a valid lease on the
 * range.
 */
export interface Span {
  /** The first key of the range (inclusive). Undefined means no lower bound. */
  start?: Uint8Array | undefined
  /** The end key of the range (exclusive). Undefined means no upper bound. */
  end?: Uint8Array | undefined
  held: boolean
}

/**
 * True if the ranges on which this node holds a lease cover every key of [start, end), such as all subscription routes
 * of a tenant. Only then is the local routing table sure to find all subscribers of a topic.
 */
export function leasesCover(spans: readonly Span[], start: Uint8Array, end: Uint8Array): boolean {
  let at = start
  // `at` is the first key not yet known to be covered by a lease. Each pass finds a leased range that contains `at`,
  // and moves `at` to that range's end. A pass looks at all ranges, so they need not be sorted.
  for (let passes = 0; passes <= spans.length; passes++) {
    let reached: Uint8Array | undefined = at
    for (const span of spans) {
      if (!span.held || (span.start !== undefined && compareBytes(span.start, at) > 0)) continue
      if (span.end === undefined) return true
      if (compareBytes(span.end, reached) > 0) reached = span.end
    }
    if (compareBytes(reached, end) >= 0) return true
    if (reached === at) return false
    at = reached
  }
  return false
}
