import { Buffer } from 'node:buffer'
import { asBuffer } from '../../base/bytes/binary.ts'
import { utf8Length, writeUtf8 } from '../../base/bytes/utf8.ts'
import { connectorClientId, isConnectorInbox, parseConnectorInbox } from '../../domain/connector-inbox.ts'
import { deadLetterQueueName, isDeadLetterInbox } from '../../domain/dead-letter-inbox.ts'
import type { InboxId, TenantId } from '../../domain/ids.ts'
import { isStreamInbox, parseStreamInbox, streamClientId } from '../../domain/stream-inbox.ts'
import type { GroupKey, InboxKey } from '../contract.ts'
import { rootInbox } from '../partitions/store/partitions.ts'
import { damaged } from './wire.ts'

/**
 * Key layout of the `inbox` column family. An inbox is the stored state of one persistent session, shared subscription,
 * connector queue or dead-letter queue. Its incarnation is a number that changes when the inbox is deleted and created again.
 *
 * Below, `|` joins the parts of a key, and `->` points to the stored value. Strings are UTF-8 and never contain U+0000,
 * so 0x00 terminates a key part:
 *
 *     tenant 0x00 inbox 0x00 | 0x01                            -> session      owner and expiry
 *                            | 0x02                            -> queue state  head, tail, window, counters, limits
 *                            | 0x03                            -> will         of the connection, or waiting for its delay
 *                            | 0x04                            -> numbers      inbound QoS 2 packet ids, publish numbers
 *                            | 0x05                            -> group        members, in a shared group's inbox
 *                            | 0x06 number u64 BE              -> a will that is being published
 *                            | 0x07                            -> connector    version and drops, in a connector's inbox
 *                            | 0x08                            -> restore mark how much was restored from a backup
 *                            | 0x0a                            -> presence     the client's latest state
 *                            | 0x0b                            -> tombstone    of a declared group that was deleted
 *                            | 0x0c member                     -> a session that a full group has evicted
 *                            | 0x10 incarnation u64 BE | 0x01 sequence u64 BE             -> queue entry, or a pack of 16
 *                                                      | 0x02 filter                      -> subscription
 *                                                      | 0x03 publisher                   -> deduplication marks
 *                                                      | 0x04 member 0x00 row u64 BE      -> see `assignments.ts`
 *                                                      | 0x05 sequence u64 BE             -> ordering key of a returned entry
 *                                                      | 0x05 member 0x00 sequence u64 BE -> ordering key of a backlog entry
 *                                                      | 0x08 sequence u64 BE             -> dead letter, as a queue entry
 *     start of the range     | 0x00 | 0x00                                                -> head of the time index
 *                            | 0x00 | 0x01 due ms u64 BE | kind u8 | number u64 BE | tenant 0x00 inbox 0x00 -> (empty)
 *                            | 0x00 | 0x02 node                                           -> node record, for fencing
 *
 * In a shared subscription, a returned entry is one that a member gave back for reassignment. A backlog entry waits for
 * one particular member, to keep the order or because others have declined it. Each partition of a group's queue is an inbox
 * of its own: see `partitions.ts`.
 *
 * All keys of an inbox share a prefix, and ranges start at such a prefix ({@link inboxStart}), so a split never divides
 * an inbox. The time index lists a range's timers by due time. It must lie inside its range, so it precedes the range's
 * first inbox: see `timers.ts`. When an incarnation ends, one range deletion removes its keys, and they are never
 * written again.
 */
export const KIND_INDEX = 0x00
export const KIND_SESSION = 0x01
export const KIND_QUEUE_STATE = 0x02
export const KIND_WILL = 0x03
export const KIND_NUMBERS = 0x04
export const KIND_GROUP = 0x05
export const KIND_FIRING = 0x06
export const KIND_CONNECTOR = 0x07
export const KIND_RESTORE = 0x08
export const KIND_PRESENCE = 0x0a
export const KIND_UNDECLARED = 0x0b
export const KIND_EVICTED = 0x0c
export const KIND_PARTS = 0x10
const KIND_END = 0x11

