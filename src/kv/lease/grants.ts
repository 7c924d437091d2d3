import { assert } from '../../base/assert.ts'
import { checkOptions, grantMaxMs, type LeaseOptions, onLeadersClock } from './options.ts'

interface Grant {
  /** The Raft log index that the lease holder must have applied before this lease becomes valid. */
  index: number
  /** The latest time at which the lease can expire, on the leader's clock. */
  endMs: number
}

/**
 * Maximum unexpired leases that the range leader tracks for one node. This is ample, because a node renews only a few
 * times within one lease period.
 */
const GRANTS_MAX = 16

/**
 * Tracks the leases that a leader has granted in its term, and when the leases of earlier leaders must have expired.
 *
 * A lease ends at most {@link grantMaxMs} after the leader sent a heartbeat that a quorum acknowledged. The next leader
 * needs a vote from a member of that quorum, so it is elected after that heartbeat. A new leader therefore only has to
 * wait `leaseMs` on its own clock for all earlier leases to expire.
 */
export class LeaseGrants {
  readonly options: LeaseOptions
  /**
   * The latest time at which another leader may have granted a lease: an earlier leader of this range, or the leader of
   * a range that was merged into it.
   */
  #othersMs: number
  readonly #byHolder = new Map<string, Grant[]>()
  #confirmedMs = Number.NEGATIVE_INFINITY
  #stalledMs = Number.NEGATIVE_INFINITY
  #ready = false

  /**
   * @param electedMs when this replica became leader, which starts the wait for the leases of earlier leaders to
   * expire. Pass -Infinity if this has always been the only replica, because there are no such leases then.
   */
  constructor(electedMs: number, options: LeaseOptions) {
    this.options = checkOptions(options)
    this.#othersMs = electedMs
  }

  /** Records that a quorum (of both halves of a joint configuration) has acknowledged a heartbeat sent at `sentMs`. */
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
   * Call this when the leader's clock may have stalled. New leases are timed from acknowledged heartbeats, so
   * heartbeats sent up to `nowMs` are no longer used for that, even if they are acknowledged later. Existing leases
   * need no correction: the leader merely waits longer than necessary for them to expire.
   */
  clockStalled(nowMs: number): void {
    this.#confirmedMs = Number.NEGATIVE_INFINITY
    this.#stalledMs = nowMs
  }

  /**
   * Grants a lease to the node `holder`. Returns its duration in ms on that node's clock, or null if none can be
   * granted now.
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
    // Drop this node's earlier leases that the new lease makes redundant, to keep the list short. A lease is redundant
    // if the new one ends no earlier and becomes valid at the same or a lower log index.
    const kept = grants.filter((other) => other.index < index || other.endMs > grant.endMs)
    this.#byHolder.set(holder, bounded([...kept, grant]))
    return forMs
  }

  /** Returns the lease holders whose leases may not have expired yet. */
  holders(nowMs: number): string[] {
    return [...this.#byHolder.keys()].filter((holder) => this.#unexpired(holder, nowMs).length > 0)
  }

  /**
   * A lease becomes valid only once the node that holds it has applied the Raft log up to an index given in the lease.
   * Returns the lowest such index among the unexpired leases of `holder`, or Infinity if it has none.
   */
  countsFrom(holder: string, nowMs: number): number {
    return this.#unexpired(holder, nowMs).reduce((least, { index }) => Math.min(least, index), Number.POSITIVE_INFINITY)
  }

  /** Returns the latest expiry among the leases granted to the node `holder`, or null if it has none. */
  endMs(holder: string, nowMs: number): number | null {
    const ends = this.#unexpired(holder, nowMs).map(({ endMs }) => endMs)
    return ends.length === 0 ? null : Math.max(...ends)
  }

  /**
   * Returns the next time at which a lease expires, or null if none is outstanding. This covers the leases that this
   * leader granted, and the time by which all leases of earlier leaders must have expired.
   */
  nextMs(nowMs: number): number | null {
    const ends = this.holders(nowMs).flatMap((holder) => this.#unexpired(holder, nowMs).map(({ endMs }) => endMs))
    if (this.mayHaveEarlierLeases(nowMs)) ends.push(this.oldEndMs)
    return ends.length === 0 ? null : Math.min(...ends)
  }

  /**
   * True while leases may still be valid that were granted by an earlier leader of this range, or by the leader of a
   * range that was merged into it.
   */
  mayHaveEarlierLeases(nowMs: number): boolean {
    return nowMs < this.oldEndMs
  }

  get oldEndMs(): number {
    return this.#othersMs + this.options.leaseMs
  }

  /**
   * Call this after another range was merged into this one. That range's leader may have been granting leases until
   * `nowMs`, so this leader must wait for those leases to expire too.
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
 * Keeps the list of leases granted to one node within its maximum length, by replacing the two oldest with one that
 * covers both. That lease becomes valid at the lower of their log indexes, and expires at the later of their times.
 */
function bounded(grants: Grant[]): Grant[] {
  if (grants.length <= GRANTS_MAX) return grants
  const [a, b, ...rest] = grants
  return [{ index: Math.min(a!.index, b!.index), endMs: Math.max(a!.endMs, b!.endMs) }, ...rest]
}
