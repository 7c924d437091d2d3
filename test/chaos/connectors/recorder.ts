import { type History, owed, type Publish, type Session } from '../../durability/checker.ts'
import { idOf } from '../../durability/peer.ts'
import type { Arrival } from './target.ts'

/**
 * Enters a connector into the history as a persistent QoS 1 session, so that the checker holds it to the same rules: no
 * acknowledged message is lost, and first deliveries are in order. Duplicates are allowed and counted.
 */
export class DeliveryRecorder {
  duplicates = 0
  readonly #history: History
  readonly #session: Session
  readonly #delivered = new Set<string>()

  constructor(history: History, session: Session) {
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
      const dup = this.#delivered.has(id)
      if (dup) this.duplicates++
      this.#delivered.add(id)
      this.#history.deliveries.push({ session, id, topic, qos: 1, dup, packetId: 0, connection: 0, atMs })
    }
  }
}
