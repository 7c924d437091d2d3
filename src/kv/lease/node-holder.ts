import { assert } from '../../base/assert.ts'
import type { LeaseRequest, LeaseResponse } from './contract.ts'
import { grantMaxMs, type LeaseOptions, NODE_LEASE } from './options.ts'
import { PendingLeaseRequests } from './pending-requests.ts'
import { ACTIVE_MS } from './takeover.ts'

export type NodeState =
  /** The normal state: this node serves client sessions and acknowledges their requests. */
  | 'serving'
  /**
   * The leader of a range now rejects all requests from this node (it has fenced the node). To be accepted again, the
   * node must identify itself with a new incarnation number.
   */
  | 'fenced'
  /**
   * The node is recovering after it was barred from serving sessions (fenced). It has taken a new incarnation number,
   * and is registering its sessions and subscription routes with the cluster again.
   */
  | 'registering'

export interface NodeEffects {
  requests: { range: string; request: LeaseRequest }[]
  /**
   * The ids of the ranges whose sessions this node must stop serving. The driver must immediately close every
   * connection whose persistent session or will is stored in one of them.
   */
  close: string[]
}

interface RangeLease {
  requests: PendingLeaseRequests
  version: number
  /** The time at which this node's lease on the range expires. */
  untilMs: number
  /**
   * True if clients whose sessions are stored in this range might be connected to this node. If so, they must be
   * disconnected when this node's lease (its right to serve those sessions) expires.
   */
  open: boolean
}

/**
 * Tracks this node's leases. A lease is the time-limited right to serve the sessions that are stored in one range, and
 * is granted by that range's leader.
 *
 * If a lease is not renewed, the node stops serving those sessions `closeMs` before it expires, which leaves time to
 * close their connections. Only after the expiry does the leader fence the node, that is, reject its requests. A fenced
 * node is therefore never still serving.
 *
 * Once the leader of any range has fenced it, the node closes all its sessions and takes a new incarnation number. It
 * acknowledges no client request until it has registered its sessions and subscription routes again.
 */
export class NodeHolder {
  readonly #host: string
  readonly #options: LeaseOptions
  readonly #ranges = new Map<string, RangeLease>()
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
   * Whether this node may acknowledge client requests. This becomes false when the node learns that it has lost the
   * right to hold sessions (is fenced). It becomes true again once the node has registered its sessions and
   * subscription routes again.
   */
  get mayAcknowledge(): boolean {
    return this.#state === 'serving'
  }

  /**
   * Starts requesting a lease on `range`, which is the right to serve the sessions stored there.
   * @param from if a split or merge has moved the sessions to `range`, the range that stored them before. The lease
   * that this node holds on that range carries over.
   */
  enter(range: string, version: number, from: string | null = null): void {
    const known = this.#ranges.get(range)
    if (known !== undefined) {
      known.version = version
      return
    }
    const parent = from === null ? undefined : this.#ranges.get(from)
    this.#ranges.set(range, {
      requests: this.#newRequests(),
      version,
      untilMs: parent?.untilMs ?? Number.NEGATIVE_INFINITY,
      open: parent?.open ?? false,
    })
  }

  /**
   * Forgets this node's lease on a range and stops renewing it. Called when the node no longer serves any session
   * stored in that range.
   */
  leave(range: string): void {
    this.#ranges.delete(range)
  }

  /**
   * Makes the next {@link tick} request a lease to serve the sessions stored in `range`. Call it when the range has a
   * new leader.
   */
  requestNow(range: string): void {
    this.#ranges.get(range)?.requests.requestNow()
  }

  tick(nowMs: number): NodeEffects {
    const effects: NodeEffects = { requests: [], close: [] }
    for (const [range, held] of this.#ranges) {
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
    for (const held of this.#ranges.values()) {
      if (this.#state !== 'fenced') next = Math.min(next, held.requests.nextMs())
    }
    return next === Number.POSITIVE_INFINITY ? null : next
  }

  /**
   * This node may serve a range's sessions only while it holds a lease on that range. Returns the earliest time at
   * which it must close client connections unless a lease is renewed, or Infinity if no connection is open.
   */
  endsMs(): number {
    let first = Number.POSITIVE_INFINITY
    for (const held of this.#ranges.values()) {
      if (held.open) first = Math.min(first, held.untilMs - this.#options.closeMs)
    }
    return first
  }

  /**
   * This node has requested a lease (the right to serve the sessions stored in `range`), and this handles the response
   * of the range's leader. Returns the ids of the ranges whose sessions must now be disconnected.
   *
   * Check {@link state} afterwards. The leader may have rejected this node altogether (fenced it), and the node must
   * then stop serving all sessions.
   */
  handleResponse(range: string, answer: LeaseResponse, nowMs: number): string[] {
    const held = this.#ranges.get(range)
    if (held === undefined || this.#state === 'fenced') return []
    const requestedMs = held.requests.handleResponse(answer, nowMs)
    if (requestedMs === null) return []
    if (answer.type === 'refused') return answer.reason === 'fenced' ? this.fence(answer.incarnation) : []
    held.untilMs = Math.max(held.untilMs, requestedMs + answer.forMs)
    if (this.#isUsable(held, nowMs)) held.open = true
    return []
  }

  /**
   * Called when the leader of a range has fenced this node, which means that it rejects the node's requests under
   * `incarnation`. The node must then stop serving all sessions. Returns the ids of the ranges whose sessions must be
   * disconnected.
   */
  fence(incarnation: number): string[] {
    if (incarnation !== this.#incarnation || this.#state === 'fenced') return []
    this.#state = 'fenced'
    return this.#closeAll()
  }

  /**
   * Lets this node start over under a new incarnation number, after the cluster has barred (fenced) the old one from
   * serving sessions. The caller must first close all existing client connections.
   */
  reincarnate(incarnation: number): void {
    assert(this.#state === 'fenced', 'Only a fenced node changes its incarnation without a restart')
    assert(incarnation > this.#incarnation, `Incarnation ${incarnation} is not after ${this.#incarnation}`)
    this.#incarnation = incarnation
    this.#state = 'registering'
    for (const held of this.#ranges.values()) held.requests = this.#newRequests()
  }

  /**
   * Called when this node has recovered from being barred from serving sessions (fenced). It has registered all its
   * sessions and subscription routes again under the new `incarnation`, and may now serve clients.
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
   *
   * This node's right to serve those sessions (its lease) lasts longer, but the range's leader may revoke it early: see
   * `takeover.ts`. From the returned time until the lease expires, the connections stay open but are paused.
   */
  activeUntilMs(range: string): number {
    const untilMs = this.#ranges.get(range)?.untilMs ?? Number.NEGATIVE_INFINITY
    return untilMs - grantMaxMs(this.#options) + ACTIVE_MS
  }

  /**
   * Called after the clock was stalled, as during a machine suspend. This node's leases to serve sessions may have
   * expired unnoticed, so all are dropped. Returns the ids of the ranges whose sessions must be disconnected.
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
    const open = [...this.#ranges].filter(([, held]) => held.open).map(([range]) => range)
    for (const held of this.#ranges.values()) {
      held.open = false
      held.untilMs = Number.NEGATIVE_INFINITY
    }
    return open
  }

  #isUsable(held: RangeLease, nowMs: number): boolean {
    return nowMs < held.untilMs - this.#options.closeMs
  }

  #newRequests(): PendingLeaseRequests {
    return new PendingLeaseRequests(this.#host, this.#incarnation, this.#options)
  }
}
