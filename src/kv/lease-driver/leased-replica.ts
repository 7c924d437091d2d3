import { BrokerError } from '../../base/errors.ts'
import { type LeaseOptions, type MatchMessage, MatchReplica } from '../lease/index.ts'
import type { RangeDescriptor } from '../range/coprocessor.ts'
import type { Frozen } from '../range/merge.ts'
import type { RaftGroup } from '../store/replica/raft-group.ts'
import type { HeldResponse, ReplicaWatcher } from '../store/replica/watcher.ts'
import type { WatchedReplica } from '../store/replica-observer.ts'

/**
 * What {@link MatchLeases} provides to each {@link LeasedReplica} of a store: the clock, the transport and callbacks.
 */
export interface LeasedReplicaContext {
  /** The id of this store. Its replicas use it as their name when they request or grant leases. */
  readonly name: string
  readonly lease: LeaseOptions
  /**
   * Returns the monotonic time in ms. If the machine was suspended, it first invalidates all leases on the local copy
   * of the subscriptions, which may have expired meanwhile.
   */
  now(): number
  send(to: string, range: string, message: MatchMessage): void
  /** Called when a lease on a local replica of the subscriptions becomes valid, or a range's key boundaries change. */
  changed(): void
  /**
   * Called after each step of a replica's state machine, so that the timer can be set to that replica's next deadline.
   */
  stepped(replica: LeasedReplica, nowMs: number): void
  released(replica: LeasedReplica, heldMs: number): void
  closed(replica: LeasedReplica): void
}

interface Held {
  answer: HeldResponse
  sinceMs: number
}

/**
 * The leader delays its response to a subscription change until every lease holder has applied the change. This is the
 * maximum number of log entries per range whose responses may be delayed. One entry can carry many changes.
 */
const HELD_MAX = 10_000
/**
 * The leader grants a lease only after a quorum has confirmed that it still leads. This is the maximum number of lease
 * requests that may wait for that confirmation. Each replica sends only a few.
 */
const PENDING_REQUESTS_MAX = 1_024

/**
 * Drives the match lease state machine of one replica: feeds it Raft events and carries out its effects. A match lease
 * guarantees for a limited time that the replica's subscriptions are current, so that publishes can be matched against
 * them locally.
 */
export class LeasedReplica implements ReplicaWatcher {
  readonly #replica: WatchedReplica
  readonly #context: LeasedReplicaContext
  readonly #machine: MatchReplica<Held>
  /** The term in which this replica leads, or null if it is not the leader. */
  #ledTerm: number | null = null
  /**
   * The latest monotonic time at which this replica was certainly the leader. The proof is a later heartbeat that a
   * quorum acknowledged.
   */
  #confirmedMs = Number.NEGATIVE_INFINITY
  #confirming = false
  #invalidatedMs = Number.NEGATIVE_INFINITY
  #pendingRequests: ((nowMs: number) => void)[] = []
  #holds = false
  #boundary: RangeDescriptor
  #frozen: Frozen | null
  #closed = false

  /**
   * Creates the driver that maintains one replica's lease, which is its time-limited right to route publishes from its
   * own copy of the subscriptions.
   * @param incarnation a number that no replica on this store has used before
   */
  constructor(replica: WatchedReplica, context: LeasedReplicaContext, incarnation: number) {
    const { range } = replica
    this.#replica = replica
    this.#context = context
    this.#boundary = range.descriptor
    this.#frozen = range.merge.frozen
    const { name, lease } = context
    this.#machine = new MatchReplica({ name, incarnation, applied: range.applied.index, heldMax: HELD_MAX, lease })
  }

  get id(): string {
    return this.#replica.id
  }

  get boundary(): RangeDescriptor {
    return this.#boundary
  }

  /**
   * The id of the range that is absorbing this one in a merge, or null if this range is not frozen for a merge. The
   * absorbing range may already be changing this range's subscriptions. Routing from the local copy therefore needs a
   * lease (a guarantee that a replica is current) on both ranges.
   */
  get left(): string | null {
    return this.#frozen?.left ?? null
  }

  /**
   * The time until which this replica's copy of the subscriptions is guaranteed to be current (its lease). Only until
   * then may the copy be used to route publishes.
   */
  get untilMs(): number {
    return this.#machine.untilMs
  }

  get heldAnswers(): number {
    return this.#machine.withheldAcks
  }

