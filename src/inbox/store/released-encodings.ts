/**
 * The released layouts that hide a field in an unrelated number. Logs on disk and nodes of other releases have these
 * bytes, so they stay. Do not extend or imitate them: a new field belongs in `extensions.ts`.
 *
 *     command         number          what is added to it                          since
 *     insert          type code       128: `countsDrops`                           0.4.0
 *                                     160: also `limitsAtMs`, as before in batch   0.5.0
 *                                     192: also `limitsAtMs`, which follows        0.5.0
 *                                     `depth`, on top of each of these             0.4.0
 *                     QoS             3 instead: the QoS and `copies` follow       0.3.0
 *                     that later QoS  4 times the index of `allowance`             0.4.0
 *     trim            list length     2^32: `lag` follows the list                 0.4.0
 *     member-trim     list length     2^32: `demand` follows the list              0.4.0
 *     join            member limit    2^32: `evicts`                               0.5.0
 *                                     2^33: `isConnected`                          0.5.0
 *                                     2^34: `replaces` follows the limits          0.5.0
 *     member-open     credit          2^32: `isListedOrdered`                      0.3.0
 *                                     2^33: `isUpToDate`                           0.4.0
 *                                     2^34 times `orderBy`                         0.4.0
 *                                     2^50: `held` follows                         0.4.0
 *                                     2^51: `handover` follows                     0.5.0
 *     member-decline  sequence        2^52: `isTooLarge`                           0.5.0
 *
 * Three stored records give a number a second meaning too. These are states, which their handlers interpret: `REVOKED`
 * in `queue-record.ts`, `OPENING` in `group.ts`, and `FIRST_BLOCK` in `assignments.ts`.
 *
 * The tests have golden bytes for each row. Hot path: `insert` and the two trims (benchmark: `insert`).
 */

import type { BinaryWriter } from '../../base/bytes/binary.ts'
import { struct, TEXT, VARINT } from '../../base/bytes/fields.ts'
import type { InboxId } from '../../domain/ids.ts'
import type { Message, QoS } from '../../domain/message.ts'
import type { Dedup, InsertCopy } from '../contract.ts'
import { PROGRESS } from '../groups/store/group-record.ts'
import {
  type HandoverTerms,
  type JoinCommand,
  MEMBER,
  type MemberDeclineCommand,
  type MemberOpenCommand,
  type MemberTrimCommand,
} from '../groups/store/types.ts'
import { PARTITIONS_MAX } from '../partitions/store/partitions.ts'
import { LIMITS } from '../queue/store/queue-record.ts'
import type { InsertCommand, TrimCommand } from '../queue/store/types.ts'
import { decodeSubscription, encodeSubscription } from '../sessions/store/subscription-record.ts'
import { type Layout, readMessageAt } from './definition.ts'
import type { RecordReader } from './wire.ts'

const COUNTING_INSERT = 128
const ADMITTED_INSERT = 160
const TIMED_INSERT = 192
const DEPTH_BITS = 31
const DEPTH_MAX = Math.log2(PARTITIONS_MAX)

/** Writes or reads the type codes of one batch's inserts that have `countsDrops`. */
export class InsertCodes {
  #limitsAtMs = 0

  static includes(code: number): boolean {
    return code >= COUNTING_INSERT && code <= TIMED_INSERT + DEPTH_MAX && (code & DEPTH_BITS) <= DEPTH_MAX
  }

