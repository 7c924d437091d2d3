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
  /** The id of this node's store, by which its replicas identify themselves to replicas on other nodes. */
  readonly name: string
  readonly lease: LeaseOptions
  /**
   * Returns the monotonic time in ms. If the machine has been suspended, this first invalidates the local replicas'
   * leases, because the clock may have missed their expiry.
   */
  now(): number
  send(to: string, range: string, message: MatchMessage): void
  /**
   * Called when this node becomes allowed to route publishes with its copy of a range's subscriptions. Also called when
   * a range splits or merges.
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
 * Maximum number of a range's log entries whose subscription changes may be waiting for acknowledgement. They wait
 * until every replica that routes publishes has applied them. One entry can carry many changes.
 */
const HELD_MAX = 10_000
/**
 * Maximum number of lease requests that may wait while the Raft leader confirms its leadership with a quorum. Each
 * replica sends only a few.
 */
const PENDING_REQUESTS_MAX = 1_024
/**
 * Lease requests reuse a confirmation of the leadership that is younger than this share of the renewal interval. Its age
 * shortens the lease, and reusing it bounds the heartbeat rate however many holders there are.
 */
const CONFIRMATION_AGE_SHARE = 0.2
/**
 * Each entry costs the leader two messages per learner. So the next entry waits until all lease holders have applied the
 * previous one, but for at most this many ms. The busier the holders are, the larger the entries become.
 */
const PROPOSAL_HOLD_MS_MAX = 100

/**
 * Keeps one replica of the routing table supplied with a lease, a time-limited guarantee that the replica has all
 * subscriptions. This class only passes Raft events to {@link MatchReplica}, which makes the decisions, and performs
 * its I/O.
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
  /** The time until which the leader holds its next entry, or Infinity if it holds none. */
  #proposeAtMs = Number.POSITIVE_INFINITY
  #boundary: RangeDescriptor
  #frozen: Frozen | null
  #closed = false

  /**
   * Starts renewing the lease that lets this node route publishes with the subscriptions in `replica`.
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
   * The id of the left neighbour into which this range is being merged, or null. The neighbour may already have changed
   * this range's subscriptions, so routing publishes from this replica requires a lease on both ranges.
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

  get holdsProposals(): boolean {
    return this.#proposeAtMs !== Number.POSITIVE_INFINITY
  }

  /**
   * Returns when {@link tick} must next run, to renew this replica's lease or to release a held response or proposal. A
   * range that has never had another replica grants itself leases on demand, and needs the timer only for the latter.
   */
  nextMs(nowMs: number): number {
    const isIdle = this.heldAnswers === 0 && isOnlyReplicaEver(this.#replica.group)
    return isIdle ? Number.POSITIVE_INFINITY : Math.min(this.#machine.nextMs(nowMs), this.#proposeAtMs)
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
    const hasLearners = this.#replica.group.config.learners.length > 0
    if (hasLearners && !this.holdsProposals) this.#proposeAtMs = nowMs + PROPOSAL_HOLD_MS_MAX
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
   * Renews this replica's lease to route publishes, if that is due. On the leader, also acknowledges the subscription
   * changes that have waited too long for other replicas to apply them.
   */
  tick(nowMs: number): void {
    const { group } = this.#replica
    this.#machine.follows(group.leaderStore)
    if (group.leads) this.#confirm(nowMs)
    this.#machine.committed(group.status().commit)
    this.#machine.tick(nowMs)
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

  /** See {@link MatchReplica.setRenewing}. It takes effect at the next tick. */
  setRenewing(renews: boolean): void {
    this.#machine.setRenewing(renews)
  }

  invalidate(nowMs: number): void {
    this.#invalidatedMs = nowMs
    this.#confirmedMs = Number.NEGATIVE_INFINITY
    this.#machine.clockStalled(nowMs)
    this.#holds = false
  }

  /**
   * On the leader, handles a replica's request for a lease to route publishes. A lease runs from the time at which a
   * quorum last confirmed the leadership. If that was too long ago, the request waits for a new confirmation.
   */
  #onLeaseRequest(grant: (nowMs: number) => void, nowMs: number): void {
    if (this.#isRecentlyConfirmed(nowMs)) {
      this.#machine.committed(this.#replica.group.status().commit)
      grant(nowMs)
    } else if (this.#pendingRequests.length < PENDING_REQUESTS_MAX) this.#pendingRequests.push(grant)
    this.#confirm(nowMs)
  }

  #isRecentlyConfirmed(nowMs: number): boolean {
    return nowMs - this.#confirmedMs < this.#context.lease.renewMs * CONFIRMATION_AGE_SHARE
  }

  /**
   * Asks a quorum to confirm that this replica is still the Raft leader, because only a confirmed leader may grant
   * leases. The request also serves as the Raft heartbeat. It is skipped if the last confirmation is recent.
   */
  #confirm(sentMs: number): void {
    if (this.#confirming || this.#isRecentlyConfirmed(sentMs)) return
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
      // Renew the leader's own lease too: its last renewal was counted from the previous confirmation.
      this.#machine.requestNow()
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
    if (this.holdsProposals && (this.heldAnswers === 0 || nowMs >= this.#proposeAtMs)) {
      this.#proposeAtMs = Number.POSITIVE_INFINITY
      this.#replica.wake()
    }
    if (gained) this.#context.changed()
    if (!this.#closed) this.#context.stepped(this, nowMs)
  }
}

/**
 * True if the range has never had another replica, so that no other node can be routing publishes with a copy of its
 * subscriptions.
 */
function isOnlyReplicaEver({ singleReplica, nextReplica, replica }: RaftGroup): boolean {
  return singleReplica && replica === 1 && nextReplica === 2
}
