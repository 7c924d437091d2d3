import { joinQuotas } from '../admin/tenants/quota-sync.ts'
import type { BanList, ClientAuth } from '../auth/index.ts'
import { type Clock, type Random, within } from '../base/clock.ts'
import { type Health, type HealthReason, healthFrom } from '../base/health.ts'
import { HybridClock } from '../base/hlc.ts'
import type { TenantId } from '../base/ids.ts'
import type { KeySpaceName } from '../base/key-spaces.ts'
import type { Logger } from '../base/logging.ts'
import type { MetricSink, MetricSource } from '../base/metrics.ts'
import { QueueingDelay } from '../base/queueing-delay.ts'
import { type Delayed, DelayedService } from '../delayed/index.ts'
import { createDist, type DistService } from '../dist/index.ts'
import type { EventBus, ReservedTopics } from '../events/index.ts'
import {
  createInbox,
  type InboxExporter,
  type InboxRestorer,
  type InboxUsage,
  type InboxUsageByTenant,
  type Incarnations,
  type LeasePorts,
  SUBSCRIPTION_SETTINGS,
} from '../inbox/index.ts'
import type { RangeClient } from '../kv/client/client.ts'
import type { KeySpace } from '../kv/client/key-space.ts'
import type { Readiness } from '../kv/controller/readiness.ts'
import type { MatchLeases } from '../kv/lease-driver/match-leases.ts'
import type { Coprocessor, RangeDescriptor, RangeObserver, ServiceName } from '../kv/range/coprocessor.ts'
import type { ServeOptions } from '../kv/store/store.ts'
import {
  ClientRegistryDriver,
  Forwarder,
  firstRouteOf,
  LocalTable,
  type MqttParts,
  Router,
  type RouterParts,
  SessionRoutes,
  TenantTraffic,
} from '../mqtt/index.ts'
import {
  createRetain,
  type Retain,
  type RetainExporter,
  type RetainedTree,
  type RetainRestorer,
  type RetainStats,
} from '../retain/index.ts'
import type { Peers } from '../rpc/index.ts'
import { type MetadataRanges, StreamService } from '../stream/index.ts'
import type { StoredTotals } from '../telemetry/node-stats.ts'
import { retainedPortions, storedPortions } from '../telemetry/tenant-usage.ts'
import type { Quotas, SettingsSource } from '../tenant/index.ts'
import { delayedOutlet } from './delayed-outlet.ts'
import { Presence } from './presence.ts'
import { PresenceRepair, type PresenceRepairParts } from './presence-repair.ts'
import { routeEventReporter } from './route-events.ts'
import { NodeRouteGc } from './route-gc.ts'
import { Wills } from './wills.ts'

/** Approximate size limit of the cache from topics to matching routes. */
const MATCH_CACHE_BYTES_MAX = 128 * 1024 * 1024

export interface ServiceOptions {
  clock: Clock
  /**
   * The hybrid logical clock that timestamps messages. It normally follows the time that the cluster's nodes share. A
   * new one is created if this is absent.
   */
  hlc?: HybridClock
  random: Random
  log: Logger
  node: string
  plugins: {
    subBrokers?: RouterParts['brokers']
    settings: SettingsSource
    events: EventBus
    /** Authorizes a will message again when it is published. If absent, the will is authorized only at CONNECT. */
    auth?: ClientAuth
    quotas?: Quotas
    reservedTopics: ReservedTopics
  }
  /** A delayed message is dropped if its client is banned when it is due. */
  bans?: BanList
  ranges: RangeLayer
  /**
   * Whether this node matches publishes against subscriptions. If so, the node is not ready until it has loaded all
   * routes. Default true.
   */
  matches?: boolean
  /** Access to the MQTT servers of the other nodes. Absent if this node runs without a cluster. */
  others?: RemoteMqttServers
  /**
   * Allocates increasing incarnation numbers for this node. They let the cluster tell the node's current leases from
   * those that it held earlier.
   */
  incarnations: Incarnations
  /**
   * Carries the messages with which a node obtains leases from range leaders. A node needs a range's lease to serve the
   * persistent sessions stored there. Absent if this node runs without a cluster.
   */
  leases?: LeasePorts
  /** Schedules a callback for the next event loop iteration. Default setImmediate. */
  defer?: (callback: () => void) => void
}

/**
 * The stateful services of a node, and the parts of them that the MQTT server uses: `dist` (subscription routes),
 * `inbox` (persistent sessions) and `retain` (retained messages).
 */
