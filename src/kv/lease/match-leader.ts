import type { AppliedReport, LeaseRequest, LeaseResponse } from './contract.ts'
import { LeaseGrants } from './grants.ts'
import { type LeaseOptions, MATCH_LEASE } from './options.ts'

/**
 * Decides when a range's leader may acknowledge a subscription change, during one Raft term. Once a SUBACK is sent, no
 * node may route publishes without the new subscription.
 *
 * A replica routes publishes only while it holds a lease from the leader. A change is therefore acknowledged once every
 * replica has applied it or has no unexpired lease from before it.
 */
export class MatchLeader extends LeaseGrants {
  /**
   * The highest applied log index reported by each replica that may currently route publishes with its copy of the
   * subscriptions. The value never decreases, even if the replica restarts and reports a lower one.
   */
  readonly #applied = new Map<string, number>()

  /**
   * Tracks the leases that a range's leader grants. A lease lets a replica route publishes with its copy of the
   * subscriptions for a limited time.
   * @param electedMs when this replica became leader, or -Infinity if no lease from an earlier leader can still be
   * valid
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
   * Returns the log index up to which subscription changes may be acknowledged, because every replica that may route
   * publishes has applied them. -1 means none, and Infinity means all.
   */
  releasable(nowMs: number): number {
    if (this.mayHaveEarlierLeases(nowMs)) return -1
    let least = Number.POSITIVE_INFINITY
    for (const holder of [...this.#applied.keys()]) {
      const from = this.countsFrom(holder, nowMs)
      // Count the replica as having applied at least `from`, the commit index at which its lease was granted. It cannot
      // route publishes before it has applied that index.
      least = Math.min(least, Math.max(from, this.#applied.get(holder)!))
      if (from === Number.POSITIVE_INFINITY) this.#applied.delete(holder)
    }
    return least
  }
}
