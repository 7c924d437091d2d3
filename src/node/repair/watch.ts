import { BackgroundTask, type When } from '../../base/scheduling/background-task.ts'
import { identityOf } from '../../cluster/member-metadata.ts'
import { isStateful } from '../../cluster/roles.ts'
import type { UnderlayPort } from '../../cluster/underlay/index.ts'
import { votersOf } from '../../data-dir/repair-plan.ts'
import type { NodeId } from '../../domain/ids.ts'
import { describeDamage } from '../../kv/engine/damage.ts'
import type { RangeDescriptor } from '../../kv/range/coprocessor.ts'
import type { RangeStats } from '../../kv/store/health/metrics.ts'
import { RepairDriver, type RepairParts } from './driver.ts'
import type { StoreFiles } from './store-files.ts'

const CHECK_MS = 2_000
/** A learner still counts as an heir for this long after it has stopped responding, or after this node's start. */
const HEIR_GRACE_MS = 60_000
/** The interval at which the store's batch number is recorded. A start counts as clean once it has lasted this long. */
const CHECKPOINT_MS = 600_000

/** Watches a running node for damage, keeps its node record current, and runs the {@link RepairDriver}. */
export class DamageWatch {
  readonly #parts: RepairParts
  readonly #driver: RepairDriver
  readonly #unwatch: (() => void)[] = []
  readonly #startedMs: number
  /** When each heir last responded. */
  readonly #heirSeenMs = new Map<string, number>()
  readonly #store: StoreFiles
  #recorded = ''
  #checkpointMs: number
  readonly #checks: BackgroundTask
  readonly #updates: BackgroundTask

  constructor(parts: RepairParts, store: StoreFiles) {
    const { repair, cluster, engine, clock } = parts
    this.#parts = parts
    this.#store = store
    this.#driver = new RepairDriver(parts)
    this.#startedMs = this.#checkpointMs = clock.monotonic()
    this.#checks = new BackgroundTask(clock, () => this.#check())
    this.#updates = new BackgroundTask(clock, () => void this.#update())
    const changed = () => this.#updates.wake(0)
    repair.record.generations[0] = cluster.underlay.self.generation
    repair.onChange = changed
    this.#unwatch.push(cluster.underlay.on(changed))
    const unsubscribe = engine.damage?.subscribe((damage) => {
      // `LastCopy` replaces and reports the records that no other node has.
      if (damage.family !== null && repair.isLastCopy(damage)) return
      repair.report({ kind: damage.family === null ? 'store' : 'record', detail: describeDamage(damage) })
    })
    if (unsubscribe !== undefined) this.#unwatch.push(unsubscribe)
    this.#update()
    this.#checks.run()
  }

  stop(): void {
    this.#parts.repair.onChange = () => {}
    for (const unwatch of this.#unwatch) unwatch()
    this.#checks.stop()
    this.#updates.stop()
    this.#driver.stop()
    this.#recordReplicas()
    this.#recordMembership()
  }

  #update(): void {
    this.#recordReplicas()
    this.#recordPeers()
    this.#recordMembership()
    this.#checkPredecessor()
    this.#driver.wake()
  }

