import type { Logger } from '../../base/logging.ts'
import type { MetricSink, MetricSource } from '../../base/metrics.ts'
import { BackgroundTask, type When } from '../../base/scheduling/background-task.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { HealthReason } from '../../cluster/health.ts'
import { identityOf, liveMembers, parentOf } from '../../cluster/member-metadata.ts'
import type { KeyEvent, Keys } from '../../cluster/overlay/index.ts'
import type { MemberRecord, UnderlayPort } from '../../cluster/underlay/index.ts'
import type { NodeId } from '../../domain/ids.ts'
import type * as proto from '../../rpc/generated/node.ts'
import type { PeerClocks } from '../../rpc/index.ts'
import {
  BUSY_MIN,
  type Cause,
  compare,
  Demotion,
  decodeSpeedReport,
  encodeSpeedReport,
  type Finding,
  needsProbes,
  poorlyLinked,
  type Speed,
  SpeedMeter,
  type SpeedReport,
  type Stage,
  StarvedPeers,
} from '../slow/index.ts'
import type { NodeUsage } from './pressure-meter.ts'

/** A node that is demoted, or that leads no ranges because of a failed link. */
export interface SlowNode extends proto.SlowNode {
  cause: Cause | 'link'
  stage: Exclude<Stage, 'healthy'>
}

/** Moves this node's clients to other nodes. */
export interface ClientEviction {
  begin(): void
  end(): void
  readonly hasClients: boolean
}

/** The limits of a node's process. */
export interface NodeCapacity {
  /** The CPU quota in cores, or Infinity. */
  cores: number
  connections: number
}

export interface SlowNodesOptions {
  underlay: Pick<UnderlayPort, 'self' | 'members' | 'member'>
  keys: Pick<Keys, 'set' | 'delete' | 'watch'>
  clocks: Pick<PeerClocks, 'propagate' | 'watchRoundTrips'>
  usage(): NodeUsage
  /** Called only while this node is busy or some node has a symptom, because it reads files. */
  capacity(): NodeCapacity
  /** Returns the shortest sync since the last call, or null if there was none. */
  takeSyncMs(): number | null
  /** Returns the live members to which a link has been down for at least `forMs`. */
  linksDown(forMs: number): string[]
  /** Whether this node is ready and not draining. */
  isServing(): boolean
  /** Whether the balancer `slow-nodes` is on. */
  isEnabled(): boolean
  /** False if this node may not be demoted. It still reports its measurements to the others. */
  isDemotable: boolean
  /** Called when this process must stop or resume renewing its match leases. */
  withdrawalChanged(isWithdrawn: boolean): void
  clock: Clock
  log: Logger
}

/** The gossip key of a node's {@link SpeedReport}. */
const REPORT = 'speed'
const STEP_MS = 1_000
/** The interval of the round trips while some node has a symptom. One per second would show packet loss too rarely. */
const PROBE_MS = 250
/** A starting node is not judged, because loading its code and data takes all the CPU time that it can get. */
const START_MS = 10_000
/** A link counts as failed after this long. Its leaders must have moved before the node leases across it expire. */
const LINK_FAILED_MS = 900
/** Limits the lists in a report, which must fit in the 16 KiB of a gossiped value. */
const PEERS_MAX = 128

const CONSEQUENCES: Record<SlowNode['stage'], string> = {
  demoted: 'Other nodes lead its ranges',
  evicting: 'Its clients are being moved to other nodes',
  withdrawn: 'It serves no clients until it has recovered',
  returning: 'It is about to serve clients again',
}

/**
 * Drives the state machines of `kv/slow`: measures this node, gossips the result, and carries out its stage. It also
 * tells the rest of the node which members are slow. A worker measures nothing, and shares the stage of its node.
 */
