import { BrokerError } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import type { Clock, Random } from '../../base/time/clock.ts'
import type { Engine } from '../engine/engine.ts'
import type { RaftLimits } from '../raft/index.ts'
import type { StreamLimits } from '../range/client-sessions.ts'
import type { RangeDescriptor } from '../range/coprocessor.ts'
import type { BatchScheduler } from './batch-scheduler.ts'
import type { FreeSpaceMonitor } from './health/admission.ts'
import type { MergeLoop } from './lifecycle/merge-loop.ts'
import type { RepairPort } from './lifecycle/repair-port.ts'
import type { Snapshots } from './lifecycle/snapshots.ts'
import type { StoreLimits } from './limits.ts'
import type { ReplicaHandle } from './replica/replica-handle.ts'
import type { RunQueue } from './run-queue.ts'
import type { ScrubBudget } from './scrub/budget.ts'
import type { StoreHeartbeats } from './store-heartbeats.ts'
import type { PacketOutbox } from './transport/outbox.ts'

/** The settings and components that all replicas of a store share. */
export interface StoreContext {
  readonly storeId: string
  readonly limits: StoreLimits
  readonly streamLimits: Partial<StreamLimits>
  readonly raftLimits: Partial<RaftLimits>
  /**
   * True if this node's disk has lost writes that the node had acknowledged. Its replicas can then not be trusted, so
   * they are dropped and rebuilt from other nodes. The exception is a range with no other voter to rebuild from.
   */
  readonly lossy: boolean
  readonly repair: RepairPort | undefined
  readonly decodeAlways: boolean
  readonly elected: ((range: RangeDescriptor) => void) | undefined
  readonly engine: Engine
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  readonly state: StoreState
  readonly runQueue: RunQueue
  readonly batches: BatchScheduler
  readonly outbox: PacketOutbox
  readonly heartbeats: StoreHeartbeats
  readonly snapshots: Snapshots
  readonly merges: MergeLoop
  readonly freeSpace: FreeSpaceMonitor
  readonly scrubBudget: ScrubBudget
  /** See `StoreOptions.isCache`. */
  isCache(store: string): boolean
  /** Called when the local replica of a range has halted, because its checksum differs from the majority's. */
  outvoted(range: string): void
}

/**
 * A listener that is called when a replica has been created, or has been reopened after installing a snapshot.
 * `RaftRouter` implements it.
 */
export interface ReplicaOpenListener {
  opened(replica: ReplicaHandle): void
}

/** Whether a store is open, closing, closed, or stopped by a failed disk write. */
export class StoreState {
  phase: 'open' | 'closing' | 'closed' | 'failed' = 'open'
  failure: BrokerError | null = null
  readonly #storeId: string

  constructor(storeId: string) {
    this.#storeId = storeId
  }

  get stopped(): boolean {
    return this.phase === 'closed' || this.phase === 'failed'
  }

  /** Returns the error for all requests once the store is closing or has failed; otherwise null. */
  refusal(): BrokerError | null {
    if (this.failure !== null) return this.failure
    return this.phase === 'open' ? null : new BrokerError('UNAVAILABLE', `Node "${this.#storeId}" is shutting down`)
  }
}
