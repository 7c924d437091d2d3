import type { HostId } from '../../base/ids.ts'
import { ByteFieldReader, ByteFieldWriter } from '../../cluster/binary.ts'
import { CHANNEL, type MessageChannel, type Peers } from '../../rpc/index.ts'
import type { LeaseResponse, MatchMessage } from '../lease/index.ts'
import { BYTES } from './bytes-codec.ts'

/** Lease messages share the connection that carries Raft messages, because leases depend on Raft heartbeats anyway. */
const LEASE: MessageChannel<Uint8Array> = {
  type: 'message',
  number: CHANNEL.lease,
  name: 'lease',
  kind: 'raft',
  message: BYTES,
}

/**
 * Match leases are held by `dist` replicas, node leases by nodes that serve sessions. Both use the same message format.
 */
export type LeaseKind = 'match' | 'node'

/** Handles a lease message from another node. */
export type LeaseReceiver = (from: HostId, range: string, message: MatchMessage) => void

interface LeaseEnvelope {
  kind: LeaseKind
  range: string
  message: MatchMessage
}

/** Transports lease messages, in one frame per node and loop iteration. The lease protocol retries lost requests. */
export class LeaseLinks {
  /** The number of lease messages that could not be sent because the link to the other node rejected them. */
  refused = 0
  /** The number of frames that could not be decoded. */
  malformed = 0
  readonly #peers: Peers
  readonly #receivers = new Map<LeaseKind, LeaseReceiver>()
  #outgoing = new Map<HostId, LeaseEnvelope[]>()

  constructor(peers: Peers) {
    this.#peers = peers
    peers.handleMessages(LEASE, {
      received: (from, frame) => {
        const envelopes = decodeLeaseMessages(Buffer.from(frame.buffer, frame.byteOffset, frame.byteLength))
        if (envelopes === null) this.malformed++
        else for (const { kind, range, message } of envelopes) this.#receivers.get(kind)?.(from, range, message)
      },
    })
  }

  /** Registers the receiver for one kind of lease. Messages that arrive earlier are dropped. */
  attach(kind: LeaseKind, receiver: LeaseReceiver): void {
    this.#receivers.set(kind, receiver)
  }

  send(to: HostId, kind: LeaseKind, range: string, message: MatchMessage): void {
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
const TYPES = ['ask', 'applied', 'granted', 'refused'] as const
const REASONS = ['not-ready', 'version', 'fenced'] as const

class Reader extends ByteFieldReader {
  /** Reads a float64 that must be a non-negative integer. */
  whole(): number {
    const value = this.float64()
    if (!Number.isSafeInteger(value) || value < 0) this.bad = true
    return this.bad ? 0 : value
  }

  one<Word>(words: readonly Word[]): Word {
    const word = words[this.uint8()]
    if (word === undefined) this.bad = true
    return word ?? words[0]!
  }
}

/**
 * Encodes lease messages as `format u8 | (kind u8 | range | type u8 | holder | incarnation f64 | fields) ...`, big
 * endian.
 */
export function encodeLeaseMessages(envelopes: readonly LeaseEnvelope[]): Uint8Array {
  const writer = new ByteFieldWriter()
  writer.uint8(FORMAT)
  for (const { kind, range, message } of envelopes) {
    writer.uint8(KINDS.indexOf(kind))
    writer.longText(range)
    const { type, value } = flat(message)
    writer.uint8(TYPES.indexOf(type))
    writer.longText(value.holder)
    writer.float64(value.incarnation)
    if ('ask' in value) writer.float64(value.ask)
    if ('applied' in value) writer.float64(value.applied)
    if ('version' in value) writer.float64(value.version)
    if ('index' in value) {
      writer.float64(value.index)
      writer.float64(value.forMs)
    }
    if ('reason' in value) writer.uint8(REASONS.indexOf(value.reason))
  }
  return writer.bytes()
}

function flat(message: MatchMessage) {
  if (message.type === 'answer') return { type: message.answer.type, value: message.answer }
  if (message.type === 'ask') return { type: message.type, value: message.ask }
  return { type: message.type, value: message.report }
}

/** Decodes lease messages. Returns null if the frame is malformed. */
export function decodeLeaseMessages(bytes: Buffer): LeaseEnvelope[] | null {
  const reader = new Reader(bytes)
  if (reader.uint8() !== FORMAT) return null
  const envelopes: LeaseEnvelope[] = []
  while (reader.left > 0) {
    const kind = reader.one(KINDS)
    const range = reader.longText()
    envelopes.push({ kind, range, message: readMessage(reader) })
  }
  return reader.bad ? null : envelopes
}

function readMessage(reader: Reader): MatchMessage {
  const type = reader.one(TYPES)
  const who = { holder: reader.longText(), incarnation: reader.whole() }
  switch (type) {
    case 'ask':
      return { type, ask: { ...who, ask: reader.whole(), applied: reader.whole(), version: reader.whole() } }
    case 'applied':
      return { type, report: { ...who, applied: reader.whole() } }
    default:
      return { type: 'answer', answer: readAnswer(reader, type, who) }
  }
}

function readAnswer(
  reader: Reader,
  type: LeaseResponse['type'],
  who: { holder: string; incarnation: number },
): LeaseResponse {
  const ask = reader.whole()
  if (type === 'refused') return { type, ...who, ask, reason: reader.one(REASONS) }
  const index = reader.whole()
  const forMs = reader.float64()
  // Reject implausible durations: no lease lasts longer than an hour.
  if (!(forMs >= 0 && forMs <= 3_600_000)) reader.bad = true
  return { type, ...who, ask, index, forMs }
}
