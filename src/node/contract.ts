import type { Logger, LogLevel } from '../base/logging.ts'
import type { MetricSource } from '../base/metrics.ts'
import type { Clock } from '../base/time/clock.ts'
import type { Health } from '../cluster/health.ts'
import type { Config, LoadedConfig } from '../config/index.ts'
import type { NodeId } from '../domain/ids.ts'
import type { ReloadResult } from '../features/config/routes.ts'
import type { UserAdmin } from '../features/users/user-admin.ts'
import type { AcceptedConnection, MqttParts, RedirectControl, SocketHandoff } from '../mqtt/index.ts'
import type { CertificatesInUse } from '../mqtt/listener/certificate-reloader.ts'
import type { LeveledLogger } from '../telemetry/logging.ts'
import type { SettingsSource } from '../tenant/index.ts'
import type { DefinitionBarriers } from './pending-definitions.ts'
import type { WorkerReport } from './workers/messages.ts'

/** The file in the data directory that holds the node's membership state. */
export const CLUSTER_FILE = 'cluster.json'

/** The context that the command line or `startBroker` passes to `startNode`. */
export interface NodeContext {
  log: Logger
  /** The node id. It is stored in the data directory and survives restarts. */
  hostId: NodeId
  /** Absolute path of the data directory, which this process has locked. */
  dataPath: string
  version: string
  certificatesInUse?: CertificatesInUse | undefined
  /**
   * Called to stop the node when the cluster rejects it. If this callback is absent, the error is logged and the
   * process exits.
   */
  refuse?: (error: Error) => void
  /** Stops the node after a failed disk write. If this is absent, the error is logged and the process exits. */
  onDiskFailure?: (error: Error) => void
  /** Set if this process is a worker, which serves client connections for the node `parent`. */
  worker?: {
    index: number
    parent: NodeId
    ticketSecret: string
    handoff: SocketHandoff
    damaged(detail: string): void
  }
}

/** The context that a running node gives its modules. Its log level can be changed at run time. */
export interface ServingContext extends NodeContext {
  log: LeveledLogger
  /** The source of the node's time and timers. The default is the system clock. */
  clock?: Clock
  /**
   * Supplies the new configuration for a reload. If it is absent, a reload reads only the certificate, users and ACL
   * files.
   */
  configSource?: ConfigSource
  /** Absent in an embedded broker and in a worker. */
  launch?: Launch
  /** Called when the node has restarted its modules for a repair. */
  restarted?: (node: RunningNode) => void
  /** Receives a handler for uncaught errors, which returns true if the error is damage that the node will repair. */
  catchDamage?: (handler: (error: unknown) => boolean) => void
}

export interface ConfigSource {
  /** The configuration that the node was started with. */
  initial: LoadedConfig
  /** Reads the configuration again. Throws CONFIG_INVALID with one line per problem. */
  load(): LoadedConfig
}

/** How the command line has started a node. */
export interface Launch {
  /** The command without its flags, as the user would type it. */
  command: string
  /** The absolute path of the configuration file. */
  file: string | null
}

/** One running node. */
export interface RunningNode {
  /** The open listeners with their bound addresses. A configured port 0 is replaced with the actual port. */
  listeners: ListenerInfo[]
  health(): Health
  /** All metric sources of this node, as served by /metrics. */
  metrics: MetricSource[]
  messagePath: MessagePath
  users: Pick<UserAdmin, 'create'>
  /**
   * Resolves when the cluster has accepted this node, or has not decided within a few seconds. Until then the node may
   * still be rejected, so it must not be announced as ready.
   */
  admitted(): Promise<void>
  /** Resolves when this node has been decommissioned. The caller must then stop the node, which cannot be restarted. */
  left: Promise<void>
  /** Reloads the configuration and logs the outcome. If it rejects, nothing has changed. */
  reload(): Promise<ReloadResult>
  /** Stops all modules in reverse start order. Call it once; the caller enforces the timeout. */
  stop(): Promise<void>
  /**
   * The interface through which the node's main process controls this worker process. Null if this process is not a
   * worker.
   */
  worker: WorkerControl | null
}

/** The modules of a node, from one start to their stop. A repair replaces them within the process. */
export interface NodeRun extends RunningNode {
  /** Returns the configuration in effect, including reloads. */
  configuration(): LoadedConfig
  stopped: Promise<void>
}

/** The parts of a worker that its main process controls. */
export interface WorkerControl {
  redirector: RedirectControl
  adopt(listener: string, handle: AcceptedConnection['handle'], received: Buffer | null): void
  setLogLevel(level: LogLevel): void
  setBarriers(update: DefinitionBarriers): void
  /** Waits briefly until the worker has this revision of the cluster metadata. */
  catchUp(revision: number): Promise<void>
  /** Counts the unreclaimable memory of the node's other processes towards `mqtt.limits.processBytesMax`. */
  limitMemory(config: Config, othersBytes: number): void
  report(): WorkerReport
}

/** The parts of a node through which code in the same process publishes and subscribes. */
export interface MessagePath
  extends Pick<MqttParts, 'router' | 'table' | 'retain' | 'hlc' | 'traffic' | 'scheduler' | 'metadata'> {
  settings: SettingsSource
  clock: Clock
}

export interface ListenerInfo {
  /** The listener's name in the configuration, or `api` for the HTTP server. */
  name: string
  type: string
  /**
   * The listener's bound address: `127.0.0.1:1883`, the path of a unix socket, or `http://127.0.0.1:8091` for the HTTP
   * server.
   */
  address: string
}
