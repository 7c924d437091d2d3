/**
 * Format of a batch of session store commands in the Raft log. It holds a count and a list of MQTT messages, then a
 * count and a list of commands:
 *
 *     version u8 | messages varint | message... | commands varint | command...
 *
 * Commands refer to messages by index, so a payload for ten thousand session queues is stored once. Those commands are
 * consecutive and share one message object, so no bytes are compared. Hot path: the commands `insert` and `trim`
 * (benchmark: `insert`).
 */

import { assert, unreachable } from '../../base/assert.ts'
import { BinaryWriter } from '../../base/bytes/binary.ts'
import type { SubscriptionOptions } from '../../dist/index.ts'
import type { InboxId } from '../../model/ids.ts'
import { type Message, type QoS, STORED_MESSAGE } from '../../model/message.ts'
import type { Dedup, InboxLimits, InboxSubscription, InsertCopy, Will } from '../contract.ts'
import { readFailureReason, writeFailureReason } from '../dead-letters/store/failure-record.ts'
import { readDeclaration, readProgress, writeDeclaration, writeProgress } from '../groups/store/group-record.ts'
import { PARTITIONS_MAX } from '../partitions/store/partitions.ts'
import { readReason, writeReason } from '../presence/store/presence-record.ts'
import type {
  AttachCommand,
  Command,
  DetachCommand,
  FailedDelivery,
  InsertCommand,
  JoinCommand,
  MemberFailCommand,
  MemberOpenCommand,
  MemberTrimCommand,
  RestoreCommand,
  RestoredSession,
  TrimCommand,
} from './command.ts'
import { readExtension, writeExtension } from './extensions.ts'
import { decodeSubscription, encodeSubscription, readPosition, writePosition } from './records.ts'
import { TIMERS } from './schema.ts'
import { createRecordReader, damaged, type RecordReader } from './wire.ts'

const VERSION = 1

/** A command's index in this list is its stored type code. Add new types at the end. */
const TYPES: readonly Command['type'][] = [
  'insert',
  'trim',
  'received',
  'receive',
  'release',
  'attach',
  'detach',
  'remove',
  'subscribe',
  'confirm',
  'unsubscribe',
  'fired',
  'join',
  'leave',
  'member-open',
  'member-close',
  'member-trim',
  'member-bind',
  'due',
  'index',
  'enter',
  'fence',
  'exit',
  'routed',
  'sweep',
  'expire',
  'again',
  'refuse',
  'configure',
  'retire',
  'restore',
  'finish-restore',
  'presence-published',
  'advance',
  'sweep-inbox',
  'swept',
  'set-limits',
  'discard',
  'confirm-refusal',
  'member-decline',
  'divide',
  'set-share',
  'dead-letters',
  'member-timeout',
  'declare',
  'undeclare',
  'member-fail',
  'review-limits',
  'drop-expired',
  'begin-pause',
  'end-pause',
  'remove-tenant',
  'prune-timers',
]
/**
 * The type code of an `insert` with `countsDrops`, whose flags have no bit left (feature gate `queue-admin`). Its depth is
 * added to the code (feature gate `group-partitions`).
 */
const COUNTING_INSERT = 128
/**
 * The same for an `insert` with `limitsAtMs` (feature gate `queue-upkeep`). That time follows the second code. With the
 * first, it is the latest one in the batch, or else 0.
 */
const ADMITTED_INSERT = 160
const TIMED_INSERT = 192
/** This code and a `CommandExtension` precede the type code of a command that has one (feature gate `job-rules`). */
const EXTENSION = 127
const DEPTH_BITS = 31
const DEPTH_MAX = Math.log2(PARTITIONS_MAX)
/** A flag of limits that end with their origin (feature gate `queue-upkeep`). */
const HAS_ORIGIN = 8
const TYPE_NUMBERS = new Map(TYPES.map((type, i) => [type, i]))

const RETAIN = 4
const IDENTIFIERS = 8
const DEDUP = 16
const FLOOR = 32
const STANDING = 64
const KEEPS_RECENT = 128
/**
 * Marks an `attach` that ends with the presence retention, in its `cleanStart` byte, and a `detach` that ends with a
 * reason, in its `discardWill` byte. Used only once the feature gate `presence` is enabled.
 */
