import { NodeNames } from '../../admin/node-names.ts'
import { Explain } from '../../admin/sessions/explain.ts'
import { handleSessionRequests } from '../../admin/sessions/rpc-handlers.ts'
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
import type { MqttServer } from '../../mqtt/index.ts'
import { ClusterBroadcast } from '../../rpc/broadcast.ts'
import type { SettingsSource } from '../../tenant/index.ts'
import type { ClusterNode } from '../cluster-node.ts'
import type { Services } from '../services.ts'
import { startDist, startInbox } from './data-services.ts'

export interface SessionParts {
  cluster: ClusterNode
  /** The MQTT server, or null if this node has no mqtt role and so only queries the nodes that do. */
  mqtt: MqttServer | null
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
  const { cluster, mqtt, services, gossiped, settings, events, clock } = parts
  const { control, memberList } = cluster
  const inbox = startInbox(parts)
  const open = mqtt?.sessions ?? null
  const members = () => memberList.list().members
  const names = new NodeNames(members)
  const broadcast = new ClusterBroadcast(control, members, 'mqtt')
  handleSessionRequests(control, open)
  const sessions = new SessionAdmin({ broadcast, names, inbox, clock })
  const subscriptions = new SessionSubscriptions({ sessions, inbox, clock })
  const explain = new Explain({
    control,
    broadcast,
    names,
    inbox,
    dist: startDist(parts).any,
    gossiped: () => gossiped().filter(({ descriptor }) => descriptor.service === 'inbox'),
  })
  const all = new ClusterBroadcast(control, members, null)
  const traces = new Traces({ control, broadcast: all, sessions: open, events, clock, random: systemRandom })
  const top = new TopClients(control, broadcast, open)
  const tenants = new TenantLister({ control, broadcast: all, sessions, services, settings })
  return [
    tenantsRoute(tenants),
    ...clientRoutes(sessions, subscriptions),
    ...diagnosticRoutes({ explain, traces, top, clock }),
  ]
}
