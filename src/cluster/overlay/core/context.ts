import type { Random } from '../../../base/time/clock.ts'
import type { NodeId } from '../../../domain/ids.ts'
import type { OverlayCounters } from './counters.ts'
import type { OverlayEvent, Payload } from './effects.ts'
import type { Message, Position } from './message.ts'
import type { OverlayOptions } from './options.ts'
import { encodePayload } from './wire.ts'

/**
 * State shared by the components of one node's gossip overlay, which replicates node state on top of SWIM membership.
 */
export interface Context {
  readonly options: OverlayOptions
  readonly random: Random
  readonly counters: OverlayCounters
  readonly outbox: Outbox
}

/** Collects the gossip state machine's outgoing payloads and events, for its I/O driver to send and emit. */
export class Outbox {
  payloads: Payload[] = []
  events: OverlayEvent[] = []
  readonly #counters: OverlayCounters

  constructor(counters: OverlayCounters) {
    this.#counters = counters
  }

  /** Encodes gossip messages into one payload and queues it for the node `to`. */
  send(to: NodeId, messages: readonly Message[]): void {
    if (messages.length > 0) this.sendEncoded(to, encodePayload(messages), messages)
  }

  /** Sends an already encoded payload, so that one encoding can go to several nodes. */
  sendEncoded(to: NodeId, bytes: Uint8Array, messages: readonly Message[]): void {
    const counters = this.#counters
    for (const message of messages) {
      if (message.type === 'digest') counters.digestsSent++
      else if (message.type === 'delta') {
        counters.deltasSent++
        counters.entriesSent += message.entries.length
      } else if (message.type === 'hints') counters.hintsSent += message.hints.length
    }
    counters.payloadsSent++
    counters.payloadBytesSent += bytes.length
    this.payloads.push({ to, bytes })
  }
}

/**
 * Builds the reply to one received gossip message. The reply is a single payload of bounded size, however much the peer
 * requested.
 */
export class Reply {
  readonly #messages: Message[] = []
  readonly #wants: Position[] = []
  /** The number of bytes that can still be added to the gossip reply. */
  freeBytes: number

  constructor(bytesMax: number) {
    this.freeBytes = bytesMax
  }

  /**
   * Adds a message to the gossip reply if there is space. Otherwise the message is omitted, and the peer requests it
   * again later.
   */
  add(message: Message, bytes: number): void {
    if (bytes > this.freeBytes) return
    this.freeBytes -= bytes
    this.#messages.push(message)
  }

  /**
   * Adds a request for missing entries to this gossip reply. `position` names the node that wrote them, and the version
   * after which they start.
   */
  want(position: Position): void {
    if (this.freeBytes < POSITION_BYTES_MAX) return
    this.freeBytes -= POSITION_BYTES_MAX
    this.#wants.push(position)
  }

  get messages(): Message[] {
    if (this.#wants.length === 0) return this.#messages
    return [...this.#messages, { type: 'digest', wantsReply: false, positions: this.#wants, hints: null }]
  }
}

/**
 * Maximum encoded size of one item in a gossip digest, which says what version of one node's state the sender has. An
 * item consists of three varints of up to 48 bits each.
 */
const POSITION_BYTES_MAX = 21
