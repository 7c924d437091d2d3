import type { AppliedReport, LeaseRequest, LeaseResponse } from './contract.ts'
import { type LeaseOptions, MATCH_LEASE } from './options.ts'
import { PendingLeaseRequests } from './pending-requests.ts'

/**
 * Tracks one replica's match lease. The lease is a time-limited guarantee that the replica's subscriptions are up to
 * date, so that QoS 1 and 2 messages may be matched against them.
 *
 * The caller must follow this order: receive the message, read the clock, pass that time to {@link holds}, and look up
 * the subscribers in the same event loop iteration. A process stall between these steps is then harmless.
 */
export class MatchHolder {
  readonly #requests: PendingLeaseRequests
  #applied: number
  /**
   * Leases that have been granted to this replica but are not valid yet. Each becomes valid once the replica has
   * applied the Raft log up to its `index`.
   */
  #pending: { index: number; untilMs: number }[] = []
  #untilMs = Number.NEGATIVE_INFINITY

  constructor(holder: string, incarnation: number, applied: number, options: LeaseOptions = MATCH_LEASE) {
    this.#requests = new PendingLeaseRequests(holder, incarnation, options)
    this.#applied = applied
  }

  /** Returns the lease request to send to the leader, or null if none is due before {@link PendingLeaseRequests.nextMs}. */
  tick(nowMs: number): LeaseRequest | null {
    return this.#requests.tick(nowMs, this.#applied)
  }

  nextMs(): number {
    return this.#requests.nextMs()
  }

  /** Causes a lease request to be sent at the next {@link tick}. Call it when the range has a new leader. */
  requestNow(): void {
    this.#requests.requestNow()
  }

  handleResponse(answer: LeaseResponse, nowMs: number): void {
    const requestedMs = this.#requests.handleResponse(answer, nowMs)
    if (requestedMs === null || answer.type === 'refused') return
    const untilMs = requestedMs + answer.forMs
    if (answer.index <= this.#applied) this.#untilMs = Math.max(this.#untilMs, untilMs)
    else this.#pending = [...this.#pending.filter((other) => other.untilMs > nowMs), { index: answer.index, untilMs }]
  }

  /**
   * Records that this replica has applied the Raft log up to `index`, and returns a progress report for the leader.
   * Returns null if the replica has no valid or pending lease, because the leader waits only for lease holders.
   */
  applied(index: number, nowMs: number): AppliedReport | null {
    this.#applied = Math.max(this.#applied, index)
    for (const { index: from, untilMs } of this.#pending) {
      if (from <= this.#applied) this.#untilMs = Math.max(this.#untilMs, untilMs)
    }
    this.#pending = this.#pending.filter((grant) => grant.index > this.#applied && grant.untilMs > nowMs)
    if (!this.holds(nowMs) && this.#pending.length === 0) return null
    return { holder: this.#requests.holder, incarnation: this.#requests.incarnation, applied: this.#applied }
  }

  holds(nowMs: number): boolean {
    return nowMs < this.#untilMs
  }

  /** The time at which the current lease expires. The time is in the past if there is no valid lease. */
  get untilMs(): number {
    return this.#untilMs
  }

  /** Drops this replica's leases because the monotonic clock may have stalled, as after a machine suspend. */
  clockStalled(): void {
    this.#untilMs = Number.NEGATIVE_INFINITY
    this.#pending = []
    this.#requests.forget()
  }
}
