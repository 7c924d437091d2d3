import { joinQuotas } from '../admin/tenants/quota-sync.ts'
import type { AuthGate } from '../auth/index.ts'
import type { Clock, Random } from '../base/clock.ts'
import { type Health, type HealthReason, healthFrom } from '../base/health.ts'
import { HybridClock } from '../base/hlc.ts'
import type { TenantId } from '../base/ids.ts'
import type { Logger } from '../base/logging.ts'
import type { MetricSink, MetricSource } from '../base/metrics.ts'
import { createDist, type DistService } from '../dist/index.ts'
import type { EventBus, ReservedTopics } from '../events/index.ts'
import {
  createInbox,
  type Incarnations,
  type LeasePorts,
  type StoredTenants,
  type TenantStored,
} from '../inbox/index.ts'
import type { RangeClient } from '../kv/client/client.ts'
import type { Readiness } from '../kv/controller/readiness.ts'
import type { Coprocessor, RangeDescriptor, RangeObserver, ServiceName } from '../kv/range/coprocessor.ts'
import type { MatchLeases } from '../kv/store/match-leases.ts'
import type { ServeOptions } from '../kv/store/store.ts'
import {
  Clients,
  Deliveries,
  firstRouteOf,
  LocalTable,
  type MqttParts,
  Router,
  type RouterParts,
  SessionRoutes,
  TenantTraffic,
} from '../mqtt/index.ts'
import { createRetain, type Retain, type RetainStats } from '../retain/index.ts'
import type { Peers } from '../rpc/index.ts'
import type { Stored } from '../telemetry/node-stats.ts'
import { retainedPortions, storedPortions } from '../telemetry/tenant-usage.ts'
import type { Quotas, SettingsSource } from '../tenant/index.ts'
import { tellRoutes } from './route-events.ts'
import { NodeRoutes } from './route-gc.ts'
import { Wills } from './wills.ts'

/** Approximate bytes of the cache from topics to routes. */
const MATCH_CACHE_BYTES_MAX = 128 * 1024 * 1024

export interface ServiceOptions {
  clock: Clock
  /** Issues message timestamps: that of the cluster clock. Default: a new one. */
  hlc?: HybridClock
  random: Random
  log: Logger
  node: string
  plugins: {
    subBrokers?: RouterParts['brokers']
    settings: SettingsSource
    events: EventBus
    /** Absent: wills are as their CONNECTs were allowed. */
    auth?: AuthGate
    quotas?: Quotas
    reservedTopics: ReservedTopics
  }
  ranges: RangeHome
  /** This node is to have all routes: until it has them it is not ready. Default true. */
  matches?: boolean
  /** The other nodes. Absent: there are none, and never will be. */
  others?: OtherFrontEnds
  /** Numbers the lives of this node: see `StoredIncarnations`. */
  incarnations: Incarnations
  /** Of the ranges of `inbox`; absent: see {@link others}. */
  leases?: LeasePorts
  /** Runs a callback after what runs now: a turn of the loop. Default setImmediate. */
  defer?: (callback: () => void) => void
}

/** A stop waits so long for wills and routes of sessions that have just ended. */
const SETTLE_MS = 3_000

/** The stateful services of a node on their ranges, and what the front end needs of them. */
export interface Services extends MetricSource {
  /** What this node answers for: of the ranges that it leads. */
  stored(): Stored
  storedByTenant(): { sessions: ReadonlyMap<string, TenantStored>; retained: ReadonlyMap<string, RetainStats> }
  parts: Pick<MqttParts, 'router' | 'table' | 'dist' | 'inbox' | 'retain' | 'routes' | 'hlc' | 'clients' | 'traffic'>
  health(): Health
  stop(): Promise<void>
}

/** The nodes whose clients are one with those of this node. */
export interface OtherFrontEnds {
  peers: Peers
  /** Of this process: higher than those of its host before it. */
  incarnation: number
  /** Clients connect to this node too. */
  hasClients: boolean
  /** Ranges of `inbox` that this node's store leads. */
  led: () => readonly RangeDescriptor[]
  /** Tells the nodes with clients that live, this one too where it is one, now and at each change. The returned function ends it. */
  watchAlive(listener: (nodes: readonly string[]) => void): () => void
}

/** Where the services' ranges are. */
export interface RangeHome extends MetricSource {
  serve<Command, Response, Query, Answer, Effect>(
    coprocessor: Coprocessor<Command, Response, Query, Answer, Effect>,
    observer: RangeObserver<Effect>,
    options?: ServeOptions<Command>,
  ): RangeClient<Command, Response, Query, Answer>
  /** Whose ranges this node leads. Absent: all that are here. */
  led?(service: ServiceName): readonly RangeDescriptor[]
  /** Whether a feature gate is open. Absent: all are, because there are no other nodes. */
  isOpen?(gate: string): boolean
  /** Of the replicas of `dist` here. Absent: no other node can have any. */
  matchLeases?: MatchLeases
  health(): HealthReason[]
  /** Compares this node with the others. Absent for a standalone store, which is ready unless it has a fault. */
  readiness?: Pick<Readiness, 'require' | 'health'>
  close(): Promise<void>
  /** Nothing that was opened is served, and nothing is written again. */
  abandon(): void
}

