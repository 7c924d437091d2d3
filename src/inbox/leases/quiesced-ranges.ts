import type { Clock } from '../../base/time/clock.ts'
import {
  BulkLeader,
  type LeaseRequest,
  type LeaseResponse,
  type NodeLeader,
  type Takeovers,
} from '../../kv/lease/index.ts'
import type { WatchedReplica } from '../../kv/store/replica-observer.ts'
import { SharedConfirmation } from './shared-confirmation.ts'

/** The lease state of a range's leader. */
interface RangeLeader {
  readonly machine: NodeLeader
  readonly takeovers: Takeovers
}

/**
 * The quiesced ranges that this node leads. Other nodes renew their leases on all of them with one request, and a range
 * is visited only when it wakes or when one of its leases may have expired (benchmark: `idle-nodes`).
 */
export class QuiescedRanges {
  readonly #clock: Clock
  readonly #bulk = new BulkLeader()
  readonly #leaders = new Map<WatchedReplica, RangeLeader>()
  /** Confirms exactly the current ranges. Null after they have changed. */
  #confirmation: SharedConfirmation | null = null
  /** No lease on any of the ranges expires before this time. */
  #dueMs = Number.POSITIVE_INFINITY

  constructor(clock: Clock) {
    this.#clock = clock
  }

  add(range: WatchedReplica, leader: RangeLeader, nowMs: number): void {
    this.#leaders.set(range, leader)
    this.#confirmation = null
    this.#dueMs = Math.min(this.#dueMs, leader.machine.nextMs(nowMs) ?? Number.POSITIVE_INFINITY)
  }

  /** Returns a range to individual renewals. Call it before the range's leader acts on anything. */
  remove(range: WatchedReplica): void {
    const leader = this.#leaders.get(range)
    if (leader === undefined) return
    this.#leaders.delete(range)
    this.#confirmation = null
    this.#bulk.rangeWoke()
    this.#takeOverRenewals([leader], this.#clock.monotonic())
  }

  /** Returns the revision under which a lease on the range can be renewed in bulk, or 0. */
  revisionOf(range: WatchedReplica): number {
    return this.#leaders.has(range) ? this.#bulk.revision(() => range.heartbeats.uniqueNumber()) : 0
  }

  /** Returns the ranges in which a node's lease has expired. The caller must remove them. */
  expired(nowMs: number): WatchedReplica[] {
    if (nowMs < this.#dueMs) return []
    this.#takeOverRenewals(this.#leaders.values(), nowMs)
    this.#dueMs = Number.POSITIVE_INFINITY
    const expired: WatchedReplica[] = []
    for (const [range, { machine }] of this.#leaders) {
      const nextMs = machine.nextMs(nowMs) ?? Number.POSITIVE_INFINITY
      if (nextMs <= nowMs) expired.push(range)
      else this.#dueMs = Math.min(this.#dueMs, nextMs)
    }
    return expired
  }

  handleRequest(request: LeaseRequest, reply: (response: LeaseResponse) => void): void {
    const requestedMs = this.#clock.monotonic()
    const respond = () => reply(this.#bulk.handleRequest(request, requestedMs, this.#clock.monotonic()))
    if (!this.#bulk.isCurrent(request)) return respond()
    if (this.#confirmation === null) {
      const ranges = [...this.#leaders.keys()]
      const { heartbeats } = ranges[0]!
      this.#confirmation = new SharedConfirmation(
        this.#clock,
        (done) => heartbeats.confirmAll(ranges, done),
        this.#bulk,
      )
    }
    this.#confirmation.whenConfirmed(requestedMs, respond)
  }

  clockStalled(nowMs: number): void {
    this.#bulk.clockStalled(nowMs)
    this.#confirmation?.forget()
  }

  #takeOverRenewals(leaders: Iterable<RangeLeader>, nowMs: number): void {
    const renewals = this.#bulk.renewals(nowMs)
    for (const { machine, takeovers } of leaders) {
      for (const { host, incarnation, requestedMs, endMs } of renewals) {
        machine.extended(host, incarnation, endMs)
        takeovers.requested(host, requestedMs)
      }
    }
  }
}
