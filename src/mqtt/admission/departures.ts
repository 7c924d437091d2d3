import { Fifo } from '../../base/collections/fifo.ts'
import type { Slot } from '../../base/collections/slot-list.ts'

/** A connection that was lost, has timed out or must end for a shutdown, and whose session is still open. */
export interface Departing {
  /** Closes the session. Resolves when it is detached, which also publishes its will. Never rejects. */
  depart(): Promise<void>
}

/**
 * Paces the closing of lost connections, in the order in which they were lost. Each close detaches a session, removes
 * routes and publishes a will, so a fleet that vanishes costs as much as one that arrives.
 *
 * A departure counts until the first {@link collect} after it has finished. That also spreads those over time that need
 * no storage request, or do not wait for theirs.
 */
export class Departures {
  inProgress = 0
  /** Each entry is one connection, so the limit on connections bounds this queue. */
  readonly #queue = new Fifo<Slot<Departing>>()
  #finished = 0
  readonly #onFinished = () => void this.#finished++

  get waiting(): number {
    return this.#queue.length
  }

  /** Queues a departure. The caller withdraws it by clearing the slot. */
  push(slot: Slot<Departing>): void {
    this.#queue.push(slot)
  }

  /** Starts queued departures until `limit` are in progress. `schedule` decides when each one runs. */
  start(limit: number, schedule: (run: () => void) => void): void {
    while (this.#queue.length > 0 && this.inProgress < limit) {
      const slot = this.#queue.shift()!
      if (slot.item === null) continue
      this.inProgress++
      schedule(() => void (slot.item?.depart().then(this.#onFinished) ?? this.#onFinished()))
    }
  }

  /** Stops counting the finished departures, and returns their number. */
  collect(): number {
    const finished = this.#finished
    this.inProgress -= finished
    this.#finished = 0
    return finished
  }
}
