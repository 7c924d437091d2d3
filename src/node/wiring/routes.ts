import { ApiPublisher } from '../../admin/messages/publisher.ts'
import type { ApiRoute } from '../../api/index.ts'
import { type RangeAdminServices, rangeRoutes } from '../../api/v1/ranges.ts'
import type { Clock } from '../../base/clock.ts'
import type { Logger } from '../../base/logging.ts'
import type { Config } from '../../config/index.ts'
import { type MqttServer, MqttServiceClient } from '../../mqtt/index.ts'
import type { ClusterNode } from '../cluster-node.ts'
import type { Plugins } from '../plugins.ts'
import type { RangeNode } from '../range-node.ts'
import type { Services } from '../services.ts'
import { messageRoutes } from './messages.ts'
import { sessionRoutes } from './sessions.ts'
import { tenantRoutes } from './tenants.ts'

export interface RouteParts {
  config: Config
  cluster: ClusterNode
  ranges: RangeNode
  rangeAdmin: RangeAdminServices
  services: Services
  plugins: Plugins
  /** The MQTT server, or null if this node has no mqtt role. */
  mqtt: MqttServer | null
  clock: Clock
  log: Logger
}

/** Builds the `/api/v1` routes for ranges, messages, tenants and sessions. */
export function nodeRoutes(parts: RouteParts): ApiRoute[] {
  const { config, cluster, ranges, rangeAdmin, services, plugins, mqtt, clock, log } = parts
  const { settings, events, quotas } = plugins
  const { packetBytesMax } = config.mqtt.limits
  const { router, table, hlc, traffic } = services.parts
  const publisher = new ApiPublisher({ router, settings, traffic, quotas: table.quotas, hlc, clock, packetBytesMax })
  const mqttClient = new MqttServiceClient(cluster.services, cluster.control)
  return [
    ...rangeRoutes(rangeAdmin),
    ...messageRoutes({
      services: services.parts,
      publisher,
      mqttClient,
      settings,
      events,
      clock,
      packetBytesMax,
      roles: config.node.roles,
      cluster: { services: cluster.services, members: () => cluster.memberList.list().members },
    }),
    ...tenantRoutes({
      ranges,
      settings,
      quotas,
      retain: services.parts.retain,
      cluster,
      limits: config.mqtt.limits,
      log,
    }),
    ...sessionRoutes({
      cluster,
      mqtt,
      mqttClient,
      publisher,
      services,
      settings,
      events,
      clock,
      roles: config.node.roles,
      gossiped: () => ranges.storeReports.ranges(),
    }),
  ]
}
