import { asBuffer, BinaryReader, BinaryWriter, NON_THROWING } from '../../base/bytes/binary.ts'
import type { NodeId } from '../../domain/ids.ts'
import { CHANNEL, type MessageChannel, type Peers } from '../../rpc/index.ts'
import type { LeaseResponse, MatchMessage } from '../lease/index.ts'
import { BYTES } from './bytes-codec.ts'

/**
 * The RPC channel on which nodes request and grant leases. It shares the connection of the Raft messages. A separate
 * connection would gain nothing, because a lease can be granted only while Raft heartbeats get through.
 */
const LEASE: MessageChannel<Uint8Array> = {
  type: 'message',
  number: CHANNEL.lease,
  name: 'lease',
  kind: 'raft',
  message: BYTES,
}

/**
 * What a lease allows a node to do: `match` to route publishes with its own replica of the routing table, and `node` to
 * serve persistent sessions. Both kinds use the same message format.
 */
export type LeaseKind = 'match' | 'node'

/** Handles a lease message from another node. */
export type LeaseReceiver = (from: NodeId, range: string, message: MatchMessage) => void

interface LeaseEnvelope {
  kind: LeaseKind
  range: string
  message: MatchMessage
}

/**
 * Carries the messages with which nodes request and grant leases. All messages for one node in an event loop turn are
 * sent as one frame. Lost messages are not resent here, because the requesting node retries.
 */
export class LeaseLinks {
  /**
   * The number of lease requests and responses that were dropped, because the connection to the other node did not
   * accept them.
   */
  refused = 0
  /** The number of frames of lease messages that could not be decoded. */
  malformed = 0
  readonly #peers: Peers
  readonly #receivers = new Map<LeaseKind, LeaseReceiver>()
  #outgoing = new Map<NodeId, LeaseEnvelope[]>()

  constructor(peers: Peers) {
    this.#peers = peers
    peers.handleMessages(LEASE, {
      received: (from, frame) => {
        const envelopes = decodeLeaseMessages(asBuffer(frame))
        if (envelopes === null) this.malformed++
        else for (const { kind, range, message } of envelopes) this.#receivers.get(kind)?.(from, range, message)
      },
    })
  }

  /**
   * Registers the handler for incoming requests and responses about one kind of lease. Those that arrive before it is
   * registered are dropped.
   */
  attach(kind: LeaseKind, receiver: LeaseReceiver): void {
    this.#receivers.set(kind, receiver)
  }

  send(to: NodeId, kind: LeaseKind, range: string, message: MatchMessage): void {
    if (this.#outgoing.size === 0) this.#peers.beforeFrames(() => this.#flush())
    const envelope = { kind, range, message }
    const known = this.#outgoing.get(to)
    if (known === undefined) this.#outgoing.set(to, [envelope])
    else known.push(envelope)
  }

  #flush(): void {
    const all = this.#outgoing
    this.#outgoing = new Map()
    for (const [to, envelopes] of all) {
      if (this.#peers.send(to, LEASE, encodeLeaseMessages(envelopes)) !== 'accepted') this.refused += envelopes.length
    }
  }
}

const FORMAT = 1
const KINDS = ['match', 'node'] as const
const TYPES = ['request', 'applied', 'granted', 'refused'] as const
const REASONS = ['not-ready', 'version', 'fenced'] as const

/** Reads a float64 that must be a non-negative integer. */
function readInteger(reader: BinaryReader): number {
  const value = reader.f64()
  if (!Number.isSafeInteger(value) || value < 0) reader.bad = true
  return reader.bad ? 0 : value
}

/**
 * Decodes an enum that is encoded as one byte, its index in `values`. An invalid index marks the input as malformed.
 */
function readEnum<Value>(reader: BinaryReader, values: readonly Value[]): Value {
  const value = values[reader.u8()]
  if (value === undefined) reader.bad = true
  return value ?? values[0]!
}

/**
 * Encodes a batch of lease messages for sending to another node. Numbers are big endian. The batch starts with a format
 * version byte. Each message then consists of:
 * - the kind of lease (u8) and the id of the range that grants it
 * - the message type (u8)
 * - the lease holder and its incarnation number (f64)
 * - the fields specific to the message type
 */
export function encodeLeaseMessages(envelopes: readonly LeaseEnvelope[]): Uint8Array {
  const writer = new BinaryWriter()
  writer.u8(FORMAT)
  for (const { kind, range, message } of envelopes) {
    writer.u8(KINDS.indexOf(kind))
    writer.text32(range)
    const { type, value } = flat(message)
    writer.u8(TYPES.indexOf(type))
    writer.text32(value.holder)
    writer.f64(value.incarnation)
    if ('sequence' in value) writer.f64(value.sequence)
    if ('applied' in value) writer.f64(value.applied)
    if ('version' in value) writer.f64(value.version)
    if ('index' in value) {
      writer.f64(value.index)
      writer.f64(value.forMs)
    }
    if ('reason' in value) writer.u8(REASONS.indexOf(value.reason))
  }
  return writer.copy()
}

function flat(message: MatchMessage) {
  if (message.type === 'answer') return { type: message.answer.type, value: message.answer }
  if (message.type === 'request') return { type: message.type, value: message.request }
  return { type: message.type, value: message.report }
}

/** Decodes lease messages. Returns null if the frame is malformed. */
export function decodeLeaseMessages(bytes: Buffer): LeaseEnvelope[] | null {
  const reader = new BinaryReader(bytes, NON_THROWING)
  if (reader.u8() !== FORMAT) return null
  const envelopes: LeaseEnvelope[] = []
  while (reader.left > 0) {
    const kind = readEnum(reader, KINDS)
    const range = reader.text32()
    envelopes.push({ kind, range, message: readMessage(reader) })
  }
  return reader.bad ? null : envelopes
}

function readMessage(reader: BinaryReader): MatchMessage {
  const type = readEnum(reader, TYPES)
  const holder = reader.text32()
  const incarnation = readInteger(reader)
  switch (type) {
    case 'request':
      return {
        type,
        request: {
          holder,
          incarnation,
          sequence: readInteger(reader),
          applied: readInteger(reader),
          version: readInteger(reader),
        },
      }
    case 'applied':
      return { type, report: { holder, incarnation, applied: readInteger(reader) } }
    default:
      return { type: 'answer', answer: readAnswer(reader, type, { holder, incarnation }) }
  }
}

function readAnswer(
  reader: BinaryReader,
  type: LeaseResponse['type'],
  who: { holder: string; incarnation: number },
): LeaseResponse {
  const sequence = readInteger(reader)
  if (type === 'refused') return { type, ...who, sequence, reason: readEnum(reader, REASONS) }
  const index = readInteger(reader)
  const forMs = reader.f64()
  // Reject implausible durations: no lease lasts longer than an hour.
  if (!(forMs >= 0 && forMs <= 3_600_000)) reader.bad = true
  return { type, ...who, sequence, index, forMs }
}