export class SlowNodes implements MetricSource {
  readonly #options: SlowNodesOptions
  readonly #meter = new SpeedMeter()
  readonly #demotion = new Demotion()
  readonly #starved = new StarvedPeers()
  /** The gossiped reports, including this node's. */
  readonly #reports = new Map<string, SpeedReport>()
  readonly #unwatchers: (() => void)[]
  readonly #startedMs: number
  #eviction: ClientEviction | null = null
  #published: string | null = null
  #isWithdrawn = false
  #demotions = 0
  #steppedMs = Number.NEGATIVE_INFINITY
  readonly #ticks: BackgroundTask

  constructor(options: SlowNodesOptions) {
    this.#options = options
    this.#ticks = new BackgroundTask(options.clock, (dueMs) => this.#tick(dueMs))
    this.#startedMs = options.clock.monotonic()
    this.#unwatchers = [options.keys.watch(REPORT, (event) => this.#onReport(event))]
  }

  start(): void {
    const { underlay, clocks, clock } = this.#options
    if (parentOf(underlay.self) !== undefined) return
    const unwatch = clocks.watchRoundTrips((peer, ms, idleMs) => {
      if (this.#nodeOf(peer) === peer) this.#meter.addRoundTrip(peer, ms, idleMs, clock.monotonic())
    })
    this.#unwatchers.push(unwatch)
    this.#ticks.run()
  }

  stop(): void {
    this.#ticks.stop()
    for (const unwatch of this.#unwatchers) unwatch()
  }

  /** Sets how this node's clients are evicted. A node without one is at most demoted, unless it has no `mqtt` role. */
  evictWith(eviction: ClientEviction): void {
    this.#eviction = eviction
  }

  /** Whether this node refuses clients because it is slow. */
  get refusesClients(): boolean {
    return refusesClients(this.#demotion.stage)
  }

  /** Like {@link refusesClients}, but also true in a worker of such a node. */
  get isEvicted(): boolean {
    if (this.#reports.size === 0) return this.refusesClients
    const stage = this.#reports.get(this.#nodeOf(this.#options.underlay.self.id))?.stage
    return this.refusesClients || refusesClients(stage ?? 'healthy')
  }

  /** Whether a member, or the node whose worker it is, has no clients and must not be waited for. */
  isWithdrawn(member: string): boolean {
    return this.#reports.size > 0 && this.#reports.get(this.#nodeOf(member))?.stage === 'withdrawn'
  }

  isShortOfCpu(member: string): boolean {
    const node = this.#nodeOf(member)
    return this.#reports.get(node)?.symptom === 'cpu' || this.#starved.has(node)
  }

  /** Lists the nodes that should lead no ranges, sorted by name. */
  list(): SlowNode[] {
    const starved = this.#starved.findings
    if (this.#reports.size + starved.size === 0) return []
    const nameOf = (id: string): string => this.#identityOf(id)?.name ?? id
    const found = new Map<string, Finding & Pick<SlowNode, 'stage'>>()
    for (const [id, finding] of starved) found.set(id, { stage: 'demoted', ...finding })
    for (const [id, { stage, finding }] of this.#reports) {
      if (stage !== 'healthy' && finding !== null) found.set(id, { stage, ...finding })
    }
    const slow = Array.from(found, ([id, { stage, cause, detail }]): SlowNode => {
      const message = `${nameOf(id)} is slow (${cause}): ${detail}. ${CONSEQUENCES[stage]}`
      return { id, name: nameOf(id), cause, stage, message }
    })
    for (const [id, missed] of this.#poorlyLinked(found)) {
      const message = `${nameOf(id)} has no link with ${missed.map(nameOf).sort().join(', ')}. ${CONSEQUENCES.demoted}`
      slow.push({ id, name: nameOf(id), cause: 'link', stage: 'demoted', message })
    }
    return slow.sort((a, b) => (a.name < b.name ? -1 : 1))
  }

  /** Returns why this node is slow, if it is. A failed link is not included, because readiness reports that itself. */
  health(): HealthReason[] {
    if (this.#demotion.stage === 'healthy') return []
    const own = this.list().filter(({ id }) => id === this.#options.underlay.self.id)
    return own.map(({ message }) => ({ part: 'slow', message }))
  }

  collect(sink: MetricSink): void {
    const demotionsHelp = 'Times that this node has given up its leaderships because it was much slower than its peers'
    sink.counter('flockmq_node_demotions_total', demotionsHelp, this.#demotions)
    const help =
      'Present for each slow node, as this node sees it: 1 if it leads no ranges, 2 if it also refuses clients'
    for (const { name, cause, stage } of this.list()) {
      sink.gauge('flockmq_cluster_slow_node', help, refusesClients(stage) ? 2 : 1, { node: name, cause })
    }
  }

  #onReport(event: KeyEvent): void {
    const report = event.type === 'set' ? decodeSpeedReport(Buffer.from(event.value).toString()) : null
    if (report === null) this.#reports.delete(event.host)
    else this.#reports.set(event.host, report)
    const { underlay, clock } = this.#options
    const isPeer = event.host !== underlay.self.id && parentOf(underlay.self) === undefined
    if (report !== null && isPeer) this.#starved.reported(event.host, report, clock.monotonic())
    const isWithdrawn = this.isWithdrawn(underlay.self.id)
    if (isWithdrawn !== this.#isWithdrawn) this.#options.withdrawalChanged((this.#isWithdrawn = isWithdrawn))
  }

  #tick(dueMs: number): When {
    const { clock, clocks } = this.#options
    const nowMs = clock.monotonic()
    this.#meter.addPause(nowMs - dueMs, nowMs)
    if (Math.floor(nowMs / STEP_MS) > Math.floor(this.#steppedMs / STEP_MS)) this.#step(nowMs)
    else if (needsProbes([...this.#reports.values()])) void clocks.propagate()
    return { periodMs: [...this.#reports.values()].some(({ symptom }) => symptom !== null) ? PROBE_MS : STEP_MS }
  }

  #step(nowMs: number): void {
    const { underlay, usage, capacity, takeSyncMs, isEnabled, isDemotable } = this.#options
    const self = underlay.self.id
    const used = usage()
    this.#steppedMs = nowMs
    this.#meter.addUsage({ busyMs: used.busyMs, cpuMs: used.cpuMs, syncMs: takeSyncMs() }, nowMs)
    const others = this.#liveNodes().filter((id) => id !== self)
    if (!isEnabled()) this.#starved.clear()
    // Two nodes cannot tell which of them is the slow one.
    const compares = others.length >= 2 && isEnabled()
    if (!compares && this.#demotion.stage === 'healthy' && this.#starved.isEmpty) return this.#publish(null)

    const peers = new Map(others.map((id) => [id, this.#reports.get(id) ?? null]))
    const isRequested =
      !this.#starved.isEmpty || [...peers.values()].some((report) => report !== null && needsComparison(report))
    const needsLimits = isRequested || this.#published !== null || this.#meter.busy >= BUSY_MIN
    const limits = needsLimits ? capacity() : null
    const speed = this.#meter.read(limits?.cores ?? Number.POSITIVE_INFINITY)
    this.#starved.step(speed, peers, nowMs)
    const connections = this.#servesClients(self) ? used.connections : null
    const comparison = compare({ self, speed, demotedFor: this.#demotion.finding?.cause ?? null, connections, peers })
    const isJudged = compares && nowMs - this.#startedMs >= START_MS
    const before = this.#demotion.stage
    this.#demotion.step(
      {
        isEnabled: isJudged && isDemotable,
        hasClients: this.#eviction?.hasClients ?? false,
        ...comparison,
        restCanCarry: comparison.restCanCarry && (connections === null || this.#eviction !== null),
      },
      nowMs,
    )
    const symptom = isDemotable ? speed.symptom : null
    const own = { stage: this.#demotion.stage, symptom, failedLinks: isJudged ? this.#failedLinks(peers) : [] }
    const publishes = isRequested || needsComparison(own) || own.failedLinks.length > 0
    this.#publish(publishes ? this.#reportOf(speed, own, used, limits ?? capacity()) : null)
    if (own.stage !== before) this.#enter(own.stage, before)
  }

  /** The links of a slow node fail because of that node, so they count against no other. */
  #poorlyLinked(slow: ReadonlyMap<string, unknown>): ReadonlyMap<string, string[]> {
    if (![...this.#reports.values()].some(({ failedLinks }) => failedLinks.length > 0)) return new Map()
    const nodes = this.#liveNodes().filter((id) => !slow.has(id) && !this.isShortOfCpu(id))
    const failedLinks = new Map(nodes.map((id) => [id, this.#reports.get(id)?.failedLinks ?? []]))
    return poorlyLinked(failedLinks, (id) => this.#servesClients(id))
  }

  /** Returns the live nodes, including this one, without their workers. */
  #liveNodes(): string[] {
    return liveMembers(this.#options.underlay).flatMap((member) => (parentOf(member) === undefined ? member.id : []))
  }

  /** Once a link has failed, returns all that are down, so that links which break together are reported together. */
  #failedLinks(peers: ReadonlyMap<string, unknown>): string[] {
    const down = (forMs: number): string[] => this.#options.linksDown(forMs).filter((id) => peers.has(id))
    return down(LINK_FAILED_MS).length > 0 ? down(0).slice(0, PEERS_MAX) : []
  }

  #reportOf(
    { roundTripMs, syncMs, cores, busy }: Speed,
    { stage, symptom, failedLinks }: Pick<SpeedReport, 'stage' | 'symptom' | 'failedLinks'>,
    { connections, isOverloaded }: NodeUsage,
    limits: NodeCapacity,
  ): SpeedReport {
    const { underlay, isServing } = this.#options
    const spare = isOverloaded ? 0 : Math.max(0, limits.connections - connections)
    return {
      stage,
      finding: this.#demotion.finding,
      symptom,
      roundTripMs: Object.fromEntries(Object.entries(roundTripMs).slice(0, PEERS_MAX)),
      syncMs,
      cores,
      busy,
      spareConnections: this.#servesClients(underlay.self.id) && isServing() ? spare : null,
      failedLinks,
    }
  }

  #publish(report: SpeedReport | null): void {
    const { keys } = this.#options
    const text = report === null ? null : encodeSpeedReport(report)
    if (text === this.#published) return
    this.#published = text
    if (text === null) keys.delete(REPORT)
    else keys.set(REPORT, Buffer.from(text))
  }

  #enter(stage: Stage, before: Stage): void {
    const { log } = this.#options
    const fields = { ...this.#demotion.finding }
    if (stage === 'demoted') {
      this.#demotions++
      log.warn(fields, 'Slow node: transferring its leaderships')
    } else if (stage === 'evicting') {
      log.warn(fields, 'Slow node: moving its clients to other nodes')
      this.#eviction?.begin()
    } else if (stage === 'healthy') {
      log.info({}, 'Slow node is back in service')
      if (refusesClients(before)) this.#eviction?.end()
    }
  }

  #recordOf(id: string): MemberRecord | null {
    const { underlay } = this.#options
    return id === underlay.self.id ? underlay.self : underlay.member(id as NodeId)
  }

  #identityOf(id: string): ReturnType<typeof identityOf> | null {
    const record = this.#recordOf(id)
    return record === null ? null : identityOf(record)
  }

  /** Returns the id of the node that a worker belongs to, or the member's own id if it is no worker. */
  #nodeOf(member: string): string {
    const record = this.#recordOf(member)
    return (record === null ? undefined : parentOf(record)) ?? member
  }

  #servesClients(id: string): boolean {
    return this.#identityOf(id)?.roles.includes('mqtt') === true
  }
}

function refusesClients(stage: Stage): boolean {
  return stage !== 'healthy' && stage !== 'demoted'
}

/** Whether a node's report makes the other nodes publish theirs. */
function needsComparison({ stage, symptom }: Pick<SpeedReport, 'stage' | 'symptom'>): boolean {
  return stage !== 'healthy' || symptom !== null
}
