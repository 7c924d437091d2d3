import type { Clock, Random } from '../../base/time/clock.ts'
import type { ReplicaHandle } from './replica/replica-handle.ts'
import type { RunQueue } from './run-queue.ts'
import type { PacketOutbox } from './transport/outbox.ts'
import type { FollowedRange, StoreHeartbeat, StoreHeartbeatResponse } from './transport/packet.ts'

/**
 * A confirmation that store heartbeats have not given after this many ms also asks Raft. That wakes the group, so a
 * leader without a quorum steps down.
 */
export const FALLBACK_MS = 400
/** The numbers of rounds and revisions start at a random multiple of this, so that two processes do not share any. */
const NUMBERS_PER_PROCESS = 2 ** 20

export interface StoreHeartbeatsParts {
  clock: Clock
  random: Random
  registry: { replicas(): Iterable<ReplicaHandle> }
  outbox: PacketOutbox
  runQueue: RunQueue
}

/** The latest response of another store. */
interface Follower {
  round: number
  revision: number
  ranges: ReadonlyMap<string, FollowedRange>
}

type Led = Pick<ReplicaHandle, 'id' | 'group'>

/** The stores that follow this one in a range, and how many of them must respond to complete a quorum. */
interface Support {
  stores: string[]
  needed: number
}

interface Confirmation {
  /** Null if it is for many ranges. Such a confirmation fails instead of asking Raft. */
  readonly replica: ReplicaHandle | null
  /** Returns what the followers' current lists mean for the ranges, or null if this store no longer leads them. */
  readonly supports: () => readonly Support[] | null
  /** The first round that is sent after the confirmation was requested. */
  readonly round: number
  readonly done: (leads: boolean) => void
  /** Infinity once Raft has been asked. */
  fallbackMs: number
}

/**
 * Confirms the leadership of all of a store's ranges with one heartbeat per other store, so that the groups that grant
 * leases can stay quiesced. The response lists the ranges in which that store follows this one, each with its term. The
 * list is left out while it is unchanged. `kv/lease/README.md` shows why this is as safe as a read index.
 *
 * Source: the store liveness of CockroachDB's leader leases.
 */
export class StoreHeartbeats {
  readonly #parts: StoreHeartbeatsParts
  readonly #followers = new Map<string, Follower>()
  readonly #pending = new Set<Confirmation>()
  /** The recipients of the next round. */
  readonly #recipients = new Set<string>()
  /** The number of the last round sent. Rounds and revisions count from {@link #origin}. */
  #round = 0
  /** Increases whenever a local replica changes its term or leader, or closes. */
  #revision = 1
  /** The distinct supports of each list of ranges, until a follower's list changes. */
  #supports = new WeakMap<readonly Led[], Support[]>()
  readonly #voters = new WeakMap<readonly Led[], Set<string>>()
  #uniqueNumbers = 0
  #randomOrigin: number | null = null
  #cancelTimer: (() => void) | null = null

  constructor(parts: StoreHeartbeatsParts) {
    this.#parts = parts
  }

