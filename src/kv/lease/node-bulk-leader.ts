import type { LeaseRefused, LeaseRequest, LeaseResponse, NodeIncarnation } from './contract.ts'
import { LeaseGrants } from './grants.ts'
import { type LeaseOptions, NODE_LEASE } from './options.ts'

/** The range id in the messages of a bulk renewal. No range has it. */
export const BULK = ''

/** A node's latest bulk renewal. Times are on the granting node's clock. */
export interface BulkRenewal extends NodeIncarnation {
  requestedMs: number
  /** The time by which the renewed leases have expired. */
  endMs: number
}

/**
 * Renews, with one request, a node's leases on all quiesced ranges that this node leads. Nothing in such a range can
 * change, so each of them would grant the renewal. See "Bulk renewals" in the README.
 */
export class BulkLeader {
  /**
   * Identifies a period in which no range has left the set of quiesced ranges. A grant of such a range carries it, and
   * the holder names it in its bulk requests.
   */
  #revision: number | null = null
  readonly #grants: LeaseGrants
  readonly #renewals = new Map<string, BulkRenewal>()

  constructor(options: LeaseOptions = NODE_LEASE) {
    // Each range's own leader waits out the leases of earlier leaders.
    this.#grants = new LeaseGrants(Number.NEGATIVE_INFINITY, options)
    this.#grants.ready()
  }

  /** Returns the current revision. `unique` supplies a new one, which no process of this node may have used. */
  revision(unique: () => number): number {
    return (this.#revision ??= unique())
  }

  /** Ends the current revision. Call it before a range of the set changes in any way. */
  rangeWoke(): void {
    this.#revision = null
  }

  /** Records that every range of the set had its leadership confirmed by a heartbeat sent after `sentMs`. */
  confirmed(sentMs: number): void {
    this.#grants.confirmed(sentMs)
  }

  clockStalled(nowMs: number): void {
    this.#grants.clockStalled(nowMs)
  }

  /** Whether the request names the current revision, and does not come from a replaced incarnation. */
  isCurrent({ holder, incarnation, version }: LeaseRequest): boolean {
    return version === this.#revision && incarnation >= (this.#renewals.get(holder)?.incarnation ?? 0)
  }

  /** A refusal makes the holder request each lease from its range. */
  handleRequest(request: LeaseRequest, requestedMs: number, nowMs: number): LeaseResponse {
    const { holder, incarnation, sequence } = request
    const refuse = (reason: LeaseRefused['reason']): LeaseRefused => ({
      type: 'refused',
      holder,
      incarnation,
      sequence,
      reason,
    })
    if (!this.isCurrent(request)) return refuse('version')
    const forMs = this.#grants.grant(holder, 0, nowMs, requestedMs)
    if (forMs === null) return refuse('not-ready')
    const latestMs = Math.max(requestedMs, this.#renewals.get(holder)?.requestedMs ?? requestedMs)
    const endMs = this.#grants.endMs(holder, nowMs)!
    this.#renewals.set(holder, { host: holder, incarnation, requestedMs: latestMs, endMs })
    return { type: 'granted', holder, incarnation, sequence, index: 0, forMs }
  }

  /** Returns the unexpired renewals. A range of the set must take them over before it decides on a fence. */
  renewals(nowMs: number): BulkRenewal[] {
    for (const host of this.#renewals.keys()) if (this.#grants.endMs(host, nowMs) === null) this.#renewals.delete(host)
    return [...this.#renewals.values()]
  }
}
