import { fnvStep } from '../../base/bytes/hash.ts'
import type { Bounds } from './families.ts'

/** Keys are ordered like RocksDB's default comparator: by unsigned bytes, with a prefix before its extensions. */

/** Returns a negative number, zero or a positive number if `a` sorts before, equal to or after `b`. */
export function compareBytes(a: Uint8Array, b: Uint8Array): number {
  const shared = Math.min(a.length, b.length)
  for (let i = 0; i < shared; i++) {
    const difference = a[i]! - b[i]!
    if (difference !== 0) return difference
  }
  return a.length - b.length
}

/** True if `key` is in [start, end). An undefined bound is unlimited. */
export function within(key: Uint8Array, bounds: { start?: Uint8Array | undefined; end?: Uint8Array | undefined }) {
  if (bounds.start !== undefined && compareBytes(key, bounds.start) < 0) return false
  return bounds.end === undefined || compareBytes(key, bounds.end) < 0
}

/**
 * Returns the later of two inclusive start keys of key ranges. An undefined start key means that the range has no lower
 * bound.
 */
export function laterStart(a: Uint8Array | undefined, b: Uint8Array | undefined): Uint8Array | undefined {
  if (a === undefined) return b
  if (b === undefined) return a
  return compareBytes(a, b) >= 0 ? a : b
}

/**
 * Returns the earlier of two exclusive end keys of key ranges. An undefined end key means that the range has no upper
 * bound.
 */
export function earlierEnd(a: Uint8Array | undefined, b: Uint8Array | undefined): Uint8Array | undefined {
  if (a === undefined) return b
  if (b === undefined) return a
  return compareBytes(a, b) <= 0 ? a : b
}

/** True if the two key ranges overlap. */
export function overlaps(a: Bounds, b: Bounds): boolean {
  return startsBefore(a, b) && startsBefore(b, a)
}

/** Returns the sections of the key range `whole` that none of the key ranges in `parts` covers. */
export function subtract(whole: Bounds, parts: readonly Bounds[]): Bounds[] {
  let left: Bounds[] = [{ start: whole.start, end: whole.end }]
  for (const part of parts) left = left.flatMap((each) => (overlaps(each, part) ? around(each, part) : [each]))
  return left
}

function around(whole: Bounds, part: Bounds): Bounds[] {
  const rest: Bounds[] = []
  const { start, end } = part
  if (start !== undefined && (whole.start === undefined || compareBytes(whole.start, start) < 0)) {
    rest.push({ start: whole.start, end: start })
  }
  if (end !== undefined && (whole.end === undefined || compareBytes(end, whole.end) < 0)) {
    rest.push({ start: end, end: whole.end })
  }
  return rest
}

function startsBefore(a: Bounds, b: Bounds): boolean {
  return a.start === undefined || b.end === undefined || compareBytes(a.start, b.end) < 0
}

/**
 * Returns a 30-bit hash of a key, based on MurmurHash3's mixing steps. It fits a V8 small integer, so it can be used as
 * a Map key without creating a string. Callers must handle collisions.
 */
export function hashOfKey(key: Uint8Array): number {
  let hash = key.length
  const words = key.length & ~3
  for (let i = 0; i < words; i += 4) {
    const word = key[i]! | (key[i + 1]! << 8) | (key[i + 2]! << 16) | (key[i + 3]! << 24)
    hash = Math.imul(hash ^ Math.imul(word, 0x1b873593), 0x85ebca6b)
    hash ^= hash >>> 13
  }
  for (let i = words; i < key.length; i++) hash = fnvStep(hash, key[i]!)
  hash = Math.imul(hash ^ (hash >>> 16), 0xc2b2ae35)
  return (hash ^ (hash >>> 15)) & 0x3fff_ffff
}

export function equalKeys(a: Uint8Array, b: Uint8Array): boolean {
  if (a.length !== b.length) return false
  for (let i = a.length - 1; i >= 0; i--) if (a[i] !== b[i]) return false
  return true
}

/** The empty key, which sorts before all others. */
export const FIRST_KEY = new Uint8Array(0)

/** Orders key spans by their first key. */
export function compareStarts(a: Bounds, b: Bounds): number {
  return compareBytes(a.start ?? FIRST_KEY, b.start ?? FIRST_KEY)
}

/**
 * Finds the key interval in `spans` that contains `key`, by binary search. The intervals must be disjoint and sorted by
 * their first key.
 */
export function spanAt<Span extends Bounds>(spans: readonly Span[], key: Uint8Array): Span | undefined {
  let low = 0
  let high = spans.length
  while (low < high) {
    const middle = (low + high) >>> 1
    const { start } = spans[middle]!
    if (start === undefined || compareBytes(start, key) <= 0) low = middle + 1
    else high = middle
  }
  const found = spans[low - 1]
  return found !== undefined && within(key, found) ? found : undefined
}

/** Returns the smallest key that sorts after `key`. */
export function keyAfter(key: Uint8Array): Buffer {
  return Buffer.concat([key, Buffer.of(0)])
}
