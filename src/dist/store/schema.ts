import { unreachable } from '../../base/assert.ts'
import { asBuffer } from '../../base/bytes/binary.ts'
import { BrokerError } from '../../base/errors.ts'
import type { InboxId, TenantId } from '../../domain/ids.ts'
import type { GroupMember, Receiver, Route } from '../contract.ts'
import { packOptions, unpackOptions } from '../subscription-options.ts'

/**
 * Key layout of the routing table, in the column family `dist`. Each record is a route: a topic filter and one receiver
 * of its messages. Strings are UTF-8 and never contain U+0000, so 0x00 terminates a key part:
 *
 *     tenant 0x00 | filter 0x00 | 0x01 | node                               -> head
 *     tenant 0x00 | filter 0x00 | 0x02 | inbox                              -> head | options u32
 *     tenant 0x00 | filter 0x00 | 0x03 | broker 0x00 | receiver             -> head
 *     tenant 0x00 | filter 0x00 | 0x04 | group 0x00 | 0x01 | node           -> head | count u32    ($share)
 *     tenant 0x00 | filter 0x00 | 0x04 | group 0x00 | 0x02 | inbox          -> head
 *     tenant 0x00 | filter 0x00 | 0x05 | ...                                   as 0x04             ($oshare)
 *
 *     head = version u8 | incarnation f64 BE
 *
 * - `node` is a node with clean-session subscribers.
 * - `inbox` is a persistent session, and `options` are its subscription options.
 * - `broker` and `receiver` name a subscriber that a plugin provides.
 * - `group` is a shared subscription, and `count` is the number of its members on that node.
 * - `version` is the format of the value, and `incarnation` is the version number of the route.
 *
 * The routes of one tenant are contiguous, and so are the routes of one filter.
 */
const VALUE_VERSION = 1
const HEAD_BYTES = 9

const KIND_NODE = 1
const KIND_INBOX = 2
const KIND_PLUGIN = 3
const KIND_GROUP = 4
const KIND_ORDERED_GROUP = 5
const MEMBER_NODE = 1
const MEMBER_INBOX = 2

/** Sorts after every route key, because 0xff never occurs in UTF-8. */
export const LAST_KEY = Uint8Array.of(0xff)

/** Inclusive lower bound of the tenant's route keys. */
export function tenantStart(tenant: TenantId): Uint8Array {
  return Buffer.from(`${tenant}\0`)
}

/** Exclusive upper bound of the tenant's route keys. */
export function tenantEnd(tenant: TenantId): Uint8Array {
  return Buffer.from(`${tenant}\x01`)
}

/** Inclusive lower bound of the route keys of one filter. */
export function filterStart(tenant: TenantId, filter: string): Uint8Array {
  return Buffer.from(`${tenant}\0${filter}\0`)
}

/** The keys of one filter's routes to inboxes. Each is `start` followed by the inbox's name. */
export function sessionBounds(tenant: TenantId, filter: string): { start: Uint8Array; end: Uint8Array } {
  return { start: Buffer.from(`${tenant}\0${filter}\0\x02`), end: Buffer.from(`${tenant}\0${filter}\0\x03`) }
}

export function routeKey(route: Route): Uint8Array {
  return Buffer.from(`${route.tenant}\0${route.filter}\0${receiverKey(route.receiver)}`)
}

export function routeValue(route: Route): Uint8Array {
  const detail = detailOf(route.receiver)
  const value = Buffer.allocUnsafe(detail === null ? HEAD_BYTES : HEAD_BYTES + 4)
  value[0] = VALUE_VERSION
  value.writeDoubleBE(route.incarnation, 1)
  if (detail !== null) value.writeUInt32BE(detail, HEAD_BYTES)
  return value
}

/** Reads only the incarnation of a stored route. */
export function incarnationOf(value: Uint8Array): number {
  return asBuffer(value).readDoubleBE(1)
}

/** Reads only the packed subscription options of a stored route to an inbox. */
export function optionsOf(value: Uint8Array): number {
  return readDetail(asBuffer(value))
}

