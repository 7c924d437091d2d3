import { messageBodyBytes } from '../../admin/messages/dto.ts'
import { acceptProtoMessage, toStoredMessage } from '../../admin/messages/proto.ts'
import { ApiPublisher } from '../../admin/messages/publisher.ts'
import { handleRelayedPublishes, liveMqttNodes, PublishRelay, type RelayParts } from '../../admin/messages/relay.ts'
import { RetainedAdmin } from '../../admin/messages/retained.ts'
import type { ApiRoute } from '../../api/index.ts'
import { publishRoutes } from '../../api/v1/messages.ts'
import { retainedRoutes } from '../../api/v1/retained.ts'
import { LiveMessages } from '../../api/v1/subscribe-sse.ts'
import type { Clock } from '../../base/clock.ts'
import type { EventBus } from '../../events/index.ts'
import { type MqttParts, Retainer } from '../../mqtt/index.ts'
import { createRetainClient, RETAIN_SERVICE, RetainServer } from '../../retain/index.ts'
import type { ServiceHost } from '../../rpc/index.ts'
import type { SettingsSource } from '../../tenant/index.ts'

export interface MessagesParts {
  services: Pick<MqttParts, 'router' | 'table' | 'retain' | 'hlc' | 'traffic'>
  settings: SettingsSource
  events: EventBus
  clock: Clock
  /** Maximum size of a packet from a client. */
  packetBytesMax: number
  /** The roles of this node, from the `node.roles` setting. */
  roles: readonly string[]
  cluster: RelayParts & { services: ServiceHost }
}

/** API routes that publish and stream messages and manage retained messages. They work on a node with any roles. */
export function messageRoutes({
  services,
  settings,
  events,
  clock,
  packetBytesMax,
  roles,
  cluster,
}: MessagesParts): ApiRoute[] {
  const { router, table, retain, hlc, traffic } = services
  const { quotas } = table
  const publisher = new ApiPublisher({ router, settings, traffic, quotas, hlc, clock, packetBytesMax })
  const retainer = new Retainer({ retain, settings, traffic, quotas, events })
  const retainServer = new RetainServer({
    retain,
    events,
    store: (tenant, message) => retainer.set(tenant, acceptProtoMessage(publisher, tenant, message)),
    present: (message, content) => toStoredMessage(message, clock, content),
  })
  const hasClients = roles.includes('mqtt')
  // A node with clients serves Retain too, because its writes then count towards the tenants' cluster-wide quotas.
  if (hasClients || roles.includes('retain')) cluster.services.serve(RETAIN_SERVICE, retainServer)
  const retained = new RetainedAdmin(createRetainClient(cluster.services, retainServer))
  if (hasClients) handleRelayedPublishes(cluster.control, publisher)
  const live = new LiveMessages({
    table,
    retain,
    clock,
    elsewhere: hasClients ? null : () => liveMqttNodes(cluster.members()),
  })
  const bodyBytesMax = messageBodyBytes(packetBytesMax)
  return [
    ...publishRoutes(hasClients ? publisher : new PublishRelay(cluster), live, bodyBytesMax),
    ...retainedRoutes(retained, bodyBytesMax),
  ]
}
