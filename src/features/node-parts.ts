import type { BanList } from '../auth/index.ts'
import type { Random } from '../base/time/clock.ts'
import type { ClusterClock } from '../cluster/time/cluster-clock.ts'
import type { Config } from '../config/index.ts'
import type { NodeId } from '../domain/ids.ts'
import type { InboxClient } from '../inbox/index.ts'
import type { MqttServer, MqttServiceClient, RedirectControl } from '../mqtt/index.ts'
import type { Listener } from '../mqtt/listener/contract.ts'
import type { ServingContext } from '../process/context.ts'
import type { ClusterNode } from '../runtime/cluster-node.ts'
import type { Plugins } from '../runtime/plugins.ts'
import type { RangeNode } from '../runtime/range-node.ts'
import type { ShutdownBudget } from '../runtime/shutdown-budget.ts'
import type { Stops } from '../runtime/stops.ts'
import type { WorkerPool } from '../runtime/workers/pool.ts'
import { NodeRedirector } from '../runtime/workers/redirector.ts'
import type { LeveledLogger } from '../telemetry/logging.ts'
import type { NodeClient } from './cluster/node-service/client.ts'
import type { DataPlane } from './data-plane.ts'
import type { DiagnosticsClient } from './diagnostics/service/client.ts'
import type { Departure } from './maintenance/departure.ts'
import type { ApiPublisher } from './messages/publisher.ts'

/** The running components of a node. The wiring code builds the node's gRPC services and HTTP routes from them. */
export interface NodeParts {
  config: Config
  context: ServingContext
  cluster: ClusterNode
  /** Calls the Node service of any node. */
  nodeClient: NodeClient
  ranges: RangeNode
  dataPlane: DataPlane
  plugins: Plugins
  /** The MQTT server, or null if this node has no mqtt role. */
  mqtt: MqttServer | null
  /** Takes the clients off this node. Null if it has no mqtt role. */
  departure: Departure | null
  /** The workers of this node, or null if this process has none. */
  workers: WorkerPool | null
  retiredWorkers(): NodeId[]
  clock: ClusterClock
  random: Random
  log: LeveledLogger
  stops: Stops
  budget: Pick<ShutdownBudget, 'msFor'>
}

/** A node that serves clients, with what the routes of several features share. */
export interface ServingParts extends NodeParts {
  bans: BanList
  listening: readonly Listener[]
  publisher: ApiPublisher
  mqttClient: MqttServiceClient
  inboxClient: InboxClient
  diagnostics: DiagnosticsClient
}

/** The components that exist once the ranges have started. */
export type StorageParts = Omit<NodeParts, 'mqtt' | 'departure' | 'workers' | 'retiredWorkers'>

/** Whether the local copy of the cluster's metadata has every change from before this process started. */
export function hasCurrentMetadata({ cluster, ranges }: Pick<NodeParts, 'cluster' | 'ranges'>): boolean {
  const { underlay, incarnation } = cluster
  return !ranges.hasAbandonedMetadata && ranges.meta.state.members.get(underlay.self.id)?.incarnation === incarnation
}

/** Whether admission control reports an overload in any process of this node. */
export function hasOverload({ mqtt, workers }: Pick<NodeParts, 'mqtt' | 'workers'>): boolean {
  const notices = [mqtt?.health() ?? [], ...(workers?.reports.map(({ overload }) => overload) ?? [])]
  return notices.some(({ length }) => length > 0)
}

/**
 * Returns why the node refuses all new connections for lack of memory, or null if one of its processes accepts them.
 * The main process gets connections only while no worker has started.
 */
export function memoryRefusalOf({ mqtt, workers }: Pick<NodeParts, 'mqtt' | 'workers'>): string | null {
  const started = workers?.reports.filter((report) => report.started) ?? []
  if (started.length === 0) return mqtt?.memoryRefusal ?? null
  return started.every(({ memoryRefusal }) => memoryRefusal !== null) ? started[0]!.memoryRefusal : null
}

/** Returns the number of MQTT connections in all processes of this node. */
export function connectionsOf({ mqtt, workers }: Pick<NodeParts, 'mqtt' | 'workers'>): number {
  return (mqtt?.connections ?? 0) + (workers?.connections ?? 0)
}

/**
 * Returns the component that redirects MQTT clients to other nodes. It covers the clients of this node's worker
 * processes too. Returns null if this node has no mqtt role.
 */
export function redirectorOf({ mqtt, workers }: NodeParts): RedirectControl | null {
  if (mqtt === null) return null
  return workers === null ? mqtt.redirector : new NodeRedirector(mqtt, workers)
}
