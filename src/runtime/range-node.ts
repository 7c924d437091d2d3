import type { Logger } from '../base/logging.ts'
import type { MetricSink, MetricSource } from '../base/metrics.ts'
import type { Gate } from '../cluster/feature-gates.ts'
import { identityOf, parentOf } from '../cluster/member-metadata.ts'
import { isStateful, STATEFUL_ROLES } from '../cluster/roles.ts'
import type { MemberRecord, MemberState } from '../cluster/underlay/index.ts'
import type { Config } from '../config/index.ts'
import { exitOnDiskFailure } from '../data-dir/engine.ts'
import { damageReportOf } from '../data-dir/repair-plan.ts'
import type { NodeId } from '../domain/ids.ts'
import type { LeasePorts } from '../inbox/index.ts'
import { isEnabled, type Rules } from '../kv/balance/index.ts'
import { keySpaceRules } from '../kv/balance/rules.ts'
import type { KeySpace, RangeClient } from '../kv/client/client.ts'
import type { RecordStore } from '../kv/client/record-store.ts'
import { hasMajority } from '../kv/controller/availability.ts'
import { BalanceController } from '../kv/controller/balance-controller.ts'
import { MetaBootstrap, type MetaRanges } from '../kv/controller/bootstrap.ts'
import { RangeCatalog } from '../kv/controller/catalog.ts'
import { MetaKeySpace } from '../kv/controller/key-space.ts'
import { MetaSettings } from '../kv/controller/meta-settings.ts'
import { MetadataCopy } from '../kv/controller/metadata-copy.ts'
import type { NodeUsage } from '../kv/controller/pressure-meter.ts'
import { Readiness } from '../kv/controller/readiness.ts'
import { MetaRecordStore } from '../kv/controller/record-store.ts'
import { keepingVoters, type Replication, rulesOf } from '../kv/controller/rules.ts'
import { SizeEstimator } from '../kv/controller/size-estimator.ts'
import { SlowNodes } from '../kv/controller/slow-nodes.ts'
import { SplitPoints } from '../kv/controller/split-points.ts'
import { StoreReports } from '../kv/controller/store-reports.ts'
import { isLazyKeySpace, LAZY_KEY_SPACE_NAMES, type LazyKeySpaceName } from '../kv/key-spaces.ts'
import { MatchLeases } from '../kv/lease-driver/match-leases.ts'
import { checkCommand, type MetaChange, MetaObserver, metaCommandBytes, metaCoprocessor } from '../kv/meta/index.ts'
import { isErasureRequired } from '../kv/meta/tenant-deletions.ts'
import { cutFor } from '../kv/range/boundary.ts'
import type { Coprocessor, KeySpaceName, RangeDescriptor, RangeObserver } from '../kv/range/coprocessor.ts'
import { LeaseLinks } from '../kv/remote/lease-links.ts'
import { RangeCalls } from '../kv/remote/range-calls.ts'
import { StoreLinks } from '../kv/remote/store-links.ts'
import { TenantFences, tenantsOfRequest } from '../kv/remote/tenant-fence.ts'
import { type ServeOptions, Store } from '../kv/store/store.ts'
import { RESPONSE_CODEC } from '../kv/store/transport/response-codec.ts'
import type { ServingContext } from '../process/context.ts'
import { connectionsWithin, storeFilesWithin } from '../process/fd-limit.ts'
import { type ClusterNode, exitOnClusterRejection, explainRemoval } from './cluster-node.ts'
import { recordChecks } from './migrations/gate-checks.ts'
import type { MachinePorts } from './ports.ts'
import { ClusterSettings } from './settings/cluster-settings.ts'
import { reportOf } from './settings/report.ts'
import { StoredTenantIndex } from './settings/stored-index.ts'
import { TimelineKeeper } from './timeline-keeper.ts'

export interface RangeNodeOptions extends MachinePorts {
  config: Config
  context: ServingContext
  cluster: ClusterNode
  log: Logger
  /** Returns the load of the node's clients. `ownConnections` leaves out those of its workers. */
  clients(): Pick<NodeUsage, 'connections' | 'isOverloaded'> & { ownConnections: number }
}

/** The key spaces with user data that every cluster has. The bootstrapping node creates their first ranges. */
const CORE_KEY_SPACES = STATEFUL_ROLES
/** Deadline of calls to the metadata range. It is shorter than an API call's, so that the operator sees the cause. */
const META_DEADLINE_MS = 10_000

