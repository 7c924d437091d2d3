/**
 * A *pack* is one row that holds 16 consecutive entries of a queue (feature gate `packed-queues`). The storage engine
 * spends its time per row, so a packed backlog is cheaper to write, read, compact, copy and delete (benchmark: `queues`).
 *
 *     key of the last entry -> 0x83 | the 16 lengths, u16 BE each | the 16 entries
 *
 * The sequence numbers 1 to 16 are a *span*, 17 to 32 the next, and so on. A span has either one pack with all its
 * entries, or a row for each entry that exists. No entry begins with 0x83, because that would mean QoS 3.
 */

import { Buffer } from 'node:buffer'
import { asBuffer } from '../../../base/bytes/binary.ts'
import { thresholds } from '../../../domain/thresholds.ts'
import type { Span } from '../../../kv/engine/engine.ts'
import { type Row, rowsOf } from '../../../kv/engine/scan.ts'
import type { Reader } from '../../../kv/range/coprocessor.ts'
import { after, sequenceKey, sequenceOf } from '../../store/schema.ts'
import { damaged } from '../../store/wire.ts'

/** A larger entry costs more for its bytes than for its row. This bounds a pack to 32 KiB. */
export const PACKED_BYTES_MAX = 2_048

const MARK = 0x83

export interface StoredEntry {
  sequence: number
  value: Uint8Array
}

/** Returns the last sequence number of the span that contains `sequence`. */
export function spanEnd(sequence: number): number {
  return Math.ceil(sequence / thresholds.spanEntries) * thresholds.spanEntries
}

export function isPack(value: Uint8Array): boolean {
  return value[0] === MARK
}

export function encodePack(entries: readonly Uint8Array[]): Buffer {
  const headerBytes = 1 + 2 * entries.length
  let bytes = headerBytes
  for (const entry of entries) bytes += entry.length
  const pack = Buffer.allocUnsafe(bytes)
  pack[0] = MARK
  for (let i = 0, at = headerBytes; i < entries.length; i++) {
    const entry = entries[i]!
    pack.writeUInt16BE(entry.length, 1 + 2 * i)
    pack.set(entry, at)
    at += entry.length
  }
  return pack
}

/** The entries are views into `value`. */
export function decodePack(value: Uint8Array): Uint8Array[] {
  const pack = asBuffer(value)
  const entries: Uint8Array[] = []
  const { spanEntries } = thresholds
  let at = 1 + 2 * spanEntries
  for (let i = 0; i < spanEntries && at < pack.length; i++) {
    entries.push(pack.subarray(at, (at += pack.readUInt16BE(1 + 2 * i))))
  }
  if (entries.length < spanEntries || at !== pack.length) throw damaged('a pack of queue entries has the wrong length')
  return entries
}

/** Returns those entries of the row with the sequence number `row` that lie in [first, last]. */
export function entriesIn(
  row: number,
  value: Uint8Array,
  first = 0,
  last = Number.POSITIVE_INFINITY,
): readonly StoredEntry[] {
  if (!isPack(value)) return row >= first && row <= last ? [{ sequence: row, value }] : []
  if (row !== spanEnd(row)) throw damaged('a pack of queue entries has the wrong key')
  const start = row - thresholds.spanEntries + 1
  const entries = decodePack(value).map((entry, i) => ({ sequence: start + i, value: entry }))
  return first <= start && row <= last
    ? entries
    : entries.filter(({ sequence }) => sequence >= first && sequence <= last)
}

/** Like {@link entriesIn}, for the current row of a cursor. The entries stay valid when the cursor moves. */
export function entriesAt({ key, value }: Row, first?: number, last?: number): readonly StoredEntry[] {
  return entriesIn(sequenceOf(key), Buffer.from(value), first, last)
}

/** Returns the keys of the rows that may hold the entries [first, last] under `prefix`. */
export function rowBounds(prefix: Uint8Array, first: number, last = Number.POSITIVE_INFINITY): Span {
  const end =
    last < Number.MAX_SAFE_INTEGER - thresholds.spanEntries ? sequenceKey(prefix, spanEnd(last) + 1) : after(prefix)
  return { start: sequenceKey(prefix, first), end }
}

/** Yields the stored entries [first, last] under `prefix`, in order. */
export function* storedEntries(
  reader: Reader,
  prefix: Uint8Array,
  first: number,
  last = Number.POSITIVE_INFINITY,
): Generator<StoredEntry> {
  for (const row of rowsOf(reader.cursor(rowBounds(prefix, first, last)))) {
    yield* entriesAt(row, first, last)
    if (sequenceOf(row.key) >= last) return
  }
}

export function hasEntry(reader: Reader, prefix: Uint8Array, sequence: number): boolean {
  if (reader.get(sequenceKey(prefix, sequence)) !== undefined) return true
  const last = reader.get(sequenceKey(prefix, spanEnd(sequence)))
  return last !== undefined && isPack(last)
}
