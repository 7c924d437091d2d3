import type { Logger } from '../../base/logging.ts'
import type { MetricSink, MetricSource } from '../../base/metrics.ts'
import { BackgroundTask, type When } from '../../base/scheduling/background-task.ts'
import type { Clock } from '../../base/time/clock.ts'
import { type Health, type HealthReason, healthFrom } from '../../cluster/health.ts'
import { identityOf, liveMembers, parentOf, rpcAddressOf } from '../../cluster/member-metadata.ts'
import type { Keys } from '../../cluster/overlay/index.ts'
import { STATEFUL_ROLES } from '../../cluster/roles.ts'
import type { MemberRecord, UnderlayMember, UnderlayPort } from '../../cluster/underlay/index.ts'
import type { NodeId } from '../../domain/ids.ts'
import type { Peers } from '../../rpc/index.ts'
import type { MetaState } from '../meta/index.ts'
import type { KeySpaceName } from '../range/coprocessor.ts'
import type { Store } from '../store/store.ts'
import { Availability, type FailureTolerance, type NodeView, type RangeState } from './availability.ts'
import type { RangeCatalog } from './catalog.ts'
import type { MetadataCopy } from './metadata-copy.ts'
import { decodeReport, encodeReport, NO_FAULTS, type NodeReport } from './node-report.ts'
import type { SlowNodes } from './slow-nodes.ts'
import { reservedNodes } from './stop-reservations.ts'
import type { StoreReports } from './store-reports.ts'

export interface ReadinessOptions {
  underlay: Pick<UnderlayPort, 'self' | 'members'>
  keys: Pick<Keys, 'set' | 'delete' | 'get'>
  peers: Pick<Peers, 'linkState' | 'clocks'>
  store: Pick<Store, 'health' | 'ranges'>
  storeReports: Pick<StoreReports, 'ranges' | 'store' | 'version'>
  catalog: RangeCatalog
  slowNodes: Pick<SlowNodes, 'health' | 'refusesClients' | 'isShortOfCpu'>
  meta(): MetaState
  metadata?: Pick<MetadataCopy, 'missing'>
  nameOf?: ((id: string) => string | null) | undefined
  isInStandby?: ((id: NodeId) => boolean) | undefined
  clock: Clock
  log: Logger
}

/** The gossip key under which a node publishes its fault report. */
const REPORT = 'health'
const TICK_MS = 500
/**
 * A link between nodes counts as failed after it has been down for this long. A restart or a single broken connection
 * takes less.
 */
const LINK_DOWN_MS = 2_000
/**
 * A node with a fault fails its readiness probe only after another node has looked healthier for this many ms. The same
 * fault may have hit all nodes, as when a shared disk fills up, and gossip needs a moment to show that.
 */
const GOSSIP_DELAY_MS = 3_000
/** The kinds of node-to-node link that clients depend on. The link for bulk transfers is not among them. */
const LINK_KINDS = ['raft', 'deliveries'] as const

/**
 * Decides whether a load balancer should send clients to this node. A node with a fault reports that it is not ready
 * only if another node would serve clients better. Otherwise it stays ready and reports itself as degraded. Each node
 * gossips its faults, so that the nodes can make this comparison.
 */
export class Readiness implements MetricSource {
  readonly #options: ReadinessOptions
  readonly #checks: (() => HealthReason[])[] = []
  #refusals: () => HealthReason[] = () => []
  #isBarred: () => boolean = () => false
  /** When the link to each live node was first seen down, in monotonic ms. */
  #linkDownSinceMs = new Map<NodeId, number>()
  #worseSinceMs: number | null = null
  /**
   * True until the node has been ready for the first time. A starting node has no connected clients to protect, so a
   * fault fails its readiness probe without a grace period.
   */
  #starting = true
  #published = encodeReport(NO_FAULTS)
  /** The last result and a text of its inputs. Rating every range at each tick would keep an idle node busy. */
  #cached: { inputs: string; availability: Availability } | null = null
  #loggedState = 'ready'
  #loggedLinkFault = ''
  readonly #ticks: BackgroundTask