const PRESENCE = 4
/** Takes the place of the QoS in an `insert` that ends with its QoS and its copies (feature gate `subscription-settings`). */
const HAS_COPIES = 3
/** An insert's allowance is stored as its index here, above the QoS that precedes the copies (feature gate `queue-limits`). */
const ALLOWANCES = [undefined, 'reserve', 'any', 'none'] as const
const DEAD_LETTER_ACTIONS = ['delete', 'return', 'append'] as const
const DROP_POLICY_FLAGS = { oldest: 0, newest: 1, refuse: 4 } as const
/** Added to the credit of a `member-open`, which is below it (feature gate `subscription-settings`). */
const LISTED_ORDERED = 2 ** 32
/** Added to the same credit (feature gate `delivery-windows`). */
const UP_TO_DATE = 2 ** 33
/** Added to the same credit, times `orderBy` (feature gate `group-selection`). */
const ORDER_BY = 2 ** 34
/** Added to the same credit if the list of held entries follows (feature gate `delivery-windows`). */
const HELD = 2 ** 50
/** Added to the same credit if the terms of the handover follow (feature gate `key-handover`). */
const HANDOVER = 2 ** 51
/** Added to the sequence of a `member-decline` (feature gate `key-handover`). */
const TOO_LARGE = 2 ** 52
/**
 * Added to the length of the list in a `trim` that has a lag report after it, and in a `member-trim` that ends with the
 * member's demand (feature gate `delivery-windows`).
 */
const EXTENDED = 2 ** 32
/** These are added to the member limit of a `join` (feature gate `queue-upkeep`). */
const JOIN_EVICTS = 2 ** 32
const JOIN_CONNECTED = 2 ** 33
const JOIN_REPLACES = 2 ** 34

export function encodeCommands(commands: readonly Command[]): Uint8Array {
  const messages: Message[] = []
  let bytes = 64
  for (const command of commands) {
    bytes += 16 + command.key.length
    const message = messageOf(command)
    if (message === null || message === messages.at(-1)) continue
    messages.push(message)
    bytes += message.payload.length + message.properties.length + message.topic.length + message.publisher.length + 32
  }
  const writer = new BinaryWriter(bytes)
  writer.u8(VERSION)
  writer.varint(messages.length)
  for (const message of messages) writer.nested(STORED_MESSAGE, message)
  writer.varint(commands.length)
  let messageIndex = 0
  let limitsAtMs = 0
  for (const command of commands) {
    const message = messageOf(command)
    if (message !== null && message !== messages[messageIndex]) messageIndex++
    if (command.extension !== undefined) {
      writer.u8(EXTENSION)
      writeExtension(writer, 'CommandExtension', command.extension)
    }
    if (command.type !== 'insert' || !command.countsDrops) writer.u8(TYPE_NUMBERS.get(command.type)!)
    else if (command.limitsAtMs === undefined) writer.u8(COUNTING_INSERT + (command.depth ?? 0))
    else if (command.limitsAtMs === limitsAtMs) writer.u8(ADMITTED_INSERT + (command.depth ?? 0))
    else {
      limitsAtMs = command.limitsAtMs
      writer.u8(TIMED_INSERT + (command.depth ?? 0))
      writer.varint(limitsAtMs)
    }
    writer.bytes(command.key)
    writeCommand(writer, command, messageIndex)
  }
  return writer.view()
}

/** Returns the MQTT message that a command carries, if any. */
export function messageOf(command: Command): Message | null {
  if (command.type === 'insert') return command.message
  return command.type === 'attach' ? (command.will?.message ?? null) : null
}

function writeCommand(writer: BinaryWriter, command: Command, messageIndex: number): void {
  switch (command.type) {
    case 'insert':
      return writeInsert(writer, command, messageIndex)
    case 'trim':
      return writeTrim(writer, command)
    case 'received':
      writeFence(writer, command)
      return writer.varint(command.sequence)
    case 'receive':
    case 'release':
      writeFence(writer, command)
      return writer.varint(command.packetId)
    case 'again':
    case 'refuse':
      writeFence(writer, command)
      writer.varint(command.packetId)
      return writer.varint(command.digest)
    case 'attach':
      return writeAttach(writer, command, messageIndex)
    case 'detach':
      return writeDetach(writer, command)
    case 'presence-published':
      return writer.varint(command.version)
    case 'remove':
      return writeOptional(writer, command.incarnation)
    case 'subscribe':
      writeFence(writer, command)
      writer.varint(command.subscriptions.length)
      for (const subscription of command.subscriptions) writeSubscription(writer, subscription)
      return
    case 'confirm':
    case 'unsubscribe':
      writeFence(writer, command)
      return writer.texts(command.filters)
    case 'advance':
      writeFence(writer, command)
      writer.text(command.filter)
      return writePosition(writer, command.position)
    case 'fired':
      return writer.varint(command.number)
    case 'expire':
      writer.varint(command.incarnation)
      return writer.varint(command.sinceMs)
    case 'due':
      writer.u8(TIMERS.indexOf(command.kind))
      writer.varint(command.dueMs)
      return writer.varint(command.number)
    case 'configure':
      return writeConfigure(writer, command)
    case 'review-limits':
      for (const field of [command.incarnation, command.attachment, command.tail, command.limitsAtMs])
        writer.varint(field)
      return writeLimits(writer, command.limits)
    case 'set-limits':
      writeFence(writer, command)
      return writeLimits(writer, command.limits)
    case 'discard':
      writer.varint(command.incarnation)
      return writeOptional(writer, command.sequence)
    case 'restore':
      return writeRestore(writer, command)
    case 'confirm-refusal':
    case 'finish-restore':
      return writer.varint(command.incarnation)
    case 'index':
    case 'sweep':
    case 'sweep-inbox':
    case 'drop-expired':
    case 'begin-pause':
    case 'end-pause':
    case 'remove-tenant':
    case 'prune-timers':
    case 'retire':
      return
    case 'enter':
    case 'fence':
    case 'exit':
    case 'routed':
    case 'swept':
      writer.text(command.node)
      return writer.varint(command.incarnation)
    default:
      return writeGroupCommand(writer, command)
  }
}

