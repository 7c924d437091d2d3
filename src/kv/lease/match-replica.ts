import { assert } from '../../base/assert.ts'
import { Fifo } from '../../base/collections/fifo.ts'
import type { AppliedReport, LeaseRequest, LeaseResponse } from './contract.ts'
import { MatchHolder } from './match-holder.ts'
import { MatchLeader } from './match-leader.ts'
import { type LeaseOptions, MATCH_LEASE } from './options.ts'

/**
 * A message with which the replicas of a range request, grant or maintain leases. A lease is the time-limited right to
 * route publishes with the local copy of the subscriptions. Messages can be lost, delayed, duplicated or reordered.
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
   * Maximum number of subscription changes whose acknowledgement is waiting for the other replicas to apply them.
   * Further changes are reported in {@link MatchReady.abandoned} and must be retried.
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
   * Subscription changes that can now be acknowledged, because every node that is allowed to route publishes has
   * applied them.
   */
  released: Held[]
  /**
   * Committed subscription changes that this replica will never acknowledge, because it is no longer the leader or too
   * many were waiting. The requesters must retry them with the current leader.
   */
  abandoned: Held[]
}

/**
 * Ensures that after a SUBACK, QoS 1 and 2 publishes on any node see the subscription. A replica of the routing table
 * may route such publishes only while it holds a lease from the leader. The leader acknowledges a subscription change
 * only after every replica with a lease has applied it.
 *
 * This class holds one replica's lease and, on the leader, grants leases. The caller passes in lease messages and
 * Raft's state changes (see the README). Before routing each publish it calls {@link holds}, with a time read after the
 * publish arrived.
 */
export class MatchReplica<Held> {
  readonly #options: MatchReplicaOptions
  readonly #lease: LeaseOptions
  readonly #holder: MatchHolder
  #leader: MatchLeader | null = null
  /**
   * Subscription changes whose acknowledgement is delayed because some replica may still route publishes without them,
   * in log order.
   */
  readonly #held = new Fifo<{ index: number; held: Held }>()
  #ready: MatchReady<Held> = { messages: [], released: [], abandoned: [] }
  /** The current leader, if known. */
  #leaderName: string | null = null
  #lastHeld = 0
  #commit = 0
  #renews = true
  /** Whether a lease was requested with {@link requestNow} since the last tick. */
  #isWanted = false

  constructor(options: MatchReplicaOptions) {
    const { name, incarnation, applied, lease = MATCH_LEASE } = options
    this.#options = options
    this.#lease = lease
    this.#holder = new MatchHolder(name, incarnation, applied, lease)
    this.#commit = applied
  }

  /**
   * Returns true if this replica currently has a lease: the leader's time-limited permission to route QoS 1 and 2
   * publishes with the local copy of the subscriptions.
   */
  holds(nowMs: number): boolean {
    return this.#holder.holds(nowMs)
  }

  /**
   * When this replica's lease expires unless it is renewed. The lease is its right to route publishes with the local
   * copy of the subscriptions. Without a valid lease, this time is in the past.
   */
  get untilMs(): number {
    return this.#holder.untilMs
  }

  get withheldAcks(): number {
    return this.#held.length
  }

  /**
   * Call this when this replica becomes the Raft leader. It must then respect unexpired leases from earlier leaders,
   * which let other nodes route publishes with their copy of the subscriptions.
   * @param electedMs the current time, or -Infinity if the range has never had another replica, so that no such lease
   * can exist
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

  /**
   * Call this when this replica, as a new Raft leader, has applied the first log entry of its own term. It has then
   * also applied everything that earlier leaders committed.
   */
  established(): void {
    this.#leader?.ready()
  }

  /**
   * Call this after this range has absorbed its right neighbour in a merge. The leader then delays acknowledging
   * subscription changes, as after an election. The reason is that nodes may still route publishes with their copy of
   * the neighbour's subscriptions, under leases that have not expired.
   *
   * Once the merge has begun, using such a copy also requires a valid lease on this range.
   */
  adopt(nowMs: number): void {
    this.#leader?.adopt(nowMs)
  }

  /**
   * Makes the next {@link tick} ask the leader for a lease (the right to use the local route table), without waiting
   * for the renewal interval.
   */
  requestNow(): void {
    this.#isWanted = true
    this.#holder.requestNow()
  }

  /**
   * Stops or resumes the periodic renewals. Without them, the lease expires and no subscription change waits for this
   * replica. {@link requestNow} still gets a lease. A leader always renews its own.
   */
  setRenewing(renews: boolean): void {
    this.#renews = renews
  }

  /** Records this replica's commit index. */
  committed(index: number): void {
    this.#commit = Math.max(this.#commit, index)
  }

  /** Records that the route table has applied all entries up to `index`. */
  applied(index: number, nowMs: number): void {
    this.committed(index)
    const report = this.#holder.applied(index, nowMs)
    if (this.#leader !== null) {
      // A holder stops reporting when its lease expires, which is slightly before the leader stops waiting for it.
      this.#leader.applied({ holder: this.#options.name, incarnation: this.#options.incarnation, applied: index })
    } else if (report !== null && this.#leaderName !== null) {
      this.#send(this.#leaderName, { type: 'applied', report }, nowMs)
    }
    this.#release(nowMs)
  }

  /**
   * Delays the acknowledgement of a subscription change until every node that is allowed to route publishes has applied
   * the change. `index` is the log index at which it was committed, in the current term.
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
   * Renews this replica's lease to route publishes, if that is due. On the leader, also acknowledges the subscription
   * changes that were waiting only for another replica's lease to expire.
   */
  tick(nowMs: number): void {
    if (this.#leaderName !== null && this.#needsLease) {
      this.#isWanted = false
      const request = this.#holder.tick(nowMs)
      if (request !== null) this.#send(this.#leaderName, { type: 'request', request }, nowMs)
    }
    this.#release(nowMs)
  }

  /** Returns the time at which {@link tick} must next be called. */
  nextMs(nowMs: number): number {
    const renewal = this.#leaderName !== null && this.#needsLease ? this.#holder.nextMs() : Number.POSITIVE_INFINITY
    const release = this.#held.length === 0 ? null : (this.#leader?.nextMs(nowMs) ?? null)
    return Math.min(renewal, release ?? Number.POSITIVE_INFINITY)
  }

  /**
   * Drops this replica's leases, because they may have expired unnoticed. Call it before any other method if the
   * monotonic clock may have stopped, as during a machine suspend.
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

  get #needsLease(): boolean {
    return this.#renews || this.#isWanted || this.#leader !== null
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
   * Queues a message for sending to the replica `to`. If that is this replica, as when the leader requests a lease from
   * itself, the message is handled immediately.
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
