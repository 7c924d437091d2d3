import type { ClientAuth, FlapGuard } from '../auth/index.ts'
import type { Logger } from '../base/logging.ts'
import type { Scheduler } from '../base/scheduling/scheduler.ts'
import type { Clock } from '../base/time/clock.ts'
import type { HybridClock } from '../base/time/hlc.ts'
import type { Dist } from '../dist/index.ts'
import type { TenantId } from '../domain/ids.ts'
import type { EndedSessionLog, EventBus } from '../events/index.ts'
import type { Inbox } from '../inbox/index.ts'
import type { BalancerPlugin, UserPropertiesPlugin } from '../plugin/index.ts'
import type { Retain } from '../retain/index.ts'
import type { CallerMemory } from '../rpc/access/caller-memory.ts'
import type { StreamCatalog, StreamReaders } from '../stream/index.ts'
import type { PresenceClients, SettingsSource } from '../tenant/index.ts'
import type { AdmissionControl } from './admission/index.ts'
import type { ClusterClients } from './client-registry/index.ts'
import type { FlushQueue } from './connection/flush-queue.ts'
import type { Exclusions } from './lifecycle/exclusions.ts'
import type { Listener } from './listener/contract.ts'
import type { MemoryBudget } from './memory/budget.ts'
import type { Counters } from './metrics/counters.ts'
import type { TenantTraffic } from './metrics/tenant-metrics.ts'
import type { LocalTable } from './routing/lookup/local-table.ts'
import type { Router } from './routing/router.ts'
import type { Refusal } from './session/effects.ts'
import type { SessionRoutes } from './subscriptions/session-routes.ts'

/**
 * Narrows {@link MqttDependencies} to the named members, so that a component of the MQTT server can use only those. This
 * is only a type. At run time all components share one object, so a connection needs just one reference.
 */
export type Dependencies<Name extends keyof MqttDependencies> = Readonly<Pick<MqttDependencies, Name>>

/** The parts that all client connections of a node share. */
export interface MqttDependencies {
  router: Router
  table: LocalTable
  dist: Dist
  inbox: Inbox
  retain: Retain
  routes: SessionRoutes
  /** The streams that clients can replay. If absent, stream subscriptions are refused. */
  streams?: {
    catalog: Pick<StreamCatalog, 'find'>
    readers: Pick<StreamReaders, 'locate' | 'open'>
  }
  /** The registry that records which node of the cluster each client is connected to. */
  clients: ClusterClients
  auth: ClientAuth
  balancer: BalancerPlugin
  /** Plugin that rewrites user properties. If absent, messages are forwarded unchanged. */
  userProperties?: UserPropertiesPlugin | null
  /** The memory of API callers and of devices over HTTP. If absent, it is unlimited. */
  callerMemory?: CallerMemory
  flapping: FlapGuard
  exclusions: Exclusions
  presenceClients: PresenceClients
  settings: SettingsSource
  events: EventBus
  endedSessions: EndedSessionLog
  counters: Counters
  traffic: TenantTraffic
  clock: Clock
  /** Returns the milliseconds since the Unix epoch. Connections share this function instead of each creating a closure. */
  nowMs: () => number
  hlc: HybridClock
  admission: AdmissionControl
  flushQueue: FlushQueue
  memory: MemoryBudget
  scheduler: Scheduler
  log: Logger
  node: string
  limits: ConnectionLimits
  /** Generates a unique client id for a client that sent an empty one. */
  assignClientId(): string
  /** Generates the id under which a connection owns its stored session. Ids are never reused, even after a restart. */
  nextConnectionId(): string
  /** Runs a callback in the next event loop turn. */
  defer(callback: () => void): void
  listeners(): readonly Pick<Listener, 'name' | 'type' | 'port'>[]
  /** True once the node is shutting down. */
  stopping(): boolean
  /** True if the shutdown has no time left to pace wills. Their sessions are then left for the fence to detach. */
  leavesWills(): boolean
  /**
   * Returns why draining, flapping, memory or a quota rules out this connection, or null to accept it.
   * @param isTakeover true if the client id is known to be connected, so that the quotas already count it
   */
  checkAdmission(tenant: TenantId, clientId: string, isTakeover?: boolean): Refusal | null
}

export interface ConnectionLimits {
  /** Maximum packet size in bytes until the client's tenant is known. After that, the tenant's own limit applies. */
  packetBytesMax: number
  connectTimeoutMs: number
  /** Maximum bytes of unsent output per client. */
  outputBytesMax: number
  /** Maximum unacknowledged QoS 1 and 2 publishes from an MQTT 3.x client. At the limit, reads from it pause. */
  inFlight3Max: number
  /** Maximum payload bytes of a client's unacknowledged publishes. A single publish may exceed it. */
  inFlightBytesMax: number
  /** While all paused connections together have read this many bytes ahead, each reads only a little. */
  readAheadBytesMax: number
}
