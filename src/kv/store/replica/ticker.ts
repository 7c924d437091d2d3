import type { Clock } from '../../../base/clock.ts'
import { ConsistencyCheck, type ConsistencyCheckOptions } from '../health/consistency-check.ts'
import { StaleReplicaCheck } from '../health/stale-replica-check.ts'
import type { ReplicaHandle } from './replica-handle.ts'

export interface RaftTickerOptions extends ConsistencyCheckOptions {
  clock: Clock
  /** Returns all local replicas. */
  replicas(): Iterable<ReplicaHandle>
  /** Returns the initialized replicas. */
  hosts(): Parameters<ConsistencyCheck['round']>[0]
  wake(replica: ReplicaHandle): void
  /** Sends the queued packets. */
  flush(): void
}

/** The length of a Raft tick. */
const TICK_MS = 100
/** Interval of the consistency and stale replica checks, in ms. */
const ROUND_MS = 10_000

/** Drives Raft ticks and periodic checks. Single-replica and quiesced groups get no ticks. */
export class RaftTicker {
  readonly #options: RaftTickerOptions
  #stopTicks: (() => void) | null = null
  readonly #staleCheck: StaleReplicaCheck
  readonly #consistencyCheck: ConsistencyCheck
  #stopRound: (() => void) | null = null

  constructor(options: RaftTickerOptions) {
    this.#options = options
    this.#staleCheck = new StaleReplicaCheck(options)
    this.#consistencyCheck = new ConsistencyCheck(options)
  }

  /** Starts the timers if this replica needs them. Called whenever a replica has advanced. */
  start({ group }: ReplicaHandle): void {
    if (group.singleReplica) return
    this.#round()
    if (!group.quiescent) this.#stopTicks ??= this.#options.clock.after(TICK_MS, () => this.#tick())
  }

  stop(): void {
    this.#stopTicks?.()
    this.#stopRound?.()
  }

  #tick(): void {
    this.#stopTicks = null
    for (const replica of this.#options.replicas()) {
      if (replica.group.singleReplica || replica.group.quiescent) continue
      replica.group.step({ type: 'tick' })
      this.#announceReplicatedIndex(replica)
      this.#options.wake(replica)
    }
  }

  /** Tells followers how far they can compact their logs. A lost packet is superseded by the next one. */
  #announceReplicatedIndex({ id, group }: ReplicaHandle): void {
    const index = group.takeReplicatedIndex()
    if (index === 0) return
    for (const peer of group.peers()) {
      const store = peer.id === group.replica ? undefined : group.storeOf(peer.id)
      if (store !== undefined) this.#options.send(store, { type: 'everywhere', range: id, index })
    }
  }

  #round(): void {
    this.#stopRound ??= this.#options.clock.after(ROUND_MS, () => {
      this.#stopRound = null
      const { replicas, hosts, flush } = this.#options
      this.#consistencyCheck.round(hosts())
      const any = this.#staleCheck.ask(replicas())
      flush()
      if (any) this.#round()
    })
  }
}
