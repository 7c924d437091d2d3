import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import { ConsistencyCheck } from './health/consistency-check.ts'
import { StaleReplicaCheck } from './health/stale-replica-check.ts'
import type { ReplicaHandle } from './replica/replica-handle.ts'
import type { ReplicaRegistry } from './replica-registry.ts'
import type { StoreContext } from './store-context.ts'

/** The duration of a Raft tick, in ms. */
export const TICK_MS = 100
const NEXT_TICK = { periodMs: TICK_MS }
/** A replica that knows no leader asks for a heartbeat every this many ticks. */
const FIND_LEADER_TICKS = 3
/** Interval of the consistency and stale replica checks, in ms. */
const ROUND_MS = 10_000

/**
 * Drives Raft ticks and the periodic replica checks. Groups that have one replica or are idle (quiesced) get no ticks.
 */
export class RaftTicker {
  readonly #context: StoreContext
  readonly #registry: ReplicaRegistry
  /** The replicas that were not quiesced when the store loop last advanced them. A tick visits no others. */
  readonly #awake = new Set<ReplicaHandle>()
  #ticks = 0
  readonly #ticking: BackgroundTask
  readonly #staleCheck: StaleReplicaCheck
  readonly #consistencyCheck: ConsistencyCheck
  readonly #checks: BackgroundTask

  constructor(context: StoreContext, registry: ReplicaRegistry) {
    this.#context = context
    this.#registry = registry
    this.#staleCheck = new StaleReplicaCheck(context.storeId, registry, context.outbox)
    this.#consistencyCheck = new ConsistencyCheck(context, registry)
    this.#ticking = new BackgroundTask(context.clock, () => void this.#tick())
    this.#checks = new BackgroundTask(context.clock, () => this.#check())
  }

  /**
   * Starts the Raft tick and periodic check timers if this replica needs them. Called whenever the store loop has
   * advanced a replica.
   */
  start(replica: ReplicaHandle): void {
    if (replica.group.singleReplica) return
    this.#checks.wake(ROUND_MS)
    if (replica.group.quiescent) return
    this.#awake.add(replica)
    this.#ticking.wake(NEXT_TICK)
  }

  stop(): void {
    this.#ticking.stop()
    this.#checks.stop()
  }

  #tick(): void {
    this.#ticks++
    for (const replica of this.#awake) {
      const { id, group } = replica
      if (group.singleReplica || group.quiescent || this.#registry.replica(id) !== replica) {
        this.#awake.delete(replica)
        continue
      }
      group.step({ type: 'tick' })
      if (group.leaderStore === null && this.#ticks % FIND_LEADER_TICKS === 0) this.#findLeader(replica)
      this.#announceReplicatedIndex(replica)
      // A tick gives a follower that keeps its leader nothing to write or send.
      if (!group.leads && group.leaderStore !== null && group.status().role === 'follower') this.start(replica)
      else this.#context.runQueue.wake(replica)
    }
  }

  /**
   * Wakes the group of a replica that has restarted, which needs its leader for leases and for the commit index. In a
   * quiesced group, a voter would learn the leader only by campaigning, and a learner only at the next write.
   */
  #findLeader({ id, group }: ReplicaHandle): void {
    if (group.status().role !== 'follower') return
    const { replica: from, term } = group
    for (const to of group.config.voters) {
      const store = to === from ? undefined : group.storeOf(to)
      if (store === undefined) continue
      this.#context.outbox.send(store, { type: 'raft', range: id, message: { type: 'wake', from, to, term } })
    }
  }

  /**
   * Sends followers the index up to which they may compact their logs. Lost packets are not resent, because the next
   * announcement replaces them.
   */
  #announceReplicatedIndex({ id, group }: ReplicaHandle): void {
    const index = group.takeReplicatedIndex()
    if (index === 0) return
    for (const peer of group.peers()) {
      const store = peer.id === group.replica ? undefined : group.storeOf(peer.id)
      if (store !== undefined) this.#context.outbox.send(store, { type: 'replicated-index', range: id, index })
    }
  }

  /** Starts replacing a halted replica without waiting for the next periodic check. */
  replaceHalted(range: string): void {
    if (this.#context.state.phase !== 'open') return
    this.#consistencyCheck.replaceHalted(range)
    this.#context.outbox.flush()
  }

  #check(): number | null {
    this.#consistencyCheck.round()
    const hasPeers = this.#staleCheck.round()
    this.#context.outbox.flush()
    return hasPeers ? ROUND_MS : null
  }
}
