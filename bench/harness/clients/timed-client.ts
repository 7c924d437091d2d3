import { encodePublish } from '../../../src/loadgen/codec.ts'
import { Link } from '../../../src/loadgen/link.ts'

const PAYLOAD = Buffer.alloc(64, 'x')

/** A client that measures how long each of its QoS 1 publishes takes. */
export class TimedClient extends Link {
  readonly #pending = new Map<number, () => void>()
  #packetId = 0

  /** Resolves with the time until the PUBACK, in ms. */
  publish(topic: string, retain = false): Promise<number> {
    const packetId = (this.#packetId = (this.#packetId % 65_535) + 1)
    const packet = encodePublish({ version: this.options.version, qos: 1, retain, topic, payload: PAYLOAD, packetId })
    const sentMs = performance.now()
    this.append(packet, 0, packet.length)
    this.flush()
    return new Promise((resolve) => this.#pending.set(packetId, () => resolve(performance.now() - sentMs)))
  }

  override onAck(_type: number, packetId: number): void {
    this.#pending.get(packetId)?.()
    this.#pending.delete(packetId)
  }
}