export const PART_ENTRY = 0x01
export const PART_FILTER = 0x02
export const PART_MARKS = 0x03
export const PART_ASSIGNED = 0x04
export const PART_RETURNED = 0x05
export const PART_DEAD = 0x08

const TIMER_HEAD = 0x00
const TIMER_ENTRY = 0x01
const NODE = 0x02

/** The empty key, which is the start key of the first range. */
const NO_BYTES = Buffer.alloc(0)

/**
 * Returns the common prefix of all keys of one stored session or group queue. A range may be split at such a prefix.
 */
export function inboxStart(tenant: TenantId, inbox: InboxId): Buffer {
  return Buffer.from(`${tenant}\0${inbox}\0`)
}

/** Returns the exclusive upper bound of the keys of one stored session or group queue, given its key prefix `start`. */
export function inboxEnd(start: Uint8Array): Buffer {
  return withKind(start, KIND_END)
}

/** Converts a key to a string with one character per byte, for use as a map key. */
export function nameOf(start: Uint8Array): string {
  return asBuffer(start).toString('latin1')
}

/**
 * The inverse of {@link nameOf}. Long-lived objects keep the name and call this when they need the key: a small `Buffer`
 * is a view of a pool of up to 64 KiB, and would keep all of it in memory.
 */
export function keyOf(name: string): Buffer {
  return Buffer.from(name, 'latin1')
}

/**
 * Parses the key prefix of a stored session or group queue, as built by {@link inboxStart}, into its tenant and name.
 */
export function parseStart(start: Uint8Array): InboxKey {
  const bytes = asBuffer(start)
  const cut = bytes.indexOf(0)
  if (cut <= 0 || bytes.length < cut + 3 || bytes[bytes.length - 1] !== 0)
    throw damaged('a key contains no tenant and session name')
  return {
    tenant: bytes.toString('utf8', 0, cut) as TenantId,
    inbox: bytes.toString('utf8', cut + 1, bytes.length - 1) as InboxId,
  }
}

/**
 * Returns the prefix that `key` shares with all other storage keys of the same session or shared subscription. Returns
 * null for a metadata key, which belongs to neither.
 */
export function startOf(key: Uint8Array): Buffer | null {
  const bytes = asBuffer(key)
  const cut = bytes.indexOf(0)
  const end = bytes.indexOf(0, cut + 1)
  return cut <= 0 || end < 0 ? null : bytes.subarray(0, end + 1)
}

/**
 * Returns a key near `key` at which a range of stored sessions may be split. The result always has the form of a
 * session's key prefix. Otherwise the metadata that the new range stores under its start key could be mistaken for
 * session data.
 */
export function alignSplitKey(key: Uint8Array): Buffer | null {
  const [tenant, inbox] = nameOf(key).split('\0')
  return tenant ? Buffer.from(`${tenant}\0${inbox || GROUP_MARK}\0`, 'latin1') : null
}

/** Returns the key bounds of a tenant's stored sessions whose names begin with `prefix` and sort after `after`. */
export function pageBounds(tenant: TenantId, prefix: string, after: string | null): { start: Buffer; end: Buffer } {
  const first = Buffer.from(`${tenant}\0${prefix}`)
  const behind = after === null ? first : Buffer.from(`${tenant}\0${after}\x01`)
  // 0xff never occurs in UTF-8, so it sorts after every name.
  const end = prefix === '' ? Buffer.from(`${tenant}\x01`) : Buffer.concat([first, Buffer.of(0xff)])
  return { start: Buffer.compare(first, behind) > 0 ? first : behind, end }
}

/** Returns the key of a record that exists once per stored session, such as its will or its queue state. */
export function withKind(start: Uint8Array, kind: number): Buffer {
  const key = Buffer.allocUnsafe(start.length + 1)
  key.set(start)
  key[start.length] = kind
  return key
}

