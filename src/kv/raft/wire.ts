import { assert, unreachable } from '../../base/assert.ts'
import type { BinaryReader, BinaryWriter } from '../../base/bytes/binary.ts'
import type { ConfigChange, ConfState, Entry, MemberChange, Message, ReplicaId, SnapshotMeta } from './contract.ts'
import { createFrameReader, createFrameWriter } from './frame-bytes.ts'

/**
 * Wire format of a frame, which carries the Raft messages of many groups between two stores:
 *
 *     version u8 | message ...
 *     message:  kind u8 | group (omitted if kind has bit 0x80: same as before) | from | to | term | by kind:
 *       1 append            answer previousIndex previousTerm commit count
 *                           { termDelta << 2 | type, change if config, data } ...
 *       2 append-answer     accepted index [hintIndex hintTerm, if rejected]
 *       3 heartbeat         commit round quiesce
 *       4 heartbeat-answer  round
 *       5 vote-request      bits pre, transfer; lastIndex lastTerm commit commitTerm
 *       6 vote-answer       bits pre, granted; commit commitTerm
 *       7 snapshot          index, term, configuration
 *       8 timeout-now       9 wake
 *      10 received          index
 *
 * Numbers are varints. Data and names are length-prefixed. Entry indexes are implied by `previousIndex`, and entry
 * terms are delta-encoded.
 *
 * Most field names are those of the message types in `contract.ts`. In particular:
 * - `answer` says when the follower must respond to an append, if at all.
 * - `hintIndex` and `hintTerm` give the last entry at which the follower's log may match the leader's.
 * - `round` numbers the leader's ReadIndex rounds, and `quiesce` announces that an idle group stops its heartbeats.
 * - `bits` is a byte of flags: `pre` marks a pre-vote, and `transfer` an election for a leadership transfer.
 * - `wake` requests a heartbeat, and `received` reports entries that are in the follower's memory.
 *
 * Decoded entries are views into the frame, so keeping one entry keeps the whole frame in memory.
 */
const VERSION = 1
const SAME_GROUP = 0x80
const GROUP_BYTES_MAX = 255
/** Maximum number of replicas in a Raft configuration (voters and learners together) or in one configuration change. */
const MEMBERS_MAX = 256

const KINDS = {
  append: 1,
  'append-answer': 2,
  heartbeat: 3,
  'heartbeat-answer': 4,
  'vote-request': 5,
  'vote-answer': 6,
  snapshot: 7,
  'timeout-now': 8,
  wake: 9,
  received: 10,
} as const satisfies Record<Message['type'], number>

const TYPES = ['command', 'config', 'empty'] as const
const ANSWERS = ['stored', 'none', 'received'] as const
export const MEMBERS = ['add-voter', 'add-learner', 'remove'] as const
const NO_BYTES = new Uint8Array(0)

/** A Raft message with the name of its group, which the state machine itself does not know. */
export interface GroupMessage {
  group: string
  message: Message
}

/** Batches the Raft messages addressed to one store into a single network frame. */
export class FrameWriter {
  readonly #bytes = createFrameWriter()
  #group = ''

