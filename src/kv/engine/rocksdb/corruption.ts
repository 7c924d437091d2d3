/** Locates the damage behind an error of RocksDB, which names a table file but no keys. */
import { compareBytes, FIRST_KEY, keyAfter } from '../bytes.ts'
import { isEnvironmentError } from '../disk/errors.ts'
import { fileName } from './file-marker.ts'

export interface Corruption {
  /** The number of the table file. */
  table: number
  /** It is the same for all errors that one block causes. */
  reason: string
  /** False if other blocks of the table can fail with the same reason. */
  namesBlock: boolean
}

/** A search for a bound ends after this many bytes 0xff in a row, because the keys may have no maximum. */
const HIGH_BYTES_MAX = 32

/** Returns null for any other error. */
export function corruptionOf(error: unknown): Corruption | null {
  const { message } = error as Error
  const number = /(\d+)\.sst/.exec(message)?.[1]
  if (number === undefined || !message.includes('Corruption: ') || isEnvironmentError(error)) return null
  const name = fileName(Number(number), 'sst')
  const offset = /checksum mismatch.* offset (\d+)/.exec(message)?.[1]
  const reason = offset === undefined ? `${name} is unreadable` : `checksum mismatch in ${name} at byte ${offset}`
  return { table: Number(number), reason, namesBlock: offset !== undefined }
}

/** Returns the span around `key` in which `fails` is true. */
export function failingSpan(
  key: Uint8Array,
  fails: (key: Uint8Array) => boolean,
): { start: Uint8Array; end: Uint8Array | undefined } {
  const isBefore = (other: Uint8Array) => compareBytes(other, key) < 0 && !fails(other)
  const start = isBefore(FIRST_KEY) ? keyAfter(lastKey(isBefore, key.length).key) : FIRST_KEY
  const last = lastKey((other) => compareBytes(other, key) <= 0 || fails(other), key.length)
  if (last.isExact) return { start, end: keyAfter(last.key) }
  const at = last.key.findLastIndex((byte) => byte < 0xff)
  return { start, end: at < 0 ? undefined : Buffer.concat([last.key.subarray(0, at), Buffer.of(last.key[at]! + 1)]) }
}

/** Finds the last key for which `holds` is true by bisecting each byte. It must be true for all earlier keys. */
function lastKey(holds: (key: Uint8Array) => boolean, bytesMin: number): { key: Buffer; isExact: boolean } {
  let key: Buffer = Buffer.alloc(0)
  for (let highBytes = 0; highBytes < HIGH_BYTES_MAX || key.length <= bytesMin;) {
    const longer = keyAfter(key)
    if (!holds(longer)) return { key, isExact: true }
    for (let bit = 0x80; bit > 0; bit >>= 1) {
      longer[key.length]! |= bit
      if (!holds(longer)) longer[key.length]! &= ~bit
    }
    highBytes = longer[key.length] === 0xff ? highBytes + 1 : 0
    key = longer
  }
  return { key, isExact: false }
}