export interface Services extends MetricSource {
  /** Statistics of the ranges that this node leads. */
  stored(): StoredTotals
  storedByTenant(scope?: 'led' | 'replicas'): {
    sessions: ReadonlyMap<string, InboxUsage>
    retained: ReadonlyMap<string, RetainStats>
  }
  parts: Pick<
    MqttParts,
    'router' | 'table' | 'inbox' | 'retain' | 'routes' | 'hlc' | 'clients' | 'traffic' | 'delay' | 'metadata'
  > & {
    dist: DistService
    delayed: Delayed
    streams: StreamService
    inbox: { readonly exporter: InboxExporter; readonly restorer: InboxRestorer }
    retain: { readonly exporter: RetainExporter; readonly restorer: RetainRestorer; readonly tree: RetainedTree }
  }
  health(): Health
  /** @param msMax how long to wait for the wills of ended sessions to be published and their routes to be removed */
  stop(msMax: number): Promise<void>
}

/** Access to the MQTT servers of the other nodes. */
export interface RemoteMqttServers {
  peers: Peers
  /** A number that identifies this run of the node. It is higher after every restart. */
  incarnation: number
  /** Whether this node accepts MQTT clients. */
  hasClients: boolean
  /** Whether a member is another process of this node (`node.workers`). */
  isSibling?: (member: string) => boolean
  /** Whether a member is a worker of any node. */
  isWorker?: (member: string) => boolean
  /** Whether the client registry assigns client ids to a member. */
  ownsClientIds?: (member: string) => boolean
  /** The ranges of the persistent session store (`inbox`) that this node leads. */
  led: () => readonly RangeDescriptor[]
  /**
   * Calls `listener` with the live nodes that have the mqtt role, including this one, now and on every change. Returns
   * a function that unsubscribes.
   */
  watchAlive(listener: (nodes: readonly string[]) => void): () => void
}

/**
 * The replicated key-value storage, sharded into ranges, that holds the subscription routes, persistent sessions and
 * retained messages.
 */
export interface RangeLayer extends MetricSource, Omit<MetadataRanges, 'led'> {
  serve<Command, Response, Query, QueryResult, Effect>(
    coprocessor: Coprocessor<Command, Response, Query, QueryResult, Effect>,
    observer: RangeObserver<Effect>,
    options?: ServeOptions<Command>,
  ): RangeClient<Command, Response, Query, QueryResult>
  /**
   * Returns the ranges of a service that this node leads. If this method is absent, the node is assumed to lead all its
   * local ranges.
   */
  led?(service: ServiceName): readonly RangeDescriptor[]
  /** Returns a key space that is created on first use. Absent for a standalone store, where `serve` creates it. */
  keySpace?(name: KeySpaceName): KeySpace
  /**
   * Whether a feature that needs the support of every node is enabled (its gate is open). Without this method there are
   * no other nodes, so all features are enabled.
   */
  isOpen?(gate: string): boolean
  /**
   * The leases that guarantee, for a limited time, that this node's copy of the subscriptions is current enough to
   * route publishes. Absent if this node runs without a cluster.
   */
  matchLeases?: MatchLeases
  health(): HealthReason[]
  /**
   * Determines whether this node is ready, from the state of the cluster. Absent for a standalone store, which is ready
   * unless it has a fault.
   */
  readiness?: Pick<Readiness, 'require' | 'health'>
  metadata?: MqttParts['metadata']
  close(): Promise<void>
  /** Stops serving the ranges that are already open, without further disk writes. Used when node startup fails. */
  abandon(): void
}

export function startServices(options: ServiceOptions): Services {
  const defer = options.defer ?? ((callback) => void setImmediate(callback))
  try {
    return serveOn(options.ranges, { ...options, defer })
  } catch (error) {
    // Start-up failed, so the ranges that did open must not be served.
    options.ranges.abandon()
    throw error
  }
}

