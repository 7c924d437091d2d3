import type { IPublishPacket, Packet } from 'mqtt-packet'
import { idOf, Peer, type PeerOptions } from '../../durability/peer.ts'
import type { Reading, Receipt } from './checker.ts'

export interface ReaderOptions extends PeerOptions {
  stream: string
  filter: string
  start: Reading['start']
  /** The time that it takes for each message, in ms. Default 0. */
  ackMs?: number
}

/**
 * Subscribes to a stream on every connection, as most clients do. It follows its PUBACKs with a PINGREQ, whose
 * response proves that the broker has processed them.
 */
export class Reader extends Peer {
  /** One for each session. */
  readonly readings: Reading[] = []
  readonly stream: string
  /** Whether the current connection has its SUBACK. */
  subscribed = false
  /** Overrides `ackMs`, so that a slow reader can catch up. */
  hurries = false
  readonly #options: ReaderOptions
  #unacknowledged: { receipt: Receipt; messageId: number }[] = []
  #unconfirmed: Receipt[] = []
  /** For each PINGREQ in flight, the receipts that its response confirms. */
  #pings: Receipt[][] = []

  constructor(options: ReaderOptions) {
    super(options)
    this.#options = options
    this.stream = options.stream
  }

  protected override connected(): void {
    const { stream, filter, start } = this.#options
    if (this.readings.at(-1)?.isOpen !== true) {
      const times = { requestedMs: this.around.now(), grantedMs: Number.POSITIVE_INFINITY }
      const name = `${this.clientId}/${this.connection}`
      this.readings.push({ name, filter, start, ...times, isOpen: true, receipts: [] })
    }
    const from = typeof start === 'number' ? `-${start}ms` : start
    const topic = `$stream/${stream}@${from}${filter === '#' ? '' : `/${filter}`}`
    this.send({ cmd: 'subscribe', messageId: 1, subscriptions: [{ topic, qos: 1 }] })
  }

  protected override disconnected(): void {
    this.subscribed = false
    this.#unacknowledged = []
    this.#unconfirmed = []
    if (this.transient) this.readings.at(-1)!.isOpen = false
  }

  protected override forgotten(): void {
    this.readings.at(-1)!.isOpen = false
  }

  protected override send(packet: Packet): void {
    if (packet.cmd === 'connect') this.#pings = []
    if (packet.cmd === 'pingreq') this.#pings.push(this.#unconfirmed.splice(0))
    super.send(packet)
  }

  protected override onPingResponse(): void {
    for (const receipt of this.#pings.shift() ?? []) receipt.confirmedMs = this.around.now()
    this.#confirm()
  }

  protected override received(packet: Packet): void {
    if (packet.cmd === 'publish' && packet.qos < 2) return this.#receive(packet)
    if (packet.cmd !== 'suback') return this.notice('protocol', `unexpected ${packet.cmd}`)
    if (packet.granted[0] !== 1) return this.notice('protocol', `SUBACK with ${packet.granted[0]}`)
    const reading = this.readings.at(-1)!
    reading.grantedMs = Math.min(reading.grantedMs, this.around.now())
    this.subscribed = true
  }

  #receive(packet: IPublishPacket): void {
    const { topic, messageId, properties } = packet
    const receipt = { id: idOf(packet), topic, connection: this.connection, atMs: this.around.now(), confirmedMs: null }
    this.readings.at(-1)!.receipts.push(receipt)
    if (this.version === 5 && properties?.userProperties?.ts === undefined) this.notice('protocol', 'no ts property')
    // The checker reports a gap if a persistent session loses a record that it could not acknowledge.
    if (packet.qos === 0) return
    const count = this.#unacknowledged.push({ receipt, messageId: messageId! })
    if (count > this.receiveMaximum) this.notice('protocol', `${count} messages in flight`)
    if (count === 1) this.#acknowledgeSoon()
  }

  #acknowledgeSoon(): void {
    const queue = this.#unacknowledged
    const acknowledge = () => {
      if (queue !== this.#unacknowledged) return
      const { receipt, messageId } = queue.shift()!
      this.send({ cmd: 'puback', messageId })
      this.#unconfirmed.push(receipt)
      this.#confirm()
      if (queue.length > 0) this.#acknowledgeSoon()
    }
    if (this.hurries || this.#options.ackMs === undefined) acknowledge()
    else this.around.later(this.#options.ackMs, acknowledge)
  }

  #confirm(): void {
    if (this.#pings.length === 0 && this.#unconfirmed.length > 0) this.send({ cmd: 'pingreq' })
  }
}