/** Wires this node's store to the cluster: Raft transport, store reports, balancers, leases and the metadata range. */
export class RangeNode implements MetricSource {
  readonly store: Store
  readonly storeReports: StoreReports
  readonly clusterSettings: ClusterSettings
  readonly splitPoints: SplitPoints
  readonly meta = new MetaObserver()
  readonly fences = new TenantFences(this.meta)
  readonly storedTenants = new StoredTenantIndex(this.meta)
  readonly metaRanges: MetaRanges
  readonly metaSettings: MetaSettings
  /** The users, roles, API tokens, bans and audit entries of the cluster. */
  readonly records: RecordStore
  readonly balanceController: BalanceController
  readonly catalog: RangeCatalog
  readonly readiness: Readiness
  readonly slowNodes: SlowNodes
  readonly metadata: MetadataCopy
  /** Like `metadata`, but a restarted node's copy counts only once it has the changes from before this start. */
  readonly currentMetadata: MetadataCopy
  readonly timeline: TimelineKeeper
  /**
   * Carries lease requests and responses between nodes. Range leaders grant two kinds of lease: to serve stored
   * sessions, and to route publishes with a local copy of the subscriptions.
   */
  readonly leaseLinks: LeaseLinks
  readonly matchLeases: MatchLeases
  readonly #options: RangeNodeOptions
  readonly #links: StoreLinks
  readonly #calls: RangeCalls
  readonly #sizes: SizeEstimator
  readonly #metaBootstrap: MetaBootstrap
  readonly #splitKeyFinders = new Map<KeySpaceName, (key: Uint8Array) => Uint8Array | null>()
  readonly #keySpaces = new Map<KeySpaceName, MetaKeySpace>()
  readonly #unwatch: () => void
  #mayBootstrap: boolean
  #abandonedMetadata: MetaObserver['state'] | null = null
  /** The last valid balancer rules, cached by metadata revision. A change of the nodes or their settings resets that. */
  #rules: { revision: number | null; rules: Rules; isAgreed: boolean } | null = null
  #keptRules: { base: Rules; reports: number; rules: Rules } | null = null

  constructor(options: RangeNodeOptions) {
    const { cluster, disk, clock, random, defer, log } = options
    const { underlay, peers } = cluster
    const { id } = underlay.self
    this.#options = options
    this.#links = new StoreLinks(peers, { clock, log, fences: this.fences })
    this.#calls = new RangeCalls(peers, defer, (from, keySpace, request) =>
      this.fences.refusal(from, keySpace, request),
    )
    this.leaseLinks = new LeaseLinks(peers)
    this.matchLeases = new MatchLeases({
      name: id,
      clock,
      random,
      log,
      send: (to, range, message) => this.leaseLinks.send(to as NodeId, 'match', range, message),
    })
    this.leaseLinks.attach('match', (from, range, message) => this.matchLeases.received(from, range, message))
    this.store = this.#createStore(peers.pacer.work)
    this.#links.attach(this.store)
    this.storeReports = new StoreReports(cluster.overlay.keys, clock)
    this.clusterSettings = this.#createClusterSettings()
    this.splitPoints = new SplitPoints(cluster.overlay.keys)
    this.#sizes = new SizeEstimator(disk.engine, clock, (keySpace, key) => this.splitKeyNear(keySpace, key))
    this.#mayBootstrap = mayBootstrap(cluster)
    this.metadata = new MetadataCopy(this.meta, id, clock)
    this.currentMetadata = new MetadataCopy(this.meta, id, clock, cluster.incarnation, () => this.#hasPeerSettings())
    this.metaRanges = this.#serveMeta()
    this.metaSettings = new MetaSettings({ meta: this.metaRanges, local: this.meta }, clock)
    this.timeline = this.#createTimelineKeeper()
    this.records = new MetaRecordStore({
      meta: this.metaRanges,
      local: this.meta,
      isRegistered: () => this.meta.state.members.get(id)?.incarnation === cluster.incarnation,
      clock,
    })
    for (const name of LAZY_KEY_SPACE_NAMES) this.#keySpaces.set(name, this.#createKeySpace(name, defer))
    this.catalog = this.#createCatalog()
    this.slowNodes = this.#createSlowNodes()
    peers.clocks.skipWhile((member) => this.slowNodes.isWithdrawn(member))
    this.readiness = this.#createReadiness(this.catalog)
    this.balanceController = this.#createBalanceController(this.catalog)
    this.#metaBootstrap = this.#createMetaBootstrap()
    this.#unwatch = this.#watchMembership()
  }

