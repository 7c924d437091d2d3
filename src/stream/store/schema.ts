/**
 * The key layout and records of the `stream` key space.
 *
 *     partition = tenant 00 | stream id | partition number u8
 *     segment   = partition 's' | segment number u48
 *
 *     segment 'b' end u48                      block      see block.ts
 *     segment 'i' topic 00 end u48             index      empty: the block with this end has a record of the topic
 *     segment 'p'                              purged     version u8 | messages varint | bytes varint
 *     partition 'z' 'd' end u48                directory  version u8 | the fields of a closed segment, as varints
 *     partition 'z' 'h'                        head       version u8 | fields, as varints | [sizes of marks, in version 2]
 *                                                         | has open u8 | [open segment] | { start varint | end varint }, for each jump
 *     partition 'z' 'q' generation u48 client  marks      version u8 | floor varint | count varint | gaps between numbers
 *
 * An `end` is the offset after the last record, so a seek to `offset + 1` finds what holds `offset`. A range splits only
 * at the start of a partition or segment. The keys under 'z' thus stay together, with the newest segments.
 */

import { asBuffer, BinaryReader, BinaryWriter, binaryFormat } from '../../base/bytes/binary.ts'
import { shortLived } from '../../base/bytes/slab.ts'
import { utf8Length, writeUtf8 } from '../../base/bytes/utf8.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { Span } from '../../kv/engine/engine.ts'
import type { Reader } from '../../kv/range/coprocessor.ts'
import type { Marks } from '../../kv/range/dedup-marks.ts'
import type { Jump, PartitionStatus, StreamRef } from '../contract.ts'

export const AREA = { segments: 0x73, head: 0x7a } as const
export const SEGMENT_PART = { block: 0x62, index: 0x69, purged: 0x70 } as const
export const HEAD_PART = { directory: 0x64, head: 0x68, marks: 0x71 } as const
export const NUMBER_BYTES = 6
export const OFFSET_MAX = 2 ** 47
/** The index holds only this many UTF-16 code units of a topic. Longer topics that share them share their entries. */
export const INDEXED_LENGTH_MAX = 256

const ID_BYTES = 12
/** No range starts at a higher segment number, so the numbers that follow a split cannot overflow. */
const SPLIT_NUMBER_MAX = 2 ** 40
const VERSION = 1
const HEAD_WITH_MARKS_VERSION = 2
const FORMAT = binaryFormat('a record of the stream store', 'STORAGE_FAILED')

/** Names a partition in commands and queries. Its UTF-8 encoding is the prefix of the partition's keys. */
export type PartitionName = string

export interface Totals {
  messages: number
  /** The size of the blocks and their index entries. */
  bytes: number
}

/** A segment as its partition's head knows it. Its totals are those before any purge. */
export interface Segment extends Totals {
  number: number
  start: number
  end: number
  oldestMs: number
  newestMs: number
  purgedMessages: number
  purgedBytes: number
}

export interface Head extends Totals {
  /** The version of the stream's definition. */
  version: number
  retentionMs: number
  /** This partition's share of the stream's limit. */
  retentionBytes: number
  /** When the stream was deleted, or 0. */
  removedMs: number
  firstOffset: number
  nextOffset: number
  /** The time of the last appended record, even if it is gone. */
  lastMs: number
  /** The times of the first and last stored record, and of the last one in the first segment. Unused if it is empty. */
  oldestMs: number
  newestMs: number
  expiryBaseMs: number
  /** The number of segments in the directory. */
  closed: number
  nextSegment: number
  /** The segments with numbers in [dropFrom, dropTo) have expired, but their keys may still exist. */
  dropFrom: number
  dropTo: number
  /** The current generation of dedup marks: its number, when it began, and how many publishers it has. */
  generation: number
  generationMs: number
  publishers: number
  /** The bytes of the marks in the current and the previous generation. Absent until the command `countMarks`. */
  marks?: { current: number; previous: number } | undefined
  open: Segment | null
  jumps?: readonly Jump[]
}

const SEGMENT_FIELDS = [
  'number',
  'start',
  'end',
  'oldestMs',
  'newestMs',
  'messages',
  'bytes',
  'purgedMessages',
  'purgedBytes',
] as const
const HEAD_FIELDS = [
  'version',
  'retentionMs',
  'retentionBytes',
  'removedMs',
  'firstOffset',
  'nextOffset',
  'messages',
  'bytes',
  'lastMs',
  'oldestMs',
  'newestMs',
  'expiryBaseMs',
  'closed',
  'nextSegment',
  'dropFrom',
  'dropTo',
  'generation',
  'generationMs',
  'publishers',
] as const
const JUMP_FIELDS = ['start', 'end'] as const
const MARKS_FIELDS = ['current', 'previous'] as const
const TOTALS_FIELDS = ['messages', 'bytes'] as const

