import { assert } from '../../base/assert.ts'
import { Fifo } from '../../base/fifo.ts'
import type { AppliedReport, LeaseRequest, LeaseResponse } from './contract.ts'
import { MatchHolder } from './match-holder.ts'
import { MatchLeader } from './match-leader.ts'
import { type LeaseOptions, MATCH_LEASE } from './options.ts'

/**
 * A message between replicas of one range about leases, which are time-limited rights to use the local route table. It
 * may be lost, delayed, duplicated or reordered.
 */
export type MatchMessage =
  | { type: 'request'; request: LeaseRequest }
  | { type: 'answer'; answer: LeaseResponse }
  | { type: 'applied'; report: AppliedReport }

export interface MatchReplicaOptions {
  /** This replica's name. Other replicas of the range use it as the address when they send messages to this one. */
  name: string
  /** The incarnation of this process, which changes with every start. */
  incarnation: number
  /** The last Raft log index that has been applied to the local route table. */
  applied: number
  /**
   * Maximum number of route changes whose acknowledgement the leader withholds at a time. Further changes are reported
   * in {@link MatchReady.abandoned}, and their clients must retry.
   */
  heldMax: number
  lease?: LeaseOptions
}

/**
 * The actions that {@link MatchReplica} asks its caller to perform. The caller must perform them in the order of these
 * fields.
 */
export interface MatchReady<Held> {
  messages: { to: string; message: MatchMessage }[]
  /**
   * Subscription route changes that may now be acknowledged, because every node that may route publishes has applied
   * them.
   */
  released: Held[]
  /**
   * Committed subscription route changes that this replica will never acknowledge. Either it has lost leadership, or
   * too many acknowledgements are already waiting. The callers must retry these changes with the current leader.
   */
  abandoned: Held[]
}

/**
 * One replica's role in its range's match leases, which are time-limited rights to look up subscribers in the local
 * route table. Every replica holds one. The leader also grants them, and does not acknowledge a route change until
 * every replica with a lease has applied it. After a SUBACK, QoS 1 and 2 publishes on any node therefore see the
 * subscription.
 *
 * The driver forwards Raft's state changes (see the README) and lease messages. It calls {@link holds} for each lookup,
 * with a time that was read after the message arrived.
 */
export class MatchReplica<Held> {
  readonly #options: MatchReplicaOptions
  readonly #lease: LeaseOptions
  readonly #holder: MatchHolder
  #leader: MatchLeader | null = null
  /** The acknowledgements of route changes that the leader is withholding, in log index order. */
  readonly #held = new Fifo<{ index: number; held: Held }>()
  #ready: MatchReady<Held> = { messages: [], released: [], abandoned: [] }
  /** The current leader, if known. */
  #leaderName: string | null = null
  #lastHeld = 0
  #commit = 0

  constructor(options: MatchReplicaOptions) {
    const { name, incarnation, applied, lease = MATCH_LEASE } = options
    this.#options = options
    this.#lease = lease
    this.#holder = new MatchHolder(name, incarnation, applied, lease)
    this.#commit = applied
  }

  /**
   * True if this replica has a valid lease, which allows it to look up the subscribers of QoS 1 and 2 messages in the
   * local route table now.
   */
  holds(nowMs: number): boolean {
    return this.#holder.holds(nowMs)
  }

  /**
   * The time at which this replica's lease, its right to use the local route table, expires unless it is renewed. The
   * time is in the past if there is no valid lease.
   */
  get untilMs(): number {
    return this.#holder.untilMs
  }

  get withheldAcks(): number {
    return this.#held.length
  }

  /**
   * As leader, this replica grants leases, which let replicas use their local route tables. Returns true while any of
   * them may still be valid. During that time, Raft must not pause its idle heartbeats (quiesce).
   */
  leasesOut(nowMs: number): boolean {
    return this.#leader?.held(nowMs) ?? false
  }

