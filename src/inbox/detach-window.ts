import { Fifo } from '../base/fifo.ts'

/** A range's leader applies this many detaches in about 20 ms. */
export const DETACHES_IN_FLIGHT_MAX = 512

/**
 * Limits the detach commands that one process has in flight. A fleet that sends DISCONNECT together would otherwise
 * queue tens of thousands at the leader, ahead of publishes and lease renewals. Each waiting detach belongs to a
 * connection, so the limit on connections bounds the queue.
 */
export class DetachWindow {
  #inFlight = 0
  readonly #order = new Fifo<string>()
  readonly #waiting = new Map<string, () => void>()

  /** Returns null if the session's detach may start now, or else a promise for its turn. Call {@link leave} after it. */
  enter(session: string): Promise<void> | null {
    this.startNow(session)
    if (this.#inFlight < DETACHES_IN_FLIGHT_MAX) {
      this.#inFlight++
      return null
    }
    this.#order.push(session)
    return new Promise((resolve) => this.#waiting.set(session, resolve))
  }

  leave(): void {
    this.#inFlight--
    while (this.#inFlight < DETACHES_IN_FLIGHT_MAX && this.#order.length > 0) this.startNow(this.#order.shift()!)
  }

  /** Starts the session's waiting detach, if it has one, so that it precedes a later command for that session. */
  startNow(session: string): void {
    const start = this.#waiting.get(session)
    if (start === undefined) return
    this.#waiting.delete(session)
    this.#inFlight++
    start()
  }
}
