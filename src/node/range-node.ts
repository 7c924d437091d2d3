import type { Random } from '../base/clock.ts'
import type { ClusterClock } from '../base/cluster-clock.ts'
import type { HealthReason } from '../base/health.ts'
import type { HostId } from '../base/ids.ts'
import type { Logger } from '../base/logging.ts'
import type { MetricSink, MetricSource } from '../base/metrics.ts'
import { identityOf } from '../cluster/member-metadata.ts'
import type { Overlay } from '../cluster/overlay/index.ts'
import { isStateful, STATEFUL_ROLES } from '../cluster/roles.ts'
import type { HostRecord, HostState, UnderlayHost, UnderlayPort } from '../cluster/underlay/index.ts'
import { INBOX_FEATURES, type LeasePorts } from '../inbox/index.ts'
import type { Rules } from '../kv/balance/index.ts'
import type { RangeClient } from '../kv/client/client.ts'
import { Keeper } from '../kv/controller/balance-controller.ts'
import { Founding, type MetaRanges } from '../kv/controller/bootstrap.ts'
import { RangeCatalog } from '../kv/controller/catalog.ts'
import { hasMajority } from '../kv/controller/quorum-check.ts'
import { Readiness } from '../kv/controller/readiness.ts'
import { type Replication, rulesOf } from '../kv/controller/rules.ts'
import { Sizes } from '../kv/controller/size-estimator.ts'
import { Tidings } from '../kv/controller/store-reports.ts'
import type { Engine } from '../kv/engine/engine.ts'
import { FAST_TAKEOVER } from '../kv/lease/index.ts'
import { META_RANGE_BYTES, type MetaChange, MetaObserver, metaCoprocessor } from '../kv/meta/index.ts'
import { cutFor } from '../kv/range/boundary.ts'
import type { Coprocessor, RangeDescriptor, RangeObserver, ServiceName } from '../kv/range/coprocessor.ts'
import { LeaseLinks } from '../kv/remote/lease-links.ts'
import { RangeCalls } from '../kv/remote/range-calls.ts'
import { SHORT_LOGS, StoreLinks } from '../kv/remote/store-links.ts'
import { MatchLeases } from '../kv/store/match-leases.ts'
import { type ServeOptions, Store } from '../kv/store/store.ts'
import { ANSWERS } from '../kv/store/transport/response-codec.ts'
import type { Peers } from '../rpc/index.ts'

/** What ranges need of this node's place among the others: a `ClusterNode` has it. */
export interface RangeCluster {
  readonly underlay: Pick<UnderlayHost, keyof UnderlayPort | 'stateAgeMs' | 'founded'>
  readonly overlay: Pick<Overlay, 'keys'>
  readonly peers: Peers
  /** Of this process: higher than those of its host before it. */
  readonly incarnation: number
}

export interface RangeNodeOptions {
  cluster: RangeCluster
  clusterName: string
  replication: Replication
  engine: Engine
  /** Its disk lost writes that were acknowledged. */
  lossy: boolean
  /** A write that waits longer for the disk holds back what needs space. */
  hangMs: number
  clock: ClusterClock
  random: Random
  log: Logger
  /** The disk failed: the process must end. */
  fatal: (error: Error) => void
  /** The cluster does not take this node: the process must end. */
  banned: (error: Error) => void
  /** Runs a callback after what runs now: a turn of the loop. Default setImmediate. */
  defer?: (callback: () => void) => void
}

/** What this program can do that older ones could not: gates open by it. */
const FEATURES: readonly string[] = [SHORT_LOGS, ...INBOX_FEATURES]
/** Services of users, whose first ranges the founder creates. */
const SERVICES = STATEFUL_ROLES

/** The store of this node among those of the others. */
export class RangeNode implements MetricSource {
  readonly store: Store
  readonly tidings: Tidings
  readonly meta = new MetaObserver()
  readonly metaRanges: MetaRanges
  readonly keeper: Keeper
  readonly readiness: Readiness
  /** One for both kinds of leases. */
  readonly leaseLinks: LeaseLinks
  readonly matchLeases: MatchLeases
  readonly #options: RangeNodeOptions
  readonly #links: StoreLinks
  readonly #calls: RangeCalls
  readonly #sizes: Sizes
  readonly #founding: Founding
  readonly #opened = new Map<ServiceName, (key: Uint8Array) => Uint8Array | null>()
  readonly #unwatch: (() => void)[] = []
  #founds: boolean
  /** As of the last rules that made sense. */
  #rules: { revision: number; rules: Rules } | null = null