export function firingKey(start: Uint8Array, number: number): Buffer {
  const key = Buffer.allocUnsafe(start.length + 9)
  key.set(start)
  key[start.length] = KIND_FIRING
  writeU64(key, number, start.length + 1)
  return key
}

/**
 * Returns the bounds [start, end) of the keys that hold a stored session's data, such as its queue and subscriptions.
 * `incarnation` distinguishes the session from earlier ones with the same client id.
 */
export function partsBounds(start: Uint8Array, incarnation: number): { start: Buffer; end: Buffer } {
  return { start: incarnationStart(start, incarnation, 0), end: incarnationStart(start, incarnation + 1, 0) }
}

/** Returns the key prefix of one part of a stored session, such as its queue. */
export function partStart(start: Uint8Array, incarnation: number, part: number): Buffer {
  const key = incarnationStart(start, incarnation, 1)
  key[key.length - 1] = part
  return key
}

/** Whether a key of the inbox with the prefix `start` is that of a queue entry. */
export function isEntryKey(key: Uint8Array, start: Uint8Array): boolean {
  return key[start.length] === KIND_PARTS && key[start.length + 9] === PART_ENTRY
}

/** Whether a key belongs to a client's session, or to a message in any other inbox. */
export function isSessionOrMessageKey(key: Uint8Array): boolean {
  const start = startOf(key)
  if (start === null || key[start.length] === KIND_INDEX) return false
  if (isSessionStart(start)) return true
  return isEntryKey(key, start) || (key[start.length] === KIND_PARTS && key[start.length + 9] === PART_DEAD)
}

export function sequenceKey(partStart: Uint8Array, sequence: number): Buffer {
  const key = Buffer.allocUnsafe(partStart.length + 8)
  key.set(partStart)
  writeU64(key, sequence, partStart.length)
  return key
}

export function sequenceOf(key: Uint8Array): number {
  return readU64(asBuffer(key), key.length - 8)
}

export function textKey(partStart: Uint8Array, text: string): Buffer {
  const key = Buffer.allocUnsafe(partStart.length + utf8Length(text))
  key.set(partStart)
  writeUtf8(key, partStart.length, text)
  return key
}

/**
 * Returns the storage key prefix under which the messages assigned to one member of a shared subscription are listed.
 */
export function assignedPrefix(start: Uint8Array, incarnation: number, member: string): Buffer {
  return textKey(partStart(start, incarnation, PART_ASSIGNED), `${member}\0`)
}

export function textOf(key: Uint8Array, partStart: Uint8Array): string {
  return asBuffer(key).toString('utf8', partStart.length)
}

/**
 * Returns the first key after all keys with `prefix`. The prefix must not end in 0xFF, and none in this schema does.
 */
export function after(prefix: Uint8Array): Buffer {
  const end = Buffer.from(prefix)
  end[end.length - 1]!++
  return end
}

function incarnationStart(start: Uint8Array, incarnation: number, extraBytes: number): Buffer {
  const key = Buffer.allocUnsafe(start.length + 9 + extraBytes)
  key.set(start)
  key[start.length] = KIND_PARTS
  writeU64(key, incarnation, start.length + 1)
  return key
}

/**
 * The kinds of timer that a stored session can have:
 * - `expiry`: the session expires.
 * - `will`: the will's delay has elapsed.
 * - `firing`: the publication of a will was not confirmed and is retried.
 * - `presence`: a presence state is announced again, or its record is deleted.
 * - `handover`: a member of an ordered group may have held a key for too long.
 */
export const TIMERS = ['expiry', 'will', 'firing', 'presence', 'handover'] as const
export type TimerKind = (typeof TIMERS)[number]

export interface Timer {
  dueMs: number
  kind: TimerKind
  /**
   * For a timer that retries publishing a will (kind `firing`), the number that identifies the will within its session.
   * For the `handover` timer of a pinned suspect, its sequence number. 0 for other timers.
   */
  number: number
  /** The key prefix ({@link inboxStart}) of the stored session that the timer belongs to. */
  start: Uint8Array
}