function writeTrim(writer: BinaryWriter, command: TrimCommand): void {
  writeFence(writer, command)
  writer.varint(command.number)
  writeSequences(writer, command.ranges, command.lag !== undefined)
  if (command.lag !== undefined) {
    writer.u8(command.lag.keepsUp ? 1 : 0)
    writer.varint(command.lag.excused)
  }
  writer.varint(command.messages)
  writer.varint(command.bytes)
  writer.varint(command.floor)
  writer.varint(command.window)
}

function writeConfigure(writer: BinaryWriter, command: Extract<Command, { type: 'configure' }>): void {
  writer.varint(command.version)
  writer.u8(command.routed ? 1 : 0)
  writeLimits(writer, command.limits)
  writer.varint(command.subscriptions.length)
  for (const subscription of command.subscriptions) writeSubscription(writer, subscription)
}

type MemberCommand = Extract<Command, { member: string }>

type GroupCommand = Extract<Command, { type: 'dead-letters' | 'divide' | 'declare' | 'undeclare' | 'set-share' }>

function writeGroupCommand(writer: BinaryWriter, command: GroupCommand | MemberCommand): void {
  switch (command.type) {
    case 'dead-letters':
      writer.u8(DEAD_LETTER_ACTIONS.indexOf(command.action))
      writer.varint(command.incarnation)
      writer.varint(command.from)
      return writer.varint(command.to)
    case 'divide':
      writer.u8(command.step === 'cut' ? 1 : 0)
      return writer.u8(command.depth)
    case 'declare':
      writeDeclaration(writer, command.declared)
      writeLimits(writer, command.limits)
      return writeOptional(writer, command.orderBy)
    case 'undeclare':
      writer.varint(command.version)
      return writeLimits(writer, command.limits)
    case 'set-share':
      return writer.varint(command.share)
    default:
      return writeMemberCommand(writer, command)
  }
}

function writeMemberCommand(writer: BinaryWriter, command: MemberCommand): void {
  writer.text(command.member)
  if (command.type === 'join') {
    writer.varint(command.incarnation)
    writer.bytes(encodeSubscription(command.options, false))
    const flags = (command.evicts ? JOIN_EVICTS : 0) + (command.isConnected ? JOIN_CONNECTED : 0)
    const { limits, replaces = [] } = command
    writeLimits(writer, {
      ...limits,
      filtersMax: limits.filtersMax + flags + (replaces.length > 0 ? JOIN_REPLACES : 0),
    })
    if (replaces.length > 0) writer.varint(replaces.length)
    for (const name of replaces) writer.text(name)
    return
  }
  if (command.type === 'leave') return writeOptional(writer, command.incarnation)
  writer.text(command.connection)
  switch (command.type) {
    case 'member-open':
      writer.varint(command.incarnation)
      writer.varint(command.attachment)
      writer.text(command.node)
      writer.varint(command.nodeIncarnation)
      writer.varint(
        command.credit +
          (command.isListedOrdered ? LISTED_ORDERED : 0) +
          (command.isUpToDate ? UP_TO_DATE : 0) +
          (command.orderBy ?? 0) * ORDER_BY +
          (command.held === undefined ? 0 : HELD) +
          (command.handover === undefined ? 0 : HANDOVER),
      )
      if (command.held !== undefined) writer.varints(command.held)
      if (command.handover === undefined) return
      writer.varint(command.handover.timeoutMs)
      return writer.varint(command.handover.packetBytesMax)
    case 'member-close':
    case 'member-timeout':
      return
    case 'member-fail':
      return writeMemberFail(writer, command)
    case 'member-trim':
      return writeMemberTrim(writer, command)
    case 'member-decline':
      return writer.varint(command.sequence + (command.isTooLarge ? TOO_LARGE : 0))
    case 'member-bind':
      writer.varint(command.sequence)
      writer.varint(command.packetId)
      return writer.u8(command.released ? 1 : 0)
    default:
      return unreachable(command)
  }
}

