import { generate } from 'mqtt-packet'
import { disconnectPacket, encodePublish, encodeSubscribe, PUBACK, SUBACK } from '../../../src/loadgen/codec.ts'
import { Link } from '../../../src/loadgen/link.ts'

const UNSUBACK = 11
/** Below the broker's Receive Maximum. */
const PUBLISHES_IN_FLIGHT = 100
const SILENCE_MS_MAX = 60_000

/** An MQTT 5 client whose methods resolve when the broker has finished their work. */
export class Client extends Link {
  /** The reason code with which it acknowledges messages. */
  ackReason = 0
  #received = 0
  #responses = 0
  #refusals = 0
  #onProgress = (): void => {}

  /** Publishes `count` readings at QoS 1. */
  publish(count: number, topicOf: (i: number) => string, retain = false): Promise<void> {
    return this.#request(count, PUBLISHES_IN_FLIGHT, (i, packetId) => {
      const payload = Buffer.from(JSON.stringify({ temp: (i * 37) % 400, hum: i % 97, note: `reading ${i}` }))
      return encodePublish({ version: 5, qos: 1, retain, topic: topicOf(i), payload, packetId })
    })
  }

  /** Sends one SUBSCRIBE for each filter. */
  subscribeEach(count: number, filterOf: (i: number) => string, inFlight: number): Promise<void> {
    return this.#request(count, inFlight, (i, packetId) => encodeSubscribe(5, packetId, [filterOf(i)], 1))
  }

  unsubscribeEach(count: number, filterOf: (i: number) => string, inFlight: number): Promise<void> {
    return this.#request(count, inFlight, (i, messageId) =>
      generate({ cmd: 'unsubscribe', messageId, unsubscriptions: [filterOf(i)] }, { protocolVersion: 5 }),
    )
  }

  /** Resolves when this connection has received `count` messages. */
  receive(count: number): Promise<void> {
    return this.#until(() => this.#received >= count)
  }

  end(): Promise<void> {
    return this.close(disconnectPacket)
  }

  override onPublish(_head: number, packetId: number): void {
    this.#received++
    if (packetId !== 0) this.append(Buffer.of(PUBACK << 4, 3, packetId >> 8, packetId & 255, this.ackReason), 0, 5)
  }

  override onAck(_type: number, _packetId: number, failed: boolean): void {
    this.#responses++
    if (failed) this.#refusals++
  }

  override onControl(type: number, body: number, end: number): void {
    if (type === SUBACK || type === UNSUBACK) this.onAck(type, 0, this.bytes[end - 1]! >= 0x80)
    super.onControl(type, body, end)
  }

  protected override onChunkEnd(): void {
    this.flush()
    this.#onProgress()
  }

  async #request(count: number, inFlight: number, packetOf: (i: number, packetId: number) => Buffer): Promise<void> {
    let sent = 0
    this.#responses = 0
    await this.#until(() => {
      for (; sent < Math.min(count, this.#responses + inFlight); sent++) {
        const packet = packetOf(sent, (sent % 65_535) + 1)
        this.append(packet, 0, packet.length)
      }
      this.flush()
      return this.#responses === count
    })
    if (this.#refusals > 0) throw new Error(`The broker refused ${this.#refusals} of ${count} requests`)
  }

  /** Calls `step` now and after each read, until it returns true. */
  #until(step: () => boolean): Promise<void> {
    const { promise, resolve, reject } = Promise.withResolvers<void>()
    const silence = setTimeout(
      () => reject(new Error(`No progress after ${this.#received} messages and ${this.#responses} responses`)),
      SILENCE_MS_MAX,
    )
    this.#onProgress = () => (step() ? resolve() : void silence.refresh())
    this.#onProgress()
    return promise.finally(() => {
      clearTimeout(silence)
      this.#onProgress = () => {}
    })
  }
}
