import type { Logger } from '../../base/logging.ts'
import type { QueueingDelay } from '../../base/scheduling/queueing-delay.ts'
import type { Clock, Random } from '../../base/time/clock.ts'
import type { ClientLimits } from '../client/routed-client.ts'
import type { Engine } from '../engine/engine.ts'
import type { RaftLimits } from '../raft/index.ts'
import type { StreamLimits } from '../range/client-sessions.ts'
import type { RangeDescriptor } from '../range/coprocessor.ts'
import type { PressureLimits } from './health/admission.ts'
import type { InitialRanges } from './lifecycle/bootstrap.ts'
import type { RepairPort } from './lifecycle/repair-port.ts'
import type { StoreLimits } from './limits.ts'
import type { WatchReplicas } from './replica-observer.ts'
import type { Packet } from './transport/packet.ts'

export interface StoreOptions {
  engine: Engine
  clock: Clock
  /**
   * Lets the node advance its clock to the timestamp of each replica's last applied log entry.
   *
   * The timestamps in a range's log never decrease. If the node's clock were behind them, time in that range would
   * stand still, and nothing there would expire. New messages would also look older than stored ones.
   */
  observeTime?: (timeMs: number) => void
  /** Called when a replica of this store becomes its range's leader, before it proposes any command. */
  elected?: (range: RangeDescriptor) => void
  random: Random
  storeId: string
  log: Logger
  /**
   * True if the disk is known to have lost acknowledged writes. The store then discards its replicas and rebuilds them
   * from other nodes. It keeps a replica only if no other node has a copy of that range. Default false.
   */
  lossy?: boolean
  repair?: RepairPort | undefined
  /** Schedules an iteration of the store loop. Default setImmediate. */
  defer?: (callback: () => void) => void
  /**
   * Called after a failed disk write. The disk's contents are then unknown, so the process must exit. By default the
   * store only rejects all requests.
   */
  fatal?: (error: Error) => void
  /** For tests: applies each entry after an encode and decode round trip, to verify the codecs. */
  decodeAlways?: boolean
  limits?: Partial<StoreLimits>
  streamLimits?: Partial<StreamLimits>
  pressureLimits?: Partial<PressureLimits>
  raftLimits?: Partial<RaftLimits>
  /**
   * Sends packets to another store. The transport may lose, delay or duplicate them. By default packets are dropped.
   */
  send?: (store: string, packets: readonly Packet[]) => void
  /**
   * Returns the ids of all stores in the cluster that are currently known. If this is omitted, the store contacts only
   * those stores that share a range with it.
   */
  stores?: () => readonly string[]
  /** Whether a store's learners are only read caches, as on a worker. They never count in a dispute. Default: none is. */
  isCache?: (store: string) => boolean
  /** The time between the starts of two passes of the periodic scrub. Default: there is none. */
  scrubIntervalMs?: number | undefined
  /** Total bandwidth limit for outgoing snapshots. Default 256 MiB/s. */
  snapshotBytesPerSecond?: number | undefined
}

/** Options for opening a key space's ranges. */
export interface OpenOptions extends Partial<InitialRanges> {
  /** Called for each local replica when it opens, to attach an observer of its Raft events. Default: none. */
  watch?: WatchReplicas | undefined
}

export interface ServeOptions<Command> {
  /** Split keys for a new key space: n keys give n + 1 ranges. */
  initialSplits?: readonly Uint8Array[]
  /**
   * Estimates a command's size in bytes, which counts against the size limit of the proposal queue. Default 64 bytes.
   */
  commandBytes?: (command: Command) => number
  /** Validates a command before it is proposed. The call fails with the `BrokerError` that this throws. */
  checkCommand?: (command: Command) => void
  clientLimits?: Partial<ClientLimits>
  /** Receives the latency of each batch of commands that a range has applied. */
  delay?: QueueingDelay
  /** Called for each local replica when it opens, to attach a watcher of its Raft events. Default: none. */
  watch?: WatchReplicas
}
