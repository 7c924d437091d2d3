import { isBulk, roleOf } from '../key-spaces.ts'
import type { ClusterState, RangeView, StoreView } from './contract.ts'
import { chooseHomes, type HomeView } from './home.ts'
import { KeySpaceLoads } from './key-space-loads.ts'
import { type MergeView, mergePairs, peakWrites, votersTowards } from './merge-pairs.ts'
import { isFullyReported } from './neighbours.ts'
import { chooseVoters, swapped, type VoterTarget } from './placement.ts'
import { CopyLimiter, holds, oddAtMost, ReplicaCounts, storesOf } from './replica-counts.ts'
import { isEnabled, type KeySpaceRules, keySpaceRules, type Rules } from './rules.ts'
import { type SpreadCause, spreadCauses } from './spread-causes.ts'

/** The time that gossip may need to report why a range has changed its leader. */
const ELECTION_CAUSE_MS = 3_000

/**
 * The balancers' analysis of the cluster for one planning round: which stores remain in the cluster, which voters each
 * range should have, and the resulting replica count per store.
 *
 * The analysis is deterministic. Every store computes the same plan for the whole cluster and executes only its own
 * part. This prevents conflicting decisions, such as the leaders of two ranges each moving a replica to a store because
 * it looks empty.
 */
export class ClusterView implements MergeView, HomeView {
  readonly rules: Rules
  readonly nowMs: number
  /** All known stores, sorted by id. */
  readonly stores: readonly StoreView[]
  readonly ranges: readonly RangeView[]
  /** The ranges that are placed by their write load. */
  readonly weighted: readonly RangeView[]
  readonly voters = new ReplicaCounts('cluster')
  readonly leaders = new ReplicaCounts('cluster')
  /**
   * For each store, the total writes per second of the ranges in which it is a voter. Only the ranges that the balancer
   * distributes by write load are included.
   */
  readonly voterLoads = new ReplicaCounts()
  /**
   * For each store, the total writes per second of the ranges that it leads. Only the ranges that the balancer
   * distributes by write load are included, and none that is about to leave the store.
   */
  readonly leaderLoads = new ReplicaCounts()
  /**
   * True if a range has just changed its leader. The former leader may be stopping, which its own report does not show
   * yet. It then looks like the best target for an optional leadership transfer.
   */
  readonly hasNewLeader: boolean
  /**
   * True if the busy ranges have rested for so long that the reported CPU pressure shows the effect of their last change.
   * The wait is twice that of a move by load, so no such move is left to try.
   */
  readonly busyRangesRest: boolean
  readonly loads: KeySpaceLoads
  readonly #copies: Record<'bulk' | 'other', CopyLimiter>
  /**
   * The planned merges of adjacent ranges. Maps the id of each right-hand range to the left neighbour that will absorb
   * it.
   */
  readonly #mergeTargets: ReadonlyMap<string, RangeView>
  /** The ids of the ranges on either side of a planned merge. */
  readonly #merging = new Set<string>()
  readonly #stores = new Map<string, StoreView>()
  readonly #goals = new Map<string, VoterTarget>()
  /** The planned voters of each range that is placed by load. */
  readonly #copysets = new Map<RangeView, readonly string[]>()
  readonly #evenShares = new Map<string, { peak: number; now: number }>()
  readonly #keySpaces = new Map<string, KeySpaceRules>()
  readonly #supplied: ClusterState['supplied']
  readonly #targets = new Map<string, readonly string[]>()
  /** The number of live stores, by key space. */
  readonly #liveCounts = new Map<string, number>()
  readonly #knownCounts = new Map<string, number>()
  readonly #byKeySpace = new Map<string, RangeView[]>()
  /** The number of planned splits, by key space. */
  readonly #splits = new Map<string, number>()
  /** Empty while the meta range is unknown. */
  readonly #homes: ReadonlyMap<string, readonly string[]>
  readonly #spreadCauses: ReadonlyMap<string, SpreadCause>
  readonly #reported = new Map<string, boolean>()
  readonly #slack = new Map<ReplicaCounts, Map<string, number>>()

