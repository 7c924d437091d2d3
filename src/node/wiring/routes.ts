import { ApiPublisher } from '../../admin/messages/publisher.ts'
import type { ApiRoute } from '../../api/index.ts'
import { type RangeAdminServices, rangeRoutes } from '../../api/v1/ranges.ts'
import type { Clock } from '../../base/clock.ts'
import type { Logger } from '../../base/logging.ts'
import type { Config } from '../../config/index.ts'
import { type MqttServer, MqttServiceClient, MqttServiceClient } from '../../mqtt/index.ts'
import type { ClusterNode } from '../cluster-node.ts'
import type { Plugins } from '../plugins.ts'
import type { RangeNode } from '../range-node.ts'
import type { Services } from '../services.ts'
import { wireBackup } from './backup.ts'
import { messageRoutes } from './messages.ts'
import type { NodeParts } from './parts.ts'
import { sessionRoutes } from './sessions.ts'
import { tenantRoutes } from './tenants.ts'

/** Builds the `/api/v1` routes for ranges, messages, tenants and sessions. */
export function nodeRoutes(parts: NodeParts, rangeAdmin: RangeAdminServices): ApiRoute[] {
  const { config, cluster, services, plugins, clock } = parts
  const { settings, events } = plugins
  const { packetBytesMax } = config.mqtt.limits
  const { router, table, hlc, traffic } = services.parts
  const publisher = new ApiPublisher({ router, settings, traffic, quotas: table.quotas, hlc, clock, packetBytesMax })
  const mqttClient = new MqttServiceClient(cluster.services, cluster.control)
  return [
    ...rangeRoutes(rangeAdmin),
    ...wireBackup(parts),
    ...messageRoutes({
      services: services.parts,
      publisher,
      mqttClient,
      settings,
      events,
      clock,
      packetBytesMax,
      roles: config.node.roles,
      cluster,
    }),
    ...tenantRoutes(parts),
    ...sessionRoutes({ ...parts, mqttClient, publisher }),
  ]
}
