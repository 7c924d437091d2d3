import type { Random } from '../../base/clock.ts'
import type { BrokerError } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import type { Engine } from '../engine/engine.ts'
import type { RaftLimits, ReplicaId } from '../raft/index.ts'
import type { ResponseCodec, StreamLimits } from '../range/client-sessions.ts'
import type { RangeDescriptor } from '../range/coprocessor.ts'
import type { FamilyWrite } from '../snapshot/index.ts'
import type { MergingReplica } from './lifecycle/merge.ts'
import type { StoreLimits } from './limits.ts'
import type { Replica } from './replica/replica.ts'
import type { ReplicaHandle } from './replica/replica-handle.ts'
import type { WatchReplicas } from './replica-observer.ts'
import type { Packet } from './transport/packet.ts'

/** What the store provides to a service's replicas. */
export interface StoreContext {
  engine: Engine
  storeId: string
  limits: StoreLimits
  streamLimits: Partial<StreamLimits>
  raftLimits: Partial<RaftLimits>
  codec: ResponseCodec | null
  log: Logger
  /**
   * Whether the disk has lost acknowledged writes. If so, only ranges without other voters may keep their remaining
   * data.
   */
  lossy: boolean
  decodeAlways: boolean
  random: Random
  now(): number
  /** Monotonic ms. */
  monotonic(): number
  send(store: string, packet: Packet): void
  /** Queues a snapshot from the local leader to replica `to`. */
  requestSnapshot(replica: Replica<never, never, never, never, never>, to: ReplicaId, store: string): void
  cancelSnapshots(replica: ReplicaHandle, reason: string): void
  /** Returns the descriptors of the snapshots being installed on this store. */
  arriving(): Iterable<RangeDescriptor>
  /** Adds writes to the end of the next batch. */
  writeLast(writes: readonly FamilyWrite[]): void
  /** Attaches a watcher to each replica when it opens. */
  watch: WatchReplicas | undefined
  /** Reports that the range may have a merge to complete. */
  merging(replica: MergingReplica): void
  /** Schedules the replica in the store loop. */
  wake(replica: ReplicaHandle): void
  /** Reports that a replica was created, or reopened after a snapshot install. */
  opened(replica: ReplicaHandle): void
  schedule(callback: () => void): void
  /** Returns the error for all requests once the store is closing or has failed; otherwise null. */
  refusal(): BrokerError | null
  /** Returns the error for commands that need space while the disk is almost full or overloaded; otherwise null. */
  pressure(): BrokerError | null
}