function writeSequences(writer: BinaryWriter, sequences: readonly number[], isExtended: boolean): void {
  writer.varint(sequences.length + (isExtended ? EXTENDED : 0))
  for (const sequence of sequences) writer.varint(sequence)
}

function writeMemberTrim(writer: BinaryWriter, { sequences, demand }: MemberTrimCommand): void {
  writeSequences(writer, sequences, demand !== undefined)
  if (demand === undefined) return
  writer.varint(demand.credit)
  writeProgress(writer, demand.progress)
  writer.varints(demand.returned)
}

function writeMemberFail(writer: BinaryWriter, { reason, deliveries }: MemberFailCommand): void {
  writeFailureReason(writer, reason)
  writer.varint(deliveries.length)
  for (const { sequence, earlier, ageMs, wasIsolated, hasStalled, isSingledOut } of deliveries) {
    for (const value of [sequence, earlier, ageMs]) writer.varint(value)
    for (const flag of [wasIsolated, hasStalled, isSingledOut]) writer.u8(flag ? 1 : 0)
  }
}

function writeInsert(writer: BinaryWriter, command: InsertCommand, messageIndex: number): void {
  const { qos, retain, standing, subscriptionIds, dedup, allowance } = command
  const copies = command.copies ?? (allowance === undefined ? undefined : [])
  let flags: number =
    (copies === undefined ? qos : HAS_COPIES) | (retain ? RETAIN : 0) | (subscriptionIds.length > 0 ? IDENTIFIERS : 0)
  if (standing) flags |= STANDING
  if (dedup !== null) flags |= dedup.floor === undefined ? DEDUP : DEDUP | FLOOR
  if (dedup?.keepsRecent) flags |= KEEPS_RECENT
  writer.u8(flags)
  writer.varint(command.incarnation)
  writer.varint(messageIndex)
  if (subscriptionIds.length > 0) writer.varints(subscriptionIds)
  if (dedup !== null) {
    writer.text(dedup.publisher)
    writer.varint(dedup.number)
    if (dedup.floor !== undefined) writer.varint(dedup.floor)
  }
  if (copies === undefined) return
  writer.u8(qos | (ALLOWANCES.indexOf(allowance) << 2))
  writer.varint(copies.length)
  for (const copy of copies) {
    writer.u8(copy.qos | (copy.retain ? RETAIN : 0))
    writer.varints(copy.subscriptionIds)
  }
}

function writeAttach(writer: BinaryWriter, command: Extract<Command, { type: 'attach' }>, messageIndex: number) {
  writer.text(command.connection)
  writer.text(command.node)
  writer.varint(command.nodeIncarnation)
  const flags = (command.cleanStart ? 1 : 0) | (command.will?.sender === undefined ? 0 : WILL_HAS_SENDER)
  writer.u8(
    flags |
      (command.reportsLag ? REPORTS_LAG : 0) |
      (command.ownsClientId ? OWNS_CLIENT_ID : 0) |
      (command.presenceRetentionSeconds === undefined ? 0 : PRESENCE),
  )
  writer.varint(command.expirySeconds)
  writer.u8(command.will === null ? 0 : command.will.listener === undefined ? 1 : WILL_WITH_LISTENER)
  if (command.will !== null) {
    writer.varint(messageIndex)
    writer.varint(command.will.delaySeconds)
    if (command.will.listener !== undefined) writer.text(command.will.listener)
  }
  writer.text(command.user)
  writer.text(command.address)
  writer.u8(command.protocol)
  writeLimits(writer, command.limits)
  if (command.presenceRetentionSeconds !== undefined) writer.varint(command.presenceRetentionSeconds)
}

function writeDetach(writer: BinaryWriter, command: DetachCommand): void {
  const { discardWill, abandoned, reason } = command
  writeFence(writer, command)
  writeOptional(writer, command.expirySeconds)
  writer.u8((discardWill ? 1 : abandoned ? DETACH_ABANDONED : 0) | (reason === undefined ? 0 : PRESENCE))
  writer.varint(command.sentUpTo)
  if (reason !== undefined) writeReason(writer, reason)
}

