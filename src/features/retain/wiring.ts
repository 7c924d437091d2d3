import { checkMessage } from '../../mqtt/validation.ts'
import { createRetainClient, RETAIN_SERVICE, RetainServer } from '../../retain/index.ts'
import { messageBodyBytes } from '../messages/dto.ts'
import { toStoredMessage } from '../messages/proto.ts'
import type { ServingParts } from '../node-parts.ts'
import { RetainedAdmin } from './admin.ts'
import { retainedRoutes } from './routes.ts'

/** Serves the `Retain` gRPC service, and returns the routes for retained messages. They work on a node with any roles. */
export function wireRetained({ config, cluster, ranges, dataPlane, plugins, publisher, clock }: ServingParts) {
  const { retain, router } = dataPlane.parts
  const { roles } = config.node
  const server = new RetainServer({
    retain,
    events: plugins.events,
    store: (tenant, message) => router.retain(tenant, publisher.accept(tenant, checkMessage(message))),
    onSent: (tenant, message) => router.meter.sentMessage(tenant, message),
    present: (message, content) => toStoredMessage(message, clock, content),
  })
  // Serve the retained message RPCs on every node that accepts MQTT clients, even if it has no `retain` role. Such a
  // node tracks the tenants' cluster-wide quotas, so the messages written through it count towards them.
  if (roles.includes('mqtt') || roles.includes('retain')) cluster.services.serve(RETAIN_SERVICE, server)
  const admin = new RetainedAdmin(createRetainClient(cluster.services, () => ranges.isEvicted()))
  return retainedRoutes(admin, messageBodyBytes(config.mqtt.limits.packetBytesMax))
}
