/**
 * The key layout and records of the `delayed` key space. A range holds all keys of a tenant or none, so its counters are
 * exact, and a split or merge has no index to rebuild.
 *
 *     tenant 00 'b'            batch    version u8 | first number varint | count varint | ids
 *     tenant 00 'h'            head     version u8 | messages varint | bytes varint | last number varint | from bytes
 *                                       version 2 adds: civil from bytes
 *     tenant 00 'm' id         message  version u8 | has sender u8 | [user, listener, address, fingerprint] | message
 *     tenant 00 'q' publisher  marks    version u8 | floor varint | last ms varint | count varint | numbers
 *
 *     id        = due ms u48 | number u64 | hash of the record u32
 *     publisher = hash of the client id u32 | client id
 *
 * Messages sort by due time, and then by the order in which they were stored. The hash keeps apart the ids of different
 * clusters, which meet in a restore.
 *
 * The due time is cluster time, or civil time plus `CIVIL_DUE`. A message for a Unix time has the latter, because an outage
 * changes the cluster time at which it is due. The two kinds form two runs of keys, which `due-order.ts` merges.
 */

import { asBuffer, BinaryReader, BinaryWriter, binaryFormat } from '../../base/bytes/binary.ts'
import { type Field, listOf, struct, VARINT, type ValueOf } from '../../base/bytes/fields.ts'
import { hashBytes, hashText, murmurFinish } from '../../base/bytes/hash.ts'
import type { TenantId } from '../../domain/ids.ts'
import { STORED_MESSAGE } from '../../domain/message.ts'
import type { DelayedMessage, DelayedUsage } from '../contract.ts'

export const PART = { batch: 0x62, head: 0x68, message: 0x6d, marks: 0x71 } as const
export const ID_BYTES = 18
/** Marks a due time as civil time. Since 0.3.0. */
export const CIVIL_DUE = 2 ** 47

const VERSION = 1
const CIVIL_HEAD_VERSION = 2
const FORMAT = binaryFormat('a record of the delayed message store', 'STORAGE_FAILED')

/** A message's id. It is read as a view of the input. */
export const ID: Field<Uint8Array> = { write: (writer, id) => writer.raw(id), read: (reader) => reader.raw(ID_BYTES) }

/** A tenant's counters. The record is kept when the tenant has no messages, so that no number is used twice. */
export interface Head extends DelayedUsage {
  /** The highest number given to a stored or claimed message. Numbers are hybrid logical timestamps. */
  lastNumber: number
  /** A lower bound of the stored ids, or null if there are none. Scans start here, past the keys of deleted messages. */
  from: Uint8Array | null
  /** The same for the ids with a civil due time. */
  civilFrom?: Uint8Array | undefined
}

/** The messages that the leader is publishing. They have consecutive publish numbers, and cannot be cancelled. */
export type Batch = ValueOf<typeof BATCH>
const BATCH = struct({ firstNumber: VARINT, ids: listOf(ID) })

/** The numbers of one persistent session's QoS 2 publishes that were stored and may still be retransmitted. */
export interface Marks {
  floor: number
  lastMs: number
  seen: number[]
}

export type MessageRecord = Pick<DelayedMessage, 'message' | 'sender'>

export function tenantStart(tenant: TenantId): Buffer {
  return Buffer.from(`${tenant}\0`)
}

export function tenantEnd(tenant: TenantId): Buffer {
  return Buffer.from(`${tenant}\u0001`)
}

export function partKey(tenant: TenantId, part: number, suffix?: Uint8Array): Buffer {
  const prefix = Buffer.from(`${tenant}\0${String.fromCharCode(part)}`)
  return suffix === undefined ? prefix : Buffer.concat([prefix, suffix])
}

export function marksKey(tenant: TenantId, publisher: string): Buffer {
  const hash = Buffer.alloc(4)
  hash.writeUInt32BE(murmurFinish(hashText(publisher)))
  return partKey(tenant, PART.marks, Buffer.concat([hash, Buffer.from(publisher)]))
}

/** Splits a key into its fields. `suffix` is a copy. */
export function parseKey(key: Uint8Array): { tenant: TenantId; part: number | undefined; suffix: Uint8Array } {
  const end = key.indexOf(0)
  const tenant = asBuffer(key).toString('utf8', 0, end) as TenantId
  return { tenant, part: key[end + 1], suffix: new Uint8Array(key.subarray(end + 2)) }
}

