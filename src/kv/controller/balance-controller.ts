import { unreachable } from '../../base/assert.ts'
import { errorMessage } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import { BackgroundTask, type When } from '../../base/scheduling/background-task.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { MemberRecord, UnderlayPort } from '../../cluster/underlay/index.ts'
import type { NodeId } from '../../domain/ids.ts'
import {
  type BalancingProgress,
  balance,
  balancingProgress,
  type ClusterState,
  type Proposal,
  type RangeView,
  type Rules,
  type StoreView,
} from '../balance/index.ts'
import { keySpaceRules } from '../balance/rules.ts'
import { withLazyKeySpaces } from '../key-spaces.ts'
import type { MetaState } from '../meta/index.ts'
import { compareEpochs } from '../range/boundary.ts'
import { KEY_SPACE_NAMES, type RangeDescriptor } from '../range/coprocessor.ts'
import { type RangeStats, weightedLag } from '../store/health/metrics.ts'
import type { Store } from '../store/store.ts'
import type { Leaderless } from './catalog.ts'
import { LoadMeter } from './load-meter.ts'
import { type NodeUsage, PressureMeter } from './pressure-meter.ts'
import { QuietSchedule } from './quiet-schedule.ts'
import { reservedNodes } from './stop-reservations.ts'
import type { RangeLeaderReport, StoreStateReport } from './store-report-codec.ts'
import type { StoreReports } from './store-reports.ts'
import { UnknownStores } from './unknown-stores.ts'

export interface BalanceControllerOptions {
  store: Store
  underlay: UnderlayPort & { stateAgeMs(host: NodeId): number | null }
  storeReports: StoreReports
  clock: Clock
  log: Logger
  /** True if the node is alive but excluded from RPC because of clock skew. */
  hasClockSkew(host: NodeId): boolean
  /** True if the Raft link to the node is open. */
  isLinked(host: NodeId): boolean
  /** Returns the nodes that should lead no ranges because they are slow. */
  slowStores(): string[]
  leaderless(): Leaderless
  suppliedSplits(): ClusterState['supplied']
  rules(): Rules
  meta(): MetaState
  zoneOf(host: MemberRecord): string
  rolesOf(host: MemberRecord): readonly string[]
  /** Returns the range's size and the key that splits it in half. */
  sizeOf(range: RangeStats, splitBytes: number): { bytes: number; middle: Uint8Array | null }
  storeReport(): StoreStateReport
  usage(): NodeUsage
  /** Returns the number of batches that the store has written. */
  batches(): number
}

const ROUND_MS = 1_000
/** The longest intervals at which an idle node checks the ranges that it leads, and plans. */
const REPORT_MS_MAX = 10_000
const PLAN_MS_MAX = 30_000
/**
 * Replica balancing runs again this many ms after it completes an action or another node reports new status, instead of
 * waiting for its regular interval.
 */
const EARLY_ROUND_MS = 100
/**
 * Maximum time to wait for one balancing action, such as a range split. After a timeout, the next balancing round plans
 * from whatever state the action left.
 */
const ACTION_MS_MAX = 30_000
/** How often a node that is transferring its leaderships away checks its progress. */
const DRAIN_POLL_MS = 20

/**
 * Places, splits and merges the ranges whose leader is on this node. Once per second, it gossips the state of those
 * ranges, asks the balancing policies (balancers) which changes they propose, and executes those changes. It skips most
 * of these rounds while nothing changes, so that an idle node's cost does not depend on the number of ranges.
 */
export class BalanceController {
  readonly #options: BalanceControllerOptions
  readonly #loads = new LoadMeter()
  readonly #pressure = new PressureMeter()
  /** The start time of each range's balancing action in flight. */
  readonly #acting = new Map<string, number>()
  /** The number of actions that have ended. A failed one changes no report, but must be planned again. */
  #actionsEnded = 0
  readonly #reporting = new QuietSchedule(REPORT_MS_MAX)
  readonly #planning = new QuietSchedule(PLAN_MS_MAX)
  readonly #unknownStores = new UnknownStores()
  #draining = false
  readonly #rounds: BackgroundTask
  readonly #unwatch: () => void

  constructor(options: BalanceControllerOptions) {
    this.#options = options
    this.#rounds = new BackgroundTask(options.clock, () => this.#round())
    this.#unwatch = options.storeReports.watch(() => this.#scheduleEarlyRound())
  }

  start(): void {
    this.#rounds.run()
  }

  stop(): void {
    this.#rounds.stop()
    this.#unwatch()
  }

  /** True while this store transfers its Raft leaderships to other stores and accepts no new ones. */
  get draining(): boolean {
    return this.#draining
  }

