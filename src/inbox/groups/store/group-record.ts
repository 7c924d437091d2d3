import { BinaryWriter } from '../../../base/bytes/binary.ts'
import { struct, U8, VARINT, type ValueOf } from '../../../base/bytes/fields.ts'
import type { SubscriptionOptions } from '../../../dist/index.ts'
import type { OrderBy } from '../../../domain/group-order.ts'
import type { GroupSettings } from '../../../domain/group-settings.ts'
import type { Reader } from '../../../kv/range/coprocessor.ts'
import { PINS, type Pin } from '../../dead-letters/store/pin-record.ts'
import { decodeSubscription, encodeSubscription } from '../../sessions/store/subscription-record.ts'
import { type AsideJob, type GroupExtension, readExtension, writeExtension } from '../../store/extensions.ts'
import { open, plainRecord, RECORD_VERSION, readRecord, recordKind } from '../../store/records.ts'
import { GROUP_MARK, isGroupStart, KIND_GROUP, KIND_UNDECLARED } from '../../store/schema.ts'
import type { RecordReader } from '../../store/wire.ts'
import { storedOneOf } from '../../store/wire.ts'
import { type Handover, readHandover, writeHandover } from './handover-record.ts'

export const PROGRESS = storedOneOf("a group member's progress", ['steady', 'batching', 'stalled', 'joining'])

/**
 * - `steady`: the member acknowledges as it receives.
 * - `batching`: it acknowledges many messages together, after a silence.
 * - `stalled`: it is silent. It may hang, or wait for its first batch.
 * - `joining`: it is new in an ordered group, and waits for the others. Only `group-legacy-order.ts` sets it.
 */
export type MemberProgress = ValueOf<typeof PROGRESS>

/** The stored membership of a shared group. */
export interface SharedGroupRecord {
  members: GroupMember[]
  /** Index in `members` of the member whose turn it is to receive a message (round robin). */
  turn: number
  /**
   * The number of a shared subscription's queued messages that are set aside for later delivery. A subscriber left them
   * unacknowledged or, with `$oshare`, they are reserved for one particular subscriber.
   */
  returned: number
  /** True while a `$share` group is ordered by the tenant setting `orderedGroups` (since 0.3.0). */
  isListedOrdered?: boolean
  /** True once a member has reported its demand (since 0.4.0). Until then, members take turns. */
  followsDemand?: true
  /** What an ordered group orders by (since 0.4.0). By default, the publisher. */
  orderBy?: OrderBy
  /** Set in every partition of a divided queue (since 0.4.0). */
  division?: Division
  /** Never empty (since 0.5.0). */
  pins?: Pin[]
  /** Never empty, and replaced by each change (since 0.7.0). See `aside-jobs.ts`. */
  aside?: readonly AsideJob[]
  /** Set while the group is ordered (since 0.5.0). */
  handover?: Handover
  /** Set in every partition of a declared group (since 0.5.0). */
  declared?: Declaration
  /** The jobs that all members have declined. `returned` includes them. See `group-unclaimed.ts`. */
  unclaimed?: Backlog
  /** The search for the oldest dead letter starts here, behind the keys of those that were dropped. */
  deadLettersFrom?: number
  /** Further fields, as a protobuf message. Only a command with an extension may create it (since 0.6.0). */
  extension?: GroupExtension
}

/** What a queue stores of its definition, besides its limits and its order. */
export interface Declaration extends Pick<GroupSettings, 'window' | 'ackTimeoutSeconds' | 'attemptsMax'> {
  /** The version of the definition. */
  version: number
}

/** What remains of a partition of a declared group that was deleted. */
export type GroupTombstone = ValueOf<typeof TOMBSTONE>
const TOMBSTONE = struct({
  /** A definition must have a higher version. */
  version: VARINT,
  /** The incarnation of the deleted queue, and the depth that names its children. */
  incarnation: VARINT,
  depth: U8,
})

export const DECLARATION = struct<Declaration>({
  version: VARINT,
  window: VARINT,
  ackTimeoutSeconds: VARINT,
  attemptsMax: VARINT,
})

export const WHOLE_SHARE = 65_536

/** A `join` with this name only creates the queue, and a `leave` ends a partition that has no member. */
export const NO_MEMBER = ''
/**
 * Placeholder subscription options for a clean session in a shared subscription, which leave a message's QoS and flags
 * unchanged. The client's node applies the real options on delivery.
 */
export const UNCHANGED = { qos: 2, noLocal: false, retainAsPublished: true, subscriptionId: 0 } as const

/** The state of one partition. `group-division.ts` describes the steps that raise its three depths. */
export type Division = ValueOf<typeof DIVISION>
const DIVISION = struct({
  /** The depth by which members join and leave children. */
  plannedDepth: VARINT,
  /** The depth that an insert must name. */
  depth: VARINT,
  /** The depth by which members read children. */
  readableDepth: VARINT,
  /** The sequence number of the last entry before the latest division. */
  cut: VARINT,
  /** Since when all entries up to `cut` have been assigned, and none was acknowledged. Otherwise 0. */
  assignedAtMs: VARINT,
  /** The part of the group's limits that this partition may use, of {@link WHOLE_SHARE}. */
  share: VARINT,
  /** The limits of the whole group. */
  messagesMax: VARINT,
  bytesMax: VARINT,
})