  #recordReplicas(): void {
    const { repair, ranges, engine, context } = this.#parts
    if (repair.isStandby) return
    const local = ranges.store.descriptors()
    repair.record.voters = [...new Set(local.flatMap(votersOf))].filter((id) => id !== context.hostId).sort()
    const sole = local.filter((range) => votersOf(range).every((store) => store === context.hostId))
    repair.record.heirs = this.#heirsOf(sole.filter(({ replicas }) => replicas.length > 1))
    const last = sole.filter(({ id }) => repair.record.heirs[id] === undefined)
    repair.record.lastCopies = [...new Set(last.map(({ service }) => service))]
    repair.record.hasReplicated = last.length < local.length
    if (engine.damage !== undefined) engine.damage.tolerant = repair.hasOnlyLastCopies
  }

  #heirsOf(sole: readonly RangeDescriptor[]): Record<string, string> {
    const { repair, ranges, cluster, clock } = this.#parts
    const ids = new Set(sole.map(({ id }) => id))
    const heirs: Record<string, string> = {}
    for (const stats of ids.size === 0 ? [] : ranges.store.ranges()) {
      const { id, replicas } = stats.descriptor
      if (!ids.has(id)) continue
      const current = heirOf(stats, cluster.underlay)
      if (current !== null) this.#heirSeenMs.set(current, clock.monotonic())
      const heir = current ?? repair.record.heirs[id]
      if (heir === undefined || !replicas.some(({ store }) => store === heir)) continue
      if (clock.monotonic() - (this.#heirSeenMs.get(heir) ?? this.#startedMs) < HEIR_GRACE_MS) heirs[id] = heir
    }
    return heirs
  }

  /** A node whose new start repeats an incarnation has been rolled back, and has not noticed. */
  #recordPeers(): void {
    const { repair, cluster, context } = this.#parts
    if (repair.isStandby) return
    const before = repair.record.peerStarts
    repair.record.peerStarts = {}
    for (const id of repair.record.voters ?? []) {
      const known = before[id]
      if (known !== undefined) repair.record.peerStarts[id] = known
      const member = cluster.underlay.member(id as NodeId)
      if (member === null || member.generation <= (known?.generation ?? 0)) continue
      const { generation, incarnation } = member
      repair.record.peerStarts[id] = { generation, incarnation }
      if (incarnation > (known?.incarnation ?? 0)) continue
      const node = identityOf(member).name
      repair.rolledBackPeer = node
      context.log.error({ node }, 'Another node runs on an old copy of its data directory: it may have lost writes')
    }
  }

  #recordMembership(): void {
    const { repair, cluster } = this.#parts
    const { record } = repair
    // Later incarnations reach `cluster.json` in the background, so the copy could be ahead of that file.
    record.membership = { ...cluster.underlay.saved, incarnation: cluster.incarnation }
    this.#store.recordCluster(cluster.underlay.cluster?.id ?? null)
    const text = JSON.stringify(record)
    if (text !== this.#recorded) void repair.save()
    this.#recorded = text
  }

  /** Detects a rollback of the whole data directory: gossip remembers a start that the directory does not. */
  #checkPredecessor(): void {
    const { repair, cluster, restarts } = this.#parts
    const { predecessor } = cluster.underlay
    if (predecessor === null || predecessor.incarnation < cluster.incarnation) return
    // A known start may have raised its incarnation just before a crash, without saving it.
    const { generations } = repair.record
    if (!generations.includes(predecessor.generation) && generations[1] !== 0)
      restarts.rolledBack(predecessor.incarnation)
  }

  /** An engine does not notice that its directory is gone or exchanged, because it keeps its files open. */
  #check(): When | null {
    const { repair, restarts, engine, clock } = this.#parts
    const change = this.#store.change()
    if (change?.type === 'exchanged') {
      restarts.exchanged(change.path)
      return null
    }
    if (change?.type === 'deleted') {
      repair.report({ kind: 'store', detail: 'Files of the store were deleted while the node was running' })
    }
    if (!repair.isStandby && clock.monotonic() - this.#checkpointMs >= CHECKPOINT_MS) {
      this.#checkpointMs = clock.monotonic()
      repair.record.uncleanStarts = 0
      repair.record.batch = engine.durable()
    }
    if (repair.isSoleVoter) this.#recordReplicas()
    this.#recordMembership()
    this.#checkPredecessor()
    this.#driver.rollbackVote.publish()
    return { periodMs: CHECK_MS }
  }
}

/**
 * Returns the node that can take over a range whose only voter is the local replica, as in a cluster of two: one with a
 * current learner and the range's role, or one that already leads. Returns null if there is none.
 */
function heirOf(stats: RangeStats, underlay: Pick<UnderlayPort, 'self' | 'member'>): string | null {
  const { descriptor, leads, leaderStore, lag } = stats
  if (!leads) return leaderStore
  const heir = descriptor.replicas.find(({ store }) => {
    const member = store === underlay.self.id ? null : underlay.member(store as NodeId)
    if (member === null || member.state === 'dead' || typeof lag[store] !== 'number') return false
    const { roles } = identityOf(member)
    if (descriptor.service === 'cluster') return isStateful(roles)
    // Only `cluster` and `dist` have learners on nodes that may not vote.
    return descriptor.service !== 'dist' || roles.includes('dist')
  })
  return heir?.store ?? null
}
