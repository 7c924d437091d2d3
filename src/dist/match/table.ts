import type { Scheduler } from '../../base/scheduling/scheduler.ts'
import { type BroadcastSizes, currentBroadcastSizes } from '../../domain/broadcast.ts'
import type { TenantId } from '../../domain/ids.ts'
import { thresholds } from '../../domain/thresholds.ts'
import { compareBytes, earlierEnd, FIRST_KEY, keyAfter, laterStart, within } from '../../kv/engine/bytes.ts'
import type { Bounds } from '../../kv/engine/engine.ts'
import { leasesCover } from '../../kv/lease/index.ts'
import type { Applied, RangeDescriptor, RangeObserver, Reader } from '../../kv/range/coprocessor.ts'
import type { DistStats, NearMisses, Receiver, Route, RouteChange, RouteMemory, TopicEntry } from '../contract.ts'
import { RouteWatches } from '../route-watch.ts'
import { LAST_KEY, readRoute, routeKey } from '../store/schema.ts'
import { MatchCache } from './cache.ts'
import { buildEntry, type CachedTopic } from './entry.ts'
import { GroupQueueIndex } from './group-queues.ts'
import { Interner, LevelBuffer } from './interner.ts'
import { LastWalk } from './last-walk.ts'
import { NearMissSearch } from './near-misses.ts'
import { type ScanRoutes, WalkedFilters } from './session-walk.ts'
import { RouteTrie } from './trie.ts'

export interface RouteTableOptions {
  /** Runs `work` after pending I/O, as `setImmediate` does. */
  defer: (work: () => void) => void
  scheduler: Scheduler
  /** Approximate size limit in bytes of the cache that maps topics to their subscribers. */
  cacheBytesMax: number
  /** Seed for string hashes. It should be random. */
  seed: number
  broadcastSizes?: BroadcastSizes | undefined
}

/** Number of subscription routes that background work processes between two checks of its time limit. */
const ROUTES_PER_CLOCK_READ = 128
/**
 * Maximum number of routes that one call examines when it searches the table, for example for a node's old routes. That
 * takes about 1 ms.
 */
const ROUTES_SCANNED_MAX = 20_000

type TableStats = Omit<DistStats, 'publishesWaiting' | 'publishesWaited' | 'publishesRefused'>

interface OpenRange {
  descriptor: RangeDescriptor
  reader: Reader
  /**
   * A number that increases each time the range's subscriptions are loaded, and is copied to every subscription found.
   * A subscription in memory that still has a lower number afterwards has been deleted from storage.
   */
  stamp: number
  /** The storage key at which loading the range's routes continues, or null once all are loaded. */
  next: Uint8Array | null
}

/**
 * The in-memory routing table: one trie of all subscriptions in this node's replicas, plus a cache of lookups.
 *
 * A newly opened replica is loaded in short steps, while committed changes take effect immediately. Each step reads the
 * current storage state synchronously, so loading never undoes such a change.
 *
 * The subscriptions of a closed replica are removed later, and only if no other replica here contains them by then. No
 * subscription therefore disappears during a split or merge.
 */
export class RouteTable implements RangeObserver<RouteChange> {
  readonly groupQueues = new GroupQueueIndex()
  readonly watches = new RouteWatches()
  readonly #options: RouteTableOptions
  #levels!: Interner
  #trie!: RouteTrie
  #cache!: MatchCache
  readonly #buffer = new LevelBuffer()
  readonly #ranges = new Map<string, OpenRange>()
  #stamp = 0
  #loading: OpenRange[] = []
  #afterLoading: (() => void)[] = []
  /** True if the in-memory trie may still hold subscriptions from a replica that this node has closed. */
  #hasClosedRangeRoutes = false
  /**
   * True if the in-memory trie may hold subscriptions that no longer exist in storage. This can happen when a replica
   * opens while the subscriptions of a closed replica are still being removed from the trie.
   */
  #mayHaveStaleRoutes = false
  /**
   * The id at which the background scan for stale subscriptions in the trie continues, or 0 if no scan is in progress.
   */
  #sweep = 0
  #scheduled = false
  readonly #walked = new WalkedFilters()
  #lastWalk = new LastWalk()
  readonly #listing: Parameters<typeof buildEntry>[4]

