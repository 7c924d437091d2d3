/**
 * The wire format of the state that nodes gossip (the overlay). A payload holds messages of four types, whose fields
 * are explained in message.ts:
 * - `digest` lists the version that the sender has of each node's entries.
 * - `delta` carries changes to one node's entries.
 * - `sums` carries the checksums of the map that all nodes share.
 * - `hints` carries entries of that map.
 *
 * Below, a trailing `*` means "repeated". Integers are LEB128 varints, except those marked u32, which are big-endian.
 *
 * ```
 * payload   version u8 = 1 | message *
 * message   type u8 | length u32 | body
 * text,blob length | bytes
 * digest    flags u8: 1 wantsReply, 2 hints | hints: u32 u32, where flagged | (sourceId | version | resetTo) *
 * delta     host text | generation | from | to | last | purgedVersion | entry *
 * entry     key text | (version - the one before) * 2 + deleted | value blob, unless deleted
 * sums      u32 * 256
 * hints     flags u8: 1 isGossip, 2 more | number of buckets | bucket u8 * | hint *
 * hint      key text | timestamp | by text | ttl ms * 2 + deleted | value blob, unless deleted
 * ```
 *
 * Messages of an unknown type are skipped, so that different releases can run together during an upgrade. Decoding
 * never throws, and its memory use is proportional to the size of the input.
 */

import { isUtf8 } from 'node:buffer'
import { asBuffer, BinaryReader, BinaryWriter, NON_THROWING } from '../../../base/bytes/binary.ts'
import type { NodeId } from '../../../domain/ids.ts'
import { BUCKETS, type Hint } from './lww-map.ts'
import type { Delta, Digest, HintPush, HintSums, Message, Position } from './message.ts'
import { HINT_TTL_MS_MAX, HINT_VALUE_BYTES_MAX, KEY_BYTES_MAX, VALUE_BYTES_MAX, VERSION_MAX } from './options.ts'
import { type Entry, parseKey } from './versioned-map.ts'

export const WIRE_VERSION = 1
const NODE_ID_BYTES_MAX = 64
const SOURCE_ID_MAX = 2 ** 48 - 1

const TYPE = { digest: 1, delta: 2, 'hint-sums': 3, hints: 4 } as const satisfies Record<Message['type'], number>

export interface DecodedPayload {
  messages: Message[]
  /** The number of messages in the gossip payload that were skipped because this release does not know their type. */
  unknown: number
}

export function encodePayload(messages: readonly Message[]): Uint8Array {
  const writer = new BinaryWriter()
  writer.u8(WIRE_VERSION)
  for (const message of messages) {
    writer.u8(TYPE[message.type])
    const lengthAt = writer.length
    writer.u32(0)
    writeBody(writer, message)
    writer.patchLength(lengthAt, 4)
  }
  return writer.copy()
}

/** Decodes a gossip payload into its messages. Returns null if it is malformed. */
export function decodePayload(bytes: Uint8Array): DecodedPayload | null {
  const reader = new BinaryReader(asBuffer(bytes), NON_THROWING)
  if (reader.u8() !== WIRE_VERSION) return null
  const decoded: DecodedPayload = { messages: [], unknown: 0 }
  while (reader.left > 0) {
    const type = reader.u8()
    const body = reader.part(reader.u32())
    if (reader.bad) return null
    const message = readBody(type, body)
    if (body.bad) return null
    if (message === null) decoded.unknown++
    else decoded.messages.push(message)
  }
  return decoded
}

/**
 * Returns the encoded size in bytes of one node's entry in a gossip digest, which lists the state version known for
 * each node.
 */
export function positionBytes(position: Position): number {
  return varintBytes(position.sourceId) + varintBytes(position.version) + varintBytes(position.resetTo)
}

/** Returns an upper bound on the encoded size in bytes of an entry of the gossiped last-writer-wins map. */
export function hintBytes(hint: Hint): number {
  return Buffer.byteLength(hint.key) + Buffer.byteLength(hint.by) + (hint.value?.length ?? 0) + 24
}

function varintBytes(value: number): number {
  let bytes = 1
  for (let rest = value; rest >= 128; rest = Math.floor(rest / 128)) bytes++
  return bytes
}

function writeBody(writer: BinaryWriter, message: Message): void {
  switch (message.type) {
    case 'digest':
      return writeDigest(writer, message)
    case 'delta':
      return writeDelta(writer, message)
    case 'hint-sums':
      for (const sum of message.sums) writer.u32(sum)
      return
    case 'hints':
      return writeHints(writer, message)
  }
}

/** Decodes the body of a gossip message. Returns null for a message type that this release does not know. */
function readBody(type: number, body: BinaryReader): Message | null {
  switch (type) {
    case TYPE.digest:
      return readDigest(body)
    case TYPE.delta:
      return readDelta(body)
    case TYPE['hint-sums']:
      return readSums(body)
    case TYPE.hints:
      return readHints(body)
    default:
      return null
  }
}