function writeRestore(writer: BinaryWriter, command: RestoreCommand): void {
  const { session, subscriptions, entries } = command
  writer.text(command.backup)
  const flags = (command.replace ? 1 : 0) | (command.isFirst ? 2 : 0) | (command.isLast ? 4 : 0) | (session ? 8 : 0)
  writer.u8(flags | (session?.ownsClientId ? OWNS_CLIENT_ID : 0))
  if (session !== null) {
    writer.text(session.user)
    writer.text(session.address)
    writer.u8(session.protocol)
    writer.varint(session.expirySeconds)
    writeOptional(writer, session.disconnectedAtMs)
    writeLimits(writer, session.limits)
    writer.varints(session.receivedPacketIds)
  }
  writer.varint(subscriptions.length)
  for (const subscription of subscriptions) writeSubscription(writer, subscription)
  writer.varint(entries.length)
  for (const { sequence, packetId, member, value } of entries) {
    writer.varint(sequence)
    writer.varint(packetId)
    writer.text(member)
    writer.bytes(value)
  }
}

function writeFence(writer: BinaryWriter, command: { incarnation: number; connection: string }): void {
  writer.varint(command.incarnation)
  writer.text(command.connection)
}

function writeLimits(writer: BinaryWriter, limits: InboxLimits): void {
  writer.varint(limits.messagesMax)
  writer.varint(limits.bytesMax)
  writer.u8(DROP_POLICY_FLAGS[limits.dropPolicy] | (limits.queueQos0 ? 2 : 0) | (limits.origin ? HAS_ORIGIN : 0))
  writer.varint(limits.filtersMax)
  if (limits.origin === undefined) return
  writer.text(limits.origin.source)
  writer.varint(limits.origin.atMs)
}

function writeSubscription(writer: BinaryWriter, { filter, options, pending, position }: InboxSubscription): void {
  writer.text(filter)
  writer.bytes(encodeSubscription(options, pending, position))
}

/** Writes an optional number as a varint: 0 for null, otherwise `value + 1`. */
function writeOptional(writer: BinaryWriter, value: number | null): void {
  writer.varint(value === null ? 0 : value + 1)
}

export function decodeCommands(entry: Uint8Array): Command[] {
  const reader = createRecordReader(entry)
  const version = reader.u8()
  if (version !== VERSION) throw damaged(`a command batch has the unsupported format version ${version}`)
  const messages: Message[] = []
  for (let left = reader.varint(); left > 0; left--) messages.push(reader.nested(STORED_MESSAGE))
  const commands: Command[] = []
  let limitsAtMs = 0
  for (let left = reader.varint(); left > 0; left--) {
    const first = reader.u8()
    const extension = first === EXTENSION ? readExtension(reader, 'CommandExtension') : undefined
    const code = extension === undefined ? first : reader.u8()
    const depth = code & DEPTH_BITS
    const isInsert = code >= COUNTING_INSERT && code - depth <= TIMED_INSERT && depth <= DEPTH_MAX
    const type = isInsert ? 'insert' : TYPES[code]
    if (type === undefined) throw damaged('a command in the log entry has an unknown type code')
    if (code >= TIMED_INSERT) limitsAtMs = reader.varint()
    const command = readCommand(reader, type, reader.bytes(), messages)
    if (isInsert && command.type === 'insert') {
      command.countsDrops = true
      if (code >= ADMITTED_INSERT) command.limitsAtMs = limitsAtMs
      if (depth > 0) command.depth = depth
    }
    if (extension !== undefined) command.extension = extension
    commands.push(command)
  }
  reader.end()
  return commands
}

