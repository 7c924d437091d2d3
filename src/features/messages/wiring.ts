import type { Member } from '../../cluster/member-list.ts'
import type { ServingParts } from '../node-parts.ts'
import { messageBodyBytes } from './dto.ts'
import { RequestRouter } from './request-router.ts'
import { requestRoutes } from './request-routes.ts'
import { Requester } from './requester.ts'
import { publishRoutes } from './routes.ts'
import { LiveMessages } from './subscribe-sse.ts'

/** Returns the routes that publish and stream messages. They work on a node with any roles. */
export function wireMessages({ config, cluster, dataPlane, plugins, mqttClient, clock }: ServingParts) {
  const { table, retain, router } = dataPlane.parts
  const live = new LiveMessages({
    meter: router.meter,
    liveBarrier: router.liveBarrier,
    table,
    retain,
    settings: plugins.settings,
    clock,
    mqttNodes: config.node.roles.includes('mqtt') ? null : () => liveMqttNodes(cluster.members()),
  })
  return publishRoutes(mqttClient, live, messageBodyBytes(config.mqtt.limits.packetBytesMax))
}

/** Wires requests to devices, and returns their API route. It works on a node with any roles. */
export function wireRequests(parts: ServingParts) {
  const { config, cluster, ranges, dataPlane, publisher, clock } = parts
  const { table, router } = dataPlane.parts
  const requests = new RequestRouter({
    peers: cluster.peers,
    registry: cluster.registry,
    fence: ranges.fences,
    clock,
    requester:
      parts.mqtt === null
        ? null
        : new Requester({ table, topics: router.topics, meter: router.meter, publisher, clock }),
    isEvicted: () => ranges.isEvicted(),
  })
  return requestRoutes(requests, messageBodyBytes(config.mqtt.limits.packetBytesMax))
}

function liveMqttNodes(members: readonly Member[]): readonly Member[] {
  return members.filter(({ state, roles }) => state === 'alive' && roles.includes('mqtt'))
}
