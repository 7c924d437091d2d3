import type { BanList, ClientAuth } from '../auth/index.ts'
import type { Logger } from '../base/logging.ts'
import type { MetricSource } from '../base/metrics.ts'
import { Scheduler } from '../base/scheduling/scheduler.ts'
import { civilNow } from '../base/time/civil-time.ts'
import { type Clock, type Random, within } from '../base/time/clock.ts'
import type { HybridClock } from '../base/time/hlc.ts'
import { AMPLE_PLAN, type MemoryPlan } from '../config/memory-plan.ts'
import { METRICS_OPTIONS, USAGE_OPTIONS } from '../config/schema-metrics.ts'
import { ConnectorReceiver } from '../connectors/queue/receiver.ts'
import { createDist, type DistService } from '../dist/index.ts'
import { type BroadcastSizes, currentBroadcastSizes } from '../domain/broadcast.ts'
import { DEFAULT_TENANT, type TenantId } from '../domain/ids.ts'
import { SpaceCeilings } from '../domain/space-ceiling.ts'
import type { EventBus, ReservedTopics } from '../events/index.ts'
import { followRestores } from '../features/backup/restore/state.ts'
import type { DataPlane } from '../features/data-plane.ts'
import type { FeatureContext, FeatureRanges, RunningFeature } from '../features/descriptor.ts'
import { FEATURES, type FeatureParts } from '../features/index.ts'
import { joinQuotas, type UsageMeter } from '../features/tenant/quota-sync.ts'
import { followStates } from '../features/tenant/state-records.ts'
import { createInbox, type InboxUsageByTenant, type Incarnations, type LeasePorts } from '../inbox/index.ts'
import type { Readiness } from '../kv/controller/readiness.ts'
import { ReadBudget } from '../kv/flow/read-budget.ts'
import { ReadScheduler } from '../kv/flow/read-scheduler.ts'
import type { MatchLeases } from '../kv/lease-driver/match-leases.ts'
import type { KeySpaceName } from '../kv/range/coprocessor.ts'
import type { TenantFences } from '../kv/remote/tenant-fence.ts'
import {
  Barriers,
  ClientRegistryDriver,
  Forwarder,
  firstRouteOf,
  LocalTable,
  type MqttParts,
  Router,
  type RouterParts,
  SessionRoutes,
  TenantTraffic,
  TrafficMeter,
  UserConnections,
} from '../mqtt/index.ts'
import { createRetain, type OtherNodes, type Retain } from '../retain/index.ts'
import type { Peers } from '../rpc/index.ts'
import { retainedPortions, storedPortions } from '../telemetry/tenant-usage.ts'
import type { Quotas, SettingsSource } from '../tenant/index.ts'
import { routeEventReporter } from './route-events.ts'
import { NodeRouteGc } from './route-gc.ts'
import { Wills } from './wills.ts'

const DEFAULT_USAGE = { flushSeconds: USAGE_OPTIONS.flushSeconds.default }
const LOADING_ROUTES = { part: 'dist', message: 'The node is still loading subscriptions into its routing table' }

export interface DataPlaneOptions {
  clock: Clock
  /** The hybrid logical clock that timestamps messages. It follows the time that the cluster's nodes share. */
  hlc: HybridClock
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
  bans?: BanList
  ranges: RangeLayer
  /**
   * Whether this node matches publishes against subscriptions. If so, the node is not ready until it has loaded all
   * routes. Default true.
   */
  matches?: boolean
  /** The node's packet size limit, for the messages that rules make. */
  packetBytesMax?: number
  /** The sizes of caches and buffers. Default: those of a large host. */
  memory?: MemoryPlan
  broadcastSizes?: BroadcastSizes | undefined
  /** Whether to refuse clients and publishes until the cluster has finished a restore. */
  awaitsRestore?: boolean
  others: RemoteMqttServers
  /**
   * Allocates increasing incarnation numbers for this node. They let the cluster tell the node's current leases from
   * those that it held earlier.
   */
  incarnations: Incarnations
  /**
   * Carries the messages with which a node obtains leases from range leaders. A node needs a range's lease to serve the
   * persistent sessions stored there.
   */
  leases: LeasePorts
  /** Schedules a callback for the next event loop iteration. Default setImmediate. */
  defer?: (callback: () => void) => void
  /** The scheduler's budget for live messages in one event loop turn. */
  turnMsMax?: number
  usage?: FeatureContext['usage']
  /** Maximum tenants with their own label in the metrics. */
  labelsMax?: number
}

