/** Lists the HTTP operations of all features. The CLI and the console derive their types from this list. */

import type { ApiRoute } from '../api/index.ts'
import { MqttServiceClient } from '../mqtt/index.ts'
import { wireAudit } from './audit/wiring.ts'
import { wireBackup, wireRestore } from './backup/wiring.ts'
import { wireBans } from './bans/wiring.ts'
import { wireClients } from './clients/wiring.ts'
import { wireCluster } from './cluster/wiring.ts'
import { wireConfig } from './config/wiring.ts'
import { wireConnectors } from './connectors/wiring.ts'
import { startDiagnostics, wireDiagnostics } from './diagnostics/wiring.ts'
import { wireDoctor } from './doctor/wiring.ts'
import { wireEvents } from './events/wiring.ts'
import { startInbox } from './inbox/wiring.ts'
import type { FeatureRoute, Intersection } from './index.ts'
import { wireMaintenance, wireRebalance } from './maintenance/wiring.ts'
import { ApiPublisher } from './messages/publisher.ts'
import { wireMessages, wireRequests } from './messages/wiring.ts'
import type { NodeParts, ServingParts } from './node-parts.ts'
import { wireOverview } from './overview/wiring.ts'
import { wireQueues } from './queues/wiring.ts'
import { wireRanges } from './ranges/wiring.ts'
import { wireRetained } from './retain/wiring.ts'
import { wireSpace } from './space/wiring.ts'
import { awaitedByDeletion, wireTenantDeletion } from './tenant/deletion/wiring.ts'
import { wireTenantList, wireTenants } from './tenant/wiring.ts'
import { wireTopics } from './topics/wiring.ts'
import { wireTraffic } from './traffic/wiring.ts'
import { wireUsers } from './users/wiring.ts'

/** To register the routes of a feature, add its wiring here. The API's documentation has this order. */
const WIRINGS = [
  wireCluster,
  wireRanges,
  wireBackup,
  wireMessages,
  wireRetained,
  wireRequests,
  wireTopics,
  wireTenants,
  wireUsers,
  wireTenantList,
  wireClients,
  wireQueues,
  wireEvents,
  wireDiagnostics,
  wireDescriptors,
  wireConfig,
  wireRebalance,
  wireTraffic,
  wireMaintenance,
  wireConnectors,
  wireRestore,
  wireBans,
  wireAudit,
  wireOverview,
  wireSpace,
  wireDoctor,
  wireTenantDeletion,
] as const

type Wiring = (typeof WIRINGS)[number]

declare module '../api-client/contract.ts' {
  interface Registered {
    route: ReturnType<Wiring>[number]
  }
}

/** Each wiring names the parts of a node that it needs. */
type Needed = Intersection<Parameters<Wiring>[0]>
type Shared = Pick<ServingParts, 'publisher' | 'mqttClient' | 'inboxClient' | 'diagnostics'>

/** Returns the routes under `/api/v1`. A worker calls this too, because a wiring also serves its feature's gRPC services. */
export function wireRoutes(node: Omit<Needed, keyof Shared>): ApiRoute[] {
  const parts = { ...node, ...openShared(node) }
  return WIRINGS.flatMap((wire): readonly ApiRoute[] => wire(parts)).map((route) =>
    awaitedByDeletion(route, node.deletion),
  )
}

function openShared(node: NodeParts): Shared {
  const { config, cluster, ranges, dataPlane, plugins, clock } = node
  const { router, hlc } = dataPlane.parts
  const { packetBytesMax } = config.mqtt.limits
  const memory = cluster.callerMemory
  return {
    publisher: new ApiPublisher({ router, settings: plugins.settings, hlc, clock, packetBytesMax, memory }),
    mqttClient: new MqttServiceClient(cluster.services, () => ranges.isEvicted()),
    inboxClient: startInbox(node),
    diagnostics: startDiagnostics(node),
  }
}

/** A feature that has a descriptor is wired by it. */
function wireDescriptors({ cluster, dataPlane, mqtt }: NodeParts): FeatureRoute[] {
  const context = { names: cluster.names, rpc: cluster.services, hasClients: mqtt !== null }
  return dataPlane.running.flatMap((feature) => feature.routes?.(context) ?? []) as FeatureRoute[]
}
