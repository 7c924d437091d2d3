import {
  DIAGNOSTICS_SERVICE,
  type DiagnosticsClient,
  diagnosticsClient,
} from '../../admin/diagnostics-service/client.ts'
import { serveLegacyDiagnostics } from '../../admin/diagnostics-service/legacy.ts'
import { DiagnosticsServer } from '../../admin/diagnostics-service/server.ts'
import { reportNodeEvents } from '../../admin/members/node-events.ts'
import type { ApiPublisher } from '../../admin/messages/publisher.ts'
import { QueueAdmin } from '../../admin/queues/queue-admin.ts'
import { EventHistory } from '../../admin/sessions/event-history.ts'
import { Explain } from '../../admin/sessions/explain.ts'
import { LocalTraces } from '../../admin/sessions/local-traces.ts'
import { RecentEvents } from '../../admin/sessions/recent-events.ts'
import { SessionSearch } from '../../admin/sessions/search.ts'
import { SessionAdmin } from '../../admin/sessions/sessions.ts'
import { SubscriptionSearch } from '../../admin/sessions/subscription-search.ts'
import { SessionSubscriptions } from '../../admin/sessions/subscriptions.ts'
import { TenantLister } from '../../admin/sessions/tenant-list.ts'
import { TopClients } from '../../admin/sessions/top.ts'
import { topicPath } from '../../admin/sessions/topic-path.ts'
import { Traces } from '../../admin/sessions/traces.ts'
import { SessionWills } from '../../admin/sessions/will.ts'
import { TOPICS_SERVICE } from '../../admin/topics/service.ts'
import type { ApiRoute } from '../../api/index.ts'
import { clientSearchRoutes } from '../../api/v1/clients.ts'
import { diagnosticRoutes } from '../../api/v1/diagnostics.ts'
import { eventRoutes } from '../../api/v1/events.ts'
import { queueRoutes } from '../../api/v1/queues.ts'
import { clientRoutes, tenantsRoute } from '../../api/v1/sessions.ts'
import { civilClock } from '../../base/time/civil-time.ts'
import {
  groupQosProblem,
  MQTT_SERVICE,
  type MqttServiceClient,
  MqttServiceServer,
  serveLegacyMqtt,
} from '../../mqtt/index.ts'
import { startDist, startInbox } from './data-services.ts'
import { hasCurrentMetadata, type NodeParts } from './parts.ts'

export interface SessionParts extends NodeParts {
  mqttClient: MqttServiceClient
  publisher: ApiPublisher
}

/** Wires the admin services for sessions, subscriptions and traces, and returns their API routes. */
export function sessionRoutes(parts: SessionParts): ApiRoute[] {
  const { cluster, mqttClient: mqtt, ranges, clock } = parts
  const { control, names } = cluster
  const inbox = startInbox(parts)

  const sessions = new SessionAdmin({ mqtt, names, inbox, clock })
  const subscriptions = new SessionSubscriptions({
    mqtt,
    inbox,
    clock,
    problemOf: (tenant, subscription) =>
      groupQosProblem(parts.services.parts.inbox.declared, tenant, subscription, parts.plugins.settings.of(tenant)),
  })
  serveMqtt(parts, subscriptions)
  const { router, forecast } = parts.services.parts
  const explain = new Explain({
    node: parts.config.node.name,
    path: (tenant, topic) => topicPath({ topics: router.topics, forecast }, tenant, topic),
    control,
    mqtt,
    names,
    inbox,
    auth: parts.plugins.auth,
    settings: parts.plugins.settings,
    declared: parts.services.parts.inbox.declared,
    dist: startDist(parts).any,
    gossiped: () => ranges.storeReports.ranges().filter(({ descriptor }) => descriptor.service === 'inbox'),
  })
  const nodes = startDiagnostics(parts)
  const hasJoined = () => hasCurrentMetadata(parts)
  const stopNodeEvents = reportNodeEvents({ underlay: cluster.underlay, events: parts.plugins.events, hasJoined })
  parts.stops.push(async () => stopNodeEvents())
  const traces = new Traces({ nodes, clock: civilClock(clock), random: parts.random })
  const top = new TopClients(mqtt)
  const tenants = new TenantLister(mqtt, nodes)
  const store = parts.services.parts.inbox
  return [
    tenantsRoute(tenants, parts.services.parts.states),
    ...clientRoutes(sessions, subscriptions),
    ...clientSearchRoutes(
      new SessionSearch({ sessions, nodes, inbox, names, clock }),
      sessions,
      new SubscriptionSearch(nodes, store),
      new SessionWills(store, clock),
    ),
    ...queueRoutes(
      new QueueAdmin({ inbox: store, mqtt, topics: cluster.services.client(TOPICS_SERVICE), names, clock }),
    ),
    ...eventRoutes(new EventHistory(nodes)),
    ...diagnosticRoutes({ explain, traces, top, clock }),
  ]
}

function serveMqtt(
  { cluster, mqtt, mqttClient, publisher, clock }: SessionParts,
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
  serveLegacyMqtt(cluster.control, cluster.services.client(MQTT_SERVICE).on(cluster.underlay.self.id))
}

function startDiagnostics({ cluster, mqtt, services, plugins, clock }: NodeParts): DiagnosticsClient {
  const { settings, events } = plugins
  const self = cluster.underlay.self.id
  const sessions = mqtt?.sessions ?? null
  const traces = new LocalTraces({ sessions, events, clock: civilClock(clock) })
  const recentEvents = new RecentEvents(events, clock)
  services.parts.states.onDeleted((tenant) => {
    recentEvents.forget(tenant)
    for (const { id } of traces.list(tenant)) traces.end(tenant, id)
  })
  const storedByTenant = () => services.storedByTenant()
  cluster.services.serve(
    DIAGNOSTICS_SERVICE,
    new DiagnosticsServer({
      self,
      traces,
      recentEvents,
      sessions,
      queueDrops: events.queueDrops,
      storedByTenant,
      settings,
    }),
  )
  const client = diagnosticsClient(cluster.services, cluster.control)
  serveLegacyDiagnostics(cluster.control, client.on(self))
  return client
}
