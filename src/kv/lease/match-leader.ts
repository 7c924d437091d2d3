import type { AppliedReport, LeaseRequest, LeaseResponse } from './contract.ts'
import { LeaseGrants } from './grants.ts'
import { type LeaseOptions, MATCH_LEASE } from './options.ts'

/**
 * The range leader's record of match leases for one Raft term. A match lease lets a replica match publishes against its
 * local route table for a limited time. The record determines which route changes may be acknowledged.
 *
 * A change is acknowledged only when every lease holder has applied it, or has no unexpired lease from before the
 * change. So once a SUBACK is sent, no node matches against a table that lacks the route.
 */
export class MatchLeader extends LeaseGrants {
  /**
   * For each replica that may route publishes from its local subscriptions (that holds a lease), the highest applied
   * log index that it has reported. The value is kept even if the replica restarts and reports a lower one.
   */
  readonly #applied = new Map<string, number>()

  /**
   * Creates the range leader's record of the leases that it grants. A lease lets a replica route publishes from its
   * local copy of the subscriptions for a limited time.
   * @param electedMs when this replica became leader. Leases granted by an earlier leader may still be valid for a
   * while after that. Pass -Infinity if there can be none.
   */
  constructor(electedMs: number, options: LeaseOptions = MATCH_LEASE) {
    super(electedMs, options)
  }

  /**
   * Grants or refuses a replica's request for a lease to route publishes from its local copy of the subscriptions.
   * @param commit the leader's commit index
   */
  handleRequest(request: LeaseRequest, commit: number, nowMs: number): LeaseResponse {
    const { holder, incarnation } = request
    const forMs = this.grant(holder, commit, nowMs)
    if (forMs === null) return { type: 'refused', holder, incarnation, sequence: request.sequence, reason: 'not-ready' }
    this.applied({ holder, incarnation, applied: request.applied })
    return { type: 'granted', holder, incarnation, sequence: request.sequence, index: commit, forMs }
  }

  /**
   * Records the applied log index reported by a replica that holds a lease to route publishes. The recorded index never
   * decreases, even if that replica restarts and reports a lower one. That is safe, because a restarted replica needs a
   * new lease, and cannot use it before applying all entries committed before the grant.
   */
  applied({ holder, applied }: AppliedReport): void {
    if (this.countsFrom(holder, Number.NEGATIVE_INFINITY) === Number.POSITIVE_INFINITY) return
    this.#applied.set(holder, Math.max(applied, this.#applied.get(holder) ?? 0))
  }

  /**
   * Some replicas hold a lease (a time-limited right) to route publishes from their local copy of the subscriptions. A
   * subscription change is acknowledged only after all of them have applied it. Returns the log index up to which
   * changes can be acknowledged: -1 for none, Infinity for all.
   */
  releasable(nowMs: number): number {
    if (this.mayHaveEarlierLeases(nowMs)) return -1
    let least = Number.POSITIVE_INFINITY
    for (const holder of [...this.#applied.keys()]) {
      const from = this.countsFrom(holder, nowMs)
      // `from` was the commit index when this replica got its lease to route publishes. Treat the replica as having
      // applied at least that index, because it cannot use the lease before it has.
      least = Math.min(least, Math.max(from, this.#applied.get(holder)!))
      if (from === Number.POSITIVE_INFINITY) this.#applied.delete(holder)
    }
    return least
  }

  /**
   * True while any replica holds an unexpired lease from this leader to route publishes. Meanwhile the Raft group must
   * keep sending heartbeats, even if it is idle.
   */
  held(nowMs: number): boolean {
    return this.nextMs(nowMs) !== null
  }
}
