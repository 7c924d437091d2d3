import type { BroadcastQueue } from './broadcast-queue.ts'
import type { UnderlayCounters } from './counters.ts'
import type { Datagram, Exchange, ExchangeResponse, SwimEvent } from './effects.ts'
import type { Address } from './member.ts'
import type { Message } from './message.ts'
import { encodeMessage, joinPacket } from './wire.ts'

/**
 * Collects the packets and events that the SWIM state machine produces, until its caller sends them. Spare space in
 * each datagram is filled with gossip.
 */
export class Outbox {
  datagrams: Datagram[] = []
  exchanges: Exchange[] = []
  answers: ExchangeResponse[] = []
  events: SwimEvent[] = []
  /** How many times this node gossips each membership update. The number grows with the size of the cluster. */
  retransmits = 0
  readonly #header: Uint8Array
  readonly #bytesMax: number
  readonly #gossip: BroadcastQueue
  readonly #counters: UnderlayCounters

  constructor(header: Uint8Array, bytesMax: number, gossip: BroadcastQueue, counters: UnderlayCounters) {
    this.#header = header
    this.#bytesMax = bytesMax
    this.#gossip = gossip
    this.#counters = counters
  }

  /** True if the message fits into one datagram. */
  fits(message: Uint8Array): boolean {
    return this.#header.length + message.length <= this.#bytesMax
  }

  /** Sends the messages in as few datagrams as possible. */
  send(to: Address, ...messages: (Message | Uint8Array)[]): void {
    let packed: Uint8Array[] = []
    let freeBytes = this.#bytesMax - this.#header.length
    for (const message of messages) {
      const bytes = message instanceof Uint8Array ? message : encodeMessage(message)
      if (bytes.length > freeBytes && packed.length > 0) {
        this.#push(to, packed)
        packed = []
        freeBytes = this.#bytesMax - this.#header.length
      }
      packed.push(bytes)
      freeBytes -= bytes.length
    }
    for (const memberUpdate of this.#gossip.take(freeBytes, this.retransmits)) {
      // Do not piggyback a gossip update that is identical to a message already in this datagram.
      if (!packed.some((message) => Buffer.compare(message, memberUpdate) === 0)) packed.push(memberUpdate)
    }
    if (packed.length > 0) this.#push(to, packed)
  }

  sendWithoutGossip(to: Address, message: Message): void {
    this.#push(to, [encodeMessage(message)])
  }

  /** Sends a datagram that holds only gossip. Returns false if there is none to send. */
  sendGossip(to: Address): boolean {
    const packed = this.#gossip.take(this.#bytesMax - this.#header.length, this.retransmits)
    if (packed.length === 0) return false
    this.#push(to, packed)
    return true
  }

  /** Starts a SWIM message exchange over TCP, such as a push/pull, and returns its id. */
  exchange(
    to: Address,
    timeoutMs: number,
    messages: readonly (Message | Uint8Array)[],
    answered = true,
    graceMs = 0,
  ): number {
    // Each TCP request to another member gets a unique id. When the node joins another cluster, its SWIM state machine
    // is replaced, so take the id from a counter that survives the replacement.
    const exchange = ++this.#counters.exchangesOpened
    const bytes = this.#frame(messages)
    this.exchanges.push({ exchange, to, bytes, answered, timeoutMs, graceMs })
    this.#counters.exchangeBytesSent += bytes.length
    return exchange
  }

  answer(request: number, messages: readonly Message[]): void {
    const bytes = messages.length === 0 ? null : this.#frame(messages)
    this.answers.push({ request, bytes })
    this.#counters.exchangeBytesSent += bytes?.length ?? 0
  }

  #frame(messages: readonly (Message | Uint8Array)[]): Uint8Array {
    return joinPacket(
      this.#header,
      messages.map((message) => (message instanceof Uint8Array ? message : encodeMessage(message))),
    )
  }

  #push(to: Address, messages: readonly Uint8Array[]): void {
    const bytes = joinPacket(this.#header, messages)
    this.datagrams.push({ to, bytes })
    this.#counters.datagramsSent++
    this.#counters.datagramBytesSent += bytes.length
  }
}
