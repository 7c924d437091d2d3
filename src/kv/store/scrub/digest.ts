import { crc32 } from 'node:zlib'
import { murmurStep } from '../../../base/bytes/hash.ts'
import { compareBytes, equalKeys, keyAfter, laterStart } from '../../engine/bytes.ts'
import type { Cursor } from '../../engine/engine.ts'
import { hashBytes } from '../../range/checksum.ts'
import type { Digest, KeySpan, Segment } from './contract.ts'

// Hot path: every stored record passes through here (benchmark: `micro/scrub`). The hash is a wire format.

/** From this size on, a value is hashed by the native CRC-32, whose call costs more than it saves on a shorter one. */
const NATIVE_BYTES_MIN = 512
/** The time limit is checked once in this many records. */
const CLOCK_RECORDS = 32

export interface HashedSegment extends Digest {
  bytes: number
  /** The key at which the next segment starts, or null if this one reached the end of its spans. */
  next: Uint8Array | null
}

/**
 * Counts and hashes the records of a segment, and closes the cursor.
 * @param cursor a new cursor, whose bounds should start with the first span, which saves a seek
 * @param isLate ends the segment early, with the same result as if `recordsMax` had been reached
 */
export function hashSegment(
  cursor: Cursor,
  { spans, recordsMax, bytesMax }: Segment,
  seed: number,
  isLate = () => false,
): HashedSegment {
  let records = 0
  let bytes = 0
  let hash = seed
  try {
    cursor.next()
    for (const { start, end } of spans) {
      if (cursor.valid && compareBytes(cursor.key, start) < 0) cursor.seek(start)
      for (; cursor.valid && (end === undefined || compareBytes(cursor.key, end) < 0); cursor.next()) {
        const { key, value } = cursor
        hash = hashBytes(hash, key)
        hash = value.length < NATIVE_BYTES_MIN ? hashBytes(hash, value) : murmurStep(hash, crc32(value))
        bytes += key.length + value.length
        if (++records >= recordsMax || bytes >= bytesMax || (records % CLOCK_RECORDS === 0 && isLate()))
          return { records, hash: hash >>> 0, bytes, next: keyAfter(key) }
        // A step beyond the span could cross a drained queue, which the seek to the next span avoids.
        if (end?.length === key.length + 1 && equalKeys(end, keyAfter(key))) break
      }
    }
    return { records, hash: hash >>> 0, bytes, next: null }
  } finally {
    cursor.close()
  }
}

/** Returns the parts of sorted spans from `key` on. */
export function spansFrom(spans: readonly KeySpan[], key: Uint8Array): KeySpan[] {
  return spans
    .filter(({ end }) => end === undefined || compareBytes(key, end) < 0)
    .map(({ start, end }) => ({ start: laterStart(start, key)!, end }))
}
