import { atNextPeriod } from '../../base/aligned-timer.ts'
import { ConsistencyCheck } from './health/consistency-check.ts'
import { StaleReplicaCheck } from './health/stale-replica-check.ts'
import type { ReplicaHandle } from './replica/replica-handle.ts'
import type { ReplicaRegistry } from './replica-registry.ts'
import type { StoreContext } from './store-context.ts'

/** The duration of a Raft tick, in ms. */
const TICK_MS = 100
/** Interval of the consistency and stale replica checks, in ms. */
const ROUND_MS = 10_000

/**
 * Drives Raft ticks and the periodic replica checks. Groups that have one replica or are idle (quiesced) get no ticks.
 */
export class RaftTicker {
  readonly #context: StoreContext
  readonly #registry: ReplicaRegistry
  #stopTicks: (() => void) | null = null
  readonly #staleCheck: StaleReplicaCheck
  readonly #consistencyCheck: ConsistencyCheck
  #stopRound: (() => void) | null = null

  constructor(context: StoreContext, registry: ReplicaRegistry) {
    this.#context = context
    this.#registry = registry
    this.#staleCheck = new StaleReplicaCheck(context.storeId, registry, context.outbox)
    this.#consistencyCheck = new ConsistencyCheck(context.storeId, registry, context.outbox)
  }

  /**
   * Starts the Raft tick and periodic check timers if this replica needs them. Called whenever the store loop has
   * advanced a replica.
   */
  start({ group }: ReplicaHandle): void {
    if (group.singleReplica) return
    this.#round()
    if (!group.quiescent) this.#stopTicks ??= atNextPeriod(this.#context.clock, TICK_MS, () => this.#tick())
  }

  stop(): void {
    this.#stopTicks?.()
    this.#stopRound?.()
  }

  #tick(): void {
    this.#stopTicks = null
    for (const replica of this.#registry.replicas()) {
      if (replica.group.singleReplica || replica.group.quiescent) continue
      replica.group.step({ type: 'tick' })
      this.#announceReplicatedIndex(replica)
      this.#context.runQueue.wake(replica)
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

  #round(): void {
    this.#stopRound ??= this.#context.clock.after(ROUND_MS, () => {
      this.#stopRound = null
      this.#consistencyCheck.round()
      const hasPeers = this.#staleCheck.round()
      this.#context.outbox.flush()
      if (hasPeers) this.#round()
    })
  }
}
