import { setBounded } from '../../base/collections/bounded-map.ts'
import { THRESHOLD_DEFAULTS } from '../../domain/thresholds.ts'

const COPIES_MAX = 256
const copies = new Map<string, WeakRef<Buffer>>()

/**
 * Copies a stored value, which the caller must not modify. Large equal values of one key share their copy, because the
 * reads of a whole fleet can be executed together, before any subscriber is charged for its result.
 */
export function sharedCopy(key: string, value: Uint8Array): Buffer {
  if (value.length < THRESHOLD_DEFAULTS.sharedPayloadBytes) return Buffer.from(value)
  const known = copies.get(key)?.deref()
  if (known?.equals(value)) return known
  const copy = Buffer.from(value)
  setBounded(copies, key, new WeakRef(copy), COPIES_MAX)
  return copy
}
