import { assert } from '../../base/assert.ts'
import { checkOptions, grantMaxMs, type LeaseOptions, onLeadersClock } from './options.ts'

interface Grant {
  /** The granted lease becomes valid once its holder has applied the Raft log up to this index. */
  index: number
  /** The latest time at which the lease can expire, on the leader's clock. */
  endMs: number
}

/** Maximum grants tracked per holder. A holder renews only a few times within one lease period. */
const GRANTS_MAX = 16

/**
 * Tracks the leases that a leader granted in its term, and waits out those that earlier leaders may have granted.
 *
 * No lease extends more than {@link grantMaxMs} past the send time of a heartbeat that a quorum acknowledged. Any later
 * leader needs a vote from that quorum, cast after the acknowledgement. So `leaseMs` after its election, on its own
 * clock, all leases of earlier leaders have expired.
 */
export class LeaseGrants {
  readonly options: LeaseOptions
  /** The time up to which earlier leaders, or the leader of a merged range, may have granted leases. */
  #othersMs: number
  readonly #byHolder = new Map<string, Grant[]>()
  #confirmedMs = Number.NEGATIVE_INFINITY
  #stalledMs = Number.NEGATIVE_INFINITY
  #ready = false

  /**
   * @param electedMs when this replica became leader, or -Infinity if no earlier lease can exist because this has
   * always been the only replica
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
   * Call this when the clock may have stalled. Heartbeats sent up to `nowMs` no longer count, even if they are
   * acknowledged later. Existing leases appear to last longer than they really do, which is safe for the leader.
   */
  clockStalled(nowMs: number): void {
    this.#confirmedMs = Number.NEGATIVE_INFINITY
    this.#stalledMs = nowMs
  }

  /** Grants a lease and returns its duration on the holder's clock, or null if none can be granted now. */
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
    // Drop the holder's earlier leases that the new lease supersedes: those that expire no later and are valid from no
    // lower log index.
    const kept = grants.filter((other) => other.index < index || other.endMs > grant.endMs)
    this.#byHolder.set(holder, bounded([...kept, grant]))
    return forMs
  }

  /** Returns the lease holders whose leases may not have expired yet. */
  holders(nowMs: number): string[] {
    return [...this.#byHolder.keys()].filter((holder) => this.#unexpired(holder, nowMs).length > 0)
  }

  /**
   * Returns the lowest log index from which one of the holder's unexpired leases is valid, or Infinity if the holder
   * has no lease.
   */
  countsFrom(holder: string, nowMs: number): number {
    return this.#unexpired(holder, nowMs).reduce((least, { index }) => Math.min(least, index), Number.POSITIVE_INFINITY)
  }

  /** Returns the latest expiry of the holder's leases, or null if it has none. */
  endMs(holder: string, nowMs: number): number | null {
    const ends = this.#unexpired(holder, nowMs).map(({ endMs }) => endMs)
    return ends.length === 0 ? null : Math.max(...ends)
  }

  /** Returns the next time at which a lease or the wait for earlier leaders' leases ends, or null if there is none. */
  nextMs(nowMs: number): number | null {
    const ends = this.holders(nowMs).flatMap((holder) => this.#unexpired(holder, nowMs).map(({ endMs }) => endMs))
    if (this.mayHaveEarlierLeases(nowMs)) ends.push(this.oldEndMs)
    return ends.length === 0 ? null : Math.min(...ends)
  }

  /** True while leases granted by an earlier leader, or by a merged range, may still be valid. */
  mayHaveEarlierLeases(nowMs: number): boolean {
    return nowMs < this.oldEndMs
  }

  get oldEndMs(): number {
    return this.#othersMs + this.options.leaseMs
  }

  /**
   * Call this after a range merge. The leader of the absorbed range may have granted leases up to `nowMs`, and this
   * leader must wait for them to expire.
   */
  adopt(nowMs: number): void {
    this.#othersMs = Math.max(this.#othersMs, nowMs)
  }

  /** Returns a holder's unexpired leases, and discards its expired ones to keep the list short. */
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
 * Bounds a holder's list of leases by merging the two oldest into one that has the lower log index and the later
 * expiry.
 */
function bounded(grants: Grant[]): Grant[] {
  if (grants.length <= GRANTS_MAX) return grants
  const [a, b, ...rest] = grants
  return [{ index: Math.min(a!.index, b!.index), endMs: Math.max(a!.endMs, b!.endMs) }, ...rest]
}