  isOpen(gate: Gate): boolean {
    return this.meta.state.isOpen(gate)
  }

  /** Whether a member has no clients because it is slow. Nothing that clients do elsewhere may wait for it. */
  isWithdrawn(member: string): boolean {
    return this.slowNodes.isWithdrawn(member)
  }

  copysets(keySpace: 'inbox'): number {
    const { underlay } = this.#options.cluster
    const alive = [underlay.self, ...underlay.members().filter(({ state }) => state === 'alive')]
    const stores = alive.filter((member) => rolesOf(member).includes(keySpace))
    return Math.ceil(stores.length / keySpaceRules(this.rules(), keySpace).voters)
  }

  /** Whether this node refuses clients and publishes because it is slow. */
  isEvicted(): boolean {
    return this.slowNodes.isEvicted
  }

  keySpace(name: LazyKeySpaceName): KeySpace {
    return this.#keySpaces.get(name)!
  }

  isCaughtUp(): boolean {
    return !this.currentMetadata.missing
  }

  /** Returns a bounded wait for {@link isCaughtUp}, or null. Without a quorum, only a node that has just started waits. */
  catchUp(): Promise<void> | null {
    const copy = this.currentMetadata
    return copy.missing && this.readiness.hasQuorum('cluster') ? copy.wait() : copy.arrival()
  }

  /** True while `meta` still shows the cluster that this node has dissolved. */
  get hasAbandonedMetadata(): boolean {
    return this.meta.state === this.#abandonedMetadata
  }

  /** True once the cluster has recorded this incarnation of the node. */
  get registered(): boolean {
    return this.#metaBootstrap.done
  }

  /**
   * Starts the balancers, readiness checks and cluster registration. Call this after all key spaces have been opened with
   * {@link serve}.
   */
  start(): void {
    this.#options.disk.engine.rewriteOnlyIf?.(() => isErasureRequired(this.meta.state))
    this.balanceController.start()
    this.readiness.start()
    this.slowNodes.start()
    this.#metaBootstrap.start()
  }