  constructor(options: ReadinessOptions) {
    this.#options = options
    this.#ticks = new BackgroundTask(options.clock, () => this.#tick())
  }

  /** Adds a readiness check. The node is not ready while `check` returns a reason. */
  require(check: () => HealthReason[]): void {
    this.#checks.push(check)
  }

  /**
   * Sets the check for why this node refuses all new clients although it serves the connected ones. While `check`
   * returns a reason, the node is not ready if another node accepts clients, and degraded otherwise.
   */
  avoidWhile(check: () => HealthReason[]): void {
    this.#refusals = check
  }

  /** Sets the check for whether a barrier keeps this node out of service. Meanwhile the log does not call it ready. */
  barredWhile(check: () => boolean): void {
    this.#isBarred = check
  }

  start(): void {
    this.#ticks.run()
  }

  stop(): void {
    this.#ticks.stop()
  }

  #tick(): When {
    this.#options.catalog.tick()
    this.#checkLinks()
    this.#publish()
    this.#logChange(this.health())
    return { periodMs: TICK_MS }
  }

  health(): Health {
    const { store, meta, metadata, catalog, underlay, slowNodes } = this.#options
    const blocking = this.#blocking()
    // A node that founds a cluster writes the metadata itself.
    const isJoining = metadata?.missing === true && underlay.members().length > 0
    if (isJoining || (meta().cluster === null && catalog.leaderless().gaps.includes('cluster'))) {
      const message = "Waiting for the cluster's metadata from another node"
      return healthFrom(false, [{ part: 'cluster', message }, ...blocking, ...this.#linkFaults()])
    }
    const availability = this.#availability()
    const refusals = this.#refusals()
    const impairing = [
      ...(slowNodes.refusesClients ? [] : slowNodes.health()),
      ...refusals,
      ...store.health().filter((reason) => !isStoreFailure(reason)),
      ...availability.problems(),
    ]
    const living = liveMembers(underlay).map(identityOf)
    for (const keySpace of STATEFUL_ROLES) {
      if (living.some(({ roles }) => roles.includes(keySpace))) continue
      // No live node is configured to run this key space. The node that created the cluster may be running it as a
      // stopgap, but that must not make a starting node report that it is ready.
      const reasons = this.#starting && availability.hasQuorum(keySpace) ? blocking : impairing
      reasons.push({ part: keySpace, message: `No live node has "${keySpace}" in its node.roles: start one` })
    }
    const otherNodeReason = this.#lasting(
      availability.reasonToUseOtherNode() ?? (refusals.length > 0 ? availability.reasonToUseEqualNode() : null),
    )
    if (otherNodeReason !== null) blocking.push({ part: 'node', message: otherNodeReason })
    if (blocking.length === 0) this.#starting = false
    return healthFrom(blocking.length === 0, [...blocking, ...impairing])
  }

  /** Returns the ids of the live nodes that this node cannot connect to. */
  failedLinks(): readonly string[] {
    return this.#report().failedLinks
  }

  /** Returns the live nodes to which a link has been down for at least `forMs`. */
  linksDown(forMs = LINK_DOWN_MS): NodeId[] {
    const nowMs = this.#options.clock.monotonic()
    return [...this.#linkDownSinceMs].flatMap(([id, sinceMs]) => (nowMs - sinceMs >= forMs ? id : []))
  }

  /** Whether a link to the node is down, and either has been for a while or gossip suspects the node too. */
  isUnreachable(host: string): boolean {
    if (!this.#isLinkDown(host as NodeId)) return false
    const isSuspect = this.#options.underlay.members().some(({ id, state }) => id === host && state === 'suspect')
    return isSuspect || this.linksDown().includes(host as NodeId)
  }

  /** @param down nodes to count as failed, even if gossip has not declared them dead yet */
  tolerance(down: readonly string[] = []): FailureTolerance {
    return this.#availability().without(down).tolerance()
  }

  isCutOff(): boolean {
    return this.#availability().isCutOff()
  }

  hasQuorum(keySpace: KeySpaceName): boolean {
    return this.#availability().hasQuorum(keySpace)
  }

  /**
   * Lists the ranges (at most 10) that lose their quorum if this node stops, together with all nodes that are draining or
   * have reserved a stop.
   */
  rangesNeedingSelf(): string[] {
    const { meta, clock } = this.#options
    return this.#availability().rangesNeedingSelf(reservedNodes(meta(), clock.now()))
  }

  collect(sink: MetricSink): void {
    const { nodeFailures, rangesWithoutQuorum, zones } = this.tolerance()
    const toleratedHelp = 'Nodes that may fail before a range loses its quorum, as this node sees it'
    sink.gauge('flockmq_cluster_tolerated_node_failures', toleratedHelp, nodeFailures)
    sink.gauge(
      'flockmq_cluster_ranges_without_quorum',
      'Ranges without a quorum, as this node sees it',
      rangesWithoutQuorum,
    )
    if (zones === undefined) return
    sink.gauge('flockmq_cluster_zones', 'Zones that have a node, up or down. Absent if no node has a zone', zones.count)
    sink.gauge(
      'flockmq_cluster_tolerated_zone_failures',
      'Zones that may fail before a range loses its quorum, as this node sees it. Absent if no node has a zone',
      zones.failures,
    )
  }

  /** Reports failed links to a joining node. Links that have merely not opened yet do not count. */
  #linkFaults(): HealthReason[] {
    const { underlay, keys } = this.#options
    const reportsSelf = ({ id }: MemberRecord) =>
      decodeReport(keys.get(id, REPORT)).failedLinks.includes(underlay.self.id)
    if (this.linksDown().length === 0 && !underlay.members().some(reportsSelf)) return []
    return this.#availability()
      .problems()
      .filter(({ part }) => part === 'rpc')
  }

  #blocking(): HealthReason[] {
    const { store, slowNodes } = this.#options
    return [
      ...store.health().filter(isStoreFailure),
      ...(slowNodes.refusesClients ? slowNodes.health() : []),
      ...this.#checks.flatMap((check) => check()),
    ]
  }

  /**
   * Delays reporting this node as not ready, because gossip may soon show that the other nodes have a fault too.
   * Returns `reason` once there has been one for {@link GOSSIP_DELAY_MS}, and null until then. There is no delay during
   * startup.
   */
  #lasting(reason: string | null): string | null {
    if (reason === null) {
      this.#worseSinceMs = null
      return null
    }
    const nowMs = this.#options.clock.monotonic()
    this.#worseSinceMs ??= nowMs
    return this.#starting || nowMs - this.#worseSinceMs >= GOSSIP_DELAY_MS ? reason : null
  }

  #availability(): Availability {
    const { underlay, storeReports, catalog, meta, nameOf } = this.#options
    const { members, gone } = meta()
    const others = underlay.members().filter(({ id, state }) => state !== 'left' && !gone.has(id))
    const nodes = [this.#ownView(others), ...others.map((host) => this.#peerView(host))]
    const { ranges: leaderless, gaps: allGaps } = catalog.leaderless()
    const gaps = allGaps.filter((keySpace) => !catalog.isSplitting(keySpace))
    const workers = new Set<string>([underlay.self, ...others].filter(parentOf).map(({ id }) => id))
    const registered = [...members.keys()].filter((id) => !workers.has(id))
    const unled = leaderless.map((descriptor) => ({ descriptor, leader: null, stuck: catalog.isStuck(descriptor.id) }))
    const inputs = JSON.stringify([
      storeReports.version,
      nodes.map((node) => [node, [...node.failedLinks], [...node.halted]]),
      registered.map((id) => [id, nameOf?.(id)]),
      unled.map(({ descriptor: { id, epoch }, stuck }) => [id, epoch, stuck]),
      gaps,
    ])
    if (this.#cached?.inputs === inputs) return this.#cached.availability
    const ranges: RangeState[] = [
      ...storeReports.ranges().map(({ descriptor, leader }) => ({ descriptor, leader, stuck: false })),
      ...unled,
    ]
    const availability = new Availability({
      self: underlay.self.id,
      nodes: new Map(nodes.map((node) => [node.id, node])),
      members: registered,
      nameOf,
      ranges,
      gaps,
    })
    this.#cached = { inputs, availability }
    return availability
  }

  #ownView(others: readonly MemberRecord[]): NodeView {
    const { underlay, peers, store } = this.#options
    const view = this.#viewOf(underlay.self, true, this.#report())
    view.diskFull = store.health().some(({ part }) => part === 'disk')
    // While this node is starting, assume that it cannot reach any other node until its first RPC connection has
    // opened.
    const isOpen = ({ id }: MemberRecord) => LINK_KINDS.some((kind) => peers.linkState(id, kind) === 'open')
    if (this.#starting && !others.some(isOpen)) view.failedLinks = new Set(others.map(({ id }) => id))
    return view
  }

  #peerView(host: UnderlayMember): NodeView {
    // A node that gossip suspects still counts as up while its links work, because it will probably refute the
    // suspicion.
    const up = host.state === 'alive' || (host.state === 'suspect' && !this.#isLinkDown(host.id))
    const view = this.#viewOf(host, up, decodeReport(this.#options.keys.get(host.id, REPORT)))
    // A node in standby gossips, but has not opened its store, so none of its replicas votes.
    return up && this.#options.isInStandby?.(host.id) ? { ...view, name: `${view.name} in standby`, up: false } : view
  }

  #viewOf(host: MemberRecord, up: boolean, report: NodeReport): NodeView {
    const { name, zone, roles } = identityOf(host)
    const store = this.#options.storeReports.store(host.id)
    return {
      id: host.id,
      name,
      zone,
      rpc: rpcAddressOf(host),
      up,
      // A node with a fault reports that it is not ready only if clients could connect to another node instead. A
      // worker process of another node is no such alternative, because clients cannot address a particular worker.
      servesClients:
        roles.includes('mqtt') && (parentOf(host) === undefined || host.id === this.#options.underlay.self.id),
      draining: store?.draining ?? false,
      blocked: report.blocked,
      diskFull: store?.full ?? false,
      shortOfCpu: this.#options.slowNodes.isShortOfCpu(host.id),
      failedLinks: new Set(report.failedLinks),
      halted: new Set(report.halted),
    }
  }

  #isLinkDown(host: NodeId): boolean {
    return LINK_KINDS.some((kind) => !['open', 'idle'].includes(this.#options.peers.linkState(host, kind)))
  }

  #checkLinks(): void {
    const { underlay, clock } = this.#options
    const nowMs = clock.monotonic()
    const down = underlay.members().filter(({ id, state }) => state === 'alive' && this.#isLinkDown(id))
    this.#linkDownSinceMs = new Map(down.map(({ id }) => [id, this.#linkDownSinceMs.get(id) ?? nowMs]))
  }

  #report(): NodeReport {
    const { store, peers } = this.#options
    const halted = store.health().length === 0 ? [] : store.ranges().filter((range) => range.halted !== null)
    return {
      blocked: this.#blocking().length > 0 || this.#refusals().length > 0,
      failedLinks: [...new Set([...this.linksDown(), ...peers.clocks.apart.keys()])],
      halted: halted.map(({ descriptor }) => descriptor.id),
    }
  }

  #publish(): void {
    const { keys } = this.#options
    const report = encodeReport(this.#report())
    if (report === this.#published) return
    this.#published = report
    if (report === encodeReport(NO_FAULTS)) keys.delete(REPORT)
    else keys.set(REPORT, Buffer.from(report))
  }

  #logChange({ ready, degraded, reasons }: Health): void {
    const state = degraded ? 'degraded' : ready ? 'ready' : 'not ready'
    const { log } = this.#options
    const [fault] = this.#starting && reasons[0]?.part === 'cluster' ? this.#linkFaults() : []
    if (fault !== undefined && fault.message !== this.#loggedLinkFault) log.warn({}, fault.message)
    this.#loggedLinkFault = fault?.message ?? ''
    if (this.#starting || state === this.#loggedState || (state === 'ready' && this.#isBarred())) return
    this.#loggedState = state
    if (state === 'ready') log.info({}, 'Node is ready again')
    else log.warn({ reasons: reasons.map(({ message }) => message).join('; ') }, `Node is ${state}`)
  }
}

function isStoreFailure({ part }: HealthReason): boolean {
  return part === 'store'
}
