import type { AuthGate, FlapGuard } from '../../auth/index.ts'
import type { Clock } from '../../base/clock.ts'
import type { HybridClock } from '../../base/hlc.ts'
import type { TenantId } from '../../base/ids.ts'
import type { Logger } from '../../base/logging.ts'
import type { Dist } from '../../dist/index.ts'
import type { EventBus } from '../../events/index.ts'
import type { Inbox } from '../../inbox/index.ts'
import type { BalancerPlugin, UserPropertiesPlugin } from '../../plugin/index.ts'
import type { Retain } from '../../retain/index.ts'
import type { SettingsSource } from '../../tenant/index.ts'
import type { ClusterClients } from '../client-registry/index.ts'
import type { LocalTable } from '../routing/local-table.ts'
import type { Router } from '../routing/router.ts'
import type { SessionRoutes } from '../subscriptions/session-routes.ts'
import type { AttachRefusal } from './attach.ts'
import type { Counters } from './counters.ts'
import type { Leftovers } from './deferred-clean-start.ts'
import type { FlushQueue } from './flush-queue.ts'
import type { Registry } from './local-clients.ts'
import type { Turn } from './read-scheduler.ts'
import type { Control } from './session-driver.ts'
import type { TenantTraffic } from './tenant-metrics.ts'

/** What all connections of a node share. */
export interface FrontEnd {
  router: Router
  table: LocalTable
  dist: Dist
  inbox: Inbox
  retain: Retain
  routes: SessionRoutes
  leftovers: Leftovers
  registry: Registry<Control>
  /** Connections of the other nodes; left out where this one is alone. */
  clients?: ClusterClients
  auth: AuthGate
  balancer: BalancerPlugin
  /** Left out: what clients publish goes on as it came. */
  userProperties?: UserPropertiesPlugin | null
  flapping: FlapGuard
  settings: SettingsSource
  events: EventBus
  counters: Counters
  traffic: TenantTraffic
  clock: Clock
  hlc: HybridClock
  flush: FlushQueue
  turn: Turn
  log: Logger
  node: string
  limits: ConnectionLimits
  /** A client id that nobody uses. */
  assignClientId(): string
  /** Names an attachment; never given twice, not after a restart either. */
  nextConnectionId(): string
  defer(callback: () => void): void
  /** True once the node closes its connections. */
  stopping(): boolean
  /** Why one more connection is not taken now; null where it is. */
  refuses(tenant: TenantId, clientId: string): AttachRefusal | null
}

export interface ConnectionLimits {
  /** Largest packet before the tenant is known. */
  packetBytesMax: number
  connectTimeoutMs: number
  /** Bytes that may wait for one client. */
  outputBytesMax: number
  /** Publishes of QoS 1 and 2 of a 3.x client that may be under way before it is read no further. */
  inFlight3Max: number
  /** Payload bytes of a client's publishes that may await their answers; a single one may be larger. */
  inFlightBytesMax: number
}