export function timerHeadKey(rangeStart: Uint8Array | undefined): Buffer {
  return metadataKey(rangeStart, TIMER_HEAD)
}

export function timersStart(rangeStart: Uint8Array | undefined): Buffer {
  return metadataKey(rangeStart, TIMER_ENTRY)
}

function metadataKey(rangeStart: Uint8Array | undefined, part: number): Buffer {
  const start = rangeStart ?? NO_BYTES
  const key = Buffer.allocUnsafe(start.length + 2)
  key.set(start)
  key[start.length] = KIND_INDEX
  key[start.length + 1] = part
  return key
}

export function timerKey(rangeStart: Uint8Array | undefined, timer: Timer): Buffer {
  const prefix = timersStart(rangeStart)
  const key = Buffer.allocUnsafe(prefix.length + 17 + timer.start.length)
  key.set(prefix)
  writeU64(key, timer.dueMs, prefix.length)
  key[prefix.length + 8] = TIMERS.indexOf(timer.kind)
  writeU64(key, timer.number, prefix.length + 9)
  key.set(timer.start, prefix.length + 17)
  return key
}

export function readTimer(key: Uint8Array, timersStart: Uint8Array): Timer {
  const bytes = asBuffer(key)
  const at = timersStart.length
  const kind = TIMERS[bytes[at + 8] ?? 255]
  if (kind === undefined) throw damaged('a key in the index of session timers is malformed')
  return { dueMs: readU64(bytes, at), kind, number: readU64(bytes, at + 9), start: bytes.subarray(at + 17) }
}

/**
 * Returns the key at which a range's metadata ends and its stored sessions begin. The metadata is the index of timers
 * and the list of nodes that may serve the sessions.
 */
export function rangeMetadataEnd(rangeStart: Uint8Array | undefined): Buffer {
  return Buffer.from([...(rangeStart ?? NO_BYTES), KIND_INDEX + 1])
}

/**
 * Returns the key prefix under which a range records which nodes may serve its sessions, and which are barred as
 * failed.
 */
export function nodesStart(rangeStart: Uint8Array | undefined): Buffer {
  return metadataKey(rangeStart, NODE)
}

export function nodeKey(rangeStart: Uint8Array | undefined, node: string): Buffer {
  return textKey(nodesStart(rangeStart), node)
}

/**
 * The name prefix that distinguishes the stored queues of shared subscriptions from clients' sessions. Client ids must
 * not begin with it.
 */
export const GROUP_MARK = '\u0001'

/**
 * Whether `name` is a valid client id for a stored session. An invalid one could collide with the storage keys of
 * another session or of a shared subscription.
 */
export function isSessionName(name: string): boolean {
  return name !== '' && !name.startsWith(GROUP_MARK) && !name.includes('\0') && Buffer.byteLength(name) <= 65_535
}

/**
 * Returns the name under which a shared subscription's queue is stored. It is unambiguous because group names cannot
 * contain `/`.
 */
export function groupInbox(group: GroupKey): InboxId {
  return `${GROUP_MARK}${group.ordered ? 'o' : 's'}${group.group}/${group.filter}` as InboxId
}

/**
 * Returns the display name of a stored queue's owner: the client id, the shared subscription as clients write it,
 * `$connector/NAME`, `$stream/NAME`, `$rule/NAME` or `$delayed`.
 */
export function ownerNameOf(inbox: InboxId): string {
  if (isDeadLetterInbox(inbox)) return deadLetterQueueName(inbox)
  if (isStreamInbox(inbox)) return streamClientId(parseStreamInbox(inbox).name)
  if (isConnectorInbox(inbox)) return connectorClientId(parseConnectorInbox(inbox).name)
  return inbox.startsWith(GROUP_MARK)
    ? `${inbox[1] === 'o' ? '$oshare' : '$share'}/${rootInbox(inbox).slice(2)}`
    : inbox
}

