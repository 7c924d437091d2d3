import { assert } from '../../base/assert.ts'
import type { TenantId } from '../../domain/ids.ts'
import { crossed } from '../../domain/thresholds.ts'
import { hasWildcard } from '../../domain/topic.ts'
import type { CachedTopic } from './entry.ts'
import type { Interner, LevelBuffer } from './interner.ts'
import { TopicTrie } from './topic-trie.ts'

/** The memory of each further tenant with cached topics: mostly its quotas, which their fan-outs keep alive. */
const TENANT_BYTES = 4_000

interface TenantTopics {
  readonly entries: Map<string, CachedTopic>
  /** The tenant's root node in the trie of topics whose subscribers are cached. */
  readonly root: number
}

/**
 * Caches each topic's matching subscribers, with one byte limit for all tenants. An entry is removed when a matching
 * subscription changes, or when the CLOCK algorithm evicts it to free space. Either way its `alive` flag turns false,
 * so callers that kept the entry know that it is stale.
 *
 * Hot path: {@link find} runs once per PUBLISH (bench/micro/match.ts).
 */
export class MatchCache {
  hits = 0
  misses = 0
  invalidations = 0
  readonly #bytesMax: number
  readonly #trie: TopicTrie
  readonly #tenants = new Map<TenantId, TenantTopics>()
  #lastTenant: TenantId | null = null
  #lastEntries: Map<string, CachedTopic> | null = null
  #bytes = 0
  #count = 0
  /** All cache entries, in the circular list that the CLOCK eviction algorithm scans. Null marks a free slot. */
  readonly #ring: (CachedTopic | null)[] = []
  readonly #freeSlots: number[] = []
  #hand = 0
  readonly #found: number[] = []
  readonly #defer: (work: () => void) => void
  /**
   * The topics whose cached subscriber lists were invalidated in this event loop turn. The lists are emptied only after
   * the turn, because a delivery may still be iterating over them.
   */
  #ended: CachedTopic[] = []

  /**
   * @param bytesMax approximate size limit in bytes for all cache entries together
   * @param defer schedules a function to run after the current event loop task
   */
  constructor(levels: Interner, bytesMax: number, defer: (work: () => void) => void) {
    this.#defer = defer
    this.#trie = new TopicTrie(levels)
    this.#bytesMax = bytesMax
  }

  get count(): number {
    return this.#count
  }

  get bytes(): number {
    return this.#bytes + this.#trie.bytes
  }

  find(tenant: TenantId, topic: string): CachedTopic | undefined {
    let entries = this.#lastEntries
    if (tenant !== this.#lastTenant || entries === null) {
      const topics = this.#tenants.get(tenant)
      if (topics === undefined) {
        this.misses++
        return undefined
      }
      entries = topics.entries
      this.#lastTenant = tenant
      this.#lastEntries = entries
    }
    const entry = entries.get(topic)
    if (entry === undefined) {
      this.misses++
      return undefined
    }
    this.hits++
    if (!entry.used) entry.used = true
    return entry
  }

  /**
   * Caches the subscribers of a topic that is not cached yet. An entry larger than the whole cache is marked as stale
   * instead.
   * @param levels the numeric ids of the topic's levels
   */
  add(entry: CachedTopic, levels: LevelBuffer): void {
    if (entry.bytes > this.#bytesMax) {
      this.#end(entry)
      return
    }
    let topics = this.#tenants.get(entry.tenant)
    if (topics === undefined) {
      topics = { entries: new Map(), root: this.#trie.addRoot() }
      this.#tenants.set(entry.tenant, topics)
    }
    assert(!topics.entries.has(entry.topic), 'The topic must not be cached already')
    const slot = this.#freeSlots.pop() ?? this.#ring.length
    entry.slot = slot
    entry.end = this.#trie.add(topics.root, entry.topic, levels, slot)
    this.#ring[slot] = entry
    topics.entries.set(entry.topic, entry)
    this.#count++
    this.#bytes += entry.bytes
    // Evict only after the new entry has been added. Evicting first could remove the tenant's last cached topic, and
    // with it the tenant's root in the topic trie, which the new entry needs.
    this.#evict(entry)
  }

  /**
   * Adds `bytes` to the recorded size of a topic's cache entry. One entry counts as at most a quarter of the cache,
   * because a topic with a million subscribers would otherwise be evicted just for its size.
   */
  addCost(entry: CachedTopic, bytes: number): void {
    const counted = Math.min(bytes, Math.floor(this.#bytesMax / 4) - entry.bytes)
    if (!entry.alive || counted <= 0) return
    entry.bytes += counted
    this.#bytes += counted
    this.#evict(entry)
  }

  /**
   * Removes the cached subscribers of all of the tenant's topics that match `filter`, and returns the number of topics.
   * If finding those topics is too expensive, it removes all of the tenant's topics instead. At worst, each of them
   * must then be looked up once more.
   */
  invalidate(tenant: TenantId, filter: string): number {
    const topics = this.#tenants.get(tenant)
    if (topics === undefined) return 0
    if (!hasWildcard(filter)) {
      const entry = topics.entries.get(filter)
      if (entry === undefined) return 0
      this.#remove(entry)
      this.invalidations++
      return 1
    }
    const found = this.#found
    if (!this.#trie.find(topics.root, filter, found)) {
      found.length = 0
      for (const { slot } of topics.entries.values()) found.push(slot)
    }
    const count = found.length
    for (const slot of found) this.#remove(this.#ring[slot]!)
    found.length = 0
    this.invalidations += count
    return count
  }

  /** Empties the cache of each topic's matching subscribers. */
  clear(): void {
    for (const entry of this.#ring) if (entry !== null) this.#remove(entry)
  }

  #evict(kept: CachedTopic): void {
    while (this.bytes + (this.#tenants.size - 1) * TENANT_BYTES > this.#bytesMax && this.#count > 1) {
      if (this.#hand >= this.#ring.length) this.#hand = 0
      const entry = this.#ring[this.#hand++]
      if (entry === null || entry === undefined || entry === kept) continue
      if (entry.used) entry.used = false
      else {
        crossed('matchCacheBytesMax')
        this.#remove(entry)
      }
    }
  }

  #remove(entry: CachedTopic): void {
    this.#end(entry)
    this.#trie.remove(entry.end)
    this.#ring[entry.slot] = null
    this.#freeSlots.push(entry.slot)
    this.#count--
    this.#bytes -= entry.bytes
    const topics = this.#tenants.get(entry.tenant)!
    topics.entries.delete(entry.topic)
    if (topics.entries.size > 0) return
    this.#trie.removeRoot(topics.root)
    this.#tenants.delete(entry.tenant)
    if (this.#lastEntries === topics.entries) this.#lastEntries = null
  }

  #end(entry: CachedTopic): void {
    entry.alive = false
    // Drop this cache entry's references to client connections. Otherwise a caller that still holds the removed entry
    // would keep those connections in memory.
    entry.derived = null
    if (this.#ended.push(entry) > 1) return
    this.#defer(() => {
      const ended = this.#ended
      this.#ended = []
      for (const each of ended) each.empty()
    })
  }
}
