import { civilClock } from '../../base/time/civil-time.ts'
import { startDist } from '../dist/wiring.ts'
import { RecentEvents } from '../events/recent-events.ts'
import type { NodeParts, ServingParts } from '../node-parts.ts'
import { Explain } from './explain.ts'
import { LocalTraces } from './local-traces.ts'
import { diagnosticRoutes } from './routes.ts'
import { DIAGNOSTICS_SERVICE, type DiagnosticsClient, diagnosticsClient } from './service/client.ts'
import { DiagnosticsServer } from './service/server.ts'
import { TopClients } from './top.ts'
import { topicPath } from './topic-path.ts'
import { Traces } from './traces.ts'

export function wireDiagnostics(parts: ServingParts) {
  const { cluster, mqttClient: mqtt, ranges, plugins, clock } = parts
  const { router, forecast, inbox } = parts.dataPlane.parts
  const explain = new Explain({
    node: parts.config.node.name,
    path: (tenant, topic) => topicPath({ topics: router.topics, forecast }, tenant, topic),
    mqtt,
    names: cluster.names,
    inbox: {
      // Only the store's own head says which provider and roles an offline client has.
      head: (key, msMax) => inbox.head(key, msMax),
      groupQueue: (group, msMax) => parts.inboxClient.groupQueue(group, msMax),
    },
    auth: plugins.auth,
    settings: plugins.settings,
    declared: inbox.declared,
    dist: startDist(parts).any,
    gossiped: () => ranges.storeReports.ranges().filter(({ descriptor }) => descriptor.service === 'inbox'),
  })
  const traces = new Traces({ nodes: parts.diagnostics, clock: civilClock(clock), random: parts.random })
  return diagnosticRoutes({ explain, traces, top: new TopClients(mqtt), clock })
}

/** Serves the `Diagnostics` gRPC service, and returns its client. */
export function startDiagnostics({ cluster, mqtt, dataPlane, plugins, clock }: NodeParts): DiagnosticsClient {
  const { settings, events } = plugins
  const self = cluster.underlay.self.id
  const sessions = mqtt?.sessions ?? null
  const traces = new LocalTraces({ sessions, events, clock: civilClock(clock), memory: cluster.callerMemory })
  const recentEvents = new RecentEvents(events, clock)
  dataPlane.parts.states.onDeleted((tenant) => {
    recentEvents.forget(tenant)
    for (const { id } of traces.list(tenant)) traces.end(tenant, id)
  })
  const storedByTenant = () => dataPlane.storedByTenant()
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
  const client = diagnosticsClient(cluster.services)
  return client
}