export function startServices(options: ServiceOptions): Services {
  const defer = options.defer ?? ((callback) => void setImmediate(callback))
  try {
    return serveOn(options.ranges, { ...options, defer })
  } catch (error) {
    // What could be read is nobody's to serve.
    options.ranges.abandon()
    throw error
  }
}

function serveOn(ranges: RangeHome, options: ServiceOptions & { defer: (callback: () => void) => void }): Services {
  const { clock, random, log, node, plugins, defer } = options
  const { hlc = new HybridClock() } = options
  const { matchLeases: leases } = ranges
  const dist = createDist({
    serve: (coprocessor, observer, serving) => ranges.serve(coprocessor, observer, serving),
    defer,
    now: () => clock.monotonic(),
    cacheBytesMax: MATCH_CACHE_BYTES_MAX,
    seed: random.below(2 ** 31),
    ...(leases === undefined ? {} : { leased: { leases, clock } }),
    changed: tellRoutes(plugins.events),
  })
  // The leases take the first number; the routes are numbered by it.
  let nodeIncarnation = 0
  const incarnations: Incarnations = { next: () => (nodeIncarnation = options.incarnations.next()) }
  const inbox = createInbox({
    serve: (coprocessor, observer, serving) => ranges.serve(coprocessor, observer, serving),
    ...{ clock, defer, random, log, node, incarnations, leases: options.leases },
    others: options.others && { peers: options.others.peers, led: options.others.led },
    isOpen: (gate) => ranges.isOpen?.(gate) ?? true,
  })
  const retain = createRetain({
    ...{ clock, others: options.others },
    serve: (coprocessor, observer, serving) => ranges.serve(coprocessor, observer, serving),
  })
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
  const passOn: Router['passOn'] = (...unfinished) => router.passOn(...unfinished)
  const parts = { ...options, dist, table, inbox, passOn }
  const joined = options.others === undefined ? null : joinFrontEnds(options.others, parts)
  const router = new Router({
    ...{ dist, inbox, retain, table, node, log, random, clock, ...joined?.routing },
    settings: plugins.settings,
    events: plugins.events,
    traffic,
    brokers: plugins.subBrokers ?? new Map(),
    reservedTopics: plugins.reservedTopics,
  })
  const needsRoutes = options.matches ?? true
  const loading = () => (!needsRoutes || dist.ready() ? [] : [{ part: 'dist', message: 'Routes are being loaded' }])
  ranges.readiness?.require(loading)
  const nodes = new NodeRoutes({ dist, table, clock, log })
  const wills = new Wills({ router, routes, hlc, nodes }, plugins, clock)
  inbox.start(wills)
  nodes.sweep(node)
  const stored = () => ({ inbox: inbox.stats(idsOf(ranges, 'inbox')), retain: retain.stats(idsOf(ranges, 'retain')) })
  const own = {
    collect: (sink: MetricSink) => {
      collect(sink, dist, stored())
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
    parts: { router, table, dist, inbox, retain, routes, hlc, traffic, ...joined?.parts },
    health: () => ranges.readiness?.health() ?? standaloneHealth([...ranges.health(), ...loading()]),
    portions,
    stored,
    storedByTenant: () => storedByTenant(ranges, inbox.stored, retain),
    collect: (sink) => {
      for (const portion of portions()) portion.collect(sink)
    },
    stop: async () => {
      nodes.stop()
      await Promise.all([inbox.leave(SETTLE_MS), wills.settled(SETTLE_MS)])
      joined?.stop()
      await inbox.close()
      await ranges.close()
    },
  }
}

interface JoinedFrontEnds extends MetricSource {
  routing: Pick<RouterParts, 'others' | 'receipts'>
  parts: Partial<Pick<MqttParts, 'clients'>>
  stop(): void
}

/** Messages to and from the clients of other nodes, and one connection a client id among them all. */
function joinFrontEnds(
  { peers, incarnation: run, watchAlive, hasClients, led }: OtherFrontEnds,
  {
    dist,
    inbox,
    table,
    clock,
    random,
    plugins,
    node,
    passOn,
  }: Pick<ServiceOptions, 'clock' | 'random' | 'plugins' | 'node'> & {
    dist: DistService
    inbox: ReturnType<typeof createInbox>
    table: LocalTable
    passOn: Router['passOn']
  },
): JoinedFrontEnds {
  const lifeOf = (tenant: TenantId, topic: string) => dist.match(tenant, topic)
  const deliveries = new Deliveries({
    ...{ peers, run, table, lifeOf, clock, random, passOn },
    events: plugins.events,
    lease: inbox.lease,
  })
  const clients = hasClients
    ? new Clients({ peers, run, clock, whenThere: (done) => inbox.whenSent(() => deliveries.whenThere(done)) })
    : null
  if (plugins.quotas !== undefined)
    joinQuotas({ quotas: plugins.quotas, peers, stored: inbox.stored, led, others: () => known })
  let known: ReadonlySet<string> = new Set()
  const unwatch = watchAlive((nodes) => {
    const alive = new Set(nodes.filter((other) => other !== node))
    clients?.setMembers(nodes)
    for (const other of alive) if (!known.has(other)) deliveries.joined(other)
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

function storedByTenant(ranges: RangeHome, stored: StoredTenants, retain: Retain) {
  const sessions = stored.named(Number.POSITIVE_INFINITY, idsOf(ranges, 'inbox'))
  return { sessions, retained: retain.tenants(idsOf(ranges, 'retain')) }
}

function idsOf(ranges: RangeHome, service: ServiceName): ReadonlySet<string> | undefined {
  const led = ranges.led?.(service)
  return led && new Set(led.map(({ id }) => id))
}

function collect(sink: MetricSink, dist: DistService, { inbox: sessions, retain: retained }: Stored): void {
  const routes = dist.stats()
  sink.gauge('flockmq_dist_routes', 'Routes in the match table', routes.routes)
  sink.gauge('flockmq_dist_filters', 'Distinct filters in the match table', routes.filters)
  sink.gauge('flockmq_dist_trie_bytes', 'Approximate memory of the match table', routes.trieBytes)
  sink.gauge('flockmq_dist_cache_topics', 'Topics whose matches are cached', routes.cacheEntries)
  sink.counter('flockmq_dist_cache_hits_total', 'Matches answered from the cache', routes.cacheHits)
  sink.counter('flockmq_dist_cache_misses_total', 'Matches computed', routes.cacheMisses)
  sink.counter('flockmq_dist_cache_invalidations_total', 'Cached matches ended by a route change', routes.invalidations)
  const { publishesWaiting, publishesWaited, publishesRefused } = routes
  const waiting = 'Publishes of QoS 1 and 2 that wait until this node may match them'
  sink.gauge('flockmq_dist_publishes_waiting', waiting, publishesWaiting)
  sink.counter('flockmq_dist_publishes_waited_total', 'Publishes that waited so', publishesWaited)
  sink.counter('flockmq_dist_publishes_refused_total', 'Publishes that this node could not match', publishesRefused)
  sink.gauge('flockmq_inbox_sessions', 'Persistent sessions, where their range is led', sessions.sessions)
  sink.gauge('flockmq_inbox_attached', 'Those with a connection', sessions.attached)
  sink.gauge('flockmq_inbox_queued_messages', 'Messages in their queues', sessions.queuedMessages)
  sink.gauge('flockmq_inbox_queued_bytes', 'Bytes in their queues', sessions.queuedBytes)
  sink.counter('flockmq_inbox_inserts_total', 'Messages put into queues', sessions.inserts)
  sink.counter('flockmq_inbox_drops_total', 'Queued messages given up', sessions.drops)
  sink.counter('flockmq_inbox_wills_total', 'Wills published', sessions.willsFired)
  sink.gauge('flockmq_inbox_feeds_watching', 'Sessions here whose queues another node pushes', sessions.watching)
  sink.gauge('flockmq_inbox_feeds_watched', 'Sessions of other nodes whose queues this node pushes', sessions.watched)
  sink.counter('flockmq_inbox_pushed_total', 'Entries of queues pushed to other nodes', sessions.pushed)
  sink.counter('flockmq_inbox_malformed_total', 'Messages about feeds that could not be read', sessions.malformed)
  sink.gauge('flockmq_node_leases', 'Leases that let this node act on sessions, one a range', sessions.leasesHeld)
  const closedHelp = 'Connections closed because this node had no lease of their session'
  sink.counter('flockmq_node_lease_closed_total', closedHelp, sessions.leaseClosed)
  sink.counter('flockmq_node_held_for_gone_total', 'Times that others held this node for gone', sessions.selfFenced)
  sink.counter('flockmq_inbox_fences_total', 'Nodes held for gone, by ranges that this node led', sessions.fences)
  const fencedHelp = 'Sessions detached because their node was held for gone'
  sink.counter('flockmq_inbox_fenced_sessions_total', fencedHelp, sessions.fencedSessions)
  sink.gauge('flockmq_retain_topics', 'Retained messages, where their range is led', retained.topics)
  sink.gauge('flockmq_retain_bytes', 'Their bytes', retained.bytes)
}
