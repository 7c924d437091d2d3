/** The number of full batches that must succeed before a size that has failed is tried again. */
const PATIENCE_MIN = 4
const PATIENCE_MAX = 1_024

/**
 * Adapts the number of messages in a batch to what the remote system can handle. The size shrinks when a batch times
 * out or fails twice, and doubles after successes. Each time the larger size fails again, the next try waits twice as
 * long, because a failed batch costs a retry delay and may cause duplicates.
 */
export class BatchSize {
  /** Maximum messages in the next batch. The driver's limits apply too. */
  messagesMax = Number.POSITIVE_INFINITY
  readonly #timeoutMs: number
  #hasFailed = false
  #hasTimedOut = false
  /** True from an increase until a batch of the new size has succeeded. */
  #isGrowing = false
  #patience = PATIENCE_MIN
  #successesNeeded = 0

  constructor(timeoutMs: number) {
    this.#timeoutMs = timeoutMs
  }

  failed(messages: number, isTimeout: boolean): void {
    // After one ordinary failure, the batch is resent unchanged, so that it keeps its idempotency key.
    const isRepeated = this.#hasFailed
    this.#hasFailed = true
    if (!isTimeout && !isRepeated) return
    this.messagesMax = Math.ceil(messages / (isTimeout || this.#isGrowing ? 2 : 4))
    this.#hasTimedOut = isTimeout
    if (this.#isGrowing) this.#patience = Math.min(2 * this.#patience, PATIENCE_MAX)
    this.#isGrowing = false
    // If even one message fails, the size is not the cause.
    this.#successesNeeded = messages === 1 ? 0 : this.#patience
  }

  succeeded(messages: number, elapsedMs: number): void {
    this.#hasFailed = false
    if (messages < this.messagesMax) return
    if (this.#isGrowing) this.#patience = PATIENCE_MIN
    const isFastAgain = this.#hasTimedOut && elapsedMs < this.#timeoutMs / 4
    this.#successesNeeded = isFastAgain ? 0 : Math.max(0, this.#successesNeeded - 1)
    this.#isGrowing = this.#successesNeeded === 0
    if (this.#isGrowing) this.messagesMax *= 2
  }
}