type ScheduledOptions = DataPlaneOptions & { defer: (callback: () => void) => void; scheduler: Scheduler }

/** Access to the MQTT servers of the other nodes. */
export interface RemoteMqttServers {
  peers: Peers
  /** A number that identifies this run of the node. It is higher after every restart. */
  incarnation: number
  /** Whether this node accepts MQTT clients. */
  hasClients: boolean
  /** Whether a member is another process of this node (`node.workers`). */
  isSibling: (member: string) => boolean
  /** Whether a member is a worker of any node. */
  isWorker: (member: string) => boolean
  /**
   * Calls `listener` with the live nodes that have the mqtt role, including this one, now and on every change. Returns
   * a function that unsubscribes.
   */
  watchAlive(listener: (nodes: readonly string[]) => void): () => void
  /** Like `watchAlive`, but also lists the nodes that only publish wills. By default, there are none. */
  watchPublishers?: RemoteMqttServers['watchAlive']
}

/**
 * The replicated key-value storage, sharded into ranges, that holds the subscription routes, persistent sessions and
 * retained messages.
 */
export interface RangeLayer extends MetricSource, FeatureRanges {
  /**
   * The leases that guarantee, for a limited time, that this node's copy of the subscriptions is current enough to
   * route publishes.
   */
  matchLeases: MatchLeases
  /** Determines whether this node is ready, from the state of the cluster. */
  readiness: Pick<Readiness, 'require' | 'health'> & Partial<Pick<Readiness, 'isUnreachable'>>
  /** Whether a member has no clients because it is slow. By default, none is. */
  isWithdrawn?(member: string): boolean
  /** For how many disjoint sets of a key space's voters the cluster has nodes, rounded up. By default, one. */
  copysets?(keySpace: 'inbox'): number
  rules?(): { spreadLoad: number }
  /** Whether this node refuses clients because it is slow. Default false. */
  isEvicted?(): boolean
  /** Whether this node's copy of the cluster metadata has all changes from before its start. Default true. */
  isCaughtUp?(): boolean
  /** See `TenantCheck.catchUp`. By default, there is nothing to wait for. */
  catchUp?(): Promise<void> | null
  fences?: TenantFences
  metadata: MqttParts['metadata']
  close(): Promise<void>
  /** Stops serving the ranges that are already open, without further disk writes. Used when node startup fails. */
  abandon(): void
}

export function startDataPlane(options: DataPlaneOptions): DataPlane {
  const defer = options.defer ?? ((callback) => void setImmediate(callback))
  const scheduler = new Scheduler({ clock: options.clock, defer, budgetMs: options.turnMsMax })
  try {
    return serveOn(options.ranges, { ...options, defer, scheduler })
  } catch (error) {
    // Start-up failed, so the ranges that did open must not be served.
    options.ranges.abandon()
    throw error
  }
}

/** The nodes that a new subscription waits for. */
function awaitedNodes({ peers, watchAlive }: Omit<OtherNodes, 'isSkipped'>, ranges: RangeLayer): OtherNodes {
  const isSkipped = (member: string): boolean =>
    ranges.isWithdrawn?.(member) === true || ranges.readiness.isUnreachable?.(member) === true
  return { peers, watchAlive, isSkipped }
}

