import { Fifo } from '../../base/collections/fifo.ts'

/** Queries pause for one turn of the event loop whenever their results add up to this. */
export const TURN_RESULT_BYTES = 4 << 20

/**
 * Spreads large query results over turns of the event loop. The reads of a whole fleet can become ready together, and
 * their callers are charged for the results only after the turn.
 */
export class QueryTurns {
  readonly #nextTurn: (callback: () => void) => void
  readonly #waiting = new Fifo<() => void>()
  #bytes = 0

  constructor(nextTurn: (callback: () => void) => void) {
    this.#nextTurn = nextTurn
  }

  get isPaused(): boolean {
    return this.#bytes >= TURN_RESULT_BYTES
  }

  wait(execute: () => void): void {
    this.#waiting.push(execute)
  }

  count(resultBytes: number): void {
    if (this.isPaused) return
    this.#bytes += resultBytes
    if (this.isPaused) this.#nextTurn(() => this.#resume())
  }

  #resume(): void {
    this.#bytes = 0
    while (!this.isPaused && this.#waiting.length > 0) this.#waiting.shift()!()
  }
}
