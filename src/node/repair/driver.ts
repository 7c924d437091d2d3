import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import { ordinaryPaths } from '../../base/text/pinned-paths.ts'
import type { Clock } from '../../base/time/clock.ts'
import {
  type Confirmation,
  confirm,
  DAMAGE_KEY,
  type DamageReport,
  damageReportOf,
  hasTurn,
  type RepairView,
  rangeObstacle,
  soundVoters,
  votersOf,
} from '../../data-dir/repair-plan.ts'
import { deleteReplaced, replacedStores } from '../../data-dir/set-aside.ts'
import { overlaps } from '../../kv/engine/bytes.ts'
import type { Engine } from '../../kv/engine/engine.ts'
import { compareEpochs } from '../../kv/range/boundary.ts'
import type { NodeContext } from '../../process/context.ts'
import type { ClusterNode } from '../../runtime/cluster-node.ts'
import type { RangeNode } from '../../runtime/range-node.ts'
import type { Repair } from './repair.ts'
import { RollbackVote } from './rollback.ts'

/** How a running node has its supervisor restart or end it. */
export interface Restarts {
  /** Restarts the node with a new store. */
  replaceStore(confirmation: Confirmation): void
  /** Reports that other nodes know a later start of this node, with this incarnation, than its data directory does. */
  rolledBack(incarnation: number): void
  /** Restarts a node in standby with its old copy, which the given processes of other nodes will do too. */
  resumeStore(resumedWith: readonly string[]): void
  /** Ends the node without another write, because the files at this path are no longer those that it has opened. */
  exchanged(path: string): void
}

export interface RepairParts {
  repair: Repair
  restarts: Restarts
  context: NodeContext
  cluster: ClusterNode
  ranges: RangeNode
  engine: Engine
  clock: Clock
}

/** Keeps a report below the 16 KiB maximum of a gossiped value. */
const RANGES_MAX = 512
const TICK_MS = 250
/** A condition must hold for this many ticks, so that gossip can show what happened elsewhere at the same time. */
const SETTLE_TICKS = 4
/** A retirement that takes longer gives its turn to other nodes. */
const RETIRING_TICKS_MAX = 80

/** Takes a running node through a repair: removes its voters, has its store replaced, and verifies the new one. */
export class RepairDriver {
  readonly rollbackVote: RollbackVote
  readonly #parts: RepairParts
  /** The replicas that were compared with the other nodes', as `RANGE/REPLICA`. */
  readonly #verified = new Set<string>()
  /** Unlike the node record, this remembers an heir after its promotion. */
  readonly #heirs: Record<string, string> = {}
  #step: DamageReport['step'] = 'blocked'
  #stepTicks = 0
  #rebuiltTicks = 0
  #resumableTicks = 0
  #published = ''
  #isBusy = false
  readonly #ticks: BackgroundTask

  constructor(parts: RepairParts) {
    this.#parts = parts
    this.rollbackVote = new RollbackVote(parts)
    this.#ticks = new BackgroundTask(parts.clock, () => void this.#tick())
  }

