import { assert } from '../../base/assert.ts'
import { nextMultiple } from '../../base/time/next-multiple.ts'
import type { LeaseRequest, LeaseResponse } from './contract.ts'
import { checkOptions, type LeaseOptions } from './options.ts'

/**
 * Tracks the unanswered requests in which this node asks a range leader for a lease (a time-limited right). It records
 * when each request was sent, because the lease's duration counts from then.
 */
export class PendingLeaseRequests {
  readonly holder: string
  readonly incarnation: number
  readonly #options: LeaseOptions
  /**
   * The send time of each unanswered lease request, by sequence number. A lease runs from when it was requested, so a
   * request older than the lease's duration is useless and is dropped.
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
    // Renew at multiples of the interval, so that all leases of a node are renewed together, in one frame per peer.
    this.#nextMs = nextMultiple(nowMs, this.#options.renewMs)
    for (const [sequence, sentMs] of this.#sentMs) {
      if (sentMs + this.#options.leaseMs > nowMs) break
      this.#sentMs.delete(sequence)
    }
    this.#sentMs.set(++this.#last, nowMs)
    return { holder: this.holder, incarnation: this.incarnation, sequence: this.#last, applied, version }
  }

  /** The sequence number of the latest request. */
  get sequence(): number {
    return this.#last
  }

  /** Returns the time at which {@link tick} will next ask the range's leader to grant or renew the lease. */
  nextMs(): number {
    return this.#nextMs
  }

  /**
   * Handles a range leader's response to a lease request. Returns the time at which the request was sent, from which
   * the lease runs. Returns null if the response is a duplicate, too old, or meant for an earlier incarnation of this
   * node.
   */
  handleResponse({ holder, incarnation, sequence }: LeaseResponse, nowMs: number): number | null {
    if (holder !== this.holder || incarnation !== this.incarnation) return null
    const sentMs = this.#sentMs.get(sequence)
    if (sentMs === undefined) return null
    assert(sentMs <= nowMs, 'A response arrives after its request')
    this.#sentMs.delete(sequence)
    return sentMs
  }

  /**
   * Makes the next {@link tick} request the lease without waiting for the renewal interval. Call it when the range that
   * grants the lease has a new leader.
   */
  requestNow(): void {
    this.#nextMs = Number.NEGATIVE_INFINITY
  }

  forget(): void {
    this.#sentMs.clear()
    this.requestNow()
  }
}