  constructor(state: ClusterState, nowMs: number, rules: Rules) {
    this.rules = rules
    this.nowMs = nowMs
    this.#supplied = state.supplied
    this.stores = [...state.stores].sort((a, b) => (a.id < b.id ? -1 : 1))
    this.ranges = [...state.ranges].sort((a, b) => (a.descriptor.id < b.descriptor.id ? -1 : 1))
    this.loads = new KeySpaceLoads(this.ranges, rules)
    const recentMs = Math.min(rules.coolDownMs, ELECTION_CAUSE_MS)
    this.hasNewLeader = this.ranges.some(({ leaderStore, ledForMs }) => leaderStore !== null && ledForMs < recentMs)
    this.weighted = this.ranges.filter((range) => this.weight(range) > 0)
    for (const store of this.stores) this.#stores.set(store.id, store)
    for (const range of this.ranges) {
      const { service } = range.descriptor
      this.#byKeySpace.getOrInsert(service, []).push(range)
      if (range.leaderStore !== null) this.leaders.add(range.leaderStore, service, 1)
    }
    const limiter = () => new CopyLimiter(rules.copiesMax, rules.copiesPerStoreMax)
    this.#copies = { bulk: limiter(), other: limiter() }
    for (const range of this.ranges) {
      for (const id of storesOf(range, 'learner')) {
        if (this.alive(id) && !this.caughtUp(range, id)) this.copiesOf(range).add(id)
      }
    }
    const [meta] = this.rangesOf('cluster')
    this.#homes = meta === undefined ? new Map() : chooseHomes(this, meta)
    this.#spreadCauses = spreadCauses(this, [...this.#byKeySpace.keys()])
    this.#mergeTargets = mergePairs(this)
    for (const [right, left] of this.#mergeTargets) this.#merging.add(right).add(left.descriptor.id)
    this.#setGoals()
    for (const range of this.weighted) {
      this.#copysets.set(range, this.goal(range).voters)
      this.#countLeaderLoad(range, range.leaderStore, 1)
    }
    this.busyRangesRest = this.weighted.every(
      (range) =>
        this.ready(range) &&
        Math.min(range.changedForMs, range.ledForMs) >= 2 * rules.loadCoolDownMs &&
        !storesOf(range, 'learner').some((id) => this.alive(id) && this.isTransitionalLearner(range, id)),
    )
  }

  store(id: string): StoreView | undefined {
    return this.#stores.get(id)
  }

  rangesOf(keySpace: string): readonly RangeView[] {
    return this.#byKeySpace.get(keySpace) ?? []
  }

  /** Returns the key space's home copyset, or no stores if there is none. */
  homeOf(keySpace: string): readonly string[] {
    return this.#homes.get(keySpace) ?? []
  }

  spreadCause(keySpace: string): SpreadCause | undefined {
    return this.#spreadCauses.get(keySpace)
  }

  /** True if the range's voters belong on the home copyset. */
  belongsHome({ descriptor: { service } }: RangeView): boolean {
    return this.#homes.has(service) && !this.#spreadCauses.has(service)
  }

  /** True if the range's vacancies go to the home copyset, because no balancer is spreading its key space now. */
  prefersHome(range: RangeView): boolean {
    return this.belongsHome(range) || !(this.spreadsByCount(range) || this.loads.isBusy(range.descriptor.service))
  }

  /** True if the voters of the range's key space are spread evenly by their number. */
  spreadsByCount({ descriptor: { service } }: RangeView): boolean {
    return this.spreadCause(service)?.byCount === true
  }

  /** True if the load and size of all ranges of the key space are known. */
  isReported(keySpace: string): boolean {
    return this.#reported.getOrInsertComputed(keySpace, () => isFullyReported(this.rangesOf(keySpace)))
  }

  alive(id: string): boolean {
    return this.#stores.get(id)?.alive === true
  }

  /** True if the store has been dead for so long that its replicas are replaced. */
  gone(id: string): boolean {
    const store = this.#stores.get(id)
    if (store === undefined || store.alive || !isEnabled(this.rules, 'replacement')) return false
    return store.deadForMs >= this.rules.replaceDeadAfterMs
  }

  leaving(id: string): boolean {
    return this.#stores.get(id)?.decommissioning === true && isEnabled(this.rules, 'decommission')
  }

  /** True if the store's replicas may stay on it: the store is neither long dead nor being decommissioned. */
  stays(id: string): boolean {
    return !this.gone(id) && !this.leaving(id)
  }

  /** True if the store may remain a voter of the range. */
  keeps(id: string, { descriptor }: RangeView): boolean {
    return this.stays(id) && !this.misplaced(id, descriptor.service)
  }

  /**
   * True if the store is alive, but its node is not configured with the role for `keySpace`. Any voters of that
   * key space's ranges must then move off this store.
   */
  misplaced(id: string, keySpace: string): boolean {
    const store = this.#stores.get(id)
    return store?.alive === true && !store.roles.includes(keySpace) && isEnabled(this.rules, 'replica-count')
  }

  /** True if the store must lead no range: it is being decommissioned or drained, or its disk is full or stalled. */
  mustShedLeaders({ decommissioning, draining, full }: StoreView): boolean {
    return decommissioning || draining || full
  }

  /** True if the store may receive new replicas and leaderships. */
  usable(id: string): boolean {
    const store = this.#stores.get(id)
    if (store === undefined || !store.alive || store.mayStop === true || this.mustShedLeaders(store)) return false
    return store.freeBytes >= this.freeBytesMin(store)
  }

  freeBytesMin({ diskBytes }: StoreView): number {
    const { freeBytesMin } = this.rules
    return diskBytes === 0 ? freeBytesMin : Math.min(freeBytesMin, 0.4 * diskBytes)
  }

  /** True if the store is usable and not slow. Only such a store gets leaderships, and replicas for balance. */
  preferred(id: string): boolean {
    return this.usable(id) && this.#stores.get(id)!.slow !== true
  }

  /** Returns the ids, sorted, of the stores to which the balancer may move voters for the ranges of `keySpace`. */
  targets(keySpace: string): readonly string[] {
    let targets = this.#targets.get(keySpace)
    if (targets === undefined) {
      const able = this.stores.filter(({ id, roles }) => roles.includes(keySpace) && this.preferred(id))
      this.#targets.set(keySpace, (targets = able.map(({ id }) => id)))
    }
    return targets
  }

  /** Returns the number of availability zones in which the balancer may place voters for the ranges of `keySpace`. */
  zonesOf(keySpace: string): number {
    return new Set(this.targets(keySpace).map((id) => this.zone(id))).size
  }

  hasRole(id: string, role: string): boolean {
    return this.#stores.get(id)?.roles.includes(role) === true
  }

  cpuPercent(id: string): number {
    return this.#stores.get(id)?.cpuPercent ?? 0
  }

  /** True if a live node is in a storm of connections. */
  get inStorm(): boolean {
    return this.stores.some(({ alive, storm }) => alive && storm === true)
  }

  zone(id: string): string {
    return this.#stores.get(id)?.zone ?? ''
  }

  service(range: RangeView): KeySpaceRules {
    return this.#rulesOf(range.descriptor.service)
  }

  #rulesOf(keySpace: string): KeySpaceRules {
    let rules = this.#keySpaces.get(keySpace)
    if (rules !== undefined) return rules
    rules = keySpaceRules(this.rules, keySpace)
    const supplied = this.#supplied?.get(keySpace)
    if (supplied !== undefined) rules.preSplit = [...rules.preSplit, ...supplied.keys]
    if (supplied?.pending) rules.mergeBytes = 0
    this.#keySpaces.set(keySpace, rules)
    return rules
  }