export interface GroupMember {
  /** The client id of the shared subscription member, which also names its stored session. */
  inbox: string
  /** Distinguishes this subscriber's session from earlier sessions with the same client id. */
  incarnation: number
  /** The member's subscription options. The granted QoS is applied at delivery [MQTT-4.8.2-3]. */
  options: SubscriptionOptions
  /**
   * The id of the connection through which this shared subscription member receives messages, or empty while it is
   * offline.
   */
  connection: string
  /**
   * The serial number of this member's latest connection. Each new connection of a session gets a higher number, so a
   * command with a lower number is outdated.
   */
  attachment: number
  /** The id of the node to which this shared subscription member is connected. */
  node: string
  /** The incarnation of the node to which this subscriber is connected. It changes when that node restarts. */
  nodeIncarnation: number
  /** In a declared group: when the connection joined. Absent if that was before the declaration. */
  openedAtMs?: number
  credit: number
  /** Number of queued messages assigned to this shared subscription member and not yet acknowledged. */
  assigned: number
  /**
   * `waiting` counts the queued messages of an `$oshare` subscription that are reserved for this subscriber but not yet
   * delivered. None of them has a sequence number below `waitsFrom`.
   */
  waiting: number
  waitsFrom: number
  /**
   * The sequence number of the last queued `$oshare` message that was dropped for this subscriber. Messages are dropped
   * newest first, so the search for the next one starts below it. Not stored: it lasts for one command batch.
   */
  waitsBefore?: number | undefined
  /** This field and the next two are set only in a group that follows demand. Absent means `steady`. */
  progress?: MemberProgress
  /** The credit of a stalled member while another one is steady. */
  stalledCredit?: number
  /** Joining members wait until this member has acknowledged this many more entries. */
  awaitedAcks?: number
  /** The client's Maximum Packet Size, or 0 if it has none. Stored only in a group with a `handover`. */
  packetBytesMax?: number
  /** The connection of a member that has timed out, while its client is still connected (since 0.6.0). */
  silentConnection?: string | undefined
  /** One bit for each bucket of ordering keys in which the connection lacked a permission. See `key-owners.ts`. */
  deniedBuckets?: number
}

/** A list of waiting entries: those of a member, or the unclaimed ones. */
export type Backlog = Pick<GroupMember, 'inbox' | 'waiting' | 'waitsFrom' | 'waitsBefore'>

/** Its name is that of a clean member without a connection id, which no real member has. */
export function unclaimedBacklog(waiting: number, waitsFrom: number): Backlog {
  return { inbox: GROUP_MARK, waiting, waitsFrom }
}

const LISTED_ORDERED = 1
const FOLLOWS_DEMAND = 2
const HAS_ORDER_BY = 4
const DIVIDED = 8
const DECLARED = 16
const HANDOVER = 32
const EXTENSION = 64
const ATTEMPTS = 128

/** Returns when a group last sent a message at QoS 0. Returns 0 if it never did, or now requires acknowledgements. */
export function qos0AtMsOf(group: SharedGroupRecord | null): number {
  return group?.extension?.requireAcks ? 0 : (group?.extension?.qos0AtMs ?? 0)
}

function writeGroupExtension(
  writer: BinaryWriter,
  { extension, members, unclaimed, deadLettersFrom, aside }: SharedGroupRecord,
): void {
  const hasSilent = members.some(({ silentConnection }) => silentConnection !== undefined)
  const silentConnections = hasSilent ? members.map(({ silentConnection = '' }) => silentConnection) : []
  const fields: GroupExtension = { ...extension, silentConnections }
  if (unclaimed?.waiting) {
    fields.unclaimed = unclaimed.waiting
    fields.unclaimedFrom = unclaimed.waitsFrom
  }
  if (aside) fields.aside = aside
  if (deadLettersFrom) fields.deadLettersFrom = deadLettersFrom
  if (members.some((each) => each.deniedBuckets)) fields.deniedBuckets = members.map((each) => each.deniedBuckets ?? 0)
  writeExtension(writer, 'GroupExtension', fields)
}

function readGroupExtension(reader: RecordReader, group: SharedGroupRecord): void {
  const {
    silentConnections = [],
    unclaimed,
    unclaimedFrom = 0,
    deadLettersFrom,
    deniedBuckets = [],
    aside,
    ...extension
  } = readExtension(reader, 'GroupExtension')
  group.extension = extension
  if (unclaimed) group.unclaimed = unclaimedBacklog(unclaimed, unclaimedFrom)
  if (aside) group.aside = aside
  if (deadLettersFrom) group.deadLettersFrom = deadLettersFrom
  for (const [i, buckets] of deniedBuckets.entries()) group.members[i]!.deniedBuckets = buckets
  for (const [i, member] of group.members.entries())
    if (silentConnections[i]) member.silentConnection = silentConnections[i]
}

