import { assert } from '../../base/assert.ts'
import { checkOptions, grantMaxMs, type LeaseOptions, onLeadersClock } from './options.ts'

interface Grant {
  /** The node that holds this lease may use it only after it has applied the Raft log up to this index. */
  index: number
  /** The latest time at which this lease can expire, measured on the clock of the Raft leader that granted it. */
  endMs: number
}

/**
 * Maximum unexpired leases that the range leader tracks for one node. This is ample, because a node renews only a few
 * times within one lease period.
 */
const GRANTS_MAX = 16

/**
 * Tracks the leases (time-limited rights) that a Raft leader has granted to nodes in its term. It also knows by when
 * the leases of earlier leaders must have expired.
 *
 * A lease ends at most {@link grantMaxMs} after the leader sent a heartbeat that a quorum acknowledged. The next leader
 * needs a vote from a member of that quorum, so it is elected after that heartbeat. A new leader therefore only has to
 * wait `leaseMs` on its own clock for all earlier leases to expire.
 */
export class LeaseGrants {
  readonly options: LeaseOptions
  /**
   * The latest time at which a lease may have been granted by an earlier Raft leader of this range, or of a range
   * merged into it.
   */
  #othersMs: number
  readonly #byHolder = new Map<string, Grant[]>()
  /**
   * The earliest expiry in `#byHolder`, or a past time if it must be computed again. A leader needs it after every
   * report from every holder.
   */
  #firstEndMs = Number.NEGATIVE_INFINITY
  #confirmedMs = Number.NEGATIVE_INFINITY
  #stalledMs = Number.NEGATIVE_INFINITY
  #ready = false

  /**
   * Creates the lease records of a newly elected Raft leader.
   * @param electedMs when this replica became leader. The wait for earlier leaders' leases to expire starts then. Pass
   * -Infinity if this has always been the only replica, because there are no such leases.
   */
  constructor(electedMs: number, options: LeaseOptions) {
    this.options = checkOptions(options)
    this.#othersMs = electedMs
  }

  /**
   * Records that a quorum has acknowledged the heartbeat sent at `sentMs`. New leases are timed from the latest such
   * heartbeat. In a joint configuration, both halves need a quorum.
   */
  confirmed(sentMs: number): void {
    if (sentMs > this.#stalledMs) this.#confirmedMs = Math.max(this.#confirmedMs, sentMs)
  }

  /**
   * Records that the leader has applied the first entry of its term. From then on, its commit index is at least that of
   * any earlier leader.
   */
  ready(): void {
    this.#ready = true
  }

  /**
   * Call this when the Raft leader's clock may have stalled. Leases are timed from heartbeats, so no new lease is
   * granted until a heartbeat sent after `nowMs` is acknowledged. Existing leases need no correction: the leader merely
   * waits longer than necessary for them to expire.
   */
  clockStalled(nowMs: number): void {
    this.#confirmedMs = Number.NEGATIVE_INFINITY
    this.#stalledMs = nowMs
  }

  /**
   * Grants the node `holder` a lease, which takes effect once that node has applied the Raft log up to `index`. Returns
   * the lease's duration in ms on that node's clock, or null if none can be granted now.
   * @param requestedMs when the request arrived. The holder counts the lease from before then, so deducting the time for
   * which the request has since waited for a quorum would count that time twice.
   */
  grant(holder: string, index: number, nowMs: number, requestedMs = nowMs): number | null {
    assert(this.#confirmedMs <= nowMs, 'A heartbeat is acknowledged after it was sent')
    if (!this.#ready) return null
    const max = grantMaxMs(this.options)
    const forMs = Math.min(max, this.#confirmedMs + max - requestedMs)
    if (forMs - (nowMs - requestedMs) < max / 4) return null
    const grants = this.#unexpired(holder, nowMs)
    if (grants.length === 0 && !this.#byHolder.has(holder) && this.#byHolder.size >= this.options.holdersMax)
      return null
    const grant = { index, endMs: requestedMs + onLeadersClock(forMs, this.options) }
    // Keep the node's list of leases short by dropping those that the new lease makes redundant. These expire no later
    // than the new one, and take effect no earlier in the Raft log.
    const kept = grants.filter((other) => other.index < index || other.endMs > grant.endMs)
    this.#byHolder.set(holder, bounded([...kept, grant]))
    this.#firstEndMs = Number.NEGATIVE_INFINITY
    return forMs
  }

  /** Returns the nodes that may still hold an unexpired lease from this Raft leader. */
  holders(nowMs: number): string[] {
    return [...this.#byHolder.keys()].filter((holder) => this.#unexpired(holder, nowMs).length > 0)
  }

  /**
   * A node may use a lease only after applying the Raft log up to the lease's index. Returns the lowest such index
   * among the unexpired leases of the node `holder`, or Infinity if it has none.
   */
  countsFrom(holder: string, nowMs: number): number {
    let least = Number.POSITIVE_INFINITY
    for (const { index } of this.#unexpired(holder, nowMs)) least = Math.min(least, index)
    return least
  }

  /**
   * Returns the time by which all leases that this Raft leader has granted to the node `holder` expire, or null if
   * there are none.
   */
  endMs(holder: string, nowMs: number): number | null {
    const ends = this.#unexpired(holder, nowMs).map(({ endMs }) => endMs)
    return ends.length === 0 ? null : Math.max(...ends)
  }

  /**
   * Returns the next time at which a lease granted to a node expires, or null if none is outstanding. The leases of
   * earlier Raft leaders are unknown, so they count as expiring at the latest possible time.
   */
  nextMs(nowMs: number): number | null {
    if (nowMs >= this.#firstEndMs) {
      this.#firstEndMs = Number.POSITIVE_INFINITY
      for (const holder of this.#byHolder.keys()) {
        for (const { endMs } of this.#unexpired(holder, nowMs)) this.#firstEndMs = Math.min(this.#firstEndMs, endMs)
      }
    }
    if (this.mayHaveEarlierLeases(nowMs)) return Math.min(this.#firstEndMs, this.oldEndMs)
    return this.#byHolder.size === 0 ? null : this.#firstEndMs
  }

  /**
   * True while a lease granted by an earlier Raft leader may still be valid. That includes the leaders of ranges that
   * were merged into this range.
   */
  mayHaveEarlierLeases(nowMs: number): boolean {
    return nowMs < this.oldEndMs
  }

  get oldEndMs(): number {
    return this.#othersMs + this.options.leaseMs
  }

  /**
   * Call this after another range was merged into this one. That range's leader may have granted leases until `nowMs`,
   * and this leader must wait for them to expire.
   */
  adopt(nowMs: number): void {
    this.#othersMs = Math.max(this.#othersMs, nowMs)
  }

  /** Returns the unexpired leases of one lease holder, and discards its expired ones to keep the list short. */
  #unexpired(holder: string, nowMs: number): Grant[] {
    const grants = this.#byHolder.get(holder)
    if (grants === undefined) return []
    if (grants.every(({ endMs }) => endMs > nowMs)) return grants
    const running = grants.filter(({ endMs }) => endMs > nowMs)
    if (running.length === 0) this.#byHolder.delete(holder)
    else this.#byHolder.set(holder, running)
    return running
  }
}

/**
 * Limits the number of leases remembered for one node by merging the two oldest. The merged lease is valid whenever
 * either of them would have been.
 */
function bounded(grants: Grant[]): Grant[] {
  if (grants.length <= GRANTS_MAX) return grants
  const [a, b, ...rest] = grants
  return [{ index: Math.min(a!.index, b!.index), endMs: Math.max(a!.endMs, b!.endMs) }, ...rest]
}