  constructor(options: RouteTableOptions) {
    this.#options = options
    const { sessionsMax } = options.broadcastSizes ?? currentBroadcastSizes()
    this.#listing = {
      sessionsMax,
      openWalk: (tenant, filters, owner) =>
        this.#lastWalk.walk(owner, () => this.#walked.open(tenant, filters, this.#scan)),
    }
    this.#clear()
  }

  /** Returns all subscribers of a topic, from the cache or, on a miss, from the trie. */
  match(tenant: TenantId, topic: string): TopicEntry {
    return this.#cache.find(tenant, topic) ?? this.#matchNew(tenant, topic)
  }

  has({ tenant, filter, receiver, incarnation }: Route): boolean {
    const id = this.#trie.find(tenant, filter, receiver)
    return id !== 0 && this.#trie.routes.equals(id, receiver, incarnation)
  }

  hasReceiver(tenant: TenantId, filter: string, receiver: Receiver): boolean {
    return this.#trie.find(tenant, filter, receiver) !== 0
  }

  touch(tenant: TenantId, filter: string): void {
    this.#cache.invalidate(tenant, filter)
  }

  tenantsUnder(level: string): TenantId[] {
    return this.#trie.tenantsUnder(level)
  }

  nearMisses(tenant: TenantId, topic: string, otherTenants: boolean): NearMisses {
    const search = new NearMissSearch(this.#scan)
    search.addSpellings(tenant, topic)
    if (!otherTenants) return search
    const trie = this.#trie
    this.#levels.levelsOf(topic, this.#buffer)
    const filtersOf = function* (other: TenantId, levels: LevelBuffer) {
      const count = other === tenant ? 0 : trie.match(other, topic, levels)
      for (let i = 0; i < count; i++) yield trie.filterOf(trie.matched[i]!)
    }
    search.addTenants(trie.tenants(), (other) => filtersOf(other, this.#buffer))
    return search
  }

  get routeMemory(): RouteMemory {
    return this.#trie.memory
  }

  addCacheCost(entry: TopicEntry, bytes: number): void {
    this.#cache.addCost(entry as CachedTopic, bytes)
  }

  /** True if this node has all of the cluster's subscriptions in memory, and none that were deleted. */
  ready(): boolean {
    if (this.#loading.length > 0 || this.#mayHaveStaleRoutes) return false
    const spans = Array.from(this.#ranges.values(), ({ descriptor: { start, end } }) => ({ start, end, held: true }))
    return leasesCover(spans, FIRST_KEY, LAST_KEY)
  }

  /** Whether all routes of the range have been loaded into the trie. */
  isLoaded(range: string): boolean {
    return this.#ranges.get(range)?.next === null
  }

  /** Calls `then` as soon as no range is being loaded, which may be during this call. */
  afterLoading(then: () => void): void {
    if (this.#loading.length === 0) then()
    else this.#afterLoading.push(then)
  }

  stats(): TableStats {
    return {
      routes: this.#trie.routes.count,
      filters: this.#trie.filters,
      trieBytes: this.#trie.bytes + this.#levels.bytes + this.#cache.bytes,
      cacheEntries: this.#cache.count,
      cacheHits: this.#cache.hits,
      cacheMisses: this.#cache.misses,
      invalidations: this.#cache.invalidations,
    }
  }

  /** Resolves as a step of background work. */
  yieldToEventLoop(): Promise<void> {
    return this.#options.scheduler.turn('background', '')
  }

  /**
   * Returns up to `limit` subscriptions that `node` left in the routing table before `incarnation`. The scan starts at
   * the id `from` and continues at `next`, which is 0 at the end. Yield to the event loop between calls, because the
   * table may have millions of entries.
   */
  olderRoutes(node: string, incarnation: number, from: number, limit: number): { routes: Route[]; next: number } {
    const { routes } = this.#trie
    const found: Route[] = []
    const first = Math.max(1, from)
    for (let id = first; id < routes.limit; id++) {
      if (id - first === ROUTES_SCANNED_MAX) return { routes: found, next: id }
      const list = routes.list(id)
      if (list === 0 || routes.incarnation(id) >= incarnation) continue
      const receiver = routes.receiver(id)
      if (nodeOf(receiver) !== node) continue
      const tenant = this.#trie.tenantOf(list)
      found.push({ tenant, filter: this.#trie.filterOf(list), receiver, incarnation: routes.incarnation(id) })
      if (found.length >= limit) return { routes: found, next: id + 1 }
    }
    return { routes: found, next: 0 }
  }

  opened(descriptor: RangeDescriptor, reader: Reader): void {
    this.watches.interrupt()
    this.#forget(descriptor.id)
    // A walk could not read the range while it was closed, and the topic's entry may outlive that.
    this.#lastWalk = new LastWalk()
    if (this.#hasClosedRangeRoutes) this.#mayHaveStaleRoutes = true
    this.#load({ descriptor, reader, stamp: ++this.#stamp, next: descriptor.start ?? new Uint8Array(0) })
  }

  /**
   * Updates the in-memory routing table after a range that stores subscriptions has split. Subscriptions that are
   * already in memory are not reloaded.
   */
  split(parent: RangeDescriptor, descriptor: RangeDescriptor, reader: Reader): void {
    const from = this.#ranges.get(parent.id)
    if (from === undefined) return this.opened(descriptor, reader)
    from.descriptor = parent
    const start = descriptor.start!
    const next = from.next === null || compareBytes(from.next, start) >= 0 ? from.next : start
    const child = { descriptor, reader, stamp: from.stamp, next }
    if (next === null) this.#ranges.set(descriptor.id, child)
    else this.#load(child)
  }

  /**
   * Updates the in-memory routing table after two ranges that store subscriptions have merged. The subscriptions are
   * reloaded from storage unless both ranges were fully loaded.
   */
  merged(left: RangeDescriptor, right: RangeDescriptor, reader: Reader): void {
    const into = this.#ranges.get(left.id)
    const from = this.#ranges.get(right.id)
    const isLoaded = into?.next === null && from?.next === null && !this.#hasClosedRangeRoutes
    if (!isLoaded || into === undefined || from === undefined) {
      this.closed(right)
      return this.opened(left, reader)
    }
    this.#ranges.delete(right.id)
    into.descriptor = left
    into.stamp = Math.min(into.stamp, from.stamp)
  }

  applied(descriptor: RangeDescriptor, applied: Applied<RouteChange>): void {
    const range = this.#ranges.get(descriptor.id)
    if (range === undefined) return
    range.descriptor = descriptor
    for (const change of applied.effects) {
      if (!this.#walked.isEmpty) this.#recordForWalks(change)
      if (change.op === 'add') this.#add(change, this.#stamp)
      else this.#remove(change)
    }
    this.watches.applied(applied.effects)
  }

  closed(descriptor: RangeDescriptor): void {
    if (!this.#forget(descriptor.id)) return
    this.watches.interrupt()
    this.#sweep = 1
    this.#schedule()
  }

  #clear(): void {
    const { seed, cacheBytesMax, defer } = this.#options
    this.#cache?.clear()
    this.groupQueues.clear()
    this.#levels = new Interner(seed)
    this.#trie = new RouteTrie(this.#levels, seed)
    this.#cache = new MatchCache(this.#levels, Math.min(cacheBytesMax, thresholds.matchCacheBytesMax), defer)
  }

  #matchNew(tenant: TenantId, topic: string): TopicEntry {
    this.#levels.levelsOf(topic, this.#buffer)
    const count = this.#trie.match(tenant, topic, this.#buffer)
    const entry = buildEntry(this.#trie, tenant, topic, count, this.#listing)
    this.#cache.add(entry, this.#buffer)
    return entry
  }

  /** Records what a route was before a change, which must not be in the trie yet. */
  #recordForWalks({ tenant, filter, receiver }: Route): void {
    if (receiver.kind !== 'inbox') return
    const { routes } = this.#trie
    const id = this.#trie.find(tenant, filter, receiver)
    // While a range is loading, a route that the trie lacks may be old.
    if (id === 0 && this.#loading.length > 0) return
    const before = id === 0 ? null : { incarnation: routes.incarnation(id), options: routes.detail(id) }
    this.#walked.record(tenant, filter, receiver.inbox, before)
  }

  readonly #scan: ScanRoutes = (bounds, visit) => {
    const parts: { reader: Reader; span: Bounds }[] = []
    for (const { descriptor, reader } of this.#ranges.values()) {
      const span = { start: laterStart(descriptor.start, bounds.start), end: earlierEnd(descriptor.end, bounds.end) }
      if (compareBytes(span.start!, span.end!) < 0) parts.push({ reader, span })
    }
    for (const { reader, span } of parts.sort((a, b) => compareBytes(a.span.start!, b.span.start!))) {
      const cursor = reader.cursor({ start: span.start, end: span.end, hasTextKeys: true })
      try {
        while (cursor.next()) if (!visit(cursor.key, cursor.value)) return
      } finally {
        cursor.close()
      }
    }
  }

  #add(route: Route, stamp: number): void {
    const { tenant, filter, receiver, incarnation } = route
    if (this.#trie.add(tenant, filter, receiver, incarnation, stamp)) this.#cache.invalidate(tenant, filter)
    this.groupQueues.update(route, true)
  }

  #remove(route: Route): void {
    const { tenant, filter, receiver } = route
    if (this.#trie.remove(tenant, filter, receiver)) this.#cache.invalidate(tenant, filter)
    this.groupQueues.update(route, false)
  }

  #load(range: OpenRange): void {
    this.#ranges.set(range.descriptor.id, range)
    this.#loading.push(range)
    if (!this.#scheduled) this.#work()
  }

  #forget(id: string): boolean {
    const range = this.#ranges.get(id)
    if (range === undefined) return false
    this.#ranges.delete(id)
    this.#loading = this.#loading.filter((loading) => loading !== range)
    this.#hasClosedRangeRoutes = true
    return true
  }

  #schedule(): void {
    if (this.#scheduled) return
    this.#scheduled = true
    const resume = () => {
      this.#scheduled = false
      this.#work()
    }
    // Readiness and every publish wait for the routes, so loading them is live work.
    this.#options.scheduler.add('live', { tenant: '\0routes', resume })
  }

  /**
   * Spends a limited time bringing the in-memory routing table up to date. It loads subscriptions from newly opened
   * replicas, and then removes those of closed replicas.
   */
  #work(): void {
    this.#options.scheduler.begin()
    while (this.#loading.length > 0) {
      if (!this.#loadSome(this.#loading[0]!)) return this.#schedule()
      this.#loading.shift()
      if (this.#hasClosedRangeRoutes) this.#sweep = 1
    }
    for (const then of this.#afterLoading.splice(0)) then()
    if (this.#sweep !== 0 && !this.#sweepSome()) this.#schedule()
  }

  /** Loads a range's subscription routes from storage while the turn has time. Returns true once all are loaded. */
  #loadSome(range: OpenRange): boolean {
    const { next: start, reader, descriptor } = range
    if (!within(start!, { end: descriptor.end })) {
      range.next = null
      return true
    }
    const cursor = reader.cursor({ start: start!, end: descriptor.end, hasTextKeys: true })
    try {
      let scanned = 0
      for (let found = cursor.seek(start!); found; found = cursor.next()) {
        this.#add(readRoute(cursor.key, cursor.value), range.stamp)
        if (++scanned % ROUTES_PER_CLOCK_READ !== 0 || !this.#options.scheduler.exhausted()) continue
        range.next = keyAfter(cursor.key)
        return false
      }
    } finally {
      cursor.close()
    }
    range.next = null
    return true
  }

  /**
   * Removes from memory the subscriptions for which this node no longer has a replica open. Works while the turn
   * has time, and returns true once all subscriptions have been checked.
   */
  #sweepSome(): boolean {
    if (this.#ranges.size === 0) this.#clear()
    const { routes } = this.#trie
    let scanned = 0
    for (let id = this.#sweep; id < routes.limit; id++) {
      if (++scanned % ROUTES_PER_CLOCK_READ === 0 && this.#options.scheduler.exhausted()) {
        this.#sweep = id
        return false
      }
      const list = routes.list(id)
      if (list === 0) continue
      const tenant = this.#trie.tenantOf(list)
      const filter = this.#trie.filterOf(list)
      const route = { tenant, filter, receiver: routes.receiver(id), incarnation: routes.incarnation(id) }
      if (this.#isHeld(routeKey(route), routes.stamp(id))) continue
      this.#trie.removeRoute(id)
      this.#cache.invalidate(tenant, filter)
      this.groupQueues.update(route, false)
    }
    this.#sweep = 0
    this.#hasClosedRangeRoutes = false
    this.#mayHaveStaleRoutes = false
    return true
  }

  #isHeld(key: Uint8Array, stamp: number): boolean {
    for (const range of this.#ranges.values()) {
      if (within(key, range.descriptor)) return range.next !== null || stamp >= range.stamp
    }
    return false
  }
}

/** Returns the node that a subscription route delivers to, or null if it delivers to a stored queue or a plugin. */
function nodeOf(receiver: Receiver): string | null {
  if (receiver.kind === 'node') return receiver.node
  return receiver.kind === 'group' && receiver.member.kind === 'node' ? receiver.member.node : null
}