  /** The number of ranges whose Raft leader is on this node and could hand its leadership to another voter. */
  get leadersToTransfer(): number {
    return this.#transferable().length
  }

  /**
   * Ends a drain, during which this node hands all its Raft leaderships to other nodes. It may then lead ranges again.
   */
  endDrain(): void {
    this.#draining = false
    this.#publishStore()
  }

  /** Transfers this store's leaderships to other voters. Resolves when none is left to transfer, or after `msMax`. */
  drain(msMax: number): Promise<void> {
    const { clock } = this.#options
    const untilMs = clock.monotonic() + msMax
    this.#draining = true
    this.#publishStore()
    this.#publishRanges()
    const transferring = new Set<string>()
    return new Promise((resolve) => {
      const poll = (): void => {
        const left = this.#transferable()
        if (left.length === 0 || clock.monotonic() >= untilMs) return resolve()
        for (const range of left) {
          if (transferring.has(range.descriptor.id)) continue
          transferring.add(range.descriptor.id)
          const allowRetry = () => transferring.delete(range.descriptor.id)
          this.#options.store.transfer(range.descriptor.id, this.#transferTargetOf(range)!).then(allowRetry, allowRetry)
        }
        clock.after(DRAIN_POLL_MS, poll)
      }
      poll()
    })
  }

  /**
   * Suspends the automatic balancing of a range for up to {@link ACTION_MS_MAX}, while an operator changes that range.
   */
  hold(range: string): void {
    this.#acting.set(range, this.#options.clock.monotonic())
  }

  /** Reports the progress of balancing (placing, splitting and merging ranges) across the whole cluster. */
  progress(): BalancingProgress {
    const { clock, rules } = this.#options
    return balancingProgress(this.clusterState(null), clock.now(), rules())
  }

  /**
   * Builds the view of the cluster from which the balancers plan how to move, split and merge ranges.
   * @param self the id of the local store, to plan only for the ranges that it leads. Null plans for all ranges, as a
   * dry run does.
   */
  clusterState(self: string | null): ClusterState {
    const { underlay, storeReports, clock } = this.#options
    const hosts: { record: MemberRecord; state: string; ageMs: number }[] = [
      { record: underlay.self, state: 'alive', ageMs: 0 },
      ...underlay.members().map((host) => ({
        record: host,
        state: host.state,
        ageMs: underlay.stateAgeMs(host.id) ?? 0,
      })),
    ]
    // Gossip keeps reporting a node as dead if it was removed while it was down.
    const { gone } = this.#options.meta()
    const stores = hosts
      .filter(({ record, state }) => state !== 'left' && !gone.has(record.id))
      .map((host) => this.#storeView(host))
    const reserved = reservedNodes(this.#options.meta(), clock.now())
    for (const store of stores) if (reserved.includes(store.id)) store.mayStop = true
    const slow = this.#options.slowStores()
    for (const store of stores) if (slow.includes(store.id)) store.slow = true
    const known = new Set<string>(hosts.map(({ record }) => record.id))
    const live = new Set(stores.filter(({ alive }) => alive).map(({ id }) => id))
    const { mergeCoolDownMs } = this.#options.rules()
    const ranges: RangeView[] = storeReports.ranges().map((reported) => ({
      ...reported,
      ...this.#loads.observe(reported, clock.monotonic(), mergeCoolDownMs),
      leaderStore: live.has(reported.leader) ? reported.leader : null,
      busy: reported.busy || this.#acting.has(reported.descriptor.id),
    }))
    const leaderless = this.#options.leaderless()
    ranges.push(...leaderless.ranges.map(leaderlessView))
    const descriptors = ranges.map(({ descriptor }) => descriptor)
    for (const [id, forMs] of this.#unknownStores.update(this.#referencedStores(descriptors), known, clock.monotonic()))
      stores.push(this.#unknownStoreView(id, forMs, descriptors))
    return { self, stores, ranges, gaps: leaderless.gaps, supplied: this.#options.suppliedSplits() }
  }

  #transferable(): RangeStats[] {
    return this.#led().filter((range) => this.#transferTargetOf(range) !== null)
  }

  #transferTargetOf(range: RangeStats): string | null {
    const isDraining = (store: string): boolean => this.#options.storeReports.store(store as NodeId)?.draining === true
    const slow = this.#options.slowStores()
    const preferred = transferTargetOf(range, (store) => isDraining(store) || slow.includes(store))
    return preferred ?? transferTargetOf(range, isDraining)
  }

  /**
   * Returns the statistics of the ranges that this node leads. A replica counts as unreachable if the RPC connection to
   * its node is down, which is known seconds before Raft or gossip notice. This avoids transferring leadership to a
   * dead node, which would block writes for an election timeout.
   */
  #led(): RangeStats[] {
    const { store, isLinked } = this.#options
    const led = store.ranges().filter(({ leads }) => leads)
    return led.map((range) => {
      const lag = Object.keys(range.lag).map((host) => [
        host,
        isLinked(host as NodeId) ? weightedLag(range, host) : null,
      ])
      return { ...range, lag: Object.fromEntries(lag) }
    })
  }

  #storeView({ record, state, ageMs }: { record: MemberRecord; state: string; ageMs: number }): StoreView {
    const { storeReports, underlay, zoneOf, rolesOf, meta, hasClockSkew } = this.#options
    const alive = state === 'alive' || state === 'suspect'
    const report = record.id === underlay.self.id ? this.#ownReport() : storeReports.store(record.id)
    return {
      id: record.id,
      zone: zoneOf(record),
      alive,
      deadForMs: alive ? 0 : ageMs,
      ...(state === 'suspect' && { suspect: true }),
      decommissioning: meta().members.get(record.id)?.leaving ?? false,
      draining:
        record.id === underlay.self.id ? this.#draining : hasClockSkew(record.id) || (report?.draining ?? false),
      roles: withLazyKeySpaces(rolesOf(record)),
      // Assume that a store has no free disk space until it has reported its capacity, so that no replicas are placed
      // on it.
      freeBytes: report?.freeBytes ?? 0,
      diskBytes: report?.diskBytes ?? 0,
      full: report?.full ?? false,
      ...report?.pressure,
    }
  }

  #ownReport(): StoreStateReport {
    return { ...this.#options.storeReport(), draining: this.#draining, pressure: this.#pressure.pressure }
  }

  /** Returns the stores that hold replicas or are being decommissioned. */
  #referencedStores(ranges: readonly RangeDescriptor[]): string[] {
    const { meta } = this.#options
    const named = ranges.flatMap(({ replicas }) => replicas.map(({ store }) => store))
    for (const { host, leaving } of meta().members.values()) if (leaving) named.push(host)
    return named
  }

