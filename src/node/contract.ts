import type { LogLevel } from '../base/logging.ts'
import type { MetricSource } from '../base/metrics.ts'
import type { Clock } from '../base/time/clock.ts'
import type { Health, HealthReason } from '../cluster/health.ts'
import type { Config, LoadedConfig } from '../config/index.ts'
import type { NodeStatus } from '../features/cluster/node-service/status.ts'
import type { ReloadResult } from '../features/config/routes.ts'
import type { UserAdmin } from '../features/users/user-admin.ts'
import type { AcceptedConnection, MqttParts, RedirectControl } from '../mqtt/index.ts'
import type { ServingContext } from '../process/context.ts'
import type { DefinitionBarriers, WorkerReport } from '../runtime/workers/messages.ts'
import type { SettingsSource } from '../tenant/index.ts'

/** The context that `startNode` takes. */
export interface StartContext extends ServingContext {
  /** Called when the node has restarted its modules for a repair. */
  restarted?: (node: RunningNode) => void
  /** Receives a handler for uncaught errors, which returns true if the error is damage that the node will repair. */
  catchDamage?: (handler: (error: unknown) => boolean) => void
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

/** What a process adds to its node's health and status. */
export interface StatusPort {
  health(): HealthReason[]
  completeStatus(status: Omit<NodeStatus, 'listeners'>): NodeStatus
}
