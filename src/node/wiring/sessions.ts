import {
  DIAGNOSTICS_SERVICE,
  type DiagnosticsClient,
  diagnosticsClient,
} from '../../admin/diagnostics-service/client.ts'
import { serveLegacyDiagnostics } from '../../admin/diagnostics-service/legacy.ts'
import { DiagnosticsServer } from '../../admin/diagnostics-service/server.ts'
import type { ApiPublisher } from '../../admin/messages/publisher.ts'
import { NodeNames } from '../../admin/node-names.ts'
import { Explain } from '../../admin/sessions/explain.ts'
import { LocalTraces } from '../../admin/sessions/local-traces.ts'
import { SessionAdmin } from '../../admin/sessions/sessions.ts'
import { SessionSubscriptions } from '../../admin/sessions/subscriptions.ts'
import { TenantLister } from '../../admin/sessions/tenant-list.ts'
import { TopClients } from '../../admin/sessions/top.ts'
import { Traces } from '../../admin/sessions/traces.ts'
import type { ApiRoute } from '../../api/index.ts'
import { diagnosticRoutes } from '../../api/v1/diagnostics.ts'
import { clientRoutes, tenantsRoute } from '../../api/v1/sessions.ts'
import type { Clock } from '../../base/clock.ts'
import { systemRandom } from '../../base/clock.ts'
import type { EventBus } from '../../events/index.ts'
import type { ReportedRange } from '../../kv/controller/store-reports.ts'
import {
  MQTT_SERVICE,
  type MqttServer,
  type MqttServiceClient,
  MqttServiceServer,
  serveLegacyMqtt,
} from '../../mqtt/index.ts'
import type { SettingsSource } from '../../tenant/index.ts'
import type { ClusterNode } from '../cluster-node.ts'
import type { Services } from '../services.ts'
import { startDist, startInbox } from './data-services.ts'

export interface SessionParts {
  cluster: ClusterNode
  /** The MQTT server, or null if this node has no mqtt role and so only queries the nodes that do. */
  mqtt: MqttServer | null
  mqttClient: MqttServiceClient
  publisher: ApiPublisher
  services: Services
  /** Returns the ranges (storage shards) as their leaders last reported them by gossip. */
  gossiped(): readonly ReportedRange[]
  /** The roles of this node, from the `node.roles` setting. */
  roles: readonly string[]
  settings: SettingsSource
  events: EventBus
  clock: Clock
}

/** Wires the admin services for sessions, subscriptions and traces, and returns their API routes. */
export function sessionRoutes(parts: SessionParts): ApiRoute[] {
  const { cluster, mqttClient: mqtt, gossiped, clock } = parts
  const { control, memberList } = cluster
  const inbox = startInbox(parts)
  const names = new NodeNames(() => memberList.list().members)
  const sessions = new SessionAdmin({ mqtt, names, inbox, clock })
  const subscriptions = new SessionSubscriptions({ mqtt, inbox, clock })
  serveMqtt(parts, subscriptions)
  const explain = new Explain({
    control,
    mqtt,
    names,
    inbox,
    dist: startDist(parts).any,
    gossiped: () => gossiped().filter(({ descriptor }) => descriptor.service === 'inbox'),
  })
  const nodes = startDiagnostics(parts)
  const traces = new Traces({ nodes, clock, random: systemRandom })
  const top = new TopClients(mqtt)
  const tenants = new TenantLister(mqtt, nodes)
  return [
    tenantsRoute(tenants),
    ...clientRoutes(sessions, subscriptions),
    ...diagnosticRoutes({ explain, traces, top, clock }),
  ]
}

function serveMqtt({ cluster, mqtt, mqttClient, publisher }: SessionParts, subscriptions: SessionSubscriptions): void {
  if (mqtt === null) return
  const server = new MqttServiceServer({ sessions: mqtt.sessions, cluster: mqttClient, subscriptions, publisher })
  cluster.services.serve(MQTT_SERVICE, server)
  serveLegacyMqtt(cluster.control, cluster.services.client(MQTT_SERVICE).on(cluster.underlay.self.id))
}

function startDiagnostics({ cluster, mqtt, services, settings, events, clock }: SessionParts): DiagnosticsClient {
  const self = cluster.underlay.self.id
  const traces = new LocalTraces({ sessions: mqtt?.sessions ?? null, events, clock })
  const storedByTenant = () => services.storedByTenant()
  cluster.services.serve(DIAGNOSTICS_SERVICE, new DiagnosticsServer({ self, traces, storedByTenant, settings }))
  const client = diagnosticsClient(cluster.services, cluster.control)
  serveLegacyDiagnostics(cluster.control, client.on(self))
  return client
}