function readCommand(
  reader: RecordReader,
  type: Command['type'],
  key: Uint8Array,
  messages: readonly Message[],
): Command {
  switch (type) {
    case 'insert':
      return readInsert(reader, key, messages)
    case 'trim':
      return {
        type,
        key,
        ...readFence(reader),
        number: reader.varint(),
        ...readRanges(reader),
        messages: reader.varint(),
        bytes: reader.varint(),
        floor: reader.varint(),
        window: reader.varint(),
      }
    case 'received':
      return { type, key, ...readFence(reader), sequence: reader.varint() }
    case 'receive':
    case 'release':
      return { type, key, ...readFence(reader), packetId: reader.varint() }
    case 'again':
    case 'refuse':
      return { type, key, ...readFence(reader), packetId: reader.varint(), digest: reader.varint() }
    case 'attach':
      return readAttach(reader, key, messages)
    case 'detach':
      return readDetach(reader, key)
    case 'presence-published':
      return { type, key, version: reader.varint() }
    case 'remove':
      return { type, key, incarnation: readOptional(reader) }
    case 'subscribe':
      return { type, key, ...readFence(reader), subscriptions: reader.list(readSubscription) }
    case 'confirm':
    case 'unsubscribe':
      return { type, key, ...readFence(reader), filters: reader.list((each) => each.text()) }
    case 'advance':
      return { type, key, ...readFence(reader), filter: reader.text(), position: readPosition(reader) }
    case 'fired':
      return { type, key, number: reader.varint() }
    case 'expire':
      return { type, key, incarnation: reader.varint(), sinceMs: reader.varint() }
    case 'due': {
      const kind = TIMERS[reader.u8()]
      assert(kind !== undefined, 'A timer in the log must have a known kind')
      return { type, key, kind, dueMs: reader.varint(), number: reader.varint() }
    }
    case 'review-limits': {
      const session = { incarnation: reader.varint(), attachment: reader.varint(), tail: reader.varint() }
      return { type, key, ...session, limitsAtMs: reader.varint(), limits: readLimits(reader) }
    }
    case 'set-limits':
      return { type, key, ...readFence(reader), limits: readLimits(reader) }
    case 'discard':
      return { type, key, incarnation: reader.varint(), sequence: readOptional(reader) }
    case 'dead-letters': {
      const action = DEAD_LETTER_ACTIONS[reader.u8()]
      if (action === undefined) throw damaged('an action on dead letters has an unknown code')
      return { type, key, action, incarnation: reader.varint(), from: reader.varint(), to: reader.varint() }
    }
    case 'restore':
      return readRestore(reader, key)
    case 'divide':
      return { type, key, step: reader.u8() === 1 ? 'cut' : 'plan', depth: reader.u8() }
    case 'declare':
      return { type, key, declared: readDeclaration(reader), limits: readLimits(reader), orderBy: readOptional(reader) }
    case 'undeclare':
      return { type, key, version: reader.varint(), limits: readLimits(reader) }
    case 'set-share':
      return { type, key, share: reader.varint() }
    case 'confirm-refusal':
    case 'finish-restore':
      return { type, key, incarnation: reader.varint() }
    case 'configure': {
      const step = { version: reader.varint(), routed: reader.u8() === 1 }
      return { type, key, ...step, limits: readLimits(reader), subscriptions: reader.list(readSubscription) }
    }
    case 'index':
    case 'sweep':
    case 'sweep-inbox':
    case 'drop-expired':
    case 'begin-pause':
    case 'end-pause':
    case 'remove-tenant':
    case 'prune-timers':
    case 'retire':
      return { type, key }
    case 'enter':
    case 'fence':
    case 'exit':
    case 'routed':
    case 'swept':
      return { type, key, node: reader.text(), incarnation: reader.varint() }
    default:
      return readMemberCommand(reader, type, key)
  }
}

function readMemberCommand(reader: RecordReader, type: MemberCommand['type'], key: Uint8Array): MemberCommand {
  const member = reader.text()
  if (type === 'join') {
    const incarnation = reader.varint()
    const command: JoinCommand = {
      type,
      key,
      member,
      incarnation,
      options: readOptions(reader),
      limits: readLimits(reader),
    }
    const { filtersMax: flagged } = command.limits
    if (flagged % JOIN_CONNECTED >= JOIN_EVICTS) command.evicts = true
    if (flagged % JOIN_REPLACES >= JOIN_CONNECTED) command.isConnected = true
    if (flagged >= JOIN_REPLACES) command.replaces = reader.list((each) => each.text())
    command.limits.filtersMax = flagged % JOIN_EVICTS
    return command
  }
  if (type === 'leave') return { type, key, member, incarnation: readOptional(reader) }
  const connection = reader.text()
  switch (type) {
    case 'member-open':
      return {
        type,
        key,
        member,
        connection,
        incarnation: reader.varint(),
        attachment: reader.varint(),
        node: reader.text(),
        nodeIncarnation: reader.varint(),
        ...readCredit(reader),
      }
    case 'member-close':
    case 'member-timeout':
      return { type, key, member, connection }
    case 'member-fail':
      return { type, key, member, connection, reason: readFailureReason(reader), deliveries: reader.list(readFailed) }
    case 'member-trim':
      return { type, key, member, connection, ...readMemberTrim(reader) }
    case 'member-decline': {
      const flagged = reader.varint()
      const sequence = flagged % TOO_LARGE
      return { type, key, member, connection, sequence, ...(flagged >= TOO_LARGE && { isTooLarge: true }) }
    }
    case 'member-bind': {
      const sequence = reader.varint()
      return { type, key, member, connection, sequence, packetId: reader.varint(), released: reader.u8() === 1 }
    }
    default:
      return unreachable(type)
  }
}

