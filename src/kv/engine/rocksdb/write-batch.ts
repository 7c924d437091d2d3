/**
 * The records of the write-ahead log. Each write takes one sequence number, so a gap shows how many are lost.
 *
 *     record  first sequence number u64 LE | number of writes u32 LE | { tag u8 | [family varint] | key | [value] }
 */
import { BinaryReader } from '../../../base/bytes/binary.ts'
import { decodeNumber, LAST_BATCH_KEY } from '../disk/layout.ts'
import type { Write } from '../engine.ts'
import { ROCKSDB_FORMAT } from './layout.ts'
import type { LogRecord } from './log-format.ts'

const HEADER_BYTES = 12
const TAGS: Partial<Record<number, [type: Write['type'], hasFamily: boolean]>> = {
  0: ['delete', false],
  1: ['put', false],
  4: ['delete', true],
  5: ['put', true],
  14: ['deleteRange', true],
  15: ['deleteRange', false],
}
/** The record of a group ends with these bytes and the number of its last batch. */
const NUMBER_PUT = Buffer.concat([Buffer.of(1, LAST_BATCH_KEY.length), LAST_BATCH_KEY, Buffer.of(8)])

/** Returns the sequence numbers [first, next) of a record's writes. `first` is 0 if the record is too short. */
export function sequencesOf({ payloads }: LogRecord): { first: number; next: number } {
  if (payloads.reduce((bytes, { length }) => bytes + length, 0) < HEADER_BYTES) return { first: 0, next: 0 }
  const header = Buffer.concat(payloads, HEADER_BYTES)
  const first = header.readUIntLE(0, 6)
  return { first, next: first + header.readUInt32LE(8) }
}

/** Returns the number of the last batch if the record ends a group. It reads only the end, because a log is large. */
export function lastBatchOf({ payloads }: LogRecord): number | null {
  const tail = payloads.length === 1 ? payloads[0]! : Buffer.concat(payloads.slice(-2))
  return tail.subarray(-NUMBER_PUT.length - 8, -8).equals(NUMBER_PUT) ? decodeNumber(tail.subarray(-8)) : null
}

/** Yields the writes of a record, with the ids of their column families. Throws at one that cannot be parsed. */
export function* writesIn({ payloads }: LogRecord): Generator<{ family: number; write: Write }> {
  const reader = new BinaryReader(Buffer.concat(payloads).subarray(HEADER_BYTES), ROCKSDB_FORMAT)
  while (!reader.done) {
    const [type, hasFamily] = TAGS[reader.u8()] ?? []
    if (type === undefined) throw new Error('the write-ahead log has a write of an unknown type')
    const [family, key] = [hasFamily ? reader.varint() : 0, reader.bytes()]
    const value = type === 'delete' ? key : reader.bytes()
    yield { family, write: type === 'deleteRange' ? { type, start: key, end: value } : { type, key, value } }
  }
}