/** Moves a split key to just before the tenant that it falls into. */
export function alignSplitKey(key: Uint8Array): Uint8Array | null {
  const end = key.indexOf(0)
  const aligned = end < 0 ? key : key.subarray(0, end)
  return aligned.length === 0 ? null : aligned
}

export function createId(dueMs: number, number: number, record: Uint8Array): Uint8Array {
  const writer = new BinaryWriter(ID_BYTES)
  writer.u48(dueMs)
  writer.u64(number)
  writer.u32(hashBytes(record, 0, record.length) >>> 0)
  return writer.view()
}

export function dueMsOf(id: Uint8Array): number {
  return asBuffer(id).readUIntBE(0, 6)
}

/** Returns a copy of `id` with another due time. */
export function withDueMs(id: Uint8Array, dueMs: number): Uint8Array {
  const copy = Buffer.from(id)
  copy.writeUIntBE(dueMs, 0, 6)
  return copy
}

export function formatId(id: Uint8Array): string {
  return asBuffer(id).toString('hex')
}

export function encodeRecord({ message, sender }: MessageRecord): Uint8Array {
  const writer = createWriter(message.payload.length + 256)
  writer.u8(sender === null ? 0 : 1)
  if (sender !== null) {
    for (const text of [sender.user, sender.listener, sender.address, sender.fingerprint]) writer.text(text)
  }
  writer.nested(STORED_MESSAGE, message)
  return writer.view()
}

/** The payload and properties are views into `bytes`. */
export function decodeRecord(bytes: Uint8Array): MessageRecord {
  return decode(bytes, (reader) => ({
    sender: reader.flag()
      ? { user: reader.text(), listener: reader.text(), address: reader.text(), fingerprint: reader.text() }
      : null,
    message: reader.nested(STORED_MESSAGE),
  }))
}

export function encodeHead({ messages, bytes, lastNumber, from, civilFrom }: Head): Uint8Array {
  const writer = createWriter(64, civilFrom === undefined ? VERSION : CIVIL_HEAD_VERSION)
  writer.varint(messages)
  writer.varint(bytes)
  writer.varint(lastNumber)
  writer.bytes(from ?? new Uint8Array(0))
  if (civilFrom !== undefined) writer.bytes(civilFrom)
  return writer.view()
}

/** A tenant without a record has never had a message. */
export function decodeHead(stored: Uint8Array | undefined): Head {
  if (stored === undefined) return { messages: 0, bytes: 0, lastNumber: 0, from: null }
  const version = stored[0] === CIVIL_HEAD_VERSION ? CIVIL_HEAD_VERSION : VERSION
  const read = (reader: BinaryReader) => {
    const counters = { messages: reader.varint(), bytes: reader.varint(), lastNumber: reader.varint() }
    const from = reader.bytes()
    const head: Head = { ...counters, from: from.length === 0 ? null : new Uint8Array(from) }
    if (version === CIVIL_HEAD_VERSION) head.civilFrom = new Uint8Array(reader.bytes())
    return head
  }
  return decode(stored, read, version)
}

export function encodeBatch(batch: Batch): Uint8Array {
  const writer = createWriter(16 + batch.ids.length * ID_BYTES)
  BATCH.write(writer, batch)
  return writer.view()
}

export function decodeBatch(stored: Uint8Array | undefined): Batch | null {
  return stored === undefined ? null : decode(stored, BATCH.read)
}

export function encodeMarks({ floor, lastMs, seen }: Marks): Uint8Array {
  const writer = createWriter(64)
  writer.varint(floor)
  writer.varint(lastMs)
  writer.varints(seen)
  return writer.view()
}

export function decodeMarks(bytes: Uint8Array): Marks {
  return decode(bytes, (reader) => ({ floor: reader.varint(), lastMs: reader.varint(), seen: reader.varints() }))
}

function createWriter(capacity: number, version = VERSION): BinaryWriter {
  const writer = new BinaryWriter(capacity)
  writer.u8(version)
  return writer
}

function decode<Result>(bytes: Uint8Array, read: (reader: BinaryReader) => Result, version = VERSION): Result {
  const reader = new BinaryReader(bytes, FORMAT)
  reader.expectVersion(version)
  const result = read(reader)
  reader.end()
  return result
}