  /** Opens the local replicas of a key space, and returns a client for all its ranges in the cluster. */
  serve<Command, Response, Query, QueryResult, Effect>(
    coprocessor: Coprocessor<Command, Response, Query, QueryResult, Effect>,
    observer: RangeObserver<Effect>,
    options: ServeOptions<Command> = {},
  ): RangeClient<Command, Response, Query, QueryResult> {
    const { service } = coprocessor
    this.#splitKeyFinders.set(service, (key) => cutFor(coprocessor, key))
    const stores = this.#mayBootstrap && !isLazyKeySpace(service) ? [this.#options.cluster.underlay.self.id] : []
    const { initialSplits: splits = [], watch } = options
    const local = this.store.open(coprocessor, observer, { splits, stores, watch })
    const keySpace = this.#keySpaces.get(service)
    keySpace?.join()
    const codec = {
      encode: (commands: readonly Command[]) => coprocessor.encode(commands),
      decode: (bytes: Uint8Array) => coprocessor.decode(bytes),
      values: RESPONSE_CODEC,
    }
    const known = () => {
      const gossiped = this.storeReports.rangesOf(service)
      return keySpace === undefined || gossiped.length > 0 ? gossiped : keySpace.starting()
    }
    const transport = this.#calls.join(service, local, codec, known)
    // A client keeps a descriptor until a call fails, so the voters that it lists may have been replaced long ago.
    transport.reachesMajority = (range) => hasMajority(this.storeReports.newest(range), this.#reachableNodes())
    transport.leaderOf = ({ id }) => {
      const local = this.store.leaderOf(id)
      const leader = local === undefined ? this.storeReports.leaderOf(id) : local
      return leader !== null && this.#reachableNodes().has(leader) ? leader : null
    }
    transport.witness = ({ id }, leader) => this.store.witness(id, leader)
    transport.isLeaderUnlinked = ({ id }) => {
      const leader = this.storeReports.leaderOf(id)
      return leader !== null && !this.#reachableNodes().has(leader) && this.#membersIn('alive').has(leader)
    }
    return this.store.client(coprocessor, transport, options)
  }

  /**
   * Returns the nodes that have a working Raft connection, even if gossip suspects them, because a busy node misses
   * probes. A connection's failure shows within 3 s. Gossip decides only for a node that was never dialled.
   */
  #reachableNodes(): ReadonlySet<string> {
    const { peers } = this.#options.cluster
    const alive = this.#membersIn('alive')
    const isLinked = (id: string) => {
      const state = peers.linkState(id as NodeId, 'raft')
      return state === 'open' || (state === 'idle' && alive.has(id))
    }
    return new Set([...this.#membersIn('alive', 'suspect')].filter(isLinked))
  }

  /** Returns this node and the members in one of `states`, except those rejected for clock skew. */
  #membersIn(...states: MemberState[]): ReadonlySet<string> {
    const { underlay, peers } = this.#options.cluster
    const near = underlay.members().filter(({ id, state }) => states.includes(state) && !peers.clocks.apart.has(id))
    return new Set([underlay.self.id, ...near.map(({ id }) => id)])
  }

  led(keySpace: KeySpaceName): RangeDescriptor[] {
    return this.store.led(keySpace)
  }

  /** Returns the tenants for which this process has writes in flight. */
  writingTenants(): Set<string> {
    const tenants = new Set<string>()
    this.store.forEachPending((keySpace, key, command) => {
      for (const tenant of tenantsOfRequest(keySpace, key, command)) tenants.add(tenant)
    })
    return tenants
  }

  /**
   * Returns the network and membership functions that a key space needs to request and grant session leases. Such a lease
   * is a node's time-limited right to serve the sessions stored in a range.
   */
  leasePorts(keySpace: KeySpaceName): LeasePorts {
    const { underlay, peers } = this.#options.cluster
    return {
      gossipedRanges: () => this.storeReports.rangesOf(keySpace),
      send: (store, range, message) => this.leaseLinks.send(store as NodeId, 'node', range, message),
      attach: (receiver) => this.leaseLinks.attach('node', receiver),
      refusesConnections: (node) => peers.refusesConnections(node as NodeId),
      lonely: () => underlay.cluster?.lonely === true,
    }
  }

  get replication(): Replication {
    return this.clusterSettings.replication()
  }

  /** Returns a key near `key` at which the key space's data can be split into two ranges, or null if there is none. */
  splitKeyNear(keySpace: KeySpaceName, key: Uint8Array): Uint8Array | null {
    return this.#splitKeyFinders.get(keySpace)?.(key) ?? null
  }

  /** Returns the key that splits a range in half by size. Scans the whole range. */
  async middleOf(range: RangeDescriptor): Promise<Uint8Array | null> {
    return (await this.#sizes.measure(range)).middle
  }

  /** Returns the effective balancer rules. Configuration reduces no voters while a storage node is down or this one is behind. */
  rules(): Rules {
    const { rules: base, isAgreed } = this.#configuredRules()
    if (isAgreed && this.isCaughtUp()) return base
    const [kept, reports] = [this.#keptRules, this.storeReports.version]
    if (kept?.base === base && kept.reports === reports) return kept.rules
    const rules = keepingVoters(base, this.meta.state, this.storeReports.ranges())
    this.#keptRules = { base, reports, rules }
    return rules
  }

  #configuredRules(): { rules: Rules; isAgreed: boolean } {
    const { revision } = this.meta.state
    if (this.#rules?.revision === revision) return this.#rules
    const before = this.#rules?.rules
    let rules: Rules
    try {
      rules = this.#withValidSplitKeys(rulesOf(this.replication, this.meta.state))
    } catch (error) {
      this.#options.log.error(
        { err: error },
        'Invalid range balancer policies in the cluster metadata: keeping the previous ones',
      )
      rules = before ?? rulesOf(this.replication, new MetaObserver().state)
    }
    this.#rules = { revision, rules, isAgreed: this.clusterSettings.haveStorageNodesReported() }
    return this.#rules
  }

  collect(sink: MetricSink): void {
    this.store.collect(sink)
    this.readiness.collect(sink)
    this.slowNodes.collect(sink)
    this.clusterSettings.collect(sink)
    const { refused, malformed } = this.#links
    sink.counter(
      'flockmq_store_packets_refused_total',
      'Replication packets for other nodes dropped because the RPC link did not accept them',
      refused,
    )
    sink.counter(
      'flockmq_store_packets_malformed_total',
      'Malformed replication packets received from other nodes',
      malformed,
    )
    this.matchLeases.collect(sink)
    const leases = this.leaseLinks
    sink.counter(
      'flockmq_lease_messages_refused_total',
      'Lease messages dropped because the RPC link did not accept them',
      leases.refused,
    )
    sink.counter(
      'flockmq_lease_frames_malformed_total',
      'Malformed frames of lease messages received from other nodes',
      leases.malformed,
    )
  }

  /** Begins a shutdown: transfers this node's leaderships to other nodes where possible, and accepts no new ones. */
  async drain(msMax: number): Promise<void> {
    this.store.declineLeadership()
    await this.balanceController.drain(msMax)
  }

  /**
   * Deletes the ranges that this node created when it founded its own cluster, so that it can join an older cluster.
   */
  async dissolve(): Promise<void> {
    this.#mayBootstrap = false
    this.#abandonedMetadata = this.meta.state
    await this.store.reset()
    this.#options.clock.reset()
  }

  async close(): Promise<void> {
    this.#unwatch()
    this.#metaBootstrap.stop()
    this.timeline.stop()
    this.balanceController.stop()
    this.readiness.stop()
    this.slowNodes.stop()
    this.#sizes.stop()
    this.storeReports.stop()
    this.splitPoints.stop()
    this.clusterSettings.stop()
    await this.store.close()
    this.matchLeases.stop()
  }

  abandon(): void {
    this.timeline.stop()
    this.balanceController.stop()
    this.readiness.stop()
    this.slowNodes.stop()
    this.matchLeases.stop()
    this.clusterSettings.stop()
    this.store.abandon()
    this.store.closeObservers()
  }

  #createStore(defer: (callback: () => void) => void): Store {
    const { config, context, cluster, disk, resources, clients, clock, random, log } = this.#options
    const filesMax = () => storeFilesWithin(resources.filesMax, clients().ownConnections)
    return new Store({
      engine: disk.engine,
      random,
      storeId: cluster.underlay.self.id,
      log,
      defer,
      fatal: (error) => exitOnDiskFailure(error, context),
      pressureLimits: { writeMsMax: config.store.hangMs, filesMax },
      limits: { deferredBytesMax: resources.memory.deferredBytesMax },
      lossy: disk.lossy,
      repair: disk.repair,
      clock,
      observeTime: (timeMs) => clock.observeEntry(timeMs),
      elected: (range) => this.#establishClock(range),
      send: this.#links.send,
      scrubIntervalMs: config.store.scrubIntervalMs,
      isCache: (store) =>
        isCache(store === cluster.underlay.self.id ? cluster.underlay.self : cluster.underlay.member(store as NodeId)),
      snapshotBytesPerSecond: config.store.copyBytesPerSecond,
      stores: () => this.storeReports.stores(),
    })
  }

  /**
   * A node that a quorum of the meta range's voters has elected has compared its clock with theirs, so its time stands.
   * After a reboot, another range with the same voters may elect its leader first, and store deadlines in that time.
   */
  #establishClock(range: RangeDescriptor): void {
    const { clock } = this.#options
    if (range.service === 'cluster') return clock.establish()
    if (clock.rank % 2 === 0) return
    const meta = this.store.ranges().find(({ descriptor }) => descriptor.service === 'cluster')
    if (meta !== undefined && votersOf(meta.descriptor) === votersOf(range)) clock.establish()
  }

