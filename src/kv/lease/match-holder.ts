import type { AppliedReport, LeaseRequest, LeaseResponse } from './contract.ts'
import { type LeaseOptions, MATCH_LEASE } from './options.ts'
import { PendingLeaseRequests } from './pending-requests.ts'

/**
 * Tracks the lease that guarantees, for a limited time, that this replica of the routing table is up to date. Only then
 * may the replica be used to find the subscribers of QoS 1 and 2 messages.
 *
 * The caller must receive the message, read the clock, pass that time to {@link holds} and look up the subscribers, in
 * this order and in one event loop iteration. A process stall between these steps is then harmless.
 */
export class MatchHolder {
  readonly #requests: PendingLeaseRequests
  #applied: number
  /**
   * Leases to route publishes that this replica has been granted, but cannot use until it has applied the Raft log up
   * to their `index`.
   */
  #pending: { index: number; untilMs: number }[] = []
  #untilMs = Number.NEGATIVE_INFINITY

  constructor(holder: string, incarnation: number, applied: number, options: LeaseOptions = MATCH_LEASE) {
    this.#requests = new PendingLeaseRequests(holder, incarnation, options)
    this.#applied = applied
  }

  /**
   * Returns a request to the Raft leader for a lease to route publishes with the local routing table, or null if none
   * is due yet.
   */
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
   * Returns a report for the leader that this routing table replica has applied the Raft log up to `index`. The leader
   * acknowledges a subscription change only after every replica that may route publishes has applied it. Returns null
   * if this replica has no valid or pending lease to route them.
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

  /** When this replica's lease to route publishes expires. The time is in the past if it has no valid lease. */
  get untilMs(): number {
    return this.#untilMs
  }

  /**
   * Drops this replica's leases to route publishes, because they may have expired unnoticed. Called when the monotonic
   * clock may have stalled, as during a machine suspend.
   */
  clockStalled(): void {
    this.#untilMs = Number.NEGATIVE_INFINITY
    this.#pending = []
    this.#requests.forget()
  }
}
