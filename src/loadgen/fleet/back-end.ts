import { PUBACK, writeAck } from '../codec.ts'
import { ReconnectingClient, type Session } from './client.ts'
import { Dialer } from './dialer.ts'
import type { FleetSpec } from './spec.ts'

/** The size of the device number and sequence number with which a data payload starts. A status is shorter. */
const HEADER_BYTES = 8

export interface BackEndCounts {
  /** Data messages that arrived, without duplicates. */
  received: number
  /** Data messages that the broker acknowledged, and that did not arrive in their order. */
  lost: number
  /** The part of `lost` that no later message of its device has overtaken. */
  possiblyLate: number
  /** Data messages that arrived again, or after a later one of their device. QoS 1 allows them after a reconnect. */
  duplicated: number
  /** "online" messages and wills. */
  statuses: number
  disconnects: number
}

/** The persistent subscriber of all data and status topics of a fleet. It finds gaps in each device's sequence. */
export class BackEnd extends ReconnectingClient {
  isOnline = false
  /** The reason for the last failure. */
  reason = 'timed out'
  readonly #counts = { received: 0, lost: 0, duplicated: 0, statuses: 0, disconnects: 0 }
  /** The next sequence number that is expected from each device. */
  readonly #next: Uint32Array
  /** The packet ids to acknowledge at the end of the current read. */
  #packetIds: number[] = []

  constructor(spec: FleetSpec) {
    super(
      spec,
      spec.brokers.map((broker) => new Dialer(broker, spec.sourceAddresses)),
      0,
    )
    this.#next = new Uint32Array(spec.devices)
  }

  get clientId(): string {
    return `${this.spec.clientIdPrefix}backend`
  }

  /** The number of messages that have arrived, without duplicates. Statuses have no number, so at most `statusesMax` count. */
  distinct(statusesMax: number): number {
    return this.#counts.received + Math.min(this.#counts.statuses, statusesMax)
  }

  /** Returns how many messages of the end of each sequence have not arrived, given the devices' acknowledged counts. */
  outstanding(acknowledged: Uint32Array): number {
    return acknowledged.reduce((sum, count, device) => sum + Math.max(0, count - this.#next[device]!), 0)
  }

  counts(acknowledged: Uint32Array): BackEndCounts {
    const possiblyLate = this.outstanding(acknowledged)
    return { ...this.#counts, lost: this.#counts.lost + possiblyLate, possiblyLate }
  }

  override onPublish(_head: number, packetId: number, payload: number, end: number): void {
    const counts = this.#counts
    if (packetId !== 0) this.#packetIds.push(packetId)
    if (end - payload < HEADER_BYTES) {
      counts.statuses++
      return
    }
    const device = this.bytes!.readUInt32LE(payload)
    const sequence = this.bytes!.readUInt32LE(payload + 4)
    const next = this.#next[device]
    if (next === undefined) return
    if (sequence < next) {
      counts.duplicated++
      return
    }
    counts.received++
    counts.lost += sequence - next
    this.#next[device] = sequence + 1
  }

  protected override onReadEnd(): void {
    if (this.#packetIds.length === 0) return
    const acks = Buffer.allocUnsafe(4 * this.#packetIds.length)
    let at = 0
    for (const packetId of this.#packetIds) at = writeAck(acks, at, PUBACK, packetId)
    this.#packetIds = []
    this.write(acks)
  }

  protected session(): Session {
    return { clientId: this.clientId, clean: false }
  }

  protected filters(): string[] {
    return [`${this.spec.topicPrefix}data/#`, `${this.spec.topicPrefix}status/#`]
  }

  protected onSubscribed(): void {
    this.isOnline = true
    this.onIdle()
  }

  protected onIdle(): void {
    this.idle(Number.POSITIVE_INFINITY)
  }

  protected onFailure(_failure: unknown, reason: string): void {
    if (this.isOnline) this.#counts.disconnects++
    this.isOnline = false
    this.reason = reason
  }
}
