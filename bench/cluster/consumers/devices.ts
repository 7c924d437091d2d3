import { setTimeout as delay } from 'node:timers/promises'
import { encodePublish, PUBCOMP, PUBREC, PUBREL } from '../../../src/loadgen/codec.ts'
import { until } from '../../harness/until.ts'
import type { Ledger } from './ledger.ts'
import { ReconnectingLink } from './reconnecting-link.ts'
import type { Site } from './sites.ts'

const PAYLOAD_BYTES = 64
/** Maximum unacknowledged messages of all devices together, while they fill a queue. */
const FILL_WINDOW = 1_000

interface DeviceOptions {
  site: Site
  ledger: Ledger
  /** The first level of the topics, and the prefix of the client ids. */
  name: string
  qos: 1 | 2
}

/** MQTT 3.1.1 publishers on all nodes. A payload is the message's number as text, so that any client can print it. */
export class Devices {
  readonly #devices: Device[]
  readonly #ledger: Ledger

  constructor(count: number, options: DeviceOptions) {
    this.#devices = Array.from({ length: count }, (_, index) => new Device(index, options))
    this.#ledger = options.ledger
  }

  async connect(): Promise<void> {
    await Promise.all(this.#devices.map((device) => device.connect()))
  }

  /** Publishes at a fixed rate, however slow the broker is. Resolves when all messages are acknowledged. */
  async publishAt(rate: number, seconds: number): Promise<void> {
    const began = performance.now()
    const { sent } = this.#ledger
    await this.#publish(sent + rate * seconds, Infinity, () => sent + ((performance.now() - began) * rate) / 1000)
  }

  /** Publishes as fast as the broker acknowledges. */
  async fill(count: number): Promise<void> {
    await this.#publish(count, FILL_WINDOW, () => count)
  }

  async stop(): Promise<void> {
    await Promise.all(this.#devices.map((device) => device.stop()))
  }

  async #publish(count: number, window: number, due: () => number): Promise<void> {
    const ledger = this.#ledger
    while (ledger.sent < count) {
      await until('the broker acknowledges more messages', async () => ledger.sent - ledger.acknowledged < window)
      for (const end = Math.min(count, due(), ledger.acknowledged + window); ledger.sent < end; ledger.sent++)
        this.#devices[ledger.sent % this.#devices.length]!.publish(ledger.sent)
      await delay(1)
    }
    await until('the broker has acknowledged all messages', async () => ledger.acknowledged === count)
  }
}

/** A publisher that sends its unacknowledged messages again after a reconnect. */
class Device extends ReconnectingLink {
  readonly #options: DeviceOptions
  readonly #topic: string
  /** The unacknowledged messages by packet id. */
  readonly #pending = new Map<number, number>()
  #packetId = 0

  constructor(index: number, options: DeviceOptions) {
    super({ version: 4, clientId: `${options.name}-device${index}` }, () => {
      const listeners = options.site.listeners()
      return listeners[index % listeners.length]!
    })
    this.#options = options
    this.#topic = `${options.name}/${index}`
  }

  publish(message: number): void {
    this.#packetId = (this.#packetId % 65_535) + 1
    this.#pending.set(this.#packetId, message)
    if (this.isOnline) this.#send(this.#packetId, message)
  }

  override onAck(type: number, packetId: number): void {
    if (type === PUBREC) this.appendAck(PUBREL, packetId)
    const message = this.#pending.get(packetId)
    if (type === PUBCOMP || message === undefined) return
    this.#pending.delete(packetId)
    this.#options.ledger.acknowledge(message)
  }

  protected override onOnline(): void {
    for (const [packetId, message] of this.#pending) this.#send(packetId, message)
  }

  #send(packetId: number, message: number): void {
    const payload = Buffer.from(String(message).padStart(PAYLOAD_BYTES, '0'))
    this.write(
      encodePublish({ version: 4, qos: this.#options.qos, retain: false, topic: this.#topic, payload, packetId }),
    )
  }
}
