/** A set of keys, as sorted spans that do not overlap. */
import { compareBytes } from '../engine/bytes.ts'

/** The keys from `start` up to, but not including, `end`. */
export interface KeySpan {
  readonly start: Uint8Array
  readonly end: Uint8Array
}

/** Returns the span that contains the key, if there is one. */
export function spanAt(spans: readonly KeySpan[], key: Uint8Array): KeySpan | undefined {
  const span = spans[firstEndingAfter(spans, key)]
  return span !== undefined && compareBytes(span.start, key) <= 0 ? span : undefined
}

/** Adds a span, and merges it with those that it overlaps. */
export function addSpan(spans: KeySpan[], { start, end }: KeySpan): void {
  if (compareBytes(start, end) >= 0) return
  const first = firstEndingAfter(spans, start)
  const merged = { start, end }
  let count = 0
  for (
    let next = spans[first];
    next !== undefined && compareBytes(next.start, end) < 0;
    next = spans[first + ++count]
  ) {
    if (compareBytes(next.start, merged.start) < 0) merged.start = next.start
    if (compareBytes(next.end, merged.end) > 0) merged.end = next.end
  }
  spans.splice(first, count, merged)
}

function firstEndingAfter(spans: readonly KeySpan[], key: Uint8Array): number {
  let low = 0
  let high = spans.length
  while (low < high) {
    const middle = (low + high) >>> 1
    if (compareBytes(spans[middle]!.end, key) <= 0) low = middle + 1
    else high = middle
  }
  return low
}