/** Decodes a stored route. Throws STORAGE_FAILED if the bytes are invalid. */
export function readRoute(keyBytes: Uint8Array, valueBytes: Uint8Array): Route {
  // One decoding of the whole key is much cheaper than one for each part.
  const key = asBuffer(keyBytes).toString()
  const value = asBuffer(valueBytes)
  const tenantEndAt = key.indexOf('\0')
  const filterEndAt = key.indexOf('\0', tenantEndAt + 1)
  if (tenantEndAt <= 0 || filterEndAt <= tenantEndAt + 1) throw damaged('its key has no tenant or no filter')
  if (value.length < HEAD_BYTES || value[0] !== VALUE_VERSION)
    throw damaged(`its value is truncated or has an unsupported format version (${value[0]})`)
  const incarnation = value.readDoubleBE(1)
  if (!Number.isSafeInteger(incarnation) || incarnation < 0) throw damaged(`its incarnation is ${incarnation}`)
  return {
    tenant: key.slice(0, tenantEndAt) as TenantId,
    filter: key.slice(tenantEndAt + 1, filterEndAt),
    receiver: readReceiver(key, filterEndAt + 1, value, incarnation),
    incarnation,
  }
}

function receiverKey(receiver: Receiver): string {
  switch (receiver.kind) {
    case 'node':
      return `\x01${receiver.node}`
    case 'inbox':
      return `\x02${receiver.inbox}`
    case 'plugin':
      return `\x03${receiver.broker}\0${receiver.receiver}`
    case 'group':
      return `${receiver.ordered ? '\x05' : '\x04'}${receiver.group}\0${memberKey(receiver.member)}`
    default:
      return unreachable(receiver)
  }
}

function memberKey(member: GroupMember): string {
  return member.kind === 'node' ? `\x01${member.node}` : `\x02${member.inbox}`
}

/**
 * Returns the 32-bit value that the routing table stores with a subscriber, or null if there is none. For a persistent
 * session, it is the subscription options. For a shared subscription, it is the number of members on one node.
 */
export function detailOf(receiver: Receiver): number | null {
  if (receiver.kind === 'inbox') return packOptions(receiver.options)
  return receiver.kind === 'group' && receiver.member.kind === 'node' ? receiver.member.count : null
}

function readReceiver(key: string, at: number, value: Buffer, incarnation: number): Receiver {
  const kind = key.charCodeAt(at)
  const name = at + 1
  switch (kind) {
    case KIND_NODE:
      return { kind: 'node', node: readName(key, name) }
    case KIND_INBOX:
      return { kind: 'inbox', inbox: readName(key, name) as InboxId, options: unpackOptions(readDetail(value)) }
    case KIND_PLUGIN: {
      const end = readPart(key, name)
      return { kind: 'plugin', broker: key.slice(name, end), receiver: readName(key, end + 1) }
    }
    case KIND_GROUP:
    case KIND_ORDERED_GROUP: {
      const end = readPart(key, name)
      const group = key.slice(name, end)
      const member = readMember(key, end + 1, value, incarnation)
      return { kind: 'group', group, ordered: kind === KIND_ORDERED_GROUP, member }
    }
    default:
      throw damaged(`its receiver has the unknown type ${kind}`)
  }
}

function readMember(key: string, at: number, value: Buffer, incarnation: number): GroupMember {
  const name = readName(key, at + 1)
  const kind = key.charCodeAt(at)
  if (kind === MEMBER_NODE) return { kind: 'node', node: name, count: readDetail(value) }
  if (kind === MEMBER_INBOX) return { kind: 'inbox', inbox: name as InboxId, incarnation }
  throw damaged(`its shared subscription member has the unknown type ${kind}`)
}

/** Returns the offset of the 0x00 that terminates a non-empty key part. */
function readPart(key: string, at: number): number {
  const end = key.indexOf('\0', at)
  if (end <= at) throw damaged('a part of its key is empty or unterminated')
  return end
}

function readName(key: string, at: number): string {
  if (at >= key.length) throw damaged('its key ends before the name of the receiver')
  return key.slice(at)
}

function readDetail(value: Buffer): number {
  if (value.length !== HEAD_BYTES + 4) throw damaged(`its value has an invalid length of ${value.length} bytes`)
  return value.readUInt32BE(HEAD_BYTES)
}

function damaged(reason: string): BrokerError {
  return new BrokerError('STORAGE_FAILED', `Cannot read a route (a stored subscription): ${reason}`)
}