/** Opens the MQTT core on this node's ranges, and then the registered features. */
function openStores(ranges: RangeLayer, options: ScheduledOptions) {
  const { clock, random, log, node, plugins, defer, scheduler, others } = options
  const { peers } = others
  const { delay } = peers.pacer
  const serve: RangeLayer['serve'] = (coprocessor, observer, serving) =>
    ranges.serve(coprocessor, observer, { delay, ...serving })
  const dist = startDist(serve, options)
  // Remember the incarnation number that the session store allocates for this node, because this node's routing table
  // entries are identified by it.
  let nodeIncarnation = 0
  const incarnations: Incarnations = { next: () => (nodeIncarnation = options.incarnations.next()) }
  const readScheduler = new ReadScheduler({ clock, defer, delay })
  const readBudget = new ReadBudget(options.memory?.readBytesMax)
  const states = followStates(ranges.meta, node, () => ranges.catchUp?.() ?? null)
  const ceilings = new SpaceCeilings()
  const inbox = createInbox({
    ceilings,
    isActive: (tenant) => states.isActive(tenant),
    beforeScanStep: (proceed) => dist.afterLoading(proceed),
    serve,
    clock,
    random,
    defer,
    log,
    node,
    incarnations,
    scheduler,
    readScheduler,
    readBudget,
    leases: options.leases,
    others: { peers, fences: ranges.fences, led: () => ranges.led('inbox') },
    isOpen: (gate) => ranges.isOpen(gate),
    division: {
      copysets: () => ranges.copysets?.('inbox') ?? 1,
      busyLoad: () => ranges.rules?.().spreadLoad ?? 0,
      partitionsMax: (tenant) => plugins.settings.of(tenant).groupPartitionsMax,
    },
  })
  const retain = createRetain({ clock, others: awaitedNodes(others, ranges), serve })
  const { settings, events, reservedTopics } = plugins
  const table = new LocalTable(dist, node, firstRouteOf(nodeIncarnation), {
    events,
    quotas: plugins.quotas,
    repeats: inbox.repeats,
    broadcasts: { scheduler, events, sizes: options.broadcastSizes ?? currentBroadcastSizes() },
    keptRoutes: { clock, exists: (tenant, filter) => dist.hasReceiver(tenant, filter, { kind: 'node', node }) },
  })
  const barriers = new Barriers(states)
  followRestores(ranges.meta, barriers, options.awaitsRestore === true, clock)
  const context: FeatureContext = {
    node,
    clock,
    random,
    log,
    defer,
    scheduler,
    readScheduler,
    readBudget,
    delay,
    ranges,
    serve,
    dist,
    matches: options.matches ?? true,
    inbox,
    retain,
    settings,
    events,
    reservedTopics,
    barriers,
    states,
    meter: new TrafficMeter(() => civilNow(clock)),
    rangeBytes: new Map([
      ['inbox', inbox.stored.bytes],
      ['retain', retain.bytes],
    ]),
    usage: options.usage ?? DEFAULT_USAGE,
    labelsMax: options.labelsMax ?? METRICS_OPTIONS.tenantsMax.default,
    quotas: table.quotas,
    ceilings,
    bans: options.bans,
    peers,
    ledIds: (keySpace) => idsOf(ranges, keySpace),
  }
  const running = FEATURES.map((feature) => feature.open(context))
  return {
    dist,
    inbox,
    retain,
    running,
    meter: context.meter,
    labelsMax: context.labelsMax,
    table,
    delay,
    barriers,
    ceilings,
  }
}

