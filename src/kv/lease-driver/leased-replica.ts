import { BrokerError } from '../../base/errors.ts'
import { type LeaseOptions, type MatchMessage, MatchReplica } from '../lease/index.ts'
import type { RangeDescriptor } from '../range/coprocessor.ts'
import type { Frozen } from '../range/merge.ts'
import type { RaftGroup } from '../store/replica/raft-group.ts'
import type { HeldResponse, ReplicaWatcher } from '../store/replica/watcher.ts'
import type { WatchedReplica } from '../store/replica-observer.ts'

/** What {@link MatchLeases} provides to the leased replicas of one store. */
export interface LeasedReplicaContext {
  /** The store id, which identifies its replicas in the lease protocol. */
  readonly name: string
  readonly lease: LeaseOptions
  /** Returns monotonic ms. If the machine was suspended, all leases are invalidated before it returns. */
  now(): number
  send(to: string, range: string, message: MatchMessage): void
  /** Called when a lease becomes valid or a range boundary changes. */
  changed(): void
  /** Called after each step of the replica, whose next deadline may have moved. */
  stepped(replica: LeasedReplica, nowMs: number): void
  released(replica: LeasedReplica, heldMs: number): void
  closed(replica: LeasedReplica): void
}

interface Held {
  answer: HeldResponse
  sinceMs: number
}

/** Maximum number of entries per range whose responses are held back. Each entry can carry many commands. */
const HELD_MAX = 10_000
/** Maximum lease requests queued while a quorum confirms the leadership. Each holder sends only a few. */
const PENDING_REQUESTS_MAX = 1_024

/** Drives the match lease state machine of one replica: feeds it Raft events and carries out its effects. */
export class LeasedReplica implements ReplicaWatcher {
  readonly #replica: WatchedReplica
  readonly #context: LeasedReplicaContext
  readonly #machine: MatchReplica<Held>
  /** The term in which this replica leads, or null if it is not the leader. */
  #ledTerm: number | null = null
  /** A quorum has acknowledged a heartbeat that was sent after this time. */
  #confirmedMs = Number.NEGATIVE_INFINITY
  #confirming = false
  #invalidatedMs = Number.NEGATIVE_INFINITY
  #pendingRequests: ((nowMs: number) => void)[] = []
  #holds = false
  #boundary: RangeDescriptor
  #frozen: Frozen | null
  #closed = false

  /** @param incarnation a number that no replica on this store has used before */
  constructor(replica: WatchedReplica, home: LeasedReplicaContext, incarnation: number) {
    const { range } = replica
    this.#replica = replica
    this.#context = home
    this.#boundary = range.descriptor
    this.#frozen = range.merge.frozen
    const { name, lease } = home
    this.#machine = new MatchReplica({ name, incarnation, applied: range.applied.index, heldMax: HELD_MAX, lease })
  }

  get id(): string {
    return this.#replica.id
  }

  get boundary(): RangeDescriptor {
    return this.#boundary
  }

  /**
   * While this range is frozen: the left range, which may already have absorbed it and whose lease must therefore be
   * valid too. Otherwise null.
   */
  get left(): string | null {
    return this.#frozen?.left ?? null
  }

  /** When the lease expires. Until then the replica's routes may be used for matching. */
  get untilMs(): number {
    return this.#machine.untilMs
  }

  get heldAnswers(): number {
    return this.#machine.withheldAcks
  }

  /**
   * When {@link tick} must next run. Never for a range that has always had one replica, which grants itself leases on
   * demand.
   */
  nextMs(nowMs: number): number {
    return isOnlyReplicaEver(this.#replica.group) ? Number.POSITIVE_INFINITY : this.#machine.nextMs(nowMs)
  }

  ledBy(): void {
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

  /** Renews the lease if that is due, and releases responses whose wait has expired. */
  tick(nowMs: number): void {
    const { group } = this.#replica
    this.#machine.follows(group.leaderStore)
    if (group.leads) this.#confirm(nowMs)
    this.#machine.committed(group.status().commit)
    this.#machine.tick(nowMs)
    group.keepAwake(this.#machine.leasesOut(nowMs), 'match leases')
    this.#perform(nowMs)
  }

  /** Requests a lease immediately. */
  want(nowMs: number): void {
    this.#machine.requestNow()
    this.tick(nowMs)
  }

  doubt(nowMs: number): void {
    this.#invalidatedMs = nowMs
    this.#confirmedMs = Number.NEGATIVE_INFINITY
    this.#machine.clockStalled(nowMs)
    this.#holds = false
  }

  /**
   * Handles a lease request. Leases start at the last leadership confirmation, so a stale confirmation is renewed
   * first.
   */
  #onLeaseRequest(grant: (nowMs: number) => void, nowMs: number): void {
    if (nowMs - this.#confirmedMs < this.#context.lease.renewMs) {
      this.#machine.committed(this.#replica.group.status().commit)
      grant(nowMs)
    } else if (this.#pendingRequests.length < PENDING_REQUESTS_MAX) this.#pendingRequests.push(grant)
    this.#confirm(nowMs)
  }

  /**
   * Confirms the leadership with a quorum, at twice the lease renewal rate. This also serves as the group's heartbeat.
   */
  #confirm(askedMs: number): void {
    if (this.#confirming || askedMs - this.#confirmedMs < this.#context.lease.renewMs / 2) return
    this.#confirming = true
    const term = this.#ledTerm
    this.#replica.confirm((leads) => {
      this.#confirming = false
      if (this.#closed || !leads || term !== this.#ledTerm) return
      const nowMs = this.#context.now()
      if (askedMs > this.#invalidatedMs) this.#confirmedMs = askedMs
      this.#machine.confirmed(askedMs)
      // A leader that is granted a ReadIndex read knows every entry committed in earlier terms.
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
      const message = `Cannot confirm that all nodes have the route change: this node no longer leads range "${this.id}"`
      const error = new BrokerError('UNAVAILABLE', message, { hint })
      for (const { answer } of abandoned) answer.giveUp(error)
    }
    if (gained) this.#context.changed()
    if (!this.#closed) this.#context.stepped(this, nowMs)
  }
}

/** Whether this is the only replica that the range has ever had, so that no other node can hold a lease. */
function isOnlyReplicaEver({ singleReplica, nextReplica, replica }: RaftGroup): boolean {
  return singleReplica && replica === 1 && nextReplica === 2
}
