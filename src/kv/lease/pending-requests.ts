import { assert } from '../../base/assert.ts'
import type { LeaseRequest, LeaseResponse } from './contract.ts'
import { checkOptions, type LeaseOptions } from './options.ts'

/**
 * Tracks the lease requests that a node has sent and that await a response. A lease runs from when its request was
 * sent, so that time is recorded.
 */
export class PendingLeaseRequests {
  readonly holder: string
  readonly incarnation: number
  readonly #options: LeaseOptions
  /**
   * The send time of each pending lease request, by sequence number. Requests older than a lease period are dropped,
   * because their lease would have expired.
   */
  readonly #sentMs = new Map<number, number>()
  #last = 0
  #nextMs = Number.NEGATIVE_INFINITY

  constructor(holder: string, incarnation: number, options: LeaseOptions) {
    this.holder = holder
    this.incarnation = incarnation
    this.#options = checkOptions(options)
  }

  tick(nowMs: number, applied: number, version = 0): LeaseRequest | null {
    if (nowMs < this.#nextMs) return null
    this.#nextMs = nowMs + this.#options.renewMs
    for (const [sequence, sentMs] of this.#sentMs) {
      if (sentMs + this.#options.leaseMs > nowMs) break
      this.#sentMs.delete(sequence)
    }
    this.#sentMs.set(++this.#last, nowMs)
    return { holder: this.holder, incarnation: this.incarnation, sequence: this.#last, applied, version }
  }

  /** Returns the time at which {@link tick} will create the next lease request. */
  nextMs(): number {
    return this.#nextMs
  }

  /**
   * Consumes a lease response and returns the send time of its request. Returns null if the response is a duplicate,
   * too old, or meant for an earlier run of this process.
   */
  handleResponse({ holder, incarnation, sequence }: LeaseResponse, nowMs: number): number | null {
    if (holder !== this.holder || incarnation !== this.incarnation) return null
    const sentMs = this.#sentMs.get(sequence)
    if (sentMs === undefined) return null
    assert(sentMs <= nowMs, 'A response arrives after its request')
    this.#sentMs.delete(sequence)
    return sentMs
  }

  /** Makes the next {@link tick} request a lease. Call it when the range has a new leader. */
  requestNow(): void {
    this.#nextMs = Number.NEGATIVE_INFINITY
  }

  forget(): void {
    this.#sentMs.clear()
    this.requestNow()
  }
}
