import { messageBodyBytes } from '../../admin/messages/dto.ts'
import { toStoredMessage } from '../../admin/messages/proto.ts'
import type { ApiPublisher } from '../../admin/messages/publisher.ts'
import { RetainedAdmin } from '../../admin/messages/retained.ts'
import type { ApiRoute } from '../../api/index.ts'
import { publishRoutes } from '../../api/v1/messages.ts'
import { retainedRoutes } from '../../api/v1/retained.ts'
import { LiveMessages } from '../../api/v1/subscribe-sse.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { Member } from '../../cluster/member-list.ts'
import type { EventBus } from '../../events/index.ts'
import type { MqttParts, MqttServiceClient } from '../../mqtt/index.ts'
import { checkMessage } from '../../mqtt/validation.ts'
import { createRetainClient, RETAIN_SERVICE, RetainServer } from '../../retain/index.ts'
import type { ServiceHost } from '../../rpc/index.ts'
import type { SettingsSource } from '../../tenant/index.ts'

export interface MessagesParts {
  services: Pick<MqttParts, 'table' | 'retain' | 'router'>
  publisher: ApiPublisher
  mqttClient: MqttServiceClient
  settings: SettingsSource
  events: EventBus
  clock: Clock
  /** Maximum size of a packet from a client. */
  packetBytesMax: number
  /** The roles of this node, from the `node.roles` setting. */
  roles: readonly string[]
  cluster: { services: ServiceHost; members(): readonly Member[] }
  /** Whether this node refuses publishes because it is slow. */
  isEvicted(): boolean
}

/** API routes that publish and stream messages and manage retained messages. They work on a node with any roles. */
export function messageRoutes({
  services,
  publisher,
  mqttClient,
  settings,
  events,
  clock,
  packetBytesMax,
  roles,
  cluster,
  isEvicted,
}: MessagesParts): ApiRoute[] {
  const { table, retain, router } = services
  const retainServer = new RetainServer({
    retain,
    events,
    store: (tenant, message) => router.retain(tenant, publisher.accept(tenant, checkMessage(message))),
    onSent: (tenant, message) => router.meter.sentMessage(tenant, message),
    present: (message, content) => toStoredMessage(message, clock, content),
  })
  const hasClients = roles.includes('mqtt')
  // Serve the retained message RPCs on every node that accepts MQTT clients, even if it has no `retain` role. Such a
  // node tracks the tenants' cluster-wide quotas, so the messages written through it count towards them.
  if (hasClients || roles.includes('retain')) cluster.services.serve(RETAIN_SERVICE, retainServer)
  const retained = new RetainedAdmin(createRetainClient(cluster.services, retainServer, isEvicted))
  const live = new LiveMessages({
    meter: router.meter,
    liveBarrier: router.liveBarrier,
    table,
    retain,
    settings,
    clock,
    mqttNodes: hasClients ? null : () => liveMqttNodes(cluster.members()),
  })
  const bodyBytesMax = messageBodyBytes(packetBytesMax)
  return [...publishRoutes(mqttClient, live, bodyBytesMax), ...retainedRoutes(retained, bodyBytesMax)]
}

function liveMqttNodes(members: readonly Member[]): readonly Member[] {
  return members.filter(({ state, roles }) => state === 'alive' && roles.includes('mqtt'))
}
