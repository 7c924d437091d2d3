import { ApiPublisher } from '../../admin/messages/publisher.ts'
import type { ApiRoute } from '../../api/index.ts'
import { type RangeAdminServices, rangeRoutes } from '../../api/v1/ranges.ts'
import type { BanList } from '../../auth/index.ts'
import { MqttServiceClient } from '../../mqtt/index.ts'
import { wireBackup } from './backup.ts'
import { messageRoutes } from './messages.ts'
import type { NodeParts } from './parts.ts'
import { wireRequests } from './requests.ts'
import { sessionRoutes } from './sessions.ts'
import { tenantRoutes } from './tenants.ts'
import { wireTopics } from './topics.ts'
import { wireUsers } from './users.ts'

/** Builds the `/api/v1` routes for ranges, messages, tenants and sessions, and those of the services. */
export function nodeRoutes(parts: NodeParts & { bans: BanList }, rangeAdmin: RangeAdminServices): ApiRoute[] {
  const { config, cluster, services, plugins, clock } = parts
  const { settings, events } = plugins
  const { packetBytesMax } = config.mqtt.limits
  const { router, hlc } = services.parts
  const publisher = new ApiPublisher({ router, settings, hlc, clock, packetBytesMax })
  const isEvicted = (): boolean => parts.ranges.isEvicted()
  const mqttClient = new MqttServiceClient(cluster.services, cluster.control, isEvicted)
  const context = { names: cluster.names, rpc: cluster.services, hasClients: parts.mqtt !== null }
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
      isEvicted,
    }),
    ...wireRequests(parts, publisher),
    ...wireTopics(parts),
    ...tenantRoutes(parts),
    ...wireUsers(parts, parts.bans),
    ...sessionRoutes({ ...parts, mqttClient, publisher }),
    ...services.running.flatMap((service) => service.routes?.(context) ?? []),
  ]
}