export function encodeGroup(group: SharedGroupRecord): Buffer {
  const writer = new BinaryWriter(64 + group.members.length * 64)
  writer.u8(RECORD_VERSION)
  writer.varint(group.turn)
  writer.varint(group.returned)
  writer.varint(group.members.length)
  for (const member of group.members) {
    writer.text(member.inbox)
    writer.varint(member.incarnation)
    writer.bytes(encodeSubscription(member.options, false))
    writer.text(member.connection)
    writer.varint(member.attachment)
    writer.text(member.node)
    writer.varint(member.credit)
    writer.varint(member.assigned)
  }
  for (const { nodeIncarnation } of group.members) writer.varint(nodeIncarnation)
  const { orderBy, division, declared } = group
  const flags =
    (group.isListedOrdered ? LISTED_ORDERED : 0) |
    (group.followsDemand ? FOLLOWS_DEMAND : 0) |
    (orderBy ? HAS_ORDER_BY : 0) |
    (division ? DIVIDED : 0) |
    (group.pins || group.members.some(({ openedAtMs }) => openedAtMs) ? ATTEMPTS : 0) |
    (group.handover ? HANDOVER : 0) |
    (group.extension ? EXTENSION : 0) |
    (declared ? DECLARED : 0)
  if (flags === 0 && group.members.every(({ waiting }) => waiting === 0)) return writer.finish()
  for (const { waiting, waitsFrom } of group.members) {
    writer.varint(waiting)
    writer.varint(waitsFrom)
  }
  if (flags !== 0) writer.u8(flags)
  if (orderBy) writer.varint(orderBy)
  if (division) DIVISION.write(writer, division)
  if (declared) DECLARATION.write(writer, declared)
  if (group.handover) {
    writeHandover(writer, group.handover)
    for (const { packetBytesMax = 0 } of group.members) writer.varint(packetBytesMax)
  }
  if ((flags & ATTEMPTS) !== 0) {
    for (const { openedAtMs = 0 } of group.members) writer.varint(openedAtMs)
    PINS.write(writer, group.pins ?? [])
  }
  if (group.extension) writeGroupExtension(writer, group)
  if (!group.followsDemand) return writer.finish()
  for (const { progress = 'steady', stalledCredit = 0, awaitedAcks = 0 } of group.members) {
    PROGRESS.write(writer, progress)
    writer.varint(stalledCredit)
    writer.varint(awaitedAcks)
  }
  return writer.finish()
}

export function decodeGroup(bytes: Uint8Array): SharedGroupRecord {
  const reader = open(bytes)
  const group: SharedGroupRecord = { turn: reader.varint(), returned: reader.varint(), members: [] }
  for (let left = reader.varint(); left > 0; left--) {
    group.members.push({
      inbox: reader.text(),
      incarnation: reader.varint(),
      options: decodeSubscription('', reader.bytes()).options,
      connection: reader.text(),
      attachment: reader.varint(),
      node: reader.text(),
      credit: reader.varint(),
      assigned: reader.varint(),
      nodeIncarnation: 0,
      waiting: 0,
      waitsFrom: 0,
    })
  }
  // A shared subscription record written by an earlier release ends before these fields. Those releases did not reserve
  // queued messages for particular members.
  if (reader.left > 0) for (const member of group.members) member.nodeIncarnation = reader.varint()
  if (reader.left > 0) {
    for (const member of group.members) {
      member.waiting = reader.varint()
      member.waitsFrom = reader.varint()
    }
  }
  const flags = reader.left > 0 ? reader.u8() : 0
  if ((flags & LISTED_ORDERED) !== 0) group.isListedOrdered = true
  if ((flags & HAS_ORDER_BY) !== 0) group.orderBy = reader.varint()
  if ((flags & DIVIDED) !== 0) group.division = DIVISION.read(reader)
  if ((flags & DECLARED) !== 0) group.declared = DECLARATION.read(reader)
  if ((flags & HANDOVER) !== 0) {
    group.handover = readHandover(reader)
    for (const member of group.members) member.packetBytesMax = reader.varint()
  }
  if ((flags & ATTEMPTS) !== 0) {
    for (const member of group.members) member.openedAtMs = reader.varint()
    const pins = PINS.read(reader)
    if (pins.length > 0) group.pins = pins
  }
  if ((flags & EXTENSION) !== 0) readGroupExtension(reader, group)
  if ((flags & FOLLOWS_DEMAND) === 0) return group
  group.followsDemand = true
  for (const member of group.members) {
    member.progress = PROGRESS.read(reader)
    member.stalledCredit = reader.varint()
    member.awaitedAcks = reader.varint()
  }
  return group
}

export const GROUP_RECORD = recordKind(KIND_GROUP, encodeGroup, decodeGroup)

export const TOMBSTONE_RECORD = plainRecord(KIND_UNDECLARED, TOMBSTONE)

export function readGroup(reader: Reader, key: Uint8Array): SharedGroupRecord | null {
  return isGroupStart(key) ? readRecord(reader, key, GROUP_RECORD) : null
}