/** Opens the replicated services on this node's ranges. */
function openStores(ranges: RangeLayer, options: ServiceOptions & { defer: (callback: () => void) => void }) {
  const { clock, random, log, node, plugins, defer } = options
  const delay = options.others?.peers.pacer.delay ?? new QueueingDelay()
  const serve: RangeLayer['serve'] = (coprocessor, observer, serving) =>
    ranges.serve(coprocessor, observer, { delay, ...serving })
  const dist = startDist(serve, ranges.matchLeases, options)
  // Remember the incarnation number that the session store allocates for this node, because this node's routing table
  // entries are identified by it.
  let nodeIncarnation = 0
  const incarnations: Incarnations = { next: () => (nodeIncarnation = options.incarnations.next()) }
  const inbox = createInbox({
    serve,
    clock,
    random,
    defer,
    log,
    node,
    incarnations,
    isLoadingRoutes: () => dist.isLoading(),
    leases: options.leases,
    others: options.others && { peers: options.others.peers, led: options.others.led },
    isOpen: (gate) => ranges.isOpen?.(gate) ?? true,
  })
  const retain = createRetain({
    clock,
    others: options.others,
    serve,
  })
  const delayed = new DelayedService({
    serve,
    space: () => ranges.keySpace?.('delayed'),
    led: () => idsOf(ranges, 'delayed'),
    isOpen: (gate) => ranges.isOpen?.(gate) ?? true,
    reservedTopics: plugins.reservedTopics,
    delay,
    clock,
    log,
  })
  const streams = new StreamService({
    ...options,
    serve,
    space: () => ranges.keySpace?.('stream'),
    led: () => idsOf(ranges, 'stream'),
    peers: options.others?.peers,
    events: plugins.events,
    dist,
    delay,
  })
  return { dist, inbox, retain, delayed, streams, delay, nodeIncarnation }
}

function serveOn(ranges: RangeLayer, options: ServiceOptions & { defer: (callback: () => void) => void }): Services {
  const { clock, random, log, node, plugins, hlc = new HybridClock() } = options
  const { dist, inbox, retain, delayed, streams, delay, nodeIncarnation } = openStores(ranges, options)
  const traffic = new TenantTraffic()
  const table = new LocalTable(dist, node, firstRouteOf(nodeIncarnation), plugins)
  const routes = new SessionRoutes({
    dist,
    groupQueues: dist.groupQueues,
    inbox,
    settings: plugins.settings,
    clock,
    log,
  })
  const redeliver: Router['redeliver'] = (...unfinished) => router.redeliver(...unfinished)
  const parts = { ...options, dist, table, inbox, streams, redeliver }
  const joined = options.others === undefined ? null : connectMqttServers(options.others, parts)
  const router = new Router({
    dist,
    inbox,
    retain,
    delayed: delayed.client,
    streams: streams.catalog.recorder,
    table,
    node,
    log,
    random,
    clock,
    ...joined?.routing,
    settings: plugins.settings,
    events: plugins.events,
    traffic,
    brokers: plugins.subBrokers ?? new Map(),
    reservedTopics: plugins.reservedTopics,
  })
  const needsRoutes = options.matches ?? true
  const loading = () =>
    !needsRoutes || dist.ready()
      ? []
      : [{ part: 'dist', message: 'The node is still loading subscriptions into its routing table' }]
  ranges.readiness?.require(loading)
  const nodes = new NodeRouteGc({ dist, table, clock, log })
  const wills = new Wills({ router, routes, hlc, nodes }, plugins, clock)
  const presence = new Presence({ router, clock, log })
  const presenceRepair = repairPresence(ranges, { retain, settings: plugins.settings, clock, log })
  inbox.start(wills, presence)
  delayed.start(delayedOutlet({ router, dist, events: plugins.events, auth: plugins.auth, bans: options.bans }))
  streams.start()
  nodes.sweep(node)
  const stored = () => ({ inbox: inbox.stats(idsOf(ranges, 'inbox')), retain: retain.stats(idsOf(ranges, 'retain')) })
  const own = {
    collect: (sink: MetricSink) => {
      collect(sink, dist, stored())
      presence.collect(sink)
      delayed.collect(sink)
      streams.collect(sink)
      ranges.collect(sink)
      joined?.collect(sink)
    },
  }
  const portions = () => [
    own,
    ...storedPortions(inbox.stored, idsOf(ranges, 'inbox')),
    ...retainedPortions(retain.tenants(idsOf(ranges, 'retain'))),
    ...traffic.portions(),
  ]
  return {
    parts: {
      router,
      table,
      dist,
      inbox,
      retain,
      delayed: delayed.client,
      streams,
      routes,
      hlc,
      traffic,
      delay,
      metadata: ranges.metadata,
      ...joined?.parts,
    },
    health: () => ranges.readiness?.health() ?? standaloneHealth([...ranges.health(), ...loading()]),
    portions,
    stored,
    storedByTenant: (scope) => storedByTenant(ranges, inbox.stored, retain, scope),
    collect: (sink) => {
      for (const portion of portions()) portion.collect(sink)
    },
    stop: async (msMax) => {
      nodes.stop()
      presenceRepair.stop()
      await within(clock, msMax, Promise.all([inbox.leave(msMax), wills.settled(msMax), delayed.stop(msMax)]))
      streams.stop()
      joined?.stop()
      await inbox.close()
      await ranges.close()
    },
  }
}

