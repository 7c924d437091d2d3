import { asBuffer } from '../../base/bytes/binary.ts'
import { hashText } from '../../base/bytes/hash.ts'
import { BrokerError } from '../../base/errors.ts'
import type { TenantId } from '../../domain/ids.ts'
import { type Message, messageBytes, NO_EXPIRY, readMessage, writeMessage } from '../../domain/message.ts'
import type { Bounds } from '../../kv/engine/engine.ts'
import { sharedCopy } from './shared-copy.ts'

/**
 * Key layout of the `retain` column family, which stores retained messages sorted by topic. Below, `|` joins the parts
 * of a key, and `->` points to the stored value. A slot is the record of one topic, and its deadline is when it
 * expires.
 *
 *     tenant 0x01 | level 0x01 level 0x01 ...                        -> slot: a message, or a tombstone
 *     tenant "/changed" 0x01 | name 0x01                             -> slot: a rule's last value (`last-value.ts`)
 *     start of the range | 0x00 | 0x00                               -> head of the usage index
 *                        | 0x00 | 0x01 tenant 0x01                   -> the tenant's usage in this range
 *                        | 0x00 | 0x02 deadline ms u64 BE | slot key -> (empty)
 *
 *     slot = kind u8 | timestamp f64 BE | deadline ms f64 BE (Infinity: none) | message without its topic
 *
 * Strings are UTF-8 without U+0000. The bytes 0x01 and 0x02 are escaped as 0x02 0x02 and 0x02 0x03, so the level
 * terminator sorts below every byte within a level. A topic is therefore followed by its children and then by its next
 * sibling, which lets the matcher skip subtrees.
 *
 * Each range also has a usage index: its per-tenant quota counters, and its slots listed by deadline. The index
 * directly follows the range's start key, so it lies inside the range. It cannot collide with topics, because no other
 * key contains the byte 0x00. After a split it is rebuilt: see `usage-index.ts`.
 */
const LEVEL_END = 0x01
const INDEX = 0x00
const INDEX_HEAD = 0x00
const INDEX_USAGE = 0x01
const INDEX_TIME = 0x02

const KIND_MESSAGE = 1
const KIND_TOMBSTONE = 2
const KIND_LAST_VALUE = 3
const LAST_VALUE_SUFFIX = '/changed'
const SLOT_HEAD_BYTES = 17

/**
 * Deleting a retained message leaves a tombstone for this many ms. The tombstone stops an older, delayed publish to
 * that topic from being stored.
 */
export const TOMBSTONE_MS = 30_000

const NO_BYTES = Buffer.alloc(0)

// Keys of the per-topic records, each of which holds a retained message or a tombstone.

/** The common prefix of a tenant's keys, which is also their inclusive lower bound. */
export function tenantStart(tenant: TenantId): Buffer {
  return Buffer.from(`${escaped(tenant)}\x01`)
}

/**
 * Returns the storage key of a topic's retained message. The key is also a prefix of the keys of all subtopics. To scan
 * for the filter `a/b/#`, pass `a/b`.
 */
export function topicKey(tenant: TenantId, topic: string): Buffer {
  return Buffer.from(`${escaped(tenant)}\x01${escaped(topic).replaceAll('/', '\x01')}\x01`)
}

/** Returns the name under which a tenant's last values are stored and counted. No real tenant has a `/` in its name. */
export function lastValueTenant(tenant: TenantId): TenantId {
  return `${tenant}${LAST_VALUE_SUFFIX}` as TenantId
}

/** The inverse of {@link lastValueTenant}. Returns null for a real tenant. */
export function lastValueOwner(name: TenantId): TenantId | null {
  return name.endsWith(LAST_VALUE_SUFFIX) ? (name.slice(0, -LAST_VALUE_SUFFIX.length) as TenantId) : null
}

export function levelBytes(level: string): Buffer {
  return Buffer.from(`${escaped(level)}\x01`)
}

export function topicOf(key: Uint8Array): string {
  const bytes = asBuffer(key)
  return unescaped(bytes.toString('utf8', tenantLength(bytes), bytes.length - 1).replaceAll('\x01', '/'))
}

/**
 * Returns the name of the topic level that begins at offset `at` of a storage key. The key need not be a complete topic
 * key: it may be truncated, or belong to an index.
 */
export function levelNameAt(key: Uint8Array, at: number): string {
  let end = at
  while (end < key.length && key[end]! > LEVEL_END) end++
  return unescaped(asBuffer(key).toString('utf8', at, end))
}

export function tenantOf(key: Uint8Array): TenantId {
  return unescaped(asBuffer(key).toString('utf8', 0, tenantLength(key) - 1)) as TenantId
}