  /**
   * Returns when {@link tick} must next run to renew this replica's right to route publishes (its lease). Returns
   * Infinity if the range has never had another replica, because this one then grants itself a lease on demand.
   */
  nextMs(nowMs: number): number {
    return isOnlyReplicaEver(this.#replica.group) ? Number.POSITIVE_INFINITY : this.#machine.nextMs(nowMs)
  }

  leaderChanged(): void {
    const { group } = this.#replica
    const nowMs = this.#context.now()
    if (!group.leads && this.#ledTerm !== null) {
      this.#ledTerm = null
      this.#pendingRequests = []
      this.#machine.deposed()
    } else if (group.leads && this.#ledTerm !== group.term) {
      this.#ledTerm = group.term
      this.#confirmedMs = Number.NEGATIVE_INFINITY
      this.#machine.led(isOnlyReplicaEver(group) ? Number.NEGATIVE_INFINITY : nowMs)
    }
    this.tick(nowMs)
  }

  merged(): void {
    if (!isOnlyReplicaEver(this.#replica.group)) this.#machine.adopt(this.#context.now())
  }

  applied(index: number): void {
    const nowMs = this.#context.now()
    const { descriptor, merge } = this.#replica.range
    this.#machine.applied(index, nowMs)
    const isOther = descriptor !== this.#boundary || merge.frozen !== this.#frozen
    this.#boundary = descriptor
    this.#frozen = merge.frozen
    this.#perform(nowMs)
    if (isOther) this.#context.changed()
  }

  answers(index: number, answer: HeldResponse): void {
    const nowMs = this.#context.now()
    this.#machine.hold(index, { answer, sinceMs: nowMs }, nowMs)
    this.#perform(nowMs)
  }

  closed(): void {
    if (this.#closed) return
    this.#closed = true
    this.#pendingRequests = []
    this.#machine.deposed()
    this.#perform(this.#context.now())
    this.#context.closed(this)
  }

  received(from: string, message: MatchMessage): void {
    const nowMs = this.#context.now()
    if (message.type === 'request' && this.#replica.group.leads) {
      if (message.request.holder === from)
        this.#onLeaseRequest((atMs) => this.#machine.received(from, message, atMs), nowMs)
    } else this.#machine.received(from, message, nowMs)
    this.#perform(nowMs)
  }

  /**
   * Renews this replica's lease on the subscriptions when that is due. Also sends the held-back responses to
   * subscription changes whose wait for other replicas has timed out.
   */
  tick(nowMs: number): void {
    const { group } = this.#replica
    this.#machine.follows(group.leaderStore)
    if (group.leads) this.#confirm(nowMs)
    this.#machine.committed(group.status().commit)
    this.#machine.tick(nowMs)
    group.keepAwake(this.#machine.leasesOut(nowMs), 'match leases')
    this.#perform(nowMs)
  }

  /**
   * Immediately asks the range's leader for a lease, so that publishes may be routed from this replica's subscriptions.
   */
  want(nowMs: number): void {
    this.#machine.requestNow()
    this.tick(nowMs)
  }

  invalidate(nowMs: number): void {
    this.#invalidatedMs = nowMs
    this.#confirmedMs = Number.NEGATIVE_INFINITY
    this.#machine.clockStalled(nowMs)
    this.#holds = false
  }

  /**
   * On the leader, handles a replica's request for a lease. A lease's validity starts at the last time that a quorum
   * confirmed this leader. If that was too long ago, the request waits for a new confirmation.
   */
  #onLeaseRequest(grant: (nowMs: number) => void, nowMs: number): void {
    if (nowMs - this.#confirmedMs < this.#context.lease.renewMs) {
      this.#machine.committed(this.#replica.group.status().commit)
      grant(nowMs)
    } else if (this.#pendingRequests.length < PENDING_REQUESTS_MAX) this.#pendingRequests.push(grant)
    this.#confirm(nowMs)
  }

  /**
   * Confirms this replica's leadership with a quorum, twice per lease renewal interval. The confirmation also serves as
   * the Raft heartbeat.
   */
  #confirm(sentMs: number): void {
    if (this.#confirming || sentMs - this.#confirmedMs < this.#context.lease.renewMs / 2) return
    this.#confirming = true
    const term = this.#ledTerm
    this.#replica.confirm((leads) => {
      this.#confirming = false
      if (this.#closed || !leads || term !== this.#ledTerm) return
      const nowMs = this.#context.now()
      if (sentMs > this.#invalidatedMs) this.#confirmedMs = sentMs
      this.#machine.confirmed(sentMs)
      // The quorum has confirmed a ReadIndex read, which implies that this leader knows every entry committed in
      // earlier terms.
      this.#machine.established()
      this.#machine.committed(this.#replica.group.status().commit)
      for (const request of this.#pendingRequests.splice(0)) request(nowMs)
      if (!this.#machine.holds(nowMs)) this.#machine.requestNow()
      this.#machine.tick(nowMs)
      this.#perform(nowMs)
    })
  }

  #perform(nowMs: number): void {
    const { messages, released, abandoned } = this.#machine.ready()
    for (const { to, message } of messages) this.#context.send(to, this.id, message)
    const holds = this.#machine.holds(nowMs)
    const gained = holds && !this.#holds
    this.#holds = holds
    for (const { answer, sinceMs } of released) {
      this.#context.released(this, nowMs - sinceMs)
      answer.release()
    }
    if (abandoned.length > 0) {
      const hint = { range: this.id, leader: this.#replica.group.leaderStore }
      const message = `Cannot confirm that all nodes have applied the subscription change: this node no longer leads range "${this.id}"`
      const error = new BrokerError('UNAVAILABLE', message, { hint })
      for (const { answer } of abandoned) answer.reject(error)
    }
    if (gained) this.#context.changed()
    if (!this.#closed) this.#context.stepped(this, nowMs)
  }
}

/** Whether this is the only replica that the range has ever had, so that no other node can hold a lease. */
function isOnlyReplicaEver({ singleReplica, nextReplica, replica }: RaftGroup): boolean {
  return singleReplica && replica === 1 && nextReplica === 2
}