export function partitionName({ tenant, id }: Pick<StreamRef, 'tenant' | 'id'>, partition: number): PartitionName {
  return `${tenant}\0${id}${String.fromCharCode(partition)}`
}

export function tenantSpan(tenant: TenantId): Span {
  return { start: Buffer.from(`${tenant}\0`), end: Buffer.from(`${tenant}\x01`) }
}

export function streamOf(name: PartitionName): Pick<StreamRef, 'tenant' | 'id'> {
  return { tenant: name.slice(0, -ID_BYTES - 2) as TenantId, id: name.slice(-ID_BYTES - 1, -1) }
}

/** Returns the length of the partition prefix of a key, which may exceed the length of a malformed key. */
function prefixLength(key: Uint8Array): number {
  return key.indexOf(0) + ID_BYTES + 2
}

/** Splits a stored key into its partition and the rest, which is a view. */
export function parseKey(key: Uint8Array): { name: PartitionName; rest: Buffer } {
  const length = prefixLength(key)
  return { name: asBuffer(key).toString('utf8', 0, length), rest: asBuffer(key).subarray(length) }
}

export function segmentKey(name: PartitionName, number: number): Uint8Array {
  return withNumber(Buffer.from(`${name}s`), number)
}

export function segmentPartKey(name: PartitionName, number: number, part: number): Uint8Array {
  return Buffer.concat([segmentKey(name, number), Buffer.of(part)])
}

export function headPartKey(name: PartitionName, part: number): Uint8Array {
  return Buffer.from(`${name}z${String.fromCharCode(part)}`)
}

export function headKey(name: PartitionName): Uint8Array {
  return headPartKey(name, HEAD_PART.head)
}

export function partitionEnd(name: PartitionName): Uint8Array {
  return Buffer.from(`${name}{`)
}

export function generationKey(name: PartitionName, generation: number): Uint8Array {
  return withNumber(headPartKey(name, HEAD_PART.marks), generation)
}

export function withNumber(prefix: Uint8Array, number: number): Uint8Array {
  const key = shortLived.allocate(prefix.length + NUMBER_BYTES)
  key.set(prefix)
  writeNumber(key, number)
  return key
}

export function withText(prefix: Uint8Array, text: string, spareBytes = 0): Uint8Array {
  const key = shortLived.allocate(prefix.length + utf8Length(text) + spareBytes)
  key.set(prefix)
  writeUtf8(key, prefix.length, text)
  return key
}

export function indexedTopic(topic: string): string {
  return topic.length <= INDEXED_LENGTH_MAX
    ? topic
    : topic.slice(0, INDEXED_LENGTH_MAX).replace(/[\ud800-\udbff]$/, '\ufffd')
}

/** `index` is the prefix of a segment's index, and `topic` comes from {@link indexedTopic}. */
export function indexKey(index: Uint8Array, topic: string, end: number): Uint8Array {
  const key = withText(index, topic, 1 + NUMBER_BYTES)
  key[key.length - NUMBER_BYTES - 1] = 0
  writeNumber(key, end)
  return key
}

/** Returns the number in which a key ends. */
export function numberOf(key: Uint8Array): number {
  let number = 0
  for (let at = key.length - NUMBER_BYTES; at < key.length; at++) number = number * 256 + key[at]!
  return number
}

function writeNumber(key: Uint8Array, number: number): void {
  for (let at = key.length - 1, rest = number; at >= key.length - NUMBER_BYTES; at--, rest = Math.floor(rest / 256)) {
    key[at] = rest % 256
  }
}

/** Returns the number of the segment that a key lies in or starts, or null if that is not a segment of this partition. */
export function segmentNumberAt(name: PartitionName, key: Uint8Array | undefined): number | null {
  if (key === undefined) return null
  const { name: found, rest } = parseKey(key)
  const isSegment = found === name && rest[0] === AREA.segments && rest.length > NUMBER_BYTES
  return isSegment ? rest.readUIntBE(1, NUMBER_BYTES) : null
}

/** Moves a split key back to the start of its segment, or else of its partition. */
export function alignSplitKey(key: Uint8Array): Uint8Array | null {
  if (key.length === 0) return null
  const length = prefixLength(key)
  if (!key.includes(0) || key.length <= length) return key
  const segment = key.subarray(0, length + 1 + NUMBER_BYTES)
  const isSegment = key[length] === AREA.segments && segment.length === length + 1 + NUMBER_BYTES
  const number = isSegment ? numberOf(segment) : 0
  return number > 0 && number <= SPLIT_NUMBER_MAX ? segment : key.subarray(0, length)
}