function repairPresence(ranges: RangeLayer, parts: Omit<PresenceRepairParts, 'led' | 'isUpgraded'>): PresenceRepair {
  // This gate came with the release that encodes control characters.
  const isUpgraded = () => ranges.isOpen?.(SUBSCRIPTION_SETTINGS) ?? true
  return new PresenceRepair({ ...parts, led: () => ranges.led?.('retain') ?? [], isUpgraded })
}

function startDist(
  serve: RangeLayer['serve'],
  leases: MatchLeases | undefined,
  { clock, random, plugins, defer }: ServiceOptions & { defer: (callback: () => void) => void },
): DistService {
  return createDist({
    serve,
    defer,
    now: () => clock.monotonic(),
    cacheBytesMax: MATCH_CACHE_BYTES_MAX,
    seed: random.below(2 ** 31),
    ...(leases === undefined ? {} : { leased: { leases, clock } }),
    changed: routeEventReporter(plugins.events),
  })
}

interface ConnectedMqttServers extends MetricSource {
  routing: Pick<RouterParts, 'others' | 'receipts'>
  parts: Partial<Pick<MqttParts, 'clients'>>
  stop(): void
}

/**
 * Connects this node to the other MQTT servers, to forward messages and to keep each client id unique in the cluster.
 */
function connectMqttServers(
  { peers, incarnation: run, watchAlive, hasClients, isSibling, isWorker, ownsClientIds, led }: RemoteMqttServers,
  {
    dist,
    inbox,
    streams,
    table,
    clock,
    random,
    plugins,
    node,
    redeliver,
  }: Pick<ServiceOptions, 'clock' | 'random' | 'plugins' | 'node'> & {
    dist: DistService
    inbox: ReturnType<typeof createInbox>
    streams: StreamService
    table: LocalTable
    redeliver: Router['redeliver']
  },
): ConnectedMqttServers {
  const matchOf = (tenant: TenantId, topic: string) => dist.match(tenant, topic)
  const deliveries = new Forwarder({
    peers,
    incarnation: run,
    table,
    settings: plugins.settings,
    matchOf,
    clock,
    random,
    redeliver,
    events: plugins.events,
    lease: inbox.lease,
  })
  const clients = hasClients
    ? new ClientRegistryDriver({
        peers,
        incarnation: run,
        clock,
        isOwner: ownsClientIds,
        whenFlushed: (done) => inbox.whenSent(() => deliveries.whenFlushed(done)),
      })
    : null
  if (plugins.quotas !== undefined)
    joinQuotas({
      quotas: plugins.quotas,
      peers,
      stored: inbox.stored,
      streams: streams.catalog.meter,
      led,
      others: () => known,
    })
  let known: ReadonlySet<string> = new Set()
  const unwatch = watchAlive((nodes) => {
    const alive = new Set(nodes.filter((other) => other !== node))
    clients?.setMembers(nodes)
    peers.pacer.delay.setNodes(nodes.filter((member) => isWorker?.(member) !== true).length)
    for (const other of alive) if (!known.has(other)) deliveries.joined(other, isSibling?.(other))
    for (const other of known) if (!alive.has(other)) deliveries.left(other)
    known = alive
    plugins.quotas?.setOthers([...alive])
  })
  return {
    routing: { others: deliveries, receipts: deliveries.receipts },
    parts: clients === null ? {} : { clients },
    collect: (sink) => {
      deliveries.collect(sink)
      clients?.collect(sink)
    },
    stop: () => {
      unwatch()
      deliveries.stop()
      clients?.stop()
    },
  }
}

function standaloneHealth(reasons: HealthReason[]): Health {
  return healthFrom(reasons.length === 0, reasons)
}

function storedByTenant(ranges: RangeLayer, stored: InboxUsageByTenant, retain: Retain, scope = 'led') {
  const only = (service: ServiceName) => (scope === 'led' ? idsOf(ranges, service) : undefined)
  return { sessions: stored.named(Number.POSITIVE_INFINITY, only('inbox')), retained: retain.tenants(only('retain')) }
}

