import type { NodeId } from '../../../domain/ids.ts'
import { remainingSuspicionMs, type SuspicionRange } from './timeouts.ts'

/**
 * The timer that declares a suspected SWIM member dead. Each further node that reports the same suspicion shortens it.
 */
export class Suspicion {
  readonly #range: SuspicionRange
  readonly #accusers: Set<NodeId>
  #startMs: number

  constructor(range: SuspicionRange, accuser: NodeId, now: number) {
    this.#range = range
    this.#accusers = new Set([accuser])
    this.#startMs = now
  }

  get deadlineMs(): number {
    return this.#startMs + remainingSuspicionMs(this.#accusers.size - 1, 0, this.#range)
  }

  /**
   * True if enough members have confirmed a SWIM suspicion that further confirmations would not shorten its timeout.
   */
  get confirmed(): boolean {
    return this.#accusers.size > this.#range.confirmations
  }

  /**
   * Records that the node `by` also suspects this SWIM member of having failed. Returns false if `by` was already
   * counted, or if the suspicion has enough confirmations.
   */
  confirm(by: NodeId): boolean {
    if (this.confirmed || this.#accusers.has(by)) return false
    this.#accusers.add(by)
    return true
  }

  /**
   * Extends the suspicion timeout by `ms` after this process was stalled, because it could not receive the suspect's
   * refutation meanwhile.
   */
  shift(ms: number): void {
    this.#startMs += ms
  }
}