function serveOn(ranges: RangeLayer, options: ScheduledOptions): DataPlane {
  const { clock, random, log, node, plugins, hlc, scheduler } = options
  const { dist, inbox, retain, running, meter, labelsMax, table, delay, barriers, ceilings } = openStores(
    ranges,
    options,
  )
  const { settings } = plugins
  const offered: FeatureParts = Object.assign({}, ...running.map(({ parts }) => parts))
  const traffic = new TenantTraffic(labelsMax, meter)
  plugins.events.drops.expected = () => tenantsInUse(inbox.stored, traffic, labelsMax)
  const routes = new SessionRoutes({ dist, groupQueues: dist.groupQueues, inbox, settings, clock, log })
  const redeliver: Router['redeliver'] = (...unfinished) => router.redeliver(...unfinished)
  const meters = running.flatMap(({ usage }) => usage ?? [])
  const joined = connectMqttServers(options.others, { ...options, dist, table, inbox, meters, redeliver })
  const router = new Router({
    dist,
    inbox,
    retain,
    ...rowsOf(running, new ConnectorReceiver({ quotas: table.quotas, dist, inbox, events: plugins.events, log })),
    metadata: ranges.metadata,
    barriers,
    scheduler,
    isEvicted: () => ranges.isEvicted?.() === true,
    isCaughtUp: () => ranges.isCaughtUp?.() !== false,
    packetBytesMax: options.packetBytesMax,
    pendingBytesMax: options.memory?.pendingBytesMax,
    broadcastSizes: options.broadcastSizes,
    auth: plugins.auth,
    table,
    node,
    log,
    random,
    clock,
    hlc,
    ...joined.routing,
    settings: plugins.settings,
    events: plugins.events,
    traffic,
    brokers: plugins.subBrokers ?? new Map(),
    reservedTopics: plugins.reservedTopics,
  })
  if (options.matches ?? true) ranges.readiness.require(() => (dist.ready() ? [] : [LOADING_ROUTES]))
  const nodes = new NodeRouteGc({ dist, table, scheduler, clock, log })
  const wills = new Wills({ router, routes, hlc, nodes }, plugins, clock)
  for (const feature of running) feature.start?.(router)
  inbox.start(wills)
  nodes.sweep(node)
  const stored = () => ({ inbox: inbox.stats(idsOf(ranges, 'inbox')), retain: retain.stats(idsOf(ranges, 'retain')) })
  const own = allOf([...running, router, ranges, joined])
  const portions = () => [
    own,
    ...storedPortions(inbox.stored, idsOf(ranges, 'inbox'), labelsMax),
    ...inbox.queueMetrics.portions(),
    ...retainedPortions(retain.tenants(idsOf(ranges, 'retain')), labelsMax),
    ...traffic.portions(),
  ]
  return {
    parts: {
      router,
      table,
      dist,
      inbox,
      retain,
      ...offered,
      routes,
      hlc,
      traffic,
      scheduler,
      delay,
      metadata: ranges.metadata,
      barriers,
      ceilings,
      states: barriers.states,
      ...joined.registries,
    },
    running,
    health: () => ranges.readiness.health(),
    portions,
    prepare: own.prepare,
    stored,
    storedByTenant: (scope) => storedByTenant(ranges, inbox.stored, retain, scope),
    collect: (sink) => allOf(portions()).collect(sink),
    stop: async (msMax) => {
      nodes.stop()
      const drained = running.map((feature) => feature.drain?.(msMax))
      await within(clock, msMax, Promise.all([inbox.leave(msMax), wills.settled(msMax), ...drained]))
      for (const feature of running) feature.stop?.()
      router.clientIdHolds.stop()
      joined.stop()
      await inbox.close()
      await ranges.close()
    },
  }
}

/** Joins metric sources into one. */
function allOf(sources: readonly MetricSource[]): Required<Omit<MetricSource, 'portions'>> {
  return {
    prepare: async () => {
      for (const source of sources) await source.prepare?.()
    },
    collect: (sink) => {
      for (const source of sources) source.collect(sink)
    },
  }
}

/** Collects the rows that the features add to the publish stage. */
function rowsOf(
  running: readonly RunningFeature[],
  connectors: ConnectorReceiver,
): Pick<RouterParts, 'prefixes' | 'rules' | 'receivers'> {
  return {
    prefixes: running.flatMap(({ prefixes = [] }) => prefixes),
    rules: running.find(({ rules }) => rules !== undefined)?.rules,
    receivers: [connectors, ...running.flatMap(({ receivers = [] }) => receivers)],
  }
}

