import type { Consumer } from './consumer.ts'

/** Marks an entry in flight that cannot time out: it has QoS 2, or has already returned to the queue. */
export const NO_TIMEOUT = Number.POSITIVE_INFINITY

/**
 * Finds the messages that a member of an unordered group has not acknowledged within `ackTimeoutSeconds`. The values of
 * the consumer's entries in flight must be the times at which they were sent.
 */
export class AckTimeout {
  readonly #consumer: Consumer
  /** When the newest message that the client has acknowledged was sent. */
  #reachedMs = Number.NEGATIVE_INFINITY
  #excludedUntilMs = Number.NEGATIVE_INFINITY

  constructor(consumer: Consumer) {
    this.#consumer = consumer
  }

  /** After a timeout, a member gets nothing until it acknowledges or the same time has passed again. */
  isExcluded(nowMs: number): boolean {
    return nowMs < this.#excludedUntilMs
  }

  acknowledged(sentMs: number): void {
    if (sentMs !== NO_TIMEOUT) this.#reachedMs = Math.max(this.#reachedMs, sentMs)
    this.#excludedUntilMs = Number.NEGATIVE_INFINITY
  }

  /** Returns the entries that have timed out. Those that only wait behind others at a working client do not. */
  takeOverdue(timeoutMs: number, nowMs: number): number[] {
    const { client, inFlight } = this.#consumer
    const overdue: number[] = []
    if (timeoutMs === 0) return overdue
    const isSilent = client.silenceMs(nowMs) >= timeoutMs
    for (const [sequence, sentMs] of inFlight) {
      if (nowMs - sentMs >= timeoutMs && (isSilent || sentMs < this.#reachedMs)) overdue.push(sequence)
    }
    for (const sequence of overdue) inFlight.set(sequence, NO_TIMEOUT)
    if (isSilent && overdue.length > 0) this.#excludedUntilMs = nowMs + timeoutMs
    return overdue
  }
}
