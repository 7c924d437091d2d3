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
   * The latest time at which another Raft leader may have granted a lease to a node. That leader is a predecessor of
   * this one, or led a range that was merged into this range.
   */
  #othersMs: number
  readonly #byHolder = new Map<string, Grant[]>()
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
   * Call this when the leader's clock may have stalled. A lease is timed from when a heartbeat was sent, and the times
   * recorded so far are now unreliable. So new leases must wait for a heartbeat sent after `nowMs`. Existing leases
   * need no correction: the leader merely waits longer than necessary for them to expire.
   */
  clockStalled(nowMs: number): void {
    this.#confirmedMs = Number.NEGATIVE_INFINITY
    this.#stalledMs = nowMs
  }

  /**
   * Grants the node `holder` a lease, which takes effect once that node has applied the Raft log up to `index`. Returns
   * the lease's duration in ms on that node's clock, or null if none can be granted now.
   */
  grant(holder: string, index: number, nowMs: number): number | null {
    assert(this.#confirmedMs <= nowMs, 'A heartbeat is acknowledged after it was sent')
    if (!this.#ready) return null
    const max = grantMaxMs(this.options)
    const forMs = Math.min(max, this.#confirmedMs + max - nowMs)
    if (forMs < max / 4) return null
    const grants = this.#unexpired(holder, nowMs)
    if (grants.length === 0 && !this.#byHolder.has(holder) && this.#byHolder.size >= this.options.holdersMax)
      return null
    const grant = { index, endMs: nowMs + onLeadersClock(forMs, this.options) }
    // To keep the holder's list of leases short, drop those that the new lease fully covers. The new lease covers
    // another if it expires no earlier, and takes effect at the same or a lower Raft log index.
    const kept = grants.filter((other) => other.index < index || other.endMs > grant.endMs)
    this.#byHolder.set(holder, bounded([...kept, grant]))
    return forMs
  }

  /** Returns the lease holders whose leases may not have expired yet. */
  holders(nowMs: number): string[] {
    return [...this.#byHolder.keys()].filter((holder) => this.#unexpired(holder, nowMs).length > 0)
  }

  /**
   * Returns the lowest Raft log index that the node `holder` must have applied before it can use any of its unexpired
   * leases. Returns Infinity if it has no such lease.
   */
  countsFrom(holder: string, nowMs: number): number {
    return this.#unexpired(holder, nowMs).reduce((least, { index }) => Math.min(least, index), Number.POSITIVE_INFINITY)
  }

  /** Returns the time at which the node `holder` loses its last lease from this leader, or null if it holds none. */
  endMs(holder: string, nowMs: number): number | null {
    const ends = this.#unexpired(holder, nowMs).map(({ endMs }) => endMs)
    return ends.length === 0 ? null : Math.max(...ends)
  }

  /**
   * Returns the next time at which a lease granted to a node expires, or null if none is outstanding. The leases of
   * earlier Raft leaders are unknown, so they count as expiring at the latest possible time.
   */
  nextMs(nowMs: number): number | null {
    const ends = this.holders(nowMs).flatMap((holder) => this.#unexpired(holder, nowMs).map(({ endMs }) => endMs))
    if (this.mayHaveEarlierLeases(nowMs)) ends.push(this.oldEndMs)
    return ends.length === 0 ? null : Math.min(...ends)
  }

  /**
   * True while a node might still hold a valid lease from another Raft leader. That is an earlier leader of this range,
   * or the leader of a range that was merged into this one.
   */
  mayHaveEarlierLeases(nowMs: number): boolean {
    return nowMs < this.oldEndMs
  }

  get oldEndMs(): number {
    return this.#othersMs + this.options.leaseMs
  }

  /**
   * Call this after another range was merged into this one. The other range's leader may have granted leases to nodes
   * until `nowMs`. This leader must wait for those to expire, as it does for the leases of its own predecessors.
   */
  adopt(nowMs: number): void {
    this.#othersMs = Math.max(this.#othersMs, nowMs)
  }

  /** Returns the unexpired leases of one lease holder, and discards its expired ones to keep the list short. */
  #unexpired(holder: string, nowMs: number): Grant[] {
    const grants = this.#byHolder.get(holder)
    if (grants === undefined) return []
    const running = grants.filter(({ endMs }) => endMs > nowMs)
    if (running.length === 0) this.#byHolder.delete(holder)
    else if (running.length < grants.length) this.#byHolder.set(holder, running)
    return running
  }
}

/**
 * Limits how many leases are remembered for one node, by merging the two oldest into one. The merged lease covers both:
 * it starts at the lower Raft log index and expires at the later time.
 */
function bounded(grants: Grant[]): Grant[] {
  if (grants.length <= GRANTS_MAX) return grants
  const [a, b, ...rest] = grants
  return [{ index: Math.min(a!.index, b!.index), endMs: Math.max(a!.endMs, b!.endMs) }, ...rest]
}
