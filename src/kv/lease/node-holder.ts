import { assert } from '../../base/assert.ts'
import type { LeaseRequest, LeaseResponse } from './contract.ts'
import { grantMaxMs, type LeaseOptions, NODE_LEASE } from './options.ts'
import { PendingLeaseRequests } from './pending-requests.ts'
import { ACTIVE_MS } from './takeover.ts'

export type NodeState =
  /** The normal state: this node serves client sessions and acknowledges their requests. */
  | 'serving'
  /**
   * A range's leader has revoked this node's right to serve sessions, and rejects all its requests. The node needs a
   * new incarnation number to be accepted again.
   */
  | 'fenced'
  /**
   * The node is recovering after it lost the right to serve sessions. It is registering its sessions and subscriptions
   * with the cluster again, under a new incarnation number.
   */
  | 'registering'

export interface NodeEffects {
  requests: { range: string; request: LeaseRequest }[]
  /** The requests that renew the leases on all quiesced ranges of one leader. */
  bulkRequests: { leader: string; request: LeaseRequest }[]
  /**
   * The ids of the ranges whose lease has ended. The driver must not act on their connections, and may close them. They
   * may resume if the lease is granted again, because that shows that the node was not fenced.
   */
  close: string[]
}

/** The leases on the quiesced ranges of one leader, which one request renews together. */
interface Bulk {
  readonly leader: string
  readonly revision: number
  readonly members: Set<RangeLease>
  /** The leases that become members when a later request is granted, each with the last sequence number before that. */
  readonly joining: Map<RangeLease, number>
  /** The sequence number and the send time of the latest request that was granted. */
  sequence: number
  renewedMs: number
  untilMs: number
}

/** The leases of a bulk are requested from their ranges again once its latest granted request is this old. */
export const BULK_OVERDUE_MS = 900

interface RangeLease {
  readonly range: string
  /** The bulk that this lease is a member of, or is joining. */
  bulk: Bulk | null
  requests: PendingLeaseRequests
  version: number
  /** The time at which this node's lease on the range expires, unless its bulk lasts longer. */
  untilMs: number
  /**
   * True if clients whose sessions are stored in this range might be connected to this node. They must not be served
   * once this node's lease on the range has expired.
   */
  open: boolean
}

/**
 * Tracks this node's leases. Each is granted by a range's leader, and lets the node serve the sessions stored in that
 * range for a limited time.
 * If a lease is not renewed, the node stops serving those clients `closeMs` before the expiry. The leader starts
 * rejecting the node's requests only after the expiry, so a rejected node is never still serving.
 * Once any leader rejects it, the node closes all its sessions and takes a new incarnation number. It acknowledges no
 * client request until it has registered its sessions and subscriptions again.
 */
export class NodeHolder {
  readonly #host: string
  readonly #options: LeaseOptions
  readonly #ranges = new Map<string, RangeLease>()
  /** The leases that are members of no bulk. Periodic work visits only these. */
  readonly #single = new Set<RangeLease>()
  readonly #bulks = new Map<string, Bulk>()
  /** The bulk requests to each leader. They outlast a bulk, so that no sequence number is used twice. */
  readonly #bulkRequests = new Map<string, PendingLeaseRequests>()
  #incarnation: number
  #state: NodeState = 'serving'

  constructor(host: string, incarnation: number, options: LeaseOptions = NODE_LEASE) {
    this.#host = host
    this.#incarnation = incarnation
    this.#options = options
  }

  get state(): NodeState {
    return this.#state
  }

  get incarnation(): number {
    return this.#incarnation
  }

  /**
   * Whether this node may acknowledge client requests. False from when the node learns that it has lost its lease until
   * it has registered its sessions and subscriptions again.
   */
  get mayAcknowledge(): boolean {
    return this.#state === 'serving'
  }

  /**
   * Starts requesting the lease that lets this node serve the sessions stored in `range`.
   * @param from the range that stored these sessions before a split or merge, if any. This node's lease on that range
   * carries over.
   */
  enter(range: string, version: number, from: string | null = null): void {
    const known = this.#ranges.get(range)
    if (known !== undefined) {
      this.#leaveBulk(known)
      known.version = version
      return
    }
    const parent = from === null ? undefined : this.#ranges.get(from)
    const held: RangeLease = {
      range,
      bulk: null,
      requests: this.#newRequests(),
      version,
      untilMs: untilMsOf(parent),
      open: parent?.open ?? false,
    }
    this.#ranges.set(range, held)
    this.#single.add(held)
  }

  /**
   * Forgets this node's lease on a range and stops renewing it. Called when the node no longer serves any session
   * stored in that range.
   */
  leave(range: string): void {
    const held = this.#ranges.get(range)
    if (held === undefined) return
    this.#leaveBulk(held)
    this.#single.delete(held)
    this.#ranges.delete(range)
  }

