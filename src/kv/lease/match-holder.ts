import type { AppliedReport, LeaseRequest, LeaseResponse } from './contract.ts'
import { type LeaseOptions, MATCH_LEASE } from './options.ts'
import { PendingLeaseRequests } from './pending-requests.ts'

/**
 * Tracks the match lease of one replica of the subscription table. The lease guarantees for a limited time that the
 * replica is up to date. Only then may it be used to find the subscribers of QoS 1 and 2 messages.
 *
 * The caller must follow this order: receive the message, read the clock, pass that time to {@link holds}, and look up
 * the subscribers in the same event loop iteration. A process stall between these steps is then harmless.
 */
export class MatchHolder {
  readonly #requests: PendingLeaseRequests
  #applied: number
  /**
   * Leases (time-limited rights to route publishes) that the leader has granted, but that this replica cannot use yet.
   * The replica must first apply the Raft log up to the lease's `index`.
   */
  #pending: { index: number; untilMs: number }[] = []
  #untilMs = Number.NEGATIVE_INFINITY

  constructor(holder: string, incarnation: number, applied: number, options: LeaseOptions = MATCH_LEASE) {
    this.#requests = new PendingLeaseRequests(holder, incarnation, options)
    this.#applied = applied
  }

  /**
   * Returns a request for a lease, to be sent to the range's leader, or null if none is due yet. {@link
   * PendingLeaseRequests.nextMs} says when the next one is due.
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
   * Records that this replica has applied the Raft log up to `index`, and returns a report of that for the leader. The
   * leader acknowledges a subscription change only after all replicas with a lease to route publishes have applied it.
   * A replica with no valid or pending lease therefore need not report, and the result is null.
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

  /**
   * When this replica's lease (its time-limited right to route publishes) expires. The time is in the past if it has no
   * valid lease.
   */
  get untilMs(): number {
    return this.#untilMs
  }

  /**
   * Drops this replica's leases (time-limited rights to route publishes). Called when the monotonic clock may have
   * stalled, as during a machine suspend, because the leases may then have expired unnoticed.
   */
  clockStalled(): void {
    this.#untilMs = Number.NEGATIVE_INFINITY
    this.#pending = []
    this.#requests.forget()
  }
}
