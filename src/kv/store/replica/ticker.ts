import type { Clock } from '../../../base/clock.ts'
import { Audit, type AuditOptions } from '../health/consistency-check.ts'
import { Doubt } from '../health/stale-replica-check.ts'
import type { Hosted } from './replica-handle.ts'

export interface GroupTimeOptions extends AuditOptions {
  clock: Clock
  /** Returns all local replicas. */
  replicas(): Iterable<Hosted>
  /** Returns the initialized replicas. */
  hosts(): Parameters<Audit['round']>[0]
  wake(replica: Hosted): void
  /** Sends the queued packets. */
  flush(): void
}

/** The length of a Raft tick. */
const TICK_MS = 100
/** Interval of the consistency and stale replica checks, in ms. */
const ROUND_MS = 10_000

/** Drives Raft ticks and periodic checks. Single-replica and quiesced groups get no ticks. */
export class GroupTime {
  readonly #options: GroupTimeOptions
  #stopTicks: (() => void) | null = null
  readonly #staleCheck: Doubt
  readonly #consistencyCheck: Audit
  #stopRound: (() => void) | null = null

  constructor(options: GroupTimeOptions) {
    this.#options = options
    this.#staleCheck = new Doubt(options)
    this.#consistencyCheck = new Audit(options)
  }

  /** Starts the timers if this replica needs them. Called whenever a replica has advanced. */
  start({ group }: Hosted): void {
    if (group.alone) return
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
      if (replica.group.alone || replica.group.quiescent) continue
      replica.group.step({ type: 'tick' })
      this.#announceReplicatedIndex(replica)
      this.#options.wake(replica)
    }
  }

  /** Tells followers how far they can compact their logs. A lost packet is superseded by the next one. */
  #announceReplicatedIndex({ id, group }: Hosted): void {
    const index = group.takeEverywhere()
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