  /** Starts the ticks if there is anything to repair. */
  wake(): void {
    const { repair } = this.#parts
    if (this.#ticks.isStopped || !(repair.isStandby || ['damaged', 'rebuilding'].includes(repair.record.phase))) return
    // The other nodes count this one towards their quorums until they have the report.
    if (repair.isStandby) this.#publish()
    this.#ticks.wake(TICK_MS)
  }

  stop(): void {
    this.#ticks.stop()
  }

  #tick(): void {
    const { repair } = this.#parts
    if (repair.isStandby) this.#awaitPeers(this.#view())
    else if (repair.record.phase === 'damaged') this.#retire(this.#view())
    else if (repair.record.phase === 'rebuilding' && !this.#isBusy) void this.#checkRebuilt(this.#view())
    this.wake()
  }

  /** A node without a store has no voters to remove, and needs no turn. */
  #awaitPeers(view: RepairView): void {
    const { repair, restarts } = this.#parts
    this.rollbackVote.publish()
    const resumedWith = repair.standby?.kind === 'rollback' ? this.rollbackVote.decide() : null
    const verdict = confirm(view)
    repair.obstacle = typeof verdict === 'string' ? verdict : null
    this.#resumableTicks = resumedWith === null ? 0 : this.#resumableTicks + 1
    this.#stepTicks = typeof verdict === 'string' ? 0 : this.#stepTicks + 1
    if (resumedWith !== null && this.#resumableTicks >= SETTLE_TICKS) restarts.resumeStore(resumedWith)
    else if (typeof verdict !== 'string' && this.#stepTicks >= SETTLE_TICKS) restarts.replaceStore(verdict)
  }

  #retire(view: RepairView): void {
    const { repair, ranges, restarts } = this.#parts
    const verdict = repair.hasLastCopy ? 'it holds a last copy' : confirm(view)
    const obstacle = typeof verdict === 'string' ? verdict : null
    repair.obstacle = obstacle ?? (hasTurn(view) ? null : 'another node is repaired first')
    this.#advance(obstacle === null, hasTurn(view))
    this.#publish()
    if (!repair.keepsData && this.#hasRemovedElsewhere(view)) ranges.store.eraseRemoved()
    if (this.#step !== 'retiring') return
    // A working learner of a range with one voter goes too, because a balancer could make it that voter.
    const working = new Set(ranges.store.ranges().flatMap(({ descriptor, halted }) => (halted ? [] : [descriptor.id])))
    const voting = view.ranges.filter((range) => {
      const voters = votersOf(range)
      return voters.includes(view.self) || (voters.length === 1 && working.has(range.id))
    })
    if (voting.length === 0 && typeof verdict !== 'string') return restarts.replaceStore(verdict)
    ranges.store.retireVoters((id) => {
      const range = voting.find((each) => each.id === id)
      if (range === undefined || rangeObstacle(view, range) !== null) return null
      const voters = soundVoters(view, range)
      return voters[this.#stepTicks % voters.length]!
    })
  }

  /** Whether the other nodes have the data of the replicas that this store has closed. */
  #hasRemovedElsewhere(view: RepairView): boolean {
    const open = new Set(this.#parts.ranges.store.descriptors().map(({ id }) => id))
    return typeof confirm({ ...view, ranges: view.ranges.filter(({ id }) => !open.has(id)) }) !== 'string'
  }

  #advance(isPossible: boolean, isTurn: boolean): void {
    const before = this.#step
    this.#stepTicks++
    if (before === 'retiring') {
      if (this.#stepTicks > RETIRING_TICKS_MAX || this.#parts.repair.hasLastCopy) this.#step = 'blocked'
    } else if (!isPossible) this.#step = 'blocked'
    else this.#step = before === 'ready' && isTurn && this.#stepTicks >= SETTLE_TICKS ? 'retiring' : 'ready'
    if (this.#step === before) return
    this.#stepTicks = 0
    if (this.#step === 'retiring') this.#parts.repair.keepData()
  }

  #publish(): void {
    const { repair, ranges, engine, cluster } = this.#parts
    const found = engine.damage?.found ?? []
    // A last copy is served around its damage, and is the source for any other replica.
    const damaged = ranges.store.ranges().filter(({ descriptor, halted }) => {
      if (halted !== null) return true
      if (votersOf(descriptor).length === 1) return false
      return found.some((damage) => damage.family === descriptor.service && overlaps(damage, descriptor))
    })
    const ids = damaged.slice(0, RANGES_MAX).map(({ descriptor }) => descriptor.id)
    const report = JSON.stringify({ step: this.#step, ranges: ids, isStandby: repair.isStandby } satisfies DamageReport)
    if (report !== this.#published) cluster.overlay.keys.set(DAMAGE_KEY, Buffer.from(report))
    this.#published = report
  }

  async #checkRebuilt(view: RepairView): Promise<void> {
    const { repair, context } = this.#parts
    this.#isBusy = true
    try {
      repair.obstacle = this.#missing(view)
      this.#rebuiltTicks = repair.obstacle === null ? this.#rebuiltTicks + 1 : 0
      if (this.#rebuiltTicks >= SETTLE_TICKS) await this.#finish()
      else await this.#freeSpace(view)
    } catch (error) {
      context.log.debug({ err: error }, 'Cannot finish the repair yet: retrying')
    } finally {
      this.#isBusy = false
    }
  }

  /** Returns what the cluster lacks to be as safe as before the damage, or null. */
  #missing({ self, leaderless, ranges: led }: RepairView): string | null {
    const { ranges, context } = this.#parts
    if (leaderless.length > 0) {
      const [path] = replacedStores(context.dataPath, self).map(ordinaryPaths)
      const remedy = path === undefined ? '' : `; if no other node has its data, run \`flockmq salvage ${path} FILE\``
      return `${leaderless[0]} has no leader${remedy}`
    }
    if (!ranges.registered) return 'this node has not rejoined yet'
    const local = new Set(ranges.store.ranges().map(({ descriptor }) => descriptor.id))
    const absent = led.find(({ id, replicas }) => !local.has(id) && replicas.some(({ store }) => store === self))
    if (absent !== undefined) return `${absent.id} is being copied`
    const weak = led.find((range) => votersOf(range).length < 3)
    if (weak === undefined) return null
    const isSettled = ranges.balanceController.progress().finished && led.every((range) => votersOf(range).length !== 2)
    return isSettled ? null : `${weak.id} lacks voters`
  }

  async #finish(): Promise<void> {
    const { repair, ranges, context } = this.#parts
    const isCurrent = () => !this.#ticks.isStopped && repair.record.phase === 'rebuilding'
    for (const { descriptor, replica } of ranges.store.ranges()) {
      const name = `${descriptor.id}/${replica}`
      if (this.#verified.has(name)) continue
      repair.obstacle = `${descriptor.id} is being verified`
      await ranges.store.verify(descriptor.id)
      this.#verified.add(name)
    }
    // The new replicas are the verified copy, so this node's own voters count.
    const view = this.#view()
    const verdict = confirm({ ...view, peers: new Map([...view.peers, [view.self, null]]) })
    if (typeof verdict === 'string') repair.obstacle = verdict
    else if (isCurrent()) await deleteReplaced(context.dataPath, verdict)
    if (typeof verdict === 'string' || !isCurrent()) return
    repair.record.phase = 'sound'
    repair.obstacle = null
    context.log.info({ replicas: this.#verified.size }, 'Repair finished: the store is rebuilt and verified')
    await repair.save()
  }

  /** Deletes the old store early if the disk cannot hold both, and every range has two undamaged voters elsewhere. */
  async #freeSpace(view: RepairView): Promise<void> {
    const { ranges, context } = this.#parts
    const verdict = confirm(view)
    if (!ranges.store.isFull || typeof verdict === 'string') return
    if (view.ranges.some((range) => soundVoters(view, range).length < 2)) return
    if (replacedStores(context.dataPath, view.self).length === 0) return
    await deleteReplaced(context.dataPath, verdict)
    context.log.warn({}, 'Disk almost full: deleted the damaged store before its replacement is verified')
  }

  #view(): RepairView {
    const { repair, cluster, ranges, context } = this.#parts
    const { ranges: unled, gaps } = ranges.catalog.leaderless()
    const local = new Map(ranges.store.ranges().map(({ descriptor }) => [descriptor.id, descriptor]))
    const alive = cluster.underlay.members().filter(({ state }) => state === 'alive')
    const reports = alive.map(({ id }) => [id, damageReportOf(cluster.overlay.keys, id)] as const)
    return {
      self: context.hostId,
      isRegistered: ranges.registered,
      heirs: repair.record.phase === 'damaged' ? Object.assign(this.#heirs, repair.record.heirs) : {},
      ranges: ranges.storeReports.ranges().map(({ descriptor }) => {
        const own = local.get(descriptor.id)
        return own !== undefined && compareEpochs(own, descriptor) > 0 ? own : descriptor
      }),
      leaderless: [...unled.map(({ id }) => id), ...gaps],
      peers: new Map(reports.filter(([, report]) => !report?.isStandby)),
    }
  }
}
