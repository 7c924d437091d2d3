import { type History, owed, type Publish, type Session } from '../../durability/checker.ts'
import { idOf } from '../../durability/peer.ts'
import type { Arrival } from './target.ts'

/**
 * Enters a connector into the history as a persistent QoS 1 session, so that the checker holds it to the same rules: no
 * acknowledged message is lost, and first deliveries are in order. Duplicates are counted. They are allowed, unless
 * the target is exactly-once.
 */
export class DeliveryRecorder {
  duplicates = 0
  readonly #history: History
  readonly #session: Session
  readonly #isExactlyOnce: boolean
  /** How often each message has arrived. */
  readonly #delivered = new Map<string, number>()

  constructor(history: History, session: Session, isExactlyOnce = false) {
    this.#isExactlyOnce = isExactlyOnce
    this.#history = history
    this.#session = session
    history.sessions.push(session)
  }

  /** Number of distinct messages that have arrived. */
  get delivered(): number {
    return this.#delivered.size
  }

  /** The acknowledged messages that have not arrived. */
  get missing(): Publish[] {
    return owed(this.#session, this.#history.publishes).filter(({ id }) => !this.#delivered.has(id))
  }

  record(arrivals: readonly Arrival[], atMs: number): void {
    const session = this.#session.name
    for (const { topic, payload } of arrivals) {
      const id = idOf({ payload })
      const copies = (this.#delivered.get(id) ?? 0) + 1
      this.#delivered.set(id, copies)
      const dup = copies > 1
      if (dup) this.duplicates++
      // The checker reports a repeated QoS 2 delivery as `doubled`.
      const qos = dup && this.#isExactlyOnce && copies > this.#acceptedMax(id) ? 2 : 1
      this.#history.deliveries.push({ session, id, topic, qos, dup, packetId: 0, connection: 0, atMs })
    }
  }

  /** How often the broker may have accepted a publish. Each QoS 1 PUBLISH that a client resends is a new message [MQTT-4.3.2-5]. */
  #acceptedMax(id: string): number {
    const publish = this.#history.publishes.find((each) => each.id === id)
    return publish?.qos === 1 ? publish.sends : 1
  }
}