  #unknownStoreView(id: string, deadForMs: number, ranges: readonly RangeDescriptor[]): StoreView {
    const decommissioning = this.#options.meta().members.get(id as NodeId)?.leaving ?? false
    const dead = { id, zone: '', alive: false, deadForMs, decommissioning, draining: false }
    // The node's roles are unknown. Assume that it serves clients, so that it keeps the learners that such a node needs:
    // it may only be starting later than this one, as workers always do. Assume also that it runs each key space of which
    // it holds any other replica.
    const isForClients = (keySpace: string) =>
      keySpaceRules(this.#options.rules(), keySpace).learnersOn.includes('mqtt')
    const held = ranges.filter(({ service, replicas }) =>
      replicas.some(({ store, role }) => store === id && (role === 'voter' || !isForClients(service))),
    )
    return {
      ...dead,
      roles: withLazyKeySpaces(['mqtt', ...held.map(({ service }) => service)]),
      freeBytes: 0,
      diskBytes: 0,
      full: false,
    }
  }

  #round(): When {
    const { clock, store, storeReports, batches, rules, suppliedSplits } = this.#options
    const nowMs = clock.monotonic()
    for (const [range, sinceMs] of this.#acting) if (nowMs - sinceMs > ACTION_MS_MAX) this.#acting.delete(range)
    this.#publishStore()
    const common = [this.#membership(), this.#options.slowStores().join(), this.#actionsEnded, this.#acting.size]
    // Nearly every change of a replica writes to the disk. A leader that loses its quorum steps down without a write.
    const led = KEY_SPACE_NAMES.reduce((sum, keySpace) => sum + store.led(keySpace).length, 0)
    if (this.#reporting.isDue([...common, batches(), led], nowMs)) this.#publishRanges()
    if (this.#planning.isDue([...common, storeReports.version, rules(), suppliedSplits()], nowMs)) this.#act()
    return { periodMs: ROUND_MS }
  }

  /** Returns a text that changes when a member's state, its process or the link to it changes. */
  #membership(): string {
    const { underlay, isLinked, hasClockSkew } = this.#options
    return underlay
      .members()
      .map(({ id, state, generation }) => `${id} ${state} ${generation} ${isLinked(id)} ${hasClockSkew(id)}`)
      .join()
  }

  /** A change that a round reports itself needs no further round. */
  #scheduleEarlyRound(): void {
    if (this.#rounds.state === 'scheduled') this.#rounds.hurry(EARLY_ROUND_MS)
  }

  #publishStore(): void {
    const { storeReports, usage, clock } = this.#options
    this.#pressure.sample(usage(), clock.monotonic())
    storeReports.publishStore(this.#ownReport())
  }

  #publishRanges(): void {
    const { storeReports, clock } = this.#options
    const led = this.#led()
    this.#loads.prune(new Set(led.map(({ descriptor }) => descriptor.id)), clock.monotonic())
    storeReports.publishRanges(led.map((range) => this.#reportOf(range)))
  }

  #reportOf(range: RangeStats): RangeLeaderReport {
    const { writeLoad, queryLoad } = this.#loads.measure(range, this.#options.clock.monotonic())
    const { splitBytes } = keySpaceRules(this.#options.rules(), range.descriptor.service)
    const { bytes, middle } = this.#options.sizeOf(range, splitBytes)
    const lag = Object.entries(range.lag).filter((entry): entry is [string, number] => entry[1] !== null)
    return {
      descriptor: range.descriptor,
      term: range.term,
      sizeBytes: bytes,
      middleKey: middle,
      writeLoad,
      queryLoad,
      splitHint: range.splitHint,
      busy: range.changing ?? range.joint,
      lag: Object.fromEntries(lag),
    }
  }

  #act(): void {
    const { clock, rules, underlay, log } = this.#options
    let state: ClusterState
    let plan: Proposal[]
    try {
      state = this.clusterState(underlay.self.id)
      const leadsAny = state.ranges.some(({ leaderStore }) => leaderStore === underlay.self.id)
      plan = leadsAny ? balance(state, clock.now(), rules()) : []
    } catch (error) {
      log.error({ err: error }, 'Cannot plan the placement of range replicas: skipping this balancing round')
      return
    }
    for (const proposal of plan) if (!this.#acting.has(proposal.range)) this.#execute(proposal, state.stores)
  }

  #execute(proposal: Proposal, stores: readonly StoreView[]): void {
    const { store, log, clock } = this.#options
    const { range, balancer, reason, action } = proposal
    const current = store.ranges().find(({ descriptor }) => descriptor.id === range)
    if (current === undefined || !current.leads || compareEpochs(current.descriptor, proposal) !== 0) return
    const sinceMs = clock.monotonic()
    this.#acting.set(range, sinceMs)
    log.info(
      { range, balancer, action: action.type, hosts: mentionedIn(reason, stores) },
      `Rebalancing range "${range}": ${reason}`,
    )
    const done = () => {
      if (this.#acting.get(range) === sinceMs) this.#acting.delete(range)
      this.#actionsEnded++
      this.#scheduleEarlyRound()
    }
    perform(store, withCurrentHint(proposal, current)).then(done, (error: unknown) => {
      const why = errorMessage(error)
      log.info(
        { range, balancer, hosts: mentionedIn(why, stores) },
        `Rebalancing of range "${range}" failed, retrying: ${why}`,
      )
      done()
    })
  }
}

function leaderlessView(descriptor: RangeDescriptor): RangeView {
  return {
    descriptor,
    leaderStore: null,
    sizeBytes: 0,
    writeLoad: 0,
    queryLoad: 0,
    splitHint: null,
    middleKey: null,
    lag: {},
    busy: false,
    changedForMs: 0,
    ledForMs: 0,
  }
}

/** Returns the target of a leadership transfer: the reachable voter with the least lag that is not excluded, or null. */
function transferTargetOf(
  { descriptor, lag, leads }: RangeStats,
  isExcluded: (store: string) => boolean,
): string | null {
  if (!leads) return null
  let target: string | null = null
  for (const { store, role } of descriptor.replicas) {
    const entries = lag[store]
    if (role !== 'voter' || entries === undefined || entries === null || isExcluded(store)) continue
    if (target === null || entries < lag[target]!) target = store
  }
  return target
}

/**
 * Updates a plan to split a busy range with the split key that the range now suggests. The plan's key may be outdated,
 * because a change of that key alone is not gossiped.
 */
function withCurrentHint(proposal: Proposal, { splitHint }: RangeStats): Proposal {
  if (proposal.balancer !== 'load-split' || splitHint === null) return proposal
  return { ...proposal, action: { type: 'split', key: splitHint } }
}

function perform(store: Store, { range, service, action }: Proposal): Promise<void> {
  switch (action.type) {
    case 'change':
      return store.change(
        range,
        action.changes.map(({ store: to, to: role }) => ({ store: to, role })),
      )
    case 'transfer':
      return store.transfer(range, action.to)
    case 'split':
      return store.split(service, action.key)
    case 'merge':
      return store.merge(range, action.right)
    default:
      return unreachable(action)
  }
}

/**
 * Returns the node ids that occur in a log message. Pass them in the log field `hosts`, so that the logger shows node
 * names in their place.
 */
function mentionedIn(message: string, stores: readonly StoreView[]): string[] {
  return stores.map(({ id }) => id).filter((id) => message.includes(id))
}