  /**
   * Call this when this replica becomes the Raft leader in a new term.
   * @param electedMs the current time. A new leader must allow for leases (rights to use a local route table) that
   * earlier leaders granted. Pass -Infinity if the range has never had another replica, because no such lease can then
   * exist.
   */
  led(electedMs: number): void {
    this.#abandonHeld()
    this.#leader = new MatchLeader(electedMs, this.#lease)
    this.follows(this.#options.name)
  }

  /** Call this when this replica loses leadership. */
  deposed(): void {
    this.#leader = null
    this.#leaderName = null
    this.#abandonHeld()
  }

  /** Sets the known leader, or null if there is none. */
  follows(leader: string | null): void {
    if (leader === this.#leaderName) return
    this.#leaderName = leader
    this.#holder.requestNow()
  }

  /** On the leader: records that a quorum has acknowledged a heartbeat sent at `sentMs`. */
  confirmed(sentMs: number): void {
    this.#leader?.confirmed(sentMs)
  }

  /** Records that this replica, as Raft leader, has applied the first log entry of its own term. */
  established(): void {
    this.#leader?.ready()
  }

  /**
   * Call this after this range has absorbed its right neighbour in a merge. Nodes may still be routing publishes under
   * leases that the neighbour granted. The leader therefore delays acknowledging subscription changes, as it does after
   * an election.
   *
   * Once the merge has begun, a replica may use the neighbour's subscriptions only if it also has a valid lease on this
   * range.
   */
  adopt(nowMs: number): void {
    this.#leader?.adopt(nowMs)
  }

  /**
   * Makes the next {@link tick} ask the leader for a lease (the right to use the local route table), without waiting
   * for the renewal interval.
   */
  requestNow(): void {
    this.#holder.requestNow()
  }

  /** Records this replica's commit index. */
  committed(index: number): void {
    this.#commit = Math.max(this.#commit, index)
  }

  /** Records that the route table has applied all entries up to `index`. */
  applied(index: number, nowMs: number): void {
    this.committed(index)
    const report = this.#holder.applied(index, nowMs)
    if (report !== null && this.#leaderName !== null) {
      this.#send(this.#leaderName, { type: 'applied', report }, nowMs)
    }
    this.#release(nowMs)
  }

  /**
   * Withholds the acknowledgement of a subscription route change, committed at `index` in this term, until every node
   * that may route publishes has applied it.
   */
  hold(index: number, held: Held, nowMs: number): void {
    if (this.#leader === null || this.#held.length >= this.#options.heldMax) {
      this.#ready.abandoned.push(held)
      return
    }
    assert(this.#held.length === 0 || index >= this.#lastHeld, 'Mutations are committed in order')
    this.#lastHeld = index
    this.#held.push({ index, held })
    this.#release(nowMs)
  }

  received(from: string, message: MatchMessage, nowMs: number): void {
    this.#handle(from, message, nowMs)
    this.#release(nowMs)
  }

  /**
   * Renews this replica's lease when due. On the leader, the acknowledgement of a route change may be waiting for
   * another replica's lease to expire. If that lease has now expired, the acknowledgement is released.
   */
  tick(nowMs: number): void {
    if (this.#leaderName !== null) {
      const request = this.#holder.tick(nowMs)
      if (request !== null) this.#send(this.#leaderName, { type: 'request', request }, nowMs)
    }
    this.#release(nowMs)
  }

  /** Returns the time at which {@link tick} must next be called. */
  nextMs(nowMs: number): number {
    const renewal = this.#leaderName === null ? Number.POSITIVE_INFINITY : this.#holder.nextMs()
    const release = this.#held.length === 0 ? null : (this.#leader?.nextMs(nowMs) ?? null)
    return Math.min(renewal, release ?? Number.POSITIVE_INFINITY)
  }

  /**
   * Handles a possible stall of the monotonic clock, as after a machine suspend. This replica's leases may have expired
   * unnoticed, so they are dropped. After a stall, call this before any other method.
   */
  clockStalled(nowMs: number): void {
    this.#holder.clockStalled()
    this.#leader?.clockStalled(nowMs)
  }

  ready(): MatchReady<Held> {
    const ready = this.#ready
    this.#ready = { messages: [], released: [], abandoned: [] }
    return ready
  }

  #handle(from: string, message: MatchMessage, nowMs: number): void {
    if (message.type === 'answer') this.#holder.handleResponse(message.answer, nowMs)
    else if (this.#leader === null) return
    else if (message.type === 'applied') this.#leader.applied(message.report)
    else {
      const answer = this.#leader.handleRequest(message.request, this.#commit, nowMs)
      this.#send(from, { type: 'answer', answer }, nowMs)
    }
  }

  /**
   * Queues a lease message for another replica. A message that this replica addresses to itself is handled immediately.
   */
  #send(to: string, message: MatchMessage, nowMs: number): void {
    if (to === this.#options.name) this.#handle(to, message, nowMs)
    else this.#ready.messages.push({ to, message })
  }

  #release(nowMs: number): void {
    if (this.#leader === null || this.#held.length === 0) return
    const upTo = this.#leader.releasable(nowMs)
    for (let first = this.#held.peek(); first !== undefined && first.index <= upTo; first = this.#held.peek()) {
      this.#held.shift()
      this.#ready.released.push(first.held)
    }
  }

  #abandonHeld(): void {
    for (let first = this.#held.shift(); first !== undefined; first = this.#held.shift()) {
      this.#ready.abandoned.push(first.held)
    }
  }
}