  write(writer: BinaryWriter, { limitsAtMs, depth = 0 }: InsertCommand): void {
    if (limitsAtMs === undefined) return writer.u8(COUNTING_INSERT + depth)
    if (limitsAtMs === this.#limitsAtMs) return writer.u8(ADMITTED_INSERT + depth)
    this.#limitsAtMs = limitsAtMs
    writer.u8(TIMED_INSERT + depth)
    writer.varint(limitsAtMs)
  }

  /** Reads the whole command that follows `code`. */
  read(reader: RecordReader, code: number, messages: readonly Message[]): InsertCommand {
    if (code >= TIMED_INSERT) this.#limitsAtMs = reader.varint()
    const command = readInsert(reader, reader.bytes(), messages)
    command.countsDrops = true
    if (code >= ADMITTED_INSERT) command.limitsAtMs = this.#limitsAtMs
    if ((code & DEPTH_BITS) > 0) command.depth = code & DEPTH_BITS
    return command
  }
}

const HAS_COPIES = 3
const RETAIN = 4
const IDENTIFIERS = 8
const DEDUP = 16
const FLOOR = 32
const STANDING = 64
const KEEPS_RECENT = 128
const ALLOWANCES = [undefined, 'reserve', 'any', 'none'] as const
const NO_IDS: readonly number[] = []

export const INSERT_LAYOUT: Layout<InsertCommand> = { write: writeInsert, read: readInsert }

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
    mayPack: undefined,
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

function readDedup(reader: RecordReader, hasFloor: boolean): Dedup {
  const publisher = reader.text() as InboxId
  const number = reader.varint()
  return hasFloor ? { publisher, number, floor: reader.varint() } : { publisher, number }
}

const EXTENDED = 2 ** 32

function writeSequences(writer: BinaryWriter, sequences: readonly number[], isExtended: boolean): void {
  writer.varint(sequences.length + (isExtended ? EXTENDED : 0))
  for (const sequence of sequences) writer.varint(sequence)
}

function readSequences(reader: RecordReader): { sequences: number[]; isExtended: boolean } {
  const count = reader.varint()
  const sequences: number[] = []
  for (let left = count % EXTENDED; left > 0; left--) sequences.push(reader.varint())
  return { sequences, isExtended: count >= EXTENDED }
}

export const TRIM_LAYOUT: Layout<TrimCommand> = {
  write(writer, command) {
    writer.varint(command.incarnation)
    writer.text(command.connection)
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
  },
  read(reader, key) {
    const incarnation = reader.varint()
    const connection = reader.text()
    const number = reader.varint()
    const { sequences: ranges, isExtended } = readSequences(reader)
    const lag = isExtended ? { keepsUp: reader.u8() === 1, excused: reader.varint() } : null
    const messages = reader.varint()
    const bytes = reader.varint()
    const floor = reader.varint()
    const window = reader.varint()
    const trim: TrimCommand = {
      type: 'trim',
      key,
      incarnation,
      connection,
      number,
      ranges,
      messages,
      bytes,
      floor,
      window,
    }
    if (lag !== null) trim.lag = lag
    return trim
  },
}

export const MEMBER_TRIM_LAYOUT: Layout<MemberTrimCommand> = {
  write(writer, { member, connection, sequences, demand }) {
    writer.text(member)
    writer.text(connection)
    writeSequences(writer, sequences, demand !== undefined)
    if (demand === undefined) return
    writer.varint(demand.credit)
    PROGRESS.write(writer, demand.progress)
    writer.varints(demand.returned)
  },
  read(reader, key) {
    const member = reader.text()
    const connection = reader.text()
    const { sequences, isExtended } = readSequences(reader)
    if (!isExtended) return { type: 'member-trim', key, member, connection, sequences }
    const demand = { credit: reader.varint(), progress: PROGRESS.read(reader), returned: reader.varints() }
    return { type: 'member-trim', key, member, connection, sequences, demand }
  },
}

/** Tests a bit that is too high for `&`, which works on 32 bits. */
function hasBit(flagged: number, bit: number): boolean {
  return flagged % (2 * bit) >= bit
}

const JOIN_EVICTS = 2 ** 32
const JOIN_CONNECTED = 2 ** 33
const JOIN_REPLACES = 2 ** 34

export const JOIN_LAYOUT: Layout<JoinCommand> = {
  write(writer, { member, incarnation, options, limits, evicts, isConnected, replaces = [] }) {
    writer.text(member)
    writer.varint(incarnation)
    writer.bytes(encodeSubscription(options, false))
    const flags =
      (evicts ? JOIN_EVICTS : 0) + (isConnected ? JOIN_CONNECTED : 0) + (replaces.length > 0 ? JOIN_REPLACES : 0)
    LIMITS.write(writer, { ...limits, filtersMax: limits.filtersMax + flags })
    if (replaces.length > 0) writer.texts(replaces)
  },
  read(reader, key) {
    const session = { member: reader.text(), incarnation: reader.varint() }
    const { options } = decodeSubscription('', reader.bytes())
    const command: JoinCommand = { type: 'join', key, ...session, options, limits: LIMITS.read(reader) }
    const { filtersMax: flagged } = command.limits
    if (hasBit(flagged, JOIN_EVICTS)) command.evicts = true
    if (hasBit(flagged, JOIN_CONNECTED)) command.isConnected = true
    if (flagged >= JOIN_REPLACES) command.replaces = reader.list(TEXT.read)
    command.limits.filtersMax = flagged % JOIN_EVICTS
    return command
  },
}

const LISTED_ORDERED = 2 ** 32
const UP_TO_DATE = 2 ** 33
const ORDER_BY = 2 ** 34
const HELD = 2 ** 50
const HANDOVER = 2 ** 51

const OPENER = struct({ ...MEMBER, incarnation: VARINT, attachment: VARINT, node: TEXT, nodeIncarnation: VARINT })
const TERMS = struct<HandoverTerms>({ timeoutMs: VARINT, packetBytesMax: VARINT })

export const MEMBER_OPEN_LAYOUT: Layout<MemberOpenCommand> = {
  write(writer, command) {
    const { credit, isListedOrdered, isUpToDate, orderBy = 0, held, handover } = command
    OPENER.write(writer, command)
    const flags = (isListedOrdered ? LISTED_ORDERED : 0) + (isUpToDate ? UP_TO_DATE : 0)
    writer.varint(credit + flags + orderBy * ORDER_BY + (held ? HELD : 0) + (handover ? HANDOVER : 0))
    if (held) writer.varints(held)
    if (handover) TERMS.write(writer, handover)
  },
  read(reader, key) {
    const opener = OPENER.read(reader)
    const flagged = reader.varint()
    const command: MemberOpenCommand = { type: 'member-open', key, ...opener, credit: flagged % LISTED_ORDERED }
    if (hasBit(flagged, LISTED_ORDERED)) command.isListedOrdered = true
    if (hasBit(flagged, UP_TO_DATE)) command.isUpToDate = true
    if (flagged % HELD >= ORDER_BY) command.orderBy = Math.floor((flagged % HELD) / ORDER_BY)
    if (hasBit(flagged, HELD)) command.held = reader.varints()
    if (flagged >= HANDOVER) command.handover = TERMS.read(reader)
    return command
  },
}

const TOO_LARGE = 2 ** 52
const DECLINED = struct({ ...MEMBER, sequence: VARINT })

export const MEMBER_DECLINE_LAYOUT: Layout<MemberDeclineCommand> = {
  write(writer, command) {
    DECLINED.write(writer, { ...command, sequence: command.sequence + (command.isTooLarge ? TOO_LARGE : 0) })
  },
  read(reader, key) {
    const command = { type: 'member-decline', key, ...DECLINED.read(reader) } as const
    return command.sequence < TOO_LARGE
      ? command
      : { ...command, sequence: command.sequence % TOO_LARGE, isTooLarge: true }
  },
}
