import { BrokerError } from '../../base/errors.ts'
import { type LeaseOptions, type MatchMessage, MatchReplica } from '../lease/index.ts'
import type { RangeDescriptor } from '../range/coprocessor.ts'
import type { Frozen } from '../range/merge.ts'
import type { RaftGroup } from '../store/replica/raft-group.ts'
import type { HeldResponse, ReplicaWatcher } from '../store/replica/watcher.ts'
import type { WatchedReplica } from '../store/replica-observer.ts'

/**
 * The clock, transport and callbacks that all {@link LeasedReplica} objects on a node share. {@link MatchLeases}
 * provides them.
 */
export interface LeasedReplicaContext {
  /**
   * The id of the local store, which holds all of this node's replicas. They identify themselves by it in their
   * messages to replicas on other nodes.
   */
  readonly name: string
  readonly lease: LeaseOptions
  /**
   * Returns the monotonic time in ms. That clock may not have counted a suspension of the machine. So after one, this
   * first invalidates the local replicas' leases, which are time-limited guarantees that their subscriptions are
   * current.
   */
  now(): number
  send(to: string, range: string, message: MatchMessage): void
  /**
   * Called when a local replica gains the right to route publishes (its lease becomes valid), and when a range's key
   * boundaries change.
   */
  changed(): void
  /**
   * Called whenever a replica has processed an input, so that the caller can reschedule its timer for that replica's
   * next deadline.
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
 * The leader responds to a subscription change only after every replica that routes publishes has applied it. This is
 * the maximum number of a range's log entries whose responses may be waiting for that. One entry can carry many
 * changes.
 */
const HELD_MAX = 10_000
/**
 * Replicas ask the leader for permission to route publishes (a lease). The leader grants it only after a quorum has
 * confirmed that it still leads. At most this many requests may wait for that confirmation. Each replica sends only a
 * few.
 */
const PENDING_REQUESTS_MAX = 1_024

/**
 * Maintains the "match lease" of one replica of the routing table. The lease guarantees for a limited time that the
 * replica has all subscriptions, so that publishes can be matched against it locally. A separate state machine makes
 * the decisions. This class passes Raft events to it and performs its I/O.
 */
export class LeasedReplica implements ReplicaWatcher {
  readonly #replica: WatchedReplica
  readonly #context: LeasedReplicaContext
  readonly #machine: MatchReplica<Held>
  /** The term in which this replica leads, or null if it is not the leader. */
  #ledTerm: number | null = null
  /**
   * The monotonic time at which this replica sent its latest heartbeat that a quorum then acknowledged. It was
   * certainly still the leader at that time.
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
   * Starts maintaining a replica's lease. The lease is the time-limited right to route publishes from that replica's
   * copy of the subscriptions.
   * @param incarnation a number that distinguishes this replica from all earlier ones on this node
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
   * While this range is being merged into its left neighbour, the id of that neighbour. Otherwise null. The neighbour
   * may already have taken over this range's subscriptions and changed them. So publishes may be routed from this
   * replica only while both ranges are guaranteed to be current here (have a lease).
   */
  get left(): string | null {
    return this.#frozen?.left ?? null
  }

  /**
   * The time at which this replica's lease expires. Until then, its copy of the subscriptions is guaranteed to be
   * current, so publishes may be routed from it.
   */
  get untilMs(): number {
    return this.#machine.untilMs
  }

  get heldAnswers(): number {
    return this.#machine.withheldAcks
  }

  /**
   * Returns the time at which {@link tick} must next run, to renew this replica's right to route publishes (its lease).
   * Returns Infinity if this is the only replica that the range has ever had. Such a replica needs no timer, because it
   * grants itself a lease whenever it needs one.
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
   * Does the timer-driven work. When due, it renews this replica's time-limited right to route publishes (its lease). A
   * leader also waits for other replicas to apply a subscription change before it responds, and this sends the
   * responses whose wait has timed out.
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
   * Asks the range's leader for a lease now, without waiting for the next renewal. The lease allows this node to route
   * publishes from its local copy of the subscriptions.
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
   * On the leader, handles a replica's request for a lease, the time-limited right to route publishes from its own
   * copy. The lease's duration is counted from when a quorum last confirmed this leader. If that was too long ago, the
   * request waits for a new confirmation.
   */
  #onLeaseRequest(grant: (nowMs: number) => void, nowMs: number): void {
    if (nowMs - this.#confirmedMs < this.#context.lease.renewMs) {
      this.#machine.committed(this.#replica.group.status().commit)
      grant(nowMs)
    } else if (this.#pendingRequests.length < PENDING_REQUESTS_MAX) this.#pendingRequests.push(grant)
    this.#confirm(nowMs)
  }

  /**
   * Asks a quorum to confirm that this replica is still the leader, which it must know in order to grant leases to
   * other replicas. It asks twice per lease renewal interval. The request also serves as the Raft heartbeat.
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
      // A quorum has just confirmed this leader through Raft's ReadIndex protocol. That also guarantees that the leader
      // knows every entry that was committed in earlier terms.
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

/**
 * True if the range has never had another replica. In that case, no other node can be routing publishes from its own
 * copy of the range (holding a lease).
 */
function isOnlyReplicaEver({ singleReplica, nextReplica, replica }: RaftGroup): boolean {
  return singleReplica && replica === 1 && nextReplica === 2
}
