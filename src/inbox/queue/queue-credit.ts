import type { QueueSpace } from '../contract.ts'

/**
 * What one process may still send to a queue with backpressure. It is pure: `full-queues.ts` supplies the time, the
 * responses to inserts and the results of probes.
 *
 * Only a probe raises the credit, because an insert's response describes just one partition of a group.
 */
export class QueueCredit {
  readonly #stuckMs: number
  /** The free space, less what has been sent since it was reported. */
  #messages = Number.POSITIVE_INFINITY
  #bytes = Number.POSITIVE_INFINITY
  #inFlight = 0
  #inFlightBytes = 0
  /** What the latest probe may not have seen. */
  #unseen = 0
  #unseenBytes = 0
  #isFull = false
  #isCeiling = false
  #mayDrain = true
  #removed = -1
  #progressAtMs: number

  /** @param stuckMs how long publishers wait for a full queue that removes no message */
  constructor(stuckMs: number, nowMs: number) {
    this.#stuckMs = stuckMs
    this.#progressAtMs = nowMs
  }

  get isFull(): boolean {
    return this.#isFull
  }

  /** Whether the tenant's ceiling is what limits the queue. */
  get isCeiling(): boolean {
    return this.#isCeiling
  }

  get isSpent(): boolean {
    return this.#messages <= 0 || this.#bytes <= 0
  }

  /** Whether publishers are refused instead of waiting. */
  isStuck(nowMs: number): boolean {
    return this.#isFull && (!this.#mayDrain || this.stalledMs(nowMs) >= this.#stuckMs)
  }

  stalledMs(nowMs: number): number {
    return nowMs - this.#progressAtMs
  }

  sent(bytes: number): void {
    this.#messages--
    this.#bytes -= bytes
    this.#inFlight++
    this.#inFlightBytes += bytes
    this.#unseen++
    this.#unseenBytes += bytes
  }

  settled(bytes: number): void {
    this.#inFlight--
    this.#inFlightBytes -= bytes
  }

  /** Records the space that an insert has left. */
  reported({ messages, bytes, mayDrain, isCeiling }: QueueSpace, nowMs: number): void {
    this.#messages = Math.min(this.#messages, messages)
    this.#bytes = Math.min(this.#bytes, bytes)
    if (this.#isFull) return
    this.#isFull = messages <= 0 || bytes <= 0
    this.#isCeiling = isCeiling === true
    this.#mayDrain = mayDrain
    this.#progressAtMs = nowMs
  }

  probeBegan(): void {
    this.#unseen = this.#inFlight
    this.#unseenBytes = this.#inFlightBytes
  }

  /** @param partitions the space in each partition of the queue */
  probed(partitions: readonly QueueSpace[], nowMs: number): void {
    const full = partitions.filter(({ messages, bytes }) => messages <= 0 || bytes <= 0)
    const removed = full.reduce((sum, each) => sum + each.removed, 0)
    if (!this.#isFull || !this.#mayDrain || removed !== this.#removed) this.#progressAtMs = nowMs
    this.#messages = Math.min(...partitions.map(({ messages }) => messages)) - this.#unseen
    this.#bytes = Math.min(...partitions.map(({ bytes }) => bytes)) - this.#unseenBytes
    this.#isFull = full.length > 0
    this.#isCeiling = (this.#isFull ? full : partitions).every(({ isCeiling }) => isCeiling)
    this.#mayDrain = full.every(({ mayDrain }) => mayDrain)
    this.#removed = removed
  }
}
