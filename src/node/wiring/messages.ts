import { messageBodyBytes } from '../../admin/messages/dto.ts'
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
  cluster: RelayParts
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
  const retained = new RetainedAdmin({ retain, retainer, events, publisher, clock })
  const hasClients = roles.includes('mqtt')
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