/** Lists the partitions that have keys in a range, with one seek for each. */
export function partitionsIn(reader: Reader, limit = Number.POSITIVE_INFINITY): PartitionName[] {
  const names: PartitionName[] = []
  const cursor = reader.cursor()
  try {
    for (let found = cursor.next(); found && names.length < limit; found = cursor.seek(partitionEnd(names.at(-1)!))) {
      names.push(parseKey(cursor.key).name)
    }
    return names
  } finally {
    cursor.close()
  }
}

export function createHead(): Head {
  return { ...fieldsOf(HEAD_FIELDS, () => 0), open: null }
}

export function markBytesOf({ marks }: Head): number {
  return marks === undefined ? 0 : marks.current + marks.previous
}

/** Returns what a partition counts against its tenant's quota. */
export function storedBytesOf(head: Head): number {
  return head.bytes + markBytesOf(head)
}

export function statusOf({
  firstOffset,
  nextOffset,
  messages,
  bytes,
  oldestMs,
  newestMs,
  jumps,
}: Head): PartitionStatus {
  const times = messages === 0 ? { oldestMs: null, newestMs: null } : { oldestMs, newestMs }
  return { firstOffset, nextOffset, messages, bytes, ...times, ...(jumps && { jumps }) }
}

export function encodeHead(head: Head): Uint8Array {
  const writer = createWriter(head.marks === undefined ? VERSION : HEAD_WITH_MARKS_VERSION)
  for (const field of HEAD_FIELDS) writer.varint(head[field])
  if (head.marks !== undefined) for (const field of MARKS_FIELDS) writer.varint(head.marks[field])
  writer.u8(head.open === null ? 0 : 1)
  if (head.open !== null) for (const field of SEGMENT_FIELDS) writer.varint(head.open[field])
  for (const jump of head.jumps ?? []) for (const field of JUMP_FIELDS) writer.varint(jump[field])
  return writer.view()
}

export function decodeHead(bytes: Uint8Array): Head {
  const hasMarks = bytes[0] === HEAD_WITH_MARKS_VERSION
  const read = (reader: BinaryReader): Head => {
    const head = fieldsOf(HEAD_FIELDS, () => reader.varint()) as Head
    if (hasMarks) head.marks = fieldsOf(MARKS_FIELDS, () => reader.varint())
    head.open = reader.flag() ? fieldsOf(SEGMENT_FIELDS, () => reader.varint()) : null
    while (!reader.done) head.jumps = [...(head.jumps ?? []), fieldsOf(JUMP_FIELDS, () => reader.varint())]
    return head
  }
  return decode(bytes, read, hasMarks ? HEAD_WITH_MARKS_VERSION : VERSION)
}

export function encodeSegment(segment: Segment): Uint8Array {
  const writer = createWriter()
  for (const field of SEGMENT_FIELDS) writer.varint(segment[field])
  return writer.view()
}

export function decodeSegment(bytes: Uint8Array): Segment {
  return decode(bytes, (reader) => fieldsOf(SEGMENT_FIELDS, () => reader.varint()))
}

export function encodePurged(totals: Totals): Uint8Array {
  const writer = createWriter()
  for (const field of TOTALS_FIELDS) writer.varint(totals[field])
  return writer.view()
}

export function decodePurged(bytes: Uint8Array | undefined): Totals {
  if (bytes === undefined) return { messages: 0, bytes: 0 }
  return decode(bytes, (reader) => fieldsOf(TOTALS_FIELDS, () => reader.varint()))
}

export function encodeMarks({ floor, seen }: Marks): Uint8Array {
  const writer = createWriter()
  writer.varint(floor)
  writer.varints(seen.map((number, at) => number - (seen[at - 1] ?? floor)))
  return writer.view()
}

export function decodeMarks(bytes: Uint8Array): Marks {
  return decode(bytes, (reader) => {
    const floor = reader.varint()
    let last = floor
    return { floor, seen: reader.list(() => (last += reader.varint())) }
  })
}

function fieldsOf<Field extends string>(fields: readonly Field[], next: () => number): Record<Field, number> {
  const record = {} as Record<Field, number>
  for (const field of fields) record[field] = next()
  return record
}

function createWriter(version = VERSION): BinaryWriter {
  const writer = new BinaryWriter(160)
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