function idsOf(ranges: RangeLayer, service: ServiceName): ReadonlySet<string> | undefined {
  const led = ranges.led?.(service)
  return led && new Set(led.map(({ id }) => id))
}

function collect(sink: MetricSink, dist: DistService, { inbox: sessions, retain: retained }: StoredTotals): void {
  const routes = dist.stats()
  sink.gauge(
    'flockmq_dist_routes',
    'Routes (a topic filter with its receiver) in the subscription routing table',
    routes.routes,
  )
  sink.gauge('flockmq_dist_filters', 'Distinct topic filters in the subscription routing table', routes.filters)
  sink.gauge('flockmq_dist_trie_bytes', 'Approximate memory of the subscription routing table', routes.trieBytes)
  sink.gauge('flockmq_dist_cache_topics', 'Topics whose matching subscriptions are cached', routes.cacheEntries)
  sink.counter('flockmq_dist_cache_hits_total', 'Subscription lookups answered from the cache', routes.cacheHits)
  sink.counter(
    'flockmq_dist_cache_misses_total',
    'Subscription lookups computed because the topic was not cached',
    routes.cacheMisses,
  )
  sink.counter(
    'flockmq_dist_cache_invalidations_total',
    'Cached subscription lookups invalidated by a subscription change',
    routes.invalidations,
  )
  const { publishesWaiting, publishesWaited, publishesRefused } = routes
  const waiting =
    "QoS 1 and 2 publishes waiting for the lease confirming that this node's copy of the subscriptions is current"
  sink.gauge('flockmq_dist_publishes_waiting', waiting, publishesWaiting)
  sink.counter(
    'flockmq_dist_publishes_waited_total',
    "Publishes that waited for the lease confirming that this node's copy of the subscriptions is current",
    publishesWaited,
  )
  sink.counter(
    'flockmq_dist_publishes_refused_total',
    'Publishes rejected because this node could not confirm that its copy of the subscriptions is current',
    publishesRefused,
  )
  sink.gauge('flockmq_inbox_sessions', 'Persistent sessions in ranges that this node leads', sessions.sessions)
  sink.gauge('flockmq_inbox_attached', 'Persistent sessions with a connected client', sessions.attached)
  sink.gauge('flockmq_inbox_queued_messages', 'Messages in session queues', sessions.queuedMessages)
  sink.gauge('flockmq_inbox_queued_bytes', 'Bytes in session queues', sessions.queuedBytes)
  sink.counter('flockmq_inbox_inserts_total', 'Messages added to session queues', sessions.inserts)
  sink.counter('flockmq_inbox_drops_total', 'Messages dropped from session queues', sessions.drops)
  sink.counter('flockmq_inbox_wills_total', 'Wills published', sessions.willsFired)
  sink.gauge(
    'flockmq_inbox_feeds_watching',
    'Sessions connected to this node whose queued messages come from another node',
    sessions.watching,
  )
  sink.gauge(
    'flockmq_inbox_feeds_watched',
    'Sessions connected to other nodes whose queued messages come from this node',
    sessions.watched,
  )
  sink.counter(
    'flockmq_inbox_pushed_total',
    'Queued messages sent to the nodes that their clients are connected to',
    sessions.pushed,
  )
  sink.counter(
    'flockmq_inbox_malformed_total',
    'Malformed messages received while streaming session queues between nodes',
    sessions.malformed,
  )
  sink.gauge(
    'flockmq_node_leases',
    'Leases held that allow this node to serve persistent sessions, one per range (shard) of the session store',
    sessions.leasesHeld,
  )
  const closedHelp =
    'Connections closed because this node lacked the lease that allows it to serve their persistent sessions'
  sink.counter('flockmq_node_lease_closed_total', closedHelp, sessions.leaseClosed)
  sink.counter(
    'flockmq_node_held_for_gone_total',
    'Times that other nodes treated this node as failed and barred it from serving its persistent sessions',
    sessions.selfFenced,
  )
  sink.counter(
    'flockmq_inbox_fences_total',
    'Nodes that this node, as a range leader, treated as failed and barred from serving their persistent sessions',
    sessions.fences,
  )
  const fencedHelp = 'Persistent sessions marked offline because the node that served them failed or restarted'
  sink.counter('flockmq_inbox_fenced_sessions_total', fencedHelp, sessions.fencedSessions)
  sink.gauge('flockmq_retain_topics', 'Retained messages in ranges that this node leads', retained.topics)
  sink.gauge('flockmq_retain_bytes', 'Bytes of retained messages in ranges that this node leads', retained.bytes)
}