/** Returns the length of the tenant prefix in a topic's storage key, including its terminator. */
export function tenantLength(key: Uint8Array): number {
  const end = key.indexOf(LEVEL_END)
  if (end <= 0 || end === key.length - 1 || key[key.length - 1] !== LEVEL_END)
    throw damaged('a storage key is corrupt: it contains no topic')
  return end + 1
}

/** Returns the tenant id encoded in a key prefix that {@link tenantStart} produced. */
export function tenantOfStart(start: Uint8Array): TenantId {
  return unescaped(Buffer.from(start.buffer, start.byteOffset, start.length - 1).toString()) as TenantId
}

function escaped(text: string): string {
  if (!text.includes('\x01') && !text.includes('\x02')) return text
  return text.replaceAll('\x02', '\x02\x03').replaceAll('\x01', '\x02\x02')
}

function unescaped(text: string): string {
  return text.includes('\x02') ? text.replaceAll('\x02\x02', '\x01').replaceAll('\x02\x03', '\x02') : text
}

/** Returns the first key after all keys with `prefix`, which must end with a tenant or level terminator. */
export function afterSubtree(prefix: Uint8Array): Buffer {
  const next = Buffer.from(prefix)
  next[next.length - 1] = LEVEL_END + 1
  return next
}

// Encoding of the record stored for each topic (a slot), which holds a retained message or a tombstone.

export interface Slot {
  message: boolean
  timestamp: number
  deadlineMs: number
}

/**
 * Encodes a retained message for storage, with its timestamp and expiry. The topic is omitted, because it is in the
 * key.
 */
export function messageSlot(message: Message): Buffer {
  const { expirySeconds, timestamp } = message
  const deadlineMs = expirySeconds === NO_EXPIRY ? Infinity : Math.floor(timestamp / 1024) + expirySeconds * 1000
  const body = { ...message, topic: '' }
  const slot = Buffer.allocUnsafe(SLOT_HEAD_BYTES + messageBytes(body))
  writeHead(slot, KIND_MESSAGE, timestamp, deadlineMs)
  writeMessage(slot, SLOT_HEAD_BYTES, body)
  return slot
}

/**
 * Returns a copy of a retained message's stored record with a new timestamp in its header. That timestamp decides which
 * of two writes to a topic wins. The message inside keeps its original timestamp and expiry.
 */
export function slotOf(value: Uint8Array, timestamp: number): Buffer {
  const slot = Buffer.from(value)
  slot.writeDoubleBE(timestamp, 1)
  return slot
}

/**
 * Whether two stored records hold the same retained message. Their headers are ignored, because the broker may have
 * changed a header's timestamp when storing the record, for example to correct a time in the future.
 */
export function haveSameMessage(a: Uint8Array, b: Uint8Array): boolean {
  return Buffer.compare(a.subarray(SLOT_HEAD_BYTES), b.subarray(SLOT_HEAD_BYTES)) === 0
}

/**
 * Returns a digest of a stored retained message, made of its length and a hash. A dry run of a restore uses digests to
 * compare stored messages with those in the backup, without transferring the messages.
 */
export function slotDigest(value: Uint8Array): string {
  return `${value.length}:${hashText(asBuffer(value).toString('latin1', SLOT_HEAD_BYTES))}`
}

export function tombstoneSlot(timestamp: number, deadlineMs: number): Buffer {
  const slot = Buffer.allocUnsafe(SLOT_HEAD_BYTES)
  writeHead(slot, KIND_TOMBSTONE, timestamp, deadlineMs)
  return slot
}

export function lastValueSlot(body: Uint8Array, deadlineMs: number): Buffer {
  const slot = Buffer.allocUnsafe(SLOT_HEAD_BYTES + body.length)
  writeHead(slot, KIND_LAST_VALUE, 0, deadlineMs)
  slot.set(body, SLOT_HEAD_BYTES)
  return slot
}

export function slotBody(slot: Uint8Array): Uint8Array {
  return slot.subarray(SLOT_HEAD_BYTES)
}

/** Whether the usage index counts a slot. */
export function isCounted(slot: Uint8Array | undefined): boolean {
  return slot !== undefined && slot[0] !== KIND_TOMBSTONE
}

function writeHead(slot: Buffer, kind: number, timestamp: number, deadlineMs: number): void {
  slot[0] = kind
  slot.writeDoubleBE(timestamp, 1)
  slot.writeDoubleBE(deadlineMs, 9)
}

/** Decodes only the header (kind, timestamp and expiry time) of a stored topic record. */
export function readSlot(value: Uint8Array): Slot {
  const bytes = asBuffer(value)
  const kind = bytes[0]
  if (
    bytes.length < SLOT_HEAD_BYTES ||
    (kind !== KIND_MESSAGE && kind !== KIND_TOMBSTONE && kind !== KIND_LAST_VALUE)
  ) {
    throw damaged(`a stored record is truncated or has an unknown type (${kind})`)
  }
  return { message: kind === KIND_MESSAGE, timestamp: bytes.readDoubleBE(1), deadlineMs: bytes.readDoubleBE(9) }
}