  constructor(options: RangeNodeOptions) {
    const { cluster, engine, lossy, clock, random, log, fatal, banned, hangMs, clusterName } = options
    const { underlay, peers, incarnation } = cluster
    const { id } = underlay.self
    const { defer = (callback) => void setImmediate(callback) } = options
    this.#options = options
    this.#links = new StoreLinks(peers, { clock, log, isOpen: (gate) => this.meta.state.isOpen(gate) })
    this.#calls = new RangeCalls(peers, defer)
    this.leaseLinks = new LeaseLinks(peers)
    this.matchLeases = new MatchLeases({
      ...{ name: id, clock, random, log },
      send: (to, range, message) => this.leaseLinks.send(to as HostId, 'match', range, message),
    })
    this.leaseLinks.attach('match', (from, range, message) => this.matchLeases.received(from, range, message))
    const pressureLimits = { writeMsMax: hangMs }
    this.store = new Store({
      ...{ engine, random, storeId: id, log, defer, fatal, pressureLimits, lossy },
      clock,
      observeTime: (timeMs) => clock.observeEntry(timeMs),
      send: this.#links.send,
      stores: () => this.tidings.stores(),
    })
    this.#links.attach(this.store)
    this.tidings = new Tidings(cluster.overlay.keys, clock)
    this.#sizes = new Sizes(engine, clock, (service, key) => this.cutNear(service, key))
    this.#founds = mayFound(cluster)
    this.metaRanges = this.serve(metaCoprocessor, this.meta as RangeObserver<MetaChange>, {
      commandBytes: () => META_RANGE_BYTES,
      watch: ({ group }) => ({
        ledBy: () => {
          if (group.leads) clock.establish()
        },
        applied: () => {},
        closed: () => {},
      }),
    })
    const { keys } = cluster.overlay
    const catalog = new RangeCatalog({
      keys,
      services: ['cluster', ...SERVICES],
      advertised: (service) => this.tidings.landscape(service),
      local: () => this.store.ranges().map(({ descriptor }) => descriptor),
      clock,
    })
    this.readiness = new Readiness({
      underlay,
      keys,
      peers,
      store: this.store,
      tidings: this.tidings,
      catalog,
      meta: () => this.meta.state,
      clock,
      log,
    })
    this.keeper = new Keeper({
      ...{ store: this.store, underlay, tidings: this.tidings, clock, log },
      isApart: (host) => peers.clocks.apart.has(host),
      leaderless: () => catalog.leaderless(),
      isLinked: (host) => peers.linkState(host, 'raft') === 'open',
      rules: () => this.rules(),
      meta: () => this.meta.state,
      zoneOf: (host) => identityOf(host).zone ?? '',
      rolesOf,
      sizeOf: ({ descriptor }) => this.#sizes.of(descriptor),
      storeTiding: () => ({
        freeBytes: engine.stats().freeBytes,
        diskBytes: engine.stats().diskBytes ?? 0,
        full: this.store.health().some(({ part }) => part === 'disk'),
        draining: false,
      }),
    })
    this.#founding = new Founding(
      {
        ...{ underlay, meta: this.metaRanges, clusterName, incarnation, clock, log },
        ...{ services: SERVICES, features: FEATURES, state: () => this.meta.state, banned },
        founded: () => underlay.founded(),
      },
      () => this.#founds,
    )
    this.#unwatch.push(
      underlay.on((notice) => {
        if (notice.type === 'formed') this.#found()
        else if (notice.type === 'adopted') this.#founding.start()
        // Its ranges need not wait for a whole timeout.
        else if (notice.type === 'suspect' || notice.type === 'dead') this.store.suspect(notice.host.id)
      }),
    )
  }

  isOpen(gate: string): boolean {
    return this.meta.state.isOpen(gate)
  }

  /** True once the cluster has recorded this incarnation of the node. */
  get registered(): boolean {
    return this.#founding.done
  }

  /** After all services are open. */
  start(): void {
    this.keeper.start()
    this.readiness.start()
    this.#founding.start()
  }

  /** Opens the ranges of a service that are on this node, and gives a client for all of them. */
  serve<Command, Response, Query, Answer, Effect>(
    coprocessor: Coprocessor<Command, Response, Query, Answer, Effect>,
    observer: RangeObserver<Effect>,
    options: ServeOptions<Command> = {},
  ): RangeClient<Command, Response, Query, Answer> {
    const { service } = coprocessor
    this.#opened.set(service, (key) => cutFor(coprocessor, key))
    const stores = this.#founds ? [this.#options.cluster.underlay.self.id] : []
    const { initialSplits: splits = [], watch } = options
    const local = this.store.open(coprocessor, observer, { splits, stores, watch })
    const codec = {
      encode: (commands: readonly Command[]) => coprocessor.encode(commands),
      decode: (bytes: Uint8Array) => coprocessor.decode(bytes),
      values: ANSWERS,
    }
    const transport = this.#calls.join(service, local, codec, () => this.tidings.landscape(service))
    transport.reachesMajority = (range) => hasMajority(range, this.#reached())
    return this.store.client(coprocessor, transport, options)
  }

  /** A link that falls silent is found out within 3 s; gossip, which asks one node at a time, may take twice that. */
  #reached(): ReadonlySet<string> {
    const { peers } = this.#options.cluster
    const isWhole = (id: string) => ['open', 'idle'].includes(peers.linkState(id as HostId, 'raft'))
    return new Set([...this.#near('alive')].filter(isWhole))
  }

  /** This node, and those in one of these states that links open to. */
  #near(...states: HostState[]): ReadonlySet<string> {
    const { underlay, peers } = this.#options.cluster
    const near = underlay.members().filter(({ id, state }) => states.includes(state) && !peers.clocks.apart.has(id))
    return new Set([underlay.self.id, ...near.map(({ id }) => id)])
  }

  led(service: ServiceName): RangeDescriptor[] {
    return this.store.led(service)
  }

  /** Of node leases, for a service. */
  leasePorts(service: ServiceName): LeasePorts {
    const { underlay, peers } = this.#options.cluster
    return {
      landscape: () => this.tidings.landscape(service),
      send: (store, range, message) => this.leaseLinks.send(store as HostId, 'node', range, message),
      attach: (receiver) => this.leaseLinks.attach('node', receiver),
      fastTakeover: () => this.meta.state.isOpen(FAST_TAKEOVER),
      refusesConnections: (node) => peers.refusesConnections(node as HostId),
      lonely: () => underlay.cluster?.lonely === true,
    }
  }

  get replication(): Replication {
    return this.#options.replication
  }

  /** Where a cut near a key may lie; null: nowhere near. */
  cutNear(service: ServiceName, key: Uint8Array): Uint8Array | null {
    return this.#opened.get(service)?.(key) ?? null
  }

  /** Reads the range through. */
  async middleOf(range: RangeDescriptor): Promise<Uint8Array | null> {
    return (await this.#sizes.measure(range)).middle
  }

  /** What balancers strive for now. */
  rules(): Rules {
    const { revision } = this.meta.state
    if (this.#rules?.revision === revision) return this.#rules.rules
    const before = this.#rules?.rules
    let rules: Rules
    try {
      rules = this.#cuttable(rulesOf(this.#options.replication, this.meta.state))
    } catch (error) {
      this.#options.log.error({ err: error }, 'The rules of the balancers make no sense: those before them stay')
      rules = before ?? rulesOf(this.#options.replication, new MetaObserver().state)
    }
    this.#rules = { revision, rules }
    return rules
  }

  /** The faults of the local store. {@link readiness} has the whole picture. */
  health(): HealthReason[] {
    return this.store.health()
  }

  collect(sink: MetricSink): void {
    this.store.collect(sink)
    this.readiness.collect(sink)
    const { refused, malformed } = this.#links
    sink.counter('flockmq_store_packets_refused_total', 'Packets of stores that a link did not take', refused)
    sink.counter('flockmq_store_packets_malformed_total', 'Packets of stores that could not be read', malformed)
    this.matchLeases.collect(sink)
    const leases = this.leaseLinks
    sink.counter('flockmq_lease_messages_refused_total', 'Messages of leases that a link did not take', leases.refused)
    sink.counter('flockmq_lease_frames_malformed_total', 'Frames of leases that could not be read', leases.malformed)
  }

  /** Gives the leaders of this store away, as far as others can take them. */
  async drain(msMax: number): Promise<void> {
    await this.keeper.drain(msMax)
  }

  /** What was founded here is given up, for an older cluster. */
  async dissolve(): Promise<void> {
    this.#founds = false
    await this.store.reset()
    this.#options.clock.reset()
  }

  async close(): Promise<void> {
    for (const end of this.#unwatch) end()
    this.#founding.stop()
    this.keeper.stop()
    this.readiness.stop()
    this.#sizes.stop()
    this.tidings.stop()
    await this.store.close()
    this.matchLeases.stop()
  }

  abandon(): void {
    this.keeper.stop()
    this.readiness.stop()
    this.matchLeases.stop()
    this.store.abandon()
  }

  /** Where a service cannot be cut at a key that a rule names, its range begins near there. */
  #cuttable(rules: Rules): Rules {
    const services = Object.entries(rules.services).map(([service, own]) => {
      const preSplit = own.preSplit?.flatMap((key) => this.cutNear(service as ServiceName, key) ?? [])
      return [service, preSplit === undefined ? own : { ...own, preSplit }]
    })
    return { ...rules, services: Object.fromEntries(services) }
  }

  #found(): void {
    const known = this.store.ranges()
    this.#founds = true
    for (const service of this.#opened.keys()) {
      if (!known.some(({ descriptor }) => descriptor.service === service)) this.store.begin(service)
    }
    this.#founding.start()
  }
}

/** Of its store: the cluster's own records are wherever others are. */
function rolesOf(host: HostRecord): readonly string[] {
  const { roles } = identityOf(host)
  return isStateful(roles) ? [...roles, 'cluster'] : roles
}

/**
 * This host founds and has not ended that; or nobody else has ever been in its cluster. In both cases nobody else can have
 * created what it creates.
 */
function mayFound({ underlay }: RangeCluster): boolean {
  return underlay.cluster?.founding === true || underlay.cluster?.lonely === true
}