  #createTimelineKeeper(): TimelineKeeper {
    const { cluster, clock, log } = this.#options
    const { underlay, peers } = cluster
    const { id: self } = underlay.self
    // A machine has one vote, however many workers it runs. A member that gossip has not found yet still counts.
    const isMachine = (id: NodeId) => {
      const member = underlay.member(id)
      return id !== self && (member === null || parentOf(member) === undefined)
    }
    const members = () => new Set([...this.meta.state.members.keys(), ...this.#membersIn('alive')] as NodeId[])
    return new TimelineKeeper({
      self,
      clock,
      meta: this.metaRanges,
      local: this.meta,
      leadsMeta: () => this.store.led('cluster').length > 0,
      wallOffsets: () => [...members()].filter(isMachine).map((id) => peers.clocks.wallOffsetOf(id)),
      log,
    })
  }

  /** Opens the range that stores the cluster's metadata. */
  #serveMeta(): MetaRanges {
    return this.serve(metaCoprocessor, this.meta as RangeObserver<MetaChange>, {
      checkCommand,
      commandBytes: metaCommandBytes,
      clientLimits: { deadlineMs: META_DEADLINE_MS },
    })
  }

  #createKeySpace(name: LazyKeySpaceName, defer: (callback: () => void) => void): MetaKeySpace {
    const { cluster, clock, log } = this.#options
    return new MetaKeySpace(name, {
      self: cluster.underlay.self.id,
      incarnation: cluster.incarnation,
      meta: this.metaRanges,
      local: this.meta,
      store: this.store,
      isLonely: () => cluster.underlay.cluster?.lonely === true,
      clusterState: () => this.balanceController.clusterState(null),
      rules: () => this.rules(),
      clock,
      log,
      defer,
    })
  }

  #createClusterSettings(): ClusterSettings {
    const { cluster, clock, log } = this.#options
    const { underlay, overlay } = cluster
    const settings = new ClusterSettings({ underlay, keys: overlay.keys, meta: this.meta, clock, log })
    settings.watch(() => {
      if (this.#rules !== null) this.#rules.revision = null
    })
    const { config, context } = this.#options
    settings.publish(reportOf({ config, hidden: context.configSource?.initial.hidden ?? new Set() }))
    return settings
  }

  /** A node gossips its settings, if its release has any to report, before its first store report. */
  #hasPeerSettings(): boolean {
    const nodes = this.#options.cluster.underlay.members().filter((member) => parentOf(member) === undefined)
    return nodes.every(({ id, state }) => state !== 'alive' || this.storeReports.store(id) !== null)
  }

  #createCatalog(): RangeCatalog {
    const { cluster, clock } = this.#options
    const { keys } = cluster.overlay
    return new RangeCatalog({
      keys,
      keySpaces: () => [
        'cluster',
        ...CORE_KEY_SPACES,
        ...LAZY_KEY_SPACE_NAMES.filter((name) => this.keySpace(name).exists),
      ],
      starting: () => [...this.#keySpaces.values()].flatMap((keySpace) => keySpace.starting()),
      advertised: (keySpace) => this.storeReports.rangesOf(keySpace),
      local: () => this.store.ranges().map(({ descriptor }) => descriptor),
      clock,
    })
  }

  #usage(): NodeUsage {
    const { resources, clients } = this.#options
    const { connections, isOverloaded } = clients()
    return { busyMs: resources.busyMs(), cpuMs: resources.cpuMs(), connections, isOverloaded }
  }

  #createSlowNodes(): SlowNodes {
    const { config, cluster, resources, clock, log } = this.#options
    const { demoteWhenSlow, workers } = config.node
    const connections = connectionsWithin(resources.filesMax, config.mqtt.limits.connectionsMax, workers)
    return new SlowNodes({
      underlay: cluster.underlay,
      keys: cluster.overlay.keys,
      clocks: cluster.peers.clocks,
      usage: () => this.#usage(),
      capacity: () => ({ cores: resources.cores(), connections }),
      takeSyncMs: () => this.store.takeShortestSyncMs(),
      linksDown: (forMs) => this.readiness.linksDown(forMs),
      isServing: () => !this.balanceController.draining && this.readiness.health().ready,
      isEnabled: () => isEnabled(this.rules(), 'slow-nodes'),
      isDemotable: demoteWhenSlow,
      withdrawalChanged: (isWithdrawn) => this.matchLeases.setRenewing(!isWithdrawn),
      clock,
      log,
    })
  }

  #createReadiness(catalog: RangeCatalog): Readiness {
    const { cluster, clock, log } = this.#options
    const { underlay, peers } = cluster
    const { keys } = cluster.overlay
    return new Readiness({
      underlay,
      keys,
      peers,
      store: this.store,
      storeReports: this.storeReports,
      catalog,
      slowNodes: this.slowNodes,
      meta: () => this.meta.state,
      metadata: this.metadata,
      nameOf: cluster.nameOf,
      isInStandby: (id) => damageReportOf(keys, id)?.isStandby === true,
      clock,
      log,
    })
  }

  #createBalanceController(catalog: RangeCatalog): BalanceController {
    const { cluster, disk, clock, log } = this.#options
    const { engine } = disk
    const { underlay, peers } = cluster
    return new BalanceController({
      store: this.store,
      underlay,
      storeReports: this.storeReports,
      clock,
      log,
      hasClockSkew: (host) => peers.clocks.apart.has(host),
      slowStores: () => this.slowNodes.list().map(({ id }) => id),
      leaderless: () => catalog.leaderless(),
      suppliedSplits: () => this.splitPoints.union(),
      isLinked: (host) => peers.linkState(host, 'raft') === 'open',
      rules: () => this.rules(),
      meta: () => this.meta.state,
      zoneOf: (host) => identityOf(host).zone ?? '',
      rolesOf,
      usage: () => this.#usage(),
      sizeOf: ({ descriptor, index }, splitBytes) => this.#sizes.upperBoundOf(descriptor, index, splitBytes),
      batches: () => engine.stats().batches,
      storeReport: () => ({
        freeBytes: engine.stats().freeBytes,
        diskBytes: engine.stats().diskBytes ?? 0,
        full: this.store.health().some(({ part }) => part === 'disk'),
        draining: false,
      }),
    })
  }

  #createMetaBootstrap(): MetaBootstrap {
    const { config, context, cluster, gates, clock, log } = this.#options
    const clusterName = config.cluster.name
    const banned = (error: Error) => exitOnClusterRejection(explainRemoval(error, cluster, context.dataPath), context)
    const { underlay, incarnation } = cluster
    return new MetaBootstrap(
      {
        underlay,
        meta: this.metaRanges,
        clusterName,
        incarnation,
        clock,
        log,
        services: CORE_KEY_SPACES,
        features: gates,
        state: () => this.meta.state,
        banned,
        beforeRegister: () => recordChecks(this.metaSettings),
        founded: () => underlay.founded(),
      },
      () => this.#mayBootstrap,
    )
  }

  /** Passes gossip membership events to the cluster bootstrap and the store. Returns a function that unsubscribes. */
  #watchMembership(): () => void {
    return this.#options.cluster.underlay.on((notice) => {
      if (notice.type === 'formed') this.#bootstrap()
      else if (notice.type === 'adopted') this.#metaBootstrap.start()
      // Notify the store of a suspected or dead node, so that ranges led by that node elect a new leader without
      // waiting for a full election timeout.
      else if (notice.type === 'suspect' || notice.type === 'dead') this.store.suspect(notice.host.id)
    })
  }

  /**
   * Returns the balancer rules with each operator-configured range boundary (`preSplit`) moved to a nearby key at which
   * the key space's data can be split.
   */
  #withValidSplitKeys(rules: Rules): Rules {
    const keySpaces = Object.entries(rules.services).map(([keySpace, own]) => {
      const preSplit = own.preSplit?.flatMap((key) => this.splitKeyNear(keySpace as KeySpaceName, key) ?? [])
      return [keySpace, preSplit === undefined ? own : { ...own, preSplit }]
    })
    return { ...rules, services: Object.fromEntries(keySpaces) }
  }

  #bootstrap(): void {
    const known = this.store.ranges()
    this.#mayBootstrap = true
    for (const keySpace of this.#splitKeyFinders.keys()) {
      if (isLazyKeySpace(keySpace)) continue
      if (!known.some(({ descriptor }) => descriptor.service === keySpace)) this.store.begin(keySpace)
    }
    this.#metaBootstrap.start()
  }
}

/**
 * Returns the roles that decide which key spaces' ranges a node may host. A node with any role that stores data also gets
 * the role `cluster`, so that it can host the cluster metadata.
 */
function rolesOf(host: MemberRecord): readonly string[] {
  const { roles } = identityOf(host)
  return isStateful(roles) ? [...roles, 'cluster'] : roles
}

/**
 * Whether this node may create the cluster's first ranges. It must be certain that no other node has already created
 * them. That holds only while this node is founding the cluster, or if it has always been the only member.
 */
function mayBootstrap({ underlay }: ClusterNode): boolean {
  return underlay.cluster?.founding === true || underlay.cluster?.lonely === true
}

/** Whether a member is known never to hold voters, like a worker. Its replicas are only read caches. */
function isCache(member: MemberRecord | null): boolean {
  return member !== null && (parentOf(member) !== undefined || !isStateful(identityOf(member).roles))
}

function votersOf({ replicas }: RangeDescriptor): string {
  return replicas
    .flatMap(({ store, role }) => (role === 'voter' ? [store] : []))
    .sort()
    .join()
}