  /** Calls `done` with true once a quorum is known to have been in this leader's term after this call. */
  confirm(replica: ReplicaHandle, done: (leads: boolean) => void): void {
    const { group } = replica
    if (!group.leads) return done(false)
    if (group.singleVoter && group.established) return done(true)
    if (!group.established || group.config.outgoing.length > 0) return this.#askRaft(replica, done)
    const { term } = group
    const supports = () => (group.leads && group.term === term ? [this.#supportOf(replica)] : null)
    this.#request(replica, otherVoters(replica), supports, (leads) => done(leads && group.term === term))
  }

  /**
   * Confirms many quiesced ranges that this store leads, without visiting them as long as the caller passes the same
   * array. The result says nothing about a range that has woken since the array was made.
   */
  confirmAll(ranges: readonly Led[], done: (leads: boolean) => void): void {
    const stores = this.#voters.getOrInsertComputed(ranges, () => new Set(ranges.flatMap(otherVoters)))
    if (stores.size === 0) done(true)
    else this.#request(null, stores, () => this.#distinctSupports(ranges), done)
  }

  /** Returns a positive number that, with near certainty, no process of this store has returned before. */
  uniqueNumber(): number {
    return this.#origin + ++this.#uniqueNumbers
  }

  /** Must be called when a replica's term or leader has changed, before the replica sends any message. */
  leadershipChanged(): void {
    this.#revision++
  }

  closed(replica: ReplicaHandle): void {
    this.#revision++
    for (const each of this.#pending) if (each.replica === replica) this.#finish(each, false)
  }

  handleHeartbeat(from: string, { round, revision: known }: StoreHeartbeat): void {
    const revision = this.#origin + this.#revision
    const ranges = known === revision ? null : this.#rangesFollowing(from)
    this.#parts.outbox.send(from, { type: 'store-heartbeat-answer', round, revision, ranges })
  }

  handleResponse(from: string, response: StoreHeartbeatResponse): void {
    const round = response.round - this.#origin
    const { revision, ranges } = response
    const known = this.#followers.get(from)
    if (round <= (known?.round ?? 0) || round > this.#round) return
    if (ranges !== null) {
      this.#followers.set(from, { round, revision, ranges: new Map(ranges.map((each) => [each.range, each])) })
      this.#supports = new WeakMap()
    } else if (known?.revision === revision) known.round = round
    else return
    for (const each of this.#pending) {
      if (each.round > round) break
      const supports = each.supports()
      if (supports === null) this.#finish(each, false)
      else if (supports.every((support) => this.#hasQuorum(support, each.round))) this.#finish(each, true)
    }
  }

  stop(): void {
    this.#cancelTimer?.()
    this.#pending.clear()
  }

  /** Drawn on first use, so that a store without heartbeats does not change what a simulation's seed replays. */
  get #origin(): number {
    return (this.#randomOrigin ??= this.#parts.random.below(2 ** 32) * NUMBERS_PER_PROCESS)
  }

  #request(
    replica: ReplicaHandle | null,
    stores: Iterable<string>,
    supports: Confirmation['supports'],
    done: Confirmation['done'],
  ): void {
    const { clock, runQueue } = this.#parts
    if (this.#recipients.size === 0) runQueue.call(() => this.#sendRound())
    for (const store of stores) this.#recipients.add(store)
    this.#pending.add({ replica, supports, round: this.#round + 1, done, fallbackMs: clock.monotonic() + FALLBACK_MS })
    this.#cancelTimer ??= clock.after(FALLBACK_MS, () => this.#fallBack())
  }

  #sendRound(): void {
    const round = this.#origin + ++this.#round
    for (const store of this.#recipients) {
      const revision = this.#followers.get(store)?.revision ?? 0
      this.#parts.outbox.send(store, { type: 'store-heartbeat', round, revision })
    }
    this.#recipients.clear()
  }

  #rangesFollowing(store: string): FollowedRange[] {
    const ranges: FollowedRange[] = []
    for (const { id, group } of this.#parts.registry.replicas()) {
      if (group.leaderStore === store) ranges.push({ range: id, replica: group.replica, term: group.term })
    }
    return ranges
  }

  #supportOf({ id, group }: Led): Support {
    const { voters, outgoing } = group.config
    const stores: string[] = []
    for (const voter of voters) {
      const store = group.storeOf(voter) ?? ''
      const followed = this.#followers.get(store)?.ranges.get(id)
      if (followed?.replica === voter && followed.term === group.term) stores.push(store)
    }
    // With this leader's own vote, half of the voters, rounded down, are a majority.
    const counts = outgoing.length === 0 && voters.includes(group.replica)
    return { stores, needed: counts ? voters.length >> 1 : Number.POSITIVE_INFINITY }
  }

  #distinctSupports(ranges: readonly Led[]): Support[] {
    let supports = this.#supports.get(ranges)
    if (supports === undefined) {
      const all = ranges.map((range) => this.#supportOf(range))
      supports = [...new Map(all.map((each) => [`${each.needed} ${each.stores.toSorted()}`, each])).values()]
      this.#supports.set(ranges, supports)
    }
    return supports
  }

  #hasQuorum({ stores, needed }: Support, round: number): boolean {
    return stores.filter((store) => this.#followers.get(store)!.round >= round).length >= needed
  }

  #fallBack(): void {
    const { clock } = this.#parts
    const nowMs = clock.monotonic()
    this.#cancelTimer = null
    for (const each of this.#pending) {
      if (each.fallbackMs === Number.POSITIVE_INFINITY) continue
      if (each.fallbackMs > nowMs) {
        this.#cancelTimer ??= clock.after(Math.ceil(each.fallbackMs - nowMs), () => this.#fallBack())
        return
      }
      each.fallbackMs = Number.POSITIVE_INFINITY
      if (each.replica === null) this.#finish(each, false)
      else this.#askRaft(each.replica, (leads) => this.#finish(each, leads))
    }
  }

  #askRaft(replica: ReplicaHandle, done: (leads: boolean) => void): void {
    const { group } = replica
    group.submit({ type: 'read', urgent: true }, ({ type }) => done(type === 'granted' && group.leads))
    this.#parts.runQueue.wake(replica)
  }

  #finish(confirmation: Confirmation, leads: boolean): void {
    if (!this.#pending.delete(confirmation)) return
    if (this.#pending.size === 0) {
      this.#cancelTimer?.()
      this.#cancelTimer = null
    }
    confirmation.done(leads)
  }
}

function otherVoters({ group }: Led): string[] {
  return group.config.voters.flatMap((voter) => (voter === group.replica ? [] : (group.storeOf(voter) ?? [])))
}
