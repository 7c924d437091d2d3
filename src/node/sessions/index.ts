import type { ApiRoute } from '../../api/index.ts'
import type { Clock } from '../../base/clock.ts'
import { systemRandom } from '../../base/clock.ts'
import { type MqttServer, StoredSubscriptions } from '../../mqtt/index.ts'
import type { EventBus, SettingsSource } from '../../plugin/index.ts'
import type { ClusterNode } from '../cluster/cluster-node.ts'
import { Everywhere } from '../cluster/everywhere.ts'
import { Names } from '../ranges/names.ts'
import type { HeardRange } from '../ranges/tidings.ts'
import { matches } from '../roles.ts'
import type { Services } from '../services.ts'
import { answerForSessions } from './answers.ts'
import { awaySubscriptions } from './away.ts'
import { Explain } from './explain.ts'
import { clientRoutes, tenantsRoute } from './routes.ts'
import { Sessions } from './sessions.ts'
import { SessionSubscriptions } from './subscriptions.ts'
import { TenantLister } from './tenant-list.ts'
import { TopClients } from './top.ts'
import { Traces } from './traces.ts'
import { watchRoutes } from './watch-routes.ts'

export interface SessionParts {
  cluster: ClusterNode
  /** Null: this node serves no clients, and asks those that do. */
  mqtt: MqttServer | null
  services: Services
  /** What leaders told of ranges. */
  heard(): readonly HeardRange[]
  /** `node.roles` of this node. */
  roles: readonly string[]
  settings: SettingsSource
  events: EventBus
  clock: Clock
}

/** The operator's side of clients, on one node. */
export function sessionRoutes(parts: SessionParts): ApiRoute[] {
  const { cluster, mqtt, services, heard, roles, settings, events, clock } = parts
  const { control, roster } = cluster
  const { dist, inbox, routes, table } = services.parts
  const open = mqtt?.sessions ?? null
  const members = () => roster.list().members
  const names = new Names(members)
  const everywhere = new Everywhere(control, members, 'mqtt')
  answerForSessions(control, open)
  const sessions = new Sessions({ everywhere, names, inbox, clock })
  const here = new StoredSubscriptions({ inbox, routes, settings, quotas: table.quotas })
  const stored = awaySubscriptions(here, control, everywhere)
  const subscriptions = new SessionSubscriptions({ sessions, inbox, stored, clock })
  const explain = new Explain({
    ...{ control, everywhere, names, inbox, dist: matches(roles) ? dist : null },
    heard: () => heard().filter(({ descriptor }) => descriptor.service === 'inbox'),
  })
  const all = new Everywhere(control, members, null)
  const traces = new Traces({ control, everywhere: all, sessions: open, events, clock, random: systemRandom })
  const top = new TopClients(control, everywhere, open)
  const tenants = new TenantLister({ control, everywhere: all, sessions, services, settings })
  return [
    tenantsRoute(tenants),
    ...clientRoutes(sessions, subscriptions),
    ...watchRoutes({ explain, traces, top, clock }),
  ]
}
