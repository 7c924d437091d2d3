import type { NodeId } from '../../../base/ids.ts'
import { remainingSuspicionMs, type SuspicionRange } from './timeouts.ts'

/** The timer of one suspicion. Each independent accuser shortens it. */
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

  /** True if enough members have confirmed the suspicion that further confirmations would not shorten its timeout. */
  get confirmed(): boolean {
    return this.#accusers.size > this.#range.confirmations
  }

  /** Records an accuser. Returns true if it is new and the suspicion still needed a confirmation. */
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