const NO_IDS: readonly number[] = []

function readInsert(reader: RecordReader, key: Uint8Array, messages: readonly Message[]): InsertCommand {
  const flags = reader.u8()
  const incarnation = reader.varint()
  const message = readMessageAt(reader, messages)
  const subscriptionIds = (flags & IDENTIFIERS) !== 0 ? reader.varints() : NO_IDS
  const dedup = (flags & DEDUP) !== 0 ? readDedup(reader, (flags & FLOOR) !== 0) : null
  if (dedup !== null && (flags & KEEPS_RECENT) !== 0) dedup.keepsRecent = true
  const hasCopies = (flags & 3) === HAS_COPIES
  const delivery = hasCopies ? reader.u8() : flags & 3
  const qos = (delivery & 3) as QoS
  const retain = (flags & RETAIN) !== 0
  const standing = (flags & STANDING) !== 0
  const command: InsertCommand = {
    type: 'insert',
    key,
    incarnation,
    qos,
    retain,
    standing,
    subscriptionIds,
    message,
    dedup,
    countsDrops: undefined,
    limitsAtMs: undefined,
  }
  if (!hasCopies) return command
  const copies = reader.list(readCopy)
  const allowance = ALLOWANCES[delivery >> 2]
  if (allowance !== undefined) command.allowance = allowance
  if (allowance === undefined || copies.length > 0) command.copies = copies
  return command
}

function readCopy(reader: RecordReader): InsertCopy {
  const flags = reader.u8()
  return { qos: (flags & 3) as QoS, retain: (flags & RETAIN) !== 0, subscriptionIds: reader.varints() }
}

function readSequences(reader: RecordReader): { sequences: number[]; isExtended: boolean } {
  const count = reader.varint()
  const sequences: number[] = []
  for (let left = count % EXTENDED; left > 0; left--) sequences.push(reader.varint())
  return { sequences, isExtended: count >= EXTENDED }
}

function readRanges(reader: RecordReader): Pick<TrimCommand, 'ranges' | 'lag'> {
  const { sequences: ranges, isExtended } = readSequences(reader)
  return isExtended ? { ranges, lag: { keepsUp: reader.u8() === 1, excused: reader.varint() } } : { ranges }
}

function readMemberTrim(reader: RecordReader): Pick<MemberTrimCommand, 'sequences' | 'demand'> {
  const { sequences, isExtended } = readSequences(reader)
  if (!isExtended) return { sequences }
  return { sequences, demand: { credit: reader.varint(), progress: readProgress(reader), returned: reader.varints() } }
}

function readFailed(reader: RecordReader): FailedDelivery {
  return {
    sequence: reader.varint(),
    earlier: reader.varint(),
    ageMs: reader.varint(),
    wasIsolated: reader.u8() === 1,
    hasStalled: reader.u8() === 1,
    isSingledOut: reader.u8() === 1,
  }
}

function readCredit(
  reader: RecordReader,
): Pick<MemberOpenCommand, 'credit' | 'isListedOrdered' | 'isUpToDate' | 'orderBy' | 'held' | 'handover'> {
  const flagged = reader.varint()
  const value = flagged % HELD
  return {
    credit: value % LISTED_ORDERED,
    ...(value % UP_TO_DATE >= LISTED_ORDERED && { isListedOrdered: true }),
    ...(value % ORDER_BY >= UP_TO_DATE && { isUpToDate: true }),
    ...(value >= ORDER_BY && { orderBy: Math.floor(value / ORDER_BY) }),
    ...(flagged % HANDOVER >= HELD && { held: reader.varints() }),
    ...(flagged >= HANDOVER && { handover: { timeoutMs: reader.varint(), packetBytesMax: reader.varint() } }),
  }
}

function readDedup(reader: RecordReader, hasFloor: boolean): Dedup {
  const publisher = reader.text() as InboxId
  const number = reader.varint()
  return hasFloor ? { publisher, number, floor: reader.varint() } : { publisher, number }
}