  add(group: string, message: Message): void {
    const bytes = this.#bytes
    if (bytes.length === 0) bytes.u8(VERSION)
    const kind = KINDS[message.type]
    if (group === this.#group) bytes.u8(kind | SAME_GROUP)
    else {
      bytes.u8(kind)
      bytes.text(group)
      this.#group = group
    }
    bytes.varint(message.from)
    bytes.varint(message.to)
    bytes.varint(message.term)
    writeBody(bytes, message)
  }

  /** Starts a new frame in the same buffer. This invalidates views returned by {@link written}. */
  clear(): void {
    this.#group = ''
    this.#bytes.clear()
  }

  /** A view of the Raft messages encoded so far; empty if there are none. */
  get written(): Uint8Array {
    return this.#bytes.view()
  }
}

/**
 * Decodes all messages of a frame, or throws a BrokerError. Their number is limited only by the frame size, which the
 * caller must bound.
 */
export function readFrame(frame: Uint8Array): GroupMessage[] {
  const cursor = createFrameReader(frame, 'a frame of raft messages')
  const version = cursor.u8()
  if (version !== VERSION) throw cursor.malformed(`unsupported version ${version}`)
  const messages: GroupMessage[] = []
  let group = ''
  while (!cursor.done) {
    const kind = cursor.u8()
    if ((kind & SAME_GROUP) === 0) group = cursor.name(GROUP_BYTES_MAX)
    else if (group === '') throw cursor.malformed('the first message in the frame names no Raft group')
    messages.push({ group, message: readMessage(cursor, kind & ~SAME_GROUP) })
  }
  return messages
}

function writeBody(bytes: BinaryWriter, message: Message): void {
  switch (message.type) {
    case 'append':
      return writeAppend(bytes, message)
    case 'append-answer':
      bytes.u8(message.accepted ? 1 : 0)
      bytes.varint(message.index)
      if (message.accepted) return
      bytes.varint(message.hintIndex)
      return bytes.varint(message.hintTerm)
    case 'received':
      return bytes.varint(message.index)
    case 'heartbeat':
      bytes.varint(message.commit)
      bytes.varint(message.round)
      return bytes.u8(message.quiesce ? 1 : 0)
    case 'heartbeat-answer':
      return bytes.varint(message.round)
    case 'vote-request':
      bytes.u8((message.pre ? 1 : 0) | (message.transfer ? 2 : 0))
      bytes.varint(message.lastIndex)
      bytes.varint(message.lastTerm)
      bytes.varint(message.commit)
      return bytes.varint(message.commitTerm)
    case 'vote-answer':
      bytes.u8((message.pre ? 1 : 0) | (message.granted ? 2 : 0))
      bytes.varint(message.commit)
      return bytes.varint(message.commitTerm)
    case 'snapshot':
      return writeSnapshot(bytes, message.snapshot)
    case 'timeout-now':
    case 'wake':
      return
    default:
      return unreachable(message)
  }
}

function writeAppend(bytes: BinaryWriter, message: Extract<Message, { type: 'append' }>): void {
  const { previousIndex, previousTerm, commit, entries } = message
  bytes.u8(ANSWERS.indexOf(message.answer))
  bytes.varint(previousIndex)
  bytes.varint(previousTerm)
  bytes.varint(commit)
  bytes.varint(entries.length)
  let index = previousIndex
  let term = previousTerm
  for (const entry of entries) {
    assert(entry.index === ++index && entry.term >= term, `Entry ${entry.index} is out of sequence in an append`)
    assert(
      (entry.type === 'config') === (entry.change !== null),
      `The type of entry ${entry.index} does not match its change field`,
    )
    bytes.varint((entry.term - term) * 4 + TYPES.indexOf(entry.type))
    if (entry.change !== null) writeChange(bytes, entry.change)
    bytes.bytes(entry.data)
    term = entry.term
  }
}

/** Encodes a Raft membership change. Raft messages and stored log entries share this encoding. */
export function writeChange(bytes: BinaryWriter, { members, leave }: ConfigChange): void {
  bytes.u8(leave === 'auto' ? 0 : 1)
  bytes.varint(members.length)
  for (const { type, id } of members) {
    bytes.u8(MEMBERS.indexOf(type))
    bytes.varint(id)
  }
}

export function writeSnapshot(bytes: BinaryWriter, { index, term, config }: SnapshotMeta): void {
  bytes.varint(index)
  bytes.varint(term)
  for (const ids of [config.voters, config.outgoing, config.learners, config.learnersNext]) bytes.varints(ids)
  bytes.u8(config.autoLeave ? 1 : 0)
}

function readMessage(cursor: BinaryReader, kind: number): Message {
  const from = cursor.positive()
  const to = cursor.positive()
  const term = cursor.varint()
  switch (kind) {
    case KINDS.append:
      return readAppend(cursor, from, to, term)
    case KINDS['append-answer']:
      return readAppendResponse(cursor, from, to, term)
    case KINDS.heartbeat: {
      const commit = cursor.varint()
      const round = cursor.varint()
      return { type: 'heartbeat', from, to, term, commit, round, quiesce: cursor.flag() }
    }
    case KINDS['heartbeat-answer']:
      return { type: 'heartbeat-answer', from, to, term, round: cursor.varint() }
    case KINDS['vote-request']: {
      const [pre, transfer] = readBits(cursor)
      const last = { lastIndex: cursor.varint(), lastTerm: cursor.varint() }
      return { type: 'vote-request', from, to, term, pre, transfer, ...last, ...readCommit(cursor) }
    }
    case KINDS['vote-answer']: {
      const [pre, granted] = readBits(cursor)
      return { type: 'vote-answer', from, to, term, pre, granted, ...readCommit(cursor) }
    }
    case KINDS.snapshot:
      return { type: 'snapshot', from, to, term, snapshot: readSnapshot(cursor) }
    case KINDS['timeout-now']:
      return { type: 'timeout-now', from, to, term }
    case KINDS.wake:
      return { type: 'wake', from, to, term }
    case KINDS.received:
      return { type: 'received', from, to, term, index: cursor.varint() }
    default:
      throw cursor.malformed(`unknown message kind ${kind}`)
  }
}

function readAppend(cursor: BinaryReader, from: ReplicaId, to: ReplicaId, term: number): Message {
  const answer = ANSWERS[cursor.u8()]
  if (answer === undefined) throw cursor.malformed('unknown acknowledgement mode in a Raft append message')
  const previousIndex = cursor.varint()
  const previousTerm = cursor.varint()
  const commit = cursor.varint()
  const entries: Entry[] = []
  let index = previousIndex
  let entryTerm = previousTerm
  for (let left = cursor.varint(); left > 0; left--) {
    const head = cursor.varint()
    const type = TYPES[head % 4]
    if (type === undefined) throw cursor.malformed('unknown entry type')
    index++
    entryTerm += Math.floor(head / 4)
    const change = type === 'config' ? readChange(cursor) : null
    const data = cursor.bytes()
    entries.push({ index, term: entryTerm, type, data: data.length === 0 ? NO_BYTES : data, change })
  }
  if (!Number.isSafeInteger(index) || !Number.isSafeInteger(entryTerm))
    throw cursor.malformed('a Raft log index or term is too large')
  return { type: 'append', from, to, term, previousIndex, previousTerm, entries, commit, answer }
}

function readAppendResponse(cursor: BinaryReader, from: ReplicaId, to: ReplicaId, term: number): Message {
  const accepted = cursor.flag()
  const index = cursor.varint()
  const hintIndex = accepted ? 0 : cursor.varint()
  const hintTerm = accepted ? 0 : cursor.varint()
  return { type: 'append-answer', from, to, term, accepted, index, hintIndex, hintTerm }
}

function readChange(cursor: BinaryReader): ConfigChange {
  const leave = cursor.flag() ? 'explicit' : 'auto'
  const members: MemberChange[] = []
  const count = cursor.varint()
  if (count > MEMBERS_MAX)
    throw cursor.malformed(`a configuration change has ${count} members, more than the maximum of ${MEMBERS_MAX}`)
  for (let left = count; left > 0; left--) {
    const type = MEMBERS[cursor.u8()]
    if (type === undefined) throw cursor.malformed('unknown type of Raft membership change')
    members.push({ type, id: cursor.positive() })
  }
  return { members, leave }
}

export function readSnapshot(cursor: BinaryReader): SnapshotMeta {
  const index = cursor.positive()
  const term = cursor.varint()
  let left = MEMBERS_MAX
  const ids = (): ReplicaId[] => {
    const count = cursor.varint()
    if (count > left) throw cursor.malformed('a Raft configuration has too many members')
    left -= count
    return Array.from({ length: count }, () => cursor.positive())
  }
  const members = { voters: ids(), outgoing: ids(), learners: ids(), learnersNext: ids() }
  const config: ConfState = { ...members, autoLeave: cursor.flag() }
  return { index, term, config }
}

function readCommit(cursor: BinaryReader): { commit: number; commitTerm: number } {
  return { commit: cursor.varint(), commitTerm: cursor.varint() }
}

function readBits(cursor: BinaryReader): [boolean, boolean] {
  const bits = cursor.u8()
  if (bits > 3) throw cursor.malformed(`unknown flag bits in ${bits}`)
  return [(bits & 1) !== 0, (bits & 2) !== 0]
}
