import { encodePublish } from '../../../src/loadgen/codec.ts'
import { Link } from '../../../src/loadgen/link.ts'

const PAYLOAD = Buffer.alloc(64, 'x')

/** An MQTT 3.1.1 publisher that sends many messages without waiting. A refusal closes its connection. */
export class PipeliningClient extends Link {
  #unacknowledged = 0
  #onAcknowledged = (): void => {}

  /** Sends one message to each topic, in one write. At QoS 1, it resolves when all are acknowledged. */
  publish(topics: readonly string[], qos: 0 | 1, retain: boolean): Promise<void> {
    for (const [i, topic] of topics.entries()) {
      const packet = encodePublish({ version: 4, qos, retain, topic, payload: PAYLOAD, packetId: i + 1 })
      this.append(packet, 0, packet.length)
    }
    this.flush()
    if (qos === 0) return Promise.resolve()
    this.#unacknowledged = topics.length
    return new Promise((resolve) => {
      this.#onAcknowledged = resolve
    })
  }

  override onAck(): void {
    if (--this.#unacknowledged === 0) this.#onAcknowledged()
  }
}