  /**
   * Makes the next {@link tick} request a lease to serve the sessions stored in `range`. Call it when the range has a
   * new leader.
   */
  requestNow(range: string): void {
    const held = this.#ranges.get(range)
    if (held === undefined) return
    this.#leaveBulk(held)
    held.requests.requestNow()
  }

  tick(nowMs: number): NodeEffects {
    const effects: NodeEffects = { requests: [], bulkRequests: [], close: [] }
    for (const bulk of this.#bulks.values()) {
      if (nowMs - bulk.renewedMs >= BULK_OVERDUE_MS) this.#dissolve(bulk)
      else {
        const request = this.#requestsTo(bulk.leader).tick(nowMs, 0, bulk.revision)
        if (request !== null) effects.bulkRequests.push({ leader: bulk.leader, request })
      }
    }
    for (const held of this.#single) {
      const { range } = held
      if (held.open && !this.#isUsable(held, nowMs)) {
        held.open = false
        effects.close.push(range)
      }
      const request = this.#state === 'fenced' ? null : held.requests.tick(nowMs, 0, held.version)
      if (request !== null) effects.requests.push({ range, request })
    }
    return effects
  }

  /** Returns when {@link tick} must next be called, or null if nothing is scheduled. */
  nextMs(): number | null {
    let next = this.endsMs()
    for (const leader of this.#bulks.keys()) next = Math.min(next, this.#requestsTo(leader).nextMs())
    for (const held of this.#single) {
      if (this.#state !== 'fenced') next = Math.min(next, held.requests.nextMs())
    }
    return next === Number.POSITIVE_INFINITY ? null : next
  }

  /**
   * Returns the earliest time at which this node must stop serving clients unless its lease to serve them is renewed.
   * Returns Infinity if no connection is open.
   */
  endsMs(): number {
    let first = this.#bulksUntilMs()
    for (const held of this.#single) if (held.open) first = Math.min(first, held.untilMs)
    return first - this.#options.closeMs
  }

  /** Returns a time until which every range is active (see {@link activeUntilMs}), without visiting those in bulks. */
  allActiveUntilMs(): number {
    let first = this.#bulksUntilMs()
    for (const held of this.#single) first = Math.min(first, held.untilMs)
    return first - grantMaxMs(this.#options) + ACTIVE_MS
  }

  /**
   * Handles a leader's response to this node's request for a lease to serve the sessions stored in `range`. Returns the
   * ids of the ranges whose clients must now be disconnected.
   * Check {@link state} afterwards, because a refusal can force the node to stop serving all sessions.
   * @param leader the node that responded. Without it, the lease is never renewed in bulk.
   */
  handleResponse(range: string, answer: LeaseResponse, nowMs: number, leader: string | null = null): string[] {
    const held = this.#ranges.get(range)
    if (held === undefined || this.#state === 'fenced') return []
    const requestedMs = held.requests.handleResponse(answer, nowMs)
    if (requestedMs === null) return []
    if (answer.type === 'refused') return answer.reason === 'fenced' ? this.fence(answer.incarnation) : []
    held.untilMs = Math.max(held.untilMs, requestedMs + answer.forMs)
    if (this.#isUsable(held, nowMs)) held.open = true
    if (leader !== null && answer.index > 0 && held.open) this.#join(held, leader, answer.index, requestedMs)
    return []
  }

  /**
   * Handles the response to a bulk request. If it is a refusal, the next {@link tick} requests each lease from its range.
   * Returns those ranges, with the time of their last renewal.
   */
  handleBulkResponse(leader: string, answer: LeaseResponse, nowMs: number): { range: string; renewedMs: number }[] {
    const bulk = this.#bulks.get(leader)
    if (bulk === undefined || answer.sequence <= bulk.sequence) return []
    const requestedMs = this.#requestsTo(leader).handleResponse(answer, nowMs)
    if (requestedMs === null) return []
    if (answer.type === 'refused') {
      const ranges = [...bulk.members].map(({ range }) => ({ range, renewedMs: bulk.renewedMs }))
      this.#dissolve(bulk)
      return ranges
    }
    bulk.sequence = answer.sequence
    bulk.renewedMs = requestedMs
    bulk.untilMs = requestedMs + answer.forMs
    for (const [held, before] of bulk.joining) {
      if (before >= answer.sequence) continue
      bulk.joining.delete(held)
      bulk.members.add(held)
      this.#single.delete(held)
    }
    return []
  }

  /**
   * Stops serving all sessions, because a range's leader now rejects this node's requests under `incarnation`. Returns
   * the ids of the ranges whose clients must be disconnected.
   */
  fence(incarnation: number): string[] {
    if (incarnation !== this.#incarnation || this.#state === 'fenced') return []
    this.#state = 'fenced'
    return this.#closeAll()
  }

  /**
   * Lets this node start over with a new incarnation number after it has lost the right to serve sessions. The caller
   * must first close all client connections.
   */
  reincarnate(incarnation: number): void {
    assert(this.#state === 'fenced', 'Only a fenced node changes its incarnation without a restart')
    assert(incarnation > this.#incarnation, `Incarnation ${incarnation} is not after ${this.#incarnation}`)
    this.#incarnation = incarnation
    this.#state = 'registering'
    for (const held of this.#ranges.values()) held.requests = this.#newRequests()
    this.#bulkRequests.clear()
  }

  /**
   * Lets this node serve clients again after it lost its lease. Call it once all sessions and subscriptions are
   * registered under the new `incarnation`.
   */
  registered(incarnation: number): void {
    if (incarnation === this.#incarnation && this.#state === 'registering') this.#state = 'serving'
  }

  /**
   * True if this node holds a valid lease on `range`, which allows it to send and receive messages for the sessions
   * stored there. To check an incoming message, read `nowMs` after that message has arrived.
   */
  holds(range: string, nowMs: number): boolean {
    const held = this.#ranges.get(range)
    return held?.open === true && this.#isUsable(held, nowMs)
  }

  /**
   * Returns the time until which this node may exchange packets with the clients whose sessions are stored in `range`.
   * This is before the node's lease expires, because the range's leader may revoke the lease early. Between the two
   * times, the connections stay open but are paused.
   */
  activeUntilMs(range: string): number {
    return untilMsOf(this.#ranges.get(range)) - grantMaxMs(this.#options) + ACTIVE_MS
  }

  /**
   * Drops this node's leases after a clock stall, such as a machine suspend, because they may have expired unnoticed.
   * Returns the ids of the ranges whose clients this node must stop serving.
   */
  clockStalled(): string[] {
    for (const held of this.#ranges.values()) held.requests.forget()
    return this.#closeAll()
  }

  /**
   * Drops all of this node's leases, so that it may no longer serve the sessions of any range. Returns the ids of the
   * ranges whose sessions it was serving.
   */
  #closeAll(): string[] {
    for (const bulk of this.#bulks.values()) this.#dissolve(bulk)
    const open = [...this.#ranges].filter(([, held]) => held.open).map(([range]) => range)
    for (const held of this.#ranges.values()) {
      held.open = false
      held.untilMs = Number.NEGATIVE_INFINITY
    }
    return open
  }

  #isUsable(held: RangeLease, nowMs: number): boolean {
    return nowMs < untilMsOf(held) - this.#options.closeMs
  }

  /** Lets a lease join the bulk of the leader that has just granted it. Only a request sent from now on can renew it. */
  #join(held: RangeLease, leader: string, revision: number, renewedMs: number): void {
    let bulk = this.#bulks.get(leader)
    if (bulk?.revision === revision && held.bulk === bulk) return
    const { sequence } = this.#requestsTo(leader)
    if (bulk?.revision !== revision) {
      if (bulk !== undefined) this.#dissolve(bulk)
      const untilMs = Number.NEGATIVE_INFINITY
      bulk = { leader, revision, members: new Set(), joining: new Map(), sequence, renewedMs, untilMs }
      this.#bulks.set(leader, bulk)
    }
    this.#leaveBulk(held)
    held.bulk = bulk
    bulk.joining.set(held, sequence)
  }

  #leaveBulk(held: RangeLease): void {
    const { bulk } = held
    if (bulk === null) return
    held.untilMs = untilMsOf(held)
    held.bulk = null
    bulk.joining.delete(held)
    bulk.members.delete(held)
    this.#single.add(held)
    if (bulk.members.size + bulk.joining.size === 0) this.#bulks.delete(bulk.leader)
  }

  #dissolve({ members, joining }: Bulk): void {
    for (const held of [...members, ...joining.keys()]) this.#leaveBulk(held)
  }

  #bulksUntilMs(): number {
    let first = Number.POSITIVE_INFINITY
    for (const { members, untilMs } of this.#bulks.values()) if (members.size > 0) first = Math.min(first, untilMs)
    return first
  }

  #requestsTo(leader: string): PendingLeaseRequests {
    return this.#bulkRequests.getOrInsertComputed(leader, () => this.#newRequests())
  }

  #newRequests(): PendingLeaseRequests {
    return new PendingLeaseRequests(this.#host, this.#incarnation, this.#options)
  }
}

function untilMsOf(held: RangeLease | undefined): number {
  if (held === undefined) return Number.NEGATIVE_INFINITY
  return held.bulk?.members.has(held) ? Math.max(held.untilMs, held.bulk.untilMs) : held.untilMs
}