  /**
   * Returns how many voters the range should have. This is the configured count, capped at the number of live stores
   * and rounded down to an odd number.
   *
   * As an exception, node failures alone never reduce the count below three. If two nodes survive, a single voter would
   * write to only one disk. With three voters, a write needs both survivors and so reaches two disks.
   */
  voterCount(range: RangeView): number {
    const now = storesOf(range, 'voter').length
    if (!isEnabled(this.rules, 'replica-count')) return now
    return this.targetVoterCount(range.descriptor.service)
  }

  /** Returns {@link voterCount} for any range of `keySpace`, as if the balancer `replica-count` were enabled. */
  targetVoterCount(keySpace: string): number {
    const { voters } = this.#rulesOf(keySpace)
    return Math.max(
      oddAtMost(Math.min(voters, this.#live(keySpace))),
      oddAtMost(Math.min(voters, 3, this.#known(keySpace))),
    )
  }

  /**
   * True if the store `id` should hold a replica of the range, as a voter or a learner. In a cluster that is too small
   * for the configured number of voters, every store that runs the range's key space should hold one. For example, a
   * two-node cluster has one voter and one learner.
   */
  wanted(range: RangeView, id: string): boolean {
    const { learnersOn, voters } = this.service(range)
    if (learnersOn.some((role) => this.hasRole(id, role))) return true
    const { service } = range.descriptor
    const live = this.#live(service)
    return this.hasRole(id, service) && live <= voters && oddAtMost(live) < voters
  }

  /** Returns the stores that should have a replica of the range but have none. */
  missing(range: RangeView): string[] {
    if (!isEnabled(this.rules, 'replica-count')) return []
    return this.stores
      .map(({ id }) => id)
      .filter((id) => this.wanted(range, id) && this.usable(id) && !holds(range, id))
  }

  /** Returns the limit on copies that applies to a range. Streams have their own, because copying them can take hours. */
  copiesOf({ descriptor }: RangeView): CopyLimiter {
    return this.#copies[isBulk(descriptor.service) ? 'bulk' : 'other']
  }

  /**
   * True if a learner of this range on store `id` is only temporary: it is about to be promoted to voter or removed.
   */
  isTransitionalLearner(range: RangeView, id: string): boolean {
    return !this.wanted(range, id) || !this.stays(id)
  }

  caughtUp(range: RangeView, id: string): boolean {
    if (id === range.leaderStore) return true
    return this.alive(id) && (range.lag[id] ?? Number.POSITIVE_INFINITY) <= this.rules.caughtUpEntries
  }

  /** True if the range has a live leader and no change in progress. */
  ready(range: RangeView): boolean {
    return range.leaderStore !== null && this.alive(range.leaderStore) && !range.busy
  }

  /**
   * True if the balancers may start a non-urgent change to the range: it has the replicas that it should have, and it
   * has not changed for `coolDownMs`.
   */
  isStable(range: RangeView, coolDownMs = this.rules.coolDownMs): boolean {
    return this.ready(range) && range.changedForMs >= coolDownMs && this.hasTargetReplicas(range)
  }

  /**
   * True if the range's replicas need no change: it has the right number of voters, none of them must move, and no
   * learner awaits promotion or removal.
   */
  isSettled(range: RangeView): boolean {
    const voters = storesOf(range, 'voter')
    return (
      voters.every((id) => this.keeps(id, range)) &&
      voters.length === this.voterCount(range) &&
      !storesOf(range, 'learner').some((id) => this.isTransitionalLearner(range, id))
    )
  }

  /**
   * Returns the range's weight for load balancing, in writes per second. Returns 0 if the range is balanced by replica
   * count instead.
   */
  weight(range: RangeView): number {
    return this.loads.weight(range)
  }

  /** Returns a store's replica work in writes per second. Leading a write costs about as much again as applying it. */
  work(id: string): number {
    return this.voterLoads.of(id) + this.leaderLoads.of(id)
  }

  /** Returns the distinct sets of voters that the ranges which are placed by load have, or are moving to. */
  copysets(): (readonly string[])[] {
    return [...new Map([...this.#copysets.values()].map((voters) => [voters.toSorted().join(), voters])).values()]
  }

  /** Returns the writes per second of the range's key space that each node would apply if they were spread evenly. */
  evenShare(range: RangeView): { peak: number; now: number } {
    const { service } = range.descriptor
    let share = this.#evenShares.get(service)
    if (share === undefined) {
      const own = this.rangesOf(service)
      const fraction = Math.min(1, this.service(range).voters / this.#live(service))
      const peak = own.reduce((sum, each) => sum + peakWrites(each), 0)
      this.#evenShares.set(service, (share = { peak: peak * fraction, now: this.loads.total(service) * fraction }))
    }
    return share
  }

  /** True if an operator has set `splitLoad` for the range's key space. */
  hasSplitLoad({ descriptor: { service } }: RangeView): boolean {
    const { services } = this.rules
    return (services[service]?.splitLoad ?? services[roleOf(service)]?.splitLoad) !== undefined
  }

  /** True if the range is split when that relieves a node, instead of at a fixed load. */
  splitsForRelief(range: RangeView): boolean {
    const { service } = range.descriptor
    return this.loads.covers(service) && !this.hasSplitLoad(range) && this.#live(service) > 1
  }

  /** Returns the left neighbour that the range is about to be merged into, if any. */
  mergeTarget(range: RangeView): RangeView | undefined {
    return this.#mergeTargets.get(range.descriptor.id)
  }

  /** True if the range is on either side of a planned merge. No other optional move touches it then. */
  isMerging(range: RangeView): boolean {
    return this.#merging.has(range.descriptor.id)
  }

  /** True if the range is placed by count, and may be moved now. It waits for the busy ranges, which change the counts. */
  movesByCount(range: RangeView): boolean {
    return this.weight(range) === 0 && this.busyRangesRest && !this.isMerging(range) && this.isStable(range)
  }

  /** Updates the per-store voter counts and loads as if a planned move of a voter had already happened. */
  moveVoter(range: RangeView, from: string, to: string): void {
    this.voters.move(from, to, range.descriptor.service)
    this.voterLoads.move(from, to, range.descriptor.service, this.weight(range))
    const copyset = this.#copysets.get(range)
    if (copyset === undefined) return
    if (from === range.leaderStore) this.#countLeaderLoad(range, from, -1)
    this.#copysets.set(range, swapped(copyset, from, to))
  }

  /** Updates the per-store leader counts and loads as if a planned leadership transfer had already happened. */
  moveLeader(range: RangeView, to: string): void {
    this.leaders.move(range.leaderStore!, to, range.descriptor.service)
    this.#countLeaderLoad(range, range.leaderStore, -1)
    this.#countLeaderLoad(range, to, 1)
  }

  #countLeaderLoad(range: RangeView, leader: string | null, by: 1 | -1): void {
    if (leader === null || !this.#copysets.get(range)?.includes(leader)) return
    this.leaderLoads.add(leader, range.descriptor.service, by * this.weight(range))
  }

  /**
   * True if the range's voters are on exactly the stores that the balancer has planned for them, and none of its
   * learners is waiting to be promoted or removed.
   */
  hasTargetReplicas(range: RangeView): boolean {
    const { voters, waits } = this.goal(range)
    const now = storesOf(range, 'voter')
    if (waits !== null || voters.length !== now.length || !voters.every((id) => now.includes(id))) return false
    return !storesOf(range, 'learner').some((id) => this.isTransitionalLearner(range, id))
  }

  /**
   * Reserves one more range for a planned split. Returns false if `keySpace` already has its maximum number of ranges
   * (`rangesMax`).
   */
  takeRange(keySpace: string): boolean {
    const splits = this.#splits.get(keySpace) ?? 0
    if (this.rangesOf(keySpace).length + splits >= keySpaceRules(this.rules, keySpace).rangesMax) return false
    this.#splits.set(keySpace, splits + 1)
    return true
  }

  goal(range: RangeView): VoterTarget {
    return this.#goals.get(range.descriptor.id)!
  }

  /**
   * True if a voter or leader should move from the store `from` to the store `to`, to even out their counts. The counts
   * for `keySpace` decide first, then those for all ranges. Each such move lowers the sum of the squared counts, so
   * balancing terminates.
   */
  uneven(replicaCounts: ReplicaCounts, keySpace: string, from: string, to: string): boolean {
    const byKeySpace = replicaCounts.of(from, keySpace) - replicaCounts.of(to, keySpace)
    if (byKeySpace >= this.#slackOf(replicaCounts, keySpace)) return true
    if (!replicaCounts.counts(keySpace)) return false
    return byKeySpace === 1 && replicaCounts.of(from) - replicaCounts.of(to) >= this.#slackOf(replicaCounts, '')
  }

  /**
   * True if the range should move from a store with the load `from` to one with the load `to`. Such a move lowers the sum
   * of the stores' squared loads. A safety margin keeps measurement noise from moving the range back.
   */
  unevenLoad(range: RangeView, from: number, to: number): boolean {
    const weight = this.weight(range)
    return from - weight > to + Math.max(weight / 3, (to * this.rules.slackPercent) / 100)
  }

  #slackOf(replicaCounts: ReplicaCounts, keySpace: string): number {
    const known = this.#slack.get(replicaCounts)?.get(keySpace)
    if (known !== undefined) return known
    const live = this.stores.filter(({ id, roles }) => this.usable(id) && (keySpace === '' || roles.includes(keySpace)))
    const sum = live.reduce((total, { id }) => total + replicaCounts.of(id, keySpace), 0)
    const mean = sum / Math.max(1, live.length)
    const slack = Math.max(2, Math.ceil((mean * this.rules.slackPercent) / 100))
    const all = this.#slack.get(replicaCounts) ?? new Map<string, number>()
    this.#slack.set(replicaCounts, all.set(keySpace, slack))
    return slack
  }

  /**
   * Returns the number of stores that host the key space and are expected to stay in the cluster. A store that has been
   * dead only briefly still counts.
   */
  #live(keySpace: string): number {
    return this.#storesWhere(this.#liveCounts, keySpace, (store) => this.stays(store.id))
  }

  /**
   * Returns the number of stores whose node is configured to run `keySpace`. Dead stores are counted, but stores that
   * are being decommissioned are not.
   */
  #known(keySpace: string): number {
    return this.#storesWhere(this.#knownCounts, keySpace, (store) => !this.leaving(store.id))
  }

  #storesWhere(counts: Map<string, number>, keySpace: string, counted: (store: StoreView) => boolean): number {
    return counts.getOrInsertComputed(
      keySpace,
      () => this.stores.filter((store) => store.roles.includes(keySpace) && counted(store)).length,
    )
  }

  /**
   * Chooses the stores that should hold each range's voters. Ranges that must move are placed one by one, and each
   * choice is then revisited in the light of the later ones. Otherwise the next planning round might undo it.
   */
  #setGoals(): void {
    const moving: RangeView[] = []
    for (const range of this.ranges) {
      const left = this.mergeTarget(range)
      const voters = left === undefined ? storesOf(range, 'voter') : votersTowards(this, left, range)
      this.#setGoal(range, { voters, waits: null })
      if (range.leaderStore !== null && left === undefined && !this.isSettled(range)) moving.push(range)
    }
    for (const range of [...moving, ...moving]) {
      this.#count(range, -1)
      this.#setGoal(range, chooseVoters(this, range))
    }
  }

  #setGoal(range: RangeView, goal: VoterTarget): void {
    this.#goals.set(range.descriptor.id, goal)
    this.#count(range, 1)
  }

  #count(range: RangeView, by: 1 | -1): void {
    const { service } = range.descriptor
    for (const id of this.goal(range).voters) {
      this.voters.add(id, service, by)
      this.voterLoads.add(id, service, by * this.weight(range))
    }
  }
}
