import { groupQosProblem, MQTT_SERVICE, MqttServiceServer } from '../../mqtt/index.ts'
import type { ServingParts } from '../node-parts.ts'
import { clientRoutes } from './routes.ts'
import { SessionSearch } from './search.ts'
import { clientSearchRoutes } from './search-routes.ts'
import { SessionAdmin } from './sessions.ts'
import { SubscriptionSearch } from './subscription-search.ts'
import { SessionSubscriptions } from './subscriptions.ts'
import { SessionWills } from './will.ts'

/** Serves the `Mqtt` gRPC service, and returns the routes for sessions and subscriptions. */
export function wireClients(parts: ServingParts) {
  const { mqttClient: mqtt, inboxClient: inbox, diagnostics: nodes, clock } = parts
  const { names } = parts.cluster
  const store = parts.dataPlane.parts.inbox
  const sessions = new SessionAdmin({ mqtt, names, inbox, clock })
  const subscriptions = new SessionSubscriptions({
    mqtt,
    inbox,
    clock,
    problemOf: (tenant, subscription) =>
      groupQosProblem(store.declared, tenant, subscription, parts.plugins.settings.of(tenant)),
  })
  serveMqtt(parts, subscriptions)
  return [
    ...clientRoutes(sessions, subscriptions),
    ...clientSearchRoutes(
      new SessionSearch({ sessions, nodes, inbox, names, clock }),
      sessions,
      new SubscriptionSearch(nodes, store),
      new SessionWills(store, clock),
    ),
  ]
}

function serveMqtt(
  { cluster, mqtt, mqttClient, publisher, clock }: ServingParts,
  subscriptions: SessionSubscriptions,
): void {
  if (mqtt === null) return
  const server = new MqttServiceServer({
    sessions: mqtt.sessions,
    cluster: mqttClient,
    subscriptions,
    publisher,
    clock,
  })
  cluster.services.serve(MQTT_SERVICE, server)
}