function writeDigest(writer: BinaryWriter, digest: Digest): void {
  writer.u8((digest.wantsReply ? 1 : 0) | (digest.hints === null ? 0 : 2))
  if (digest.hints !== null) {
    writer.u32(digest.hints[0])
    writer.u32(digest.hints[1])
  }
  for (const { sourceId, version, resetTo } of digest.positions) {
    writer.varint(sourceId)
    writer.varint(version)
    writer.varint(resetTo)
  }
}

function readDigest(body: BinaryReader): Digest {
  const flags = body.u8()
  const hints = (flags & 2) === 0 ? null : ([body.u32(), body.u32()] as const)
  const positions: Position[] = []
  while (body.left > 0) {
    const sourceId = body.varintUpTo(SOURCE_ID_MAX)
    const version = body.varintUpTo(VERSION_MAX)
    positions.push({ sourceId, version, resetTo: body.varintUpTo(VERSION_MAX) })
  }
  return { type: 'digest', wantsReply: (flags & 1) !== 0, positions, hints }
}

function writeDelta(writer: BinaryWriter, delta: Delta): void {
  writer.text(delta.host)
  writer.varint(delta.generation)
  writer.varint(delta.from)
  writer.varint(delta.to)
  writer.varint(delta.last)
  writer.varint(delta.purgedVersion)
  let version = delta.from
  for (const entry of delta.entries) {
    writer.text(entry.key)
    writer.varint((entry.version - version) * 2 + (entry.value === null ? 1 : 0))
    if (entry.value !== null) writer.bytes(entry.value)
    version = entry.version
  }
}

function readDelta(body: BinaryReader): Delta {
  const host = readText(body, 1, NODE_ID_BYTES_MAX) as NodeId
  const generation = body.varint()
  const from = body.varintUpTo(VERSION_MAX)
  const to = body.varintUpTo(VERSION_MAX)
  const last = body.varintUpTo(VERSION_MAX)
  const purgedVersion = body.varintUpTo(VERSION_MAX)
  if (from > to || to > last || purgedVersion > last) body.bad = true
  const entries: Entry[] = []
  let version = from
  while (body.left > 0) {
    const key = readText(body, 2, KEY_BYTES_MAX + 1)
    const step = body.varint()
    const value = step % 2 === 1 ? null : readBlob(body, VALUE_BYTES_MAX)
    if (step < 2 || parseKey(key) === null) body.bad = true
    version += Math.floor(step / 2)
    if (version > to) body.bad = true
    if (!body.bad) entries.push({ key, value, version })
  }
  return { type: 'delta', host, generation, from, to, last, purgedVersion, entries }
}

function readSums(body: BinaryReader): HintSums {
  const sums = new Uint32Array(BUCKETS)
  for (let bucket = 0; bucket < BUCKETS; bucket++) sums[bucket] = body.u32()
  return { type: 'hint-sums', sums }
}

function writeHints(writer: BinaryWriter, push: HintPush): void {
  writer.u8((push.isGossip ? 1 : 0) | (push.more ? 2 : 0))
  writer.varint(push.buckets.length)
  for (const bucket of push.buckets) writer.u8(bucket)
  for (const hint of push.hints) {
    writer.text(hint.key)
    writer.varint(hint.timestamp)
    writer.text(hint.by)
    writer.varint(hint.ttlMs * 2 + (hint.value === null ? 1 : 0))
    if (hint.value !== null) writer.bytes(hint.value)
  }
}

function readHints(body: BinaryReader): HintPush {
  const flags = body.u8()
  const count = body.varintUpTo(BUCKETS)
  const buckets: number[] = []
  for (let at = 0; at < count && !body.bad; at++) buckets.push(body.u8())
  const hints: Hint[] = []
  while (body.left > 0) {
    const key = readText(body, 1, KEY_BYTES_MAX)
    const timestamp = body.varint()
    const by = readText(body, 1, NODE_ID_BYTES_MAX) as NodeId
    const ttl = body.varintUpTo(HINT_TTL_MS_MAX * 2 + 1)
    const value = ttl % 2 === 1 ? null : readBlob(body, HINT_VALUE_BYTES_MAX)
    if (ttl < 2) body.bad = true
    if (!body.bad) hints.push({ key, value, timestamp, by, ttlMs: Math.floor(ttl / 2) })
  }
  return { type: 'hints', isGossip: (flags & 1) !== 0, more: (flags & 2) !== 0, buckets, hints }
}

/** Reads a string of `min` to `max` bytes of valid UTF-8, with a varint length. Any other string sets `reader.bad`. */
export function readText(reader: BinaryReader, min: number, max: number): string {
  const bytes = reader.raw(reader.varintUpTo(max))
  if (bytes.length < min || !isUtf8(bytes)) reader.bad = true
  return asBuffer(bytes).toString('utf8')
}

/** Reads a byte string of at most `max` bytes, with a varint length, and returns a copy of it. */
function readBlob(reader: BinaryReader, max: number): Uint8Array {
  return new Uint8Array(reader.raw(reader.varintUpTo(max)))
}