/** Whether a stored topic record holds a retained message that has not expired at `nowMs`. */
export function isLive(value: Uint8Array, nowMs: number): boolean {
  return value[0] === KIND_MESSAGE && asBuffer(value).readDoubleBE(9) > nowMs
}

/** Decodes the message from a copy of the value, because a cursor's buffer is valid only until it moves. */
export function readSlotMessage(key: Uint8Array, value: Uint8Array): Message {
  const topic = topicOf(key)
  const message = readMessage(sharedCopy(topic, value.subarray(SLOT_HEAD_BYTES)))
  message.topic = topic
  return message
}

/** Returns the size that a stored retained message counts against its tenant's quota. */
export function slotBytes(key: Uint8Array, value: Uint8Array): number {
  return key.length + value.length
}

/** Returns what a retained message counts against its tenant's quota, or 0 for none or a deletion. */
export function retainedBytes(tenant: TenantId, message: Message | null): number {
  if (!message?.payload.length) return 0
  return topicKey(tenant, message.topic).length + SLOT_HEAD_BYTES + messageBytes({ ...message, topic: '' })
}

// The keys below belong to the usage index: the per-tenant quota counters and the expiry index that each range keeps
// for its retained messages.

/**
 * Returns the key prefix of the quota counters and expiry index in a range of retained messages. Returns null if the
 * range's end key itself has that prefix, so that they would not fit. Such a range holds at most one topic.
 */
export function usageIndexStart(boundary: Bounds): Buffer | null {
  const start = boundary.start ?? NO_BYTES
  const prefix = Buffer.concat([start, Buffer.of(INDEX)])
  const { end } = boundary
  if (end === undefined || end.length < prefix.length) return prefix
  return prefix.compare(end, 0, prefix.length) === 0 ? null : prefix
}

/**
 * A range stores its quota counters and expiry index between its retained messages, and scans must skip them. If `key`
 * belongs to the counters or the index, returns the key at which to continue. Returns null if `key` belongs to a topic.
 */
export function afterUsageIndex(key: Uint8Array): Buffer | null {
  const at = key.indexOf(INDEX)
  if (at < 0) return null
  const behind = Buffer.from(key.subarray(0, at + 1))
  behind[at] = INDEX + 1
  return behind
}

/**
 * Returns a key near `key` at which a range of retained messages may be split, or null if there is none. The split must
 * not separate the range's quota counters and expiry index, which have to stay together.
 */
export function alignSplitKey(key: Uint8Array): Uint8Array | null {
  const at = key.indexOf(INDEX)
  if (at < 0) return key
  // `key` belongs to the range's counters or expiry index, where no split is allowed. An expiry index key ends with the
  // storage key of a topic, so that topic's key can serve as the split point instead.
  const slotKey = key[at + 1] === INDEX_TIME ? key.subarray(at + 10) : NO_BYTES
  return slotKey.length > 0 ? slotKey : null
}

export function headKey(indexStart: Uint8Array): Buffer {
  return Buffer.concat([indexStart, Buffer.of(INDEX_HEAD)])
}

export function usageKey(indexStart: Uint8Array, tenant: Uint8Array): Buffer {
  return Buffer.concat([indexStart, Buffer.of(INDEX_USAGE), tenant])
}

/**
 * Builds a key of the expiry index, which sorts retained messages by expiry time. `slotKey` is the storage key of the
 * message's topic. Omit `slotKey` to get the end key for a scan of all messages that expire before `deadlineMs`.
 */
export function timeKey(indexStart: Uint8Array, deadlineMs: number, slotKey: Uint8Array = NO_BYTES): Buffer {
  const key = Buffer.allocUnsafe(indexStart.length + 9 + slotKey.length)
  key.set(indexStart)
  key[indexStart.length] = INDEX_TIME
  key.writeBigUInt64BE(BigInt(deadlineMs), indexStart.length + 1)
  key.set(slotKey, indexStart.length + 9)
  return key
}

export function readTimeKey(indexStart: Uint8Array, key: Uint8Array): { deadlineMs: number; slotKey: Buffer } {
  const bytes = Buffer.from(key)
  const at = indexStart.length + 1
  if (bytes.length <= at + 8) throw damaged('an entry of the expiry index is corrupt: it contains no topic')
  return { deadlineMs: Number(bytes.readBigUInt64BE(at)), slotKey: bytes.subarray(at + 8) }
}

export function damaged(reason: string): BrokerError {
  return new BrokerError('STORAGE_FAILED', `Cannot read the retained messages of a range: ${reason}`)
}