export function parseGroupInbox({ tenant, inbox }: InboxKey): GroupKey | null {
  if (!inbox.startsWith(GROUP_MARK) || isConnectorInbox(inbox) || isDeadLetterInbox(inbox)) return null
  const cut = inbox.indexOf('/')
  return { tenant, group: inbox.slice(2, cut), filter: rootInbox(inbox).slice(cut + 1), ordered: inbox[1] === 'o' }
}

/**
 * Returns the name under which a clean-session client is a member of a shared subscription group. Persistent sessions
 * use their client id. This name begins with a reserved character, so the two cannot collide.
 */
export function transientMember(connection: string): InboxId {
  return `${GROUP_MARK}${connection}` as InboxId
}

/** Returns a transient member's connection id. It ends with the start of the client id, which operators see. */
export function transientConnection(id: string, clientId: string): string {
  return clientId === '' ? id : `${id} ${[...clientId].slice(0, 128).join('')}`
}

/** Returns the client id in a transient member's connection id, or the whole id if an earlier release wrote it. */
export function transientClientOf(connection: string): string {
  return connection.slice(connection.indexOf(' ') + 1)
}

export function isTransientMember({ inbox }: { inbox: string }): boolean {
  return inbox.startsWith(GROUP_MARK)
}

/**
 * Whether the stored queue with the key prefix `start` belongs to a shared subscription rather than to one client's
 * session.
 */
export function isGroupStart(start: Uint8Array): boolean {
  return !isSessionStart(start) && !isConnectorStart(start) && !isDeadLetterStart(start)
}

/** Whether the inbox with the key prefix `start` is a client's session. */
export function isSessionStart(start: Uint8Array): boolean {
  return start[start.indexOf(0) + 1] !== 1
}

/** Whether the inbox with the key prefix `start` is a dead-letter queue. */
export function isDeadLetterStart(start: Uint8Array): boolean {
  const at = start.indexOf(0) + 1
  return start[at] === 1 && start[at + 1] === 0x64 // 0x64 is the letter "d".
}

/**
 * Whether the stored queue with the key prefix `start` holds outgoing messages of a connector, such as a bridge to
 * another broker.
 */
export function isConnectorStart(start: Uint8Array): boolean {
  const at = start.indexOf(0) + 1
  return start[at] === 1 && start[at + 1] === 0x63 // 0x63 is the letter "c".
}

/** Whether the stored queue with the key prefix `start` belongs to an ordered shared subscription (`$oshare`). */
export function isOrderedGroup(start: Uint8Array): boolean {
  const at = start.indexOf(0) + 1
  return start[at] === 1 && start[at + 1] === 0x6f // 0x6f is the letter "o", which marks an ordered group.
}

/** Writes an integer below 2^53 as eight big-endian bytes, so that keys sort numerically. */
export function writeU64(target: Buffer, value: number, at: number): void {
  if (value < 0 || value >= 2 ** 64) throw new RangeError(`${value} does not fit into 64 unsigned bits`)
  const high = (value / 0x1_0000_0000) >>> 0
  const low = value >>> 0
  for (let i = 0; i < 4; i++) {
    target[at + i] = high >>> (24 - 8 * i)
    target[at + 4 + i] = low >>> (24 - 8 * i)
  }
}

export function readU64(source: Buffer, at: number): number {
  return source.readUInt32BE(at) * 0x1_0000_0000 + source.readUInt32BE(at + 4)
}

/**
 * The key interval that covers the stored sessions of all tenants. Their keys start with the tenant name. The interval
 * begins at 0x01, because keys that start with 0x00 hold range metadata instead. It ends at 0xff, a byte that never
 * occurs in a UTF-8 name.
 */
export const ALL_TENANTS: { start: Buffer; end: Buffer } = { start: Buffer.of(1), end: Buffer.of(0xff) }