function readAttach(reader: RecordReader, key: Uint8Array, messages: readonly Message[]): Command {
  const at = { connection: reader.text(), node: reader.text(), nodeIncarnation: reader.varint() }
  const flags = reader.u8()
  const cleanStart = (flags & 1) !== 0
  const expirySeconds = reader.varint()
  const form = reader.u8()
  const will: Will | null =
    form === 0 ? null : { message: readMessageAt(reader, messages), delaySeconds: reader.varint() }
  if (form === WILL_WITH_LISTENER) will!.listener = reader.text()
  const client = { user: reader.text(), address: reader.text(), protocol: reader.u8() as 3 | 4 | 5 }
  if (will !== null && (flags & WILL_HAS_SENDER) !== 0) will.sender = client.user
  const limits = readLimits(reader)
  const command: AttachCommand = { type: 'attach', key, ...at, cleanStart, expirySeconds, will, ...client, limits }
  if ((flags & PRESENCE) !== 0) command.presenceRetentionSeconds = reader.varint()
  if ((flags & REPORTS_LAG) !== 0) command.reportsLag = true
  if ((flags & OWNS_CLIENT_ID) !== 0) command.ownsClientId = true
  return command
}

function readRestore(reader: RecordReader, key: Uint8Array): RestoreCommand {
  const backup = reader.text()
  const flags = reader.u8()
  return {
    type: 'restore',
    key,
    backup,
    replace: (flags & 1) !== 0,
    isFirst: (flags & 2) !== 0,
    isLast: (flags & 4) !== 0,
    session: (flags & 8) === 0 ? null : readRestoredSession(reader, flags),
    subscriptions: reader.list(readSubscription),
    entries: reader.list((each) => {
      return { sequence: each.varint(), packetId: each.varint(), member: each.text(), value: each.bytes() }
    }),
  }
}

function readRestoredSession(reader: RecordReader, flags: number): RestoredSession {
  return {
    user: reader.text(),
    address: reader.text(),
    protocol: reader.u8() as 3 | 4 | 5,
    expirySeconds: reader.varint(),
    disconnectedAtMs: readOptional(reader),
    limits: readLimits(reader),
    receivedPacketIds: reader.varints(),
    ...((flags & OWNS_CLIENT_ID) !== 0 && { ownsClientId: true }),
  }
}

function readMessageAt(reader: RecordReader, messages: readonly Message[]): Message {
  const message = messages[reader.varint()]
  if (message === undefined) throw damaged('a command refers to a message that is not in its log entry')
  return message
}

function readFence(reader: RecordReader): { incarnation: number; connection: string } {
  return { incarnation: reader.varint(), connection: reader.text() }
}

function readLimits(reader: RecordReader): InboxLimits {
  const messagesMax = reader.varint()
  const bytesMax = reader.varint()
  const flags = reader.u8()
  const dropPolicy = (flags & DROP_POLICY_FLAGS.refuse) !== 0 ? 'refuse' : (flags & 1) !== 0 ? 'newest' : 'oldest'
  const limits: InboxLimits = {
    messagesMax,
    bytesMax,
    dropPolicy,
    queueQos0: (flags & 2) !== 0,
    filtersMax: reader.varint(),
  }
  if ((flags & HAS_ORIGIN) !== 0) limits.origin = { source: reader.text(), atMs: reader.varint() }
  return limits
}

function readOptions(reader: RecordReader): SubscriptionOptions {
  return decodeSubscription('', reader.bytes()).options
}

function readSubscription(reader: RecordReader): InboxSubscription {
  const filter = reader.text()
  return decodeSubscription(filter, reader.bytes())
}

function readOptional(reader: RecordReader): number | null {
  const value = reader.varint()
  return value === 0 ? null : value - 1
}

/**
 * Marks a session as disconnected because its client's node has died. Stored in the `discardWill` byte, which is
 * otherwise 0 or 1, and used only once the feature gate `fast-takeover` is enabled.
 */
const DETACH_ABANDONED = 2

/**
 * Marks a will that is followed by the name of its listener. Stored in the byte of `attach` that is otherwise 0 or 1,
 * and used only once the feature gate `will-listener` is enabled.
 */
const WILL_WITH_LISTENER = 2

/** A flag of `attach`: the command's user is stored with its will (feature gate `will-sender`). */
const WILL_HAS_SENDER = 2

/** A flag of `attach` (feature gate `delivery-windows`). */
const REPORTS_LAG = 16

/** A flag of `attach` and `restore`: the session's user owns the client id (feature gate `session-owners`). */
const OWNS_CLIENT_ID = 64

function readDetach(reader: RecordReader, key: Uint8Array): DetachCommand {
  const fence = readFence(reader)
  const expirySeconds = readOptional(reader)
  const flags = reader.u8()
  const will = flags & ~PRESENCE
  const sentUpTo = reader.varint()
  const command: DetachCommand = { type: 'detach', key, ...fence, expirySeconds, discardWill: will === 1, sentUpTo }
  if (will === DETACH_ABANDONED) command.abandoned = true
  if ((flags & PRESENCE) !== 0) command.reason = readReason(reader)
  return command
}