function startDist(
  serve: RangeLayer['serve'],
  { clock, random, plugins, defer, scheduler, ranges, broadcastSizes, memory = AMPLE_PLAN }: ScheduledOptions,
): DistService {
  return createDist({
    serve,
    defer,
    scheduler,
    cacheBytesMax: memory.matchCacheBytes,
    broadcastSizes,
    seed: random.below(2 ** 31),
    leased: { leases: ranges.matchLeases, clock },
    changed: routeEventReporter(plugins.events),
  })
}

interface ConnectedMqttServers extends MetricSource {
  routing: Pick<RouterParts, 'others' | 'receipts' | 'cluster'>
  registries: { clients: ClientRegistryDriver | null; userConnections: UserConnections }
  stop(): void
}

/**
 * Connects this node to the other MQTT servers, to forward messages and to keep each client id unique in the cluster.
 */
function connectMqttServers(
  {
    peers,
    incarnation: run,
    watchAlive,
    watchPublishers = watchAlive,
    hasClients,
    isSibling,
    isWorker,
  }: RemoteMqttServers,
  {
    dist,
    inbox,
    meters,
    table,
    clock,
    random,
    plugins,
    node,
    ranges,
    redeliver,
  }: Pick<DataPlaneOptions, 'clock' | 'random' | 'plugins' | 'node' | 'ranges'> & {
    dist: DistService
    inbox: ReturnType<typeof createInbox>
    meters: readonly UsageMeter[]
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
    fences: ranges.fences,
    matchOf,
    clock,
    random,
    redeliver,
    events: plugins.events,
    lease: inbox.lease,
  })
  const isAwaited = (member: string): boolean => ranges.isWithdrawn?.(member) !== true
  const clients = hasClients
    ? new ClientRegistryDriver({
        peers,
        incarnation: run,
        clock,
        isOwner: (member) => !isWorker(member) && isAwaited(member),
        whenFlushed: (done) => inbox.whenSent(() => deliveries.whenFlushed(done)),
      })
    : null
  if (plugins.quotas !== undefined)
    joinQuotas({
      quotas: plugins.quotas,
      peers,
      stored: inbox.stored,
      meters,
      led: () => ranges.led('inbox'),
      incarnation: run,
    })
  let known: ReadonlySet<string> = new Set()
  const unwatch = watchAlive((nodes) => {
    const alive = new Set(nodes.filter((other) => other !== node))
    clients?.setMembers(nodes)
    peers.pacer.delay.setNodes(nodes.filter((member) => !isWorker(member)).length)
    for (const other of alive) if (!known.has(other)) deliveries.joined(other, isSibling(other))
    for (const other of known) if (!alive.has(other)) deliveries.left(other)
    known = alive
    plugins.quotas?.setOthers([...alive])
  })
  const userConnections = new UserConnections({
    peers,
    clock,
    nodes: () => [...known].filter(isAwaited),
  })
  const cluster: RouterParts['cluster'] = {
    whenArrived: (other, done) => deliveries.whenArrived(other, done),
    incarnation: run,
    watchPublishers,
    ...awaitedNodes({ peers, watchAlive }, ranges),
  }
  return {
    routing: { others: deliveries, receipts: deliveries.receipts, cluster },
    registries: { clients, userConnections },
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

function storedByTenant(ranges: RangeLayer, stored: InboxUsageByTenant, retain: Retain, scope = 'led') {
  const only = (keySpace: KeySpaceName) => (scope === 'led' ? idsOf(ranges, keySpace) : undefined)
  return { sessions: stored.view(only('inbox')), retained: retain.view(only('retain')) }
}

function tenantsInUse(stored: InboxUsageByTenant, traffic: TenantTraffic, labelsMax: number): Set<string> {
  return new Set([DEFAULT_TENANT, ...stored.named(labelsMax).keys(), ...new Map(traffic.tenants()).keys()])
}

function idsOf(ranges: RangeLayer, keySpace: KeySpaceName): ReadonlySet<string> {
  return new Set(ranges.led(keySpace).map(({ id }) => id))
}
