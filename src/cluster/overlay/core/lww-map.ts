import { HybridClock, hlcToMs } from '../../../base/time/hlc.ts'
import type { NodeId } from '../../../domain/ids.ts'
import { hashBytes, hashText } from './hash.ts'
import { HINT_TTL_MS_MAX, HINTS_MAX } from './options.ts'

/** One entry of the shared last-writer-wins map. */
export interface Hint {
  readonly key: string
  /** The entry's value, or null if the entry is a tombstone. */
  readonly value: Uint8Array | null
  /** When the entry was written, on the writer's hybrid logical clock. */
  readonly timestamp: number
  readonly by: NodeId
  /** The entry expires this many ms after its timestamp. At most {@link HINT_TTL_MS_MAX}. */
  readonly ttlMs: number
}

interface StoredHint extends Hint {
  readonly bucket: number
  readonly sum: readonly [number, number]
}

export const BUCKETS = 256
const EVICTION_BATCH = 64

/**
 * The result of merging a write into the last-writer-wins map. For an accepted write, it holds the key's previous entry
 * and any entry that was evicted to make space. For an ignored write, it is the reason:
 * - `older`: the map already has a newer write
 * - `ahead`: the timestamp is too far in the future
 * - `late`: the entry has already expired
 */
export type Merged = 'older' | 'ahead' | 'late' | { previous: Hint | undefined; evicted: Hint | null }

/**
 * A key-value map that all nodes share by gossip, in which the last writer wins. Its entries are called hints. Writes
 * are ordered by timestamp, then node id, then value, so all copies converge regardless of message order.
 *
 * Every entry expires. A tombstone gets the maximum time to live, so a deleted entry cannot reappear. A full map evicts
 * the entries with the oldest timestamps, which gives the same result on every node.
 */
export class LwwMap {
  readonly #hints = new Map<string, StoredHint>()
  readonly #clock = new HybridClock()
  readonly #driftMsMax: number
  /**
   * The entries are divided into hash buckets, so that two nodes can find where their copies differ. Each bucket's
   * checksum is the XOR of the hashes of its entries. `#sum` is the checksum of all entries.
   */
  readonly sums = new Uint32Array(BUCKETS)
  #sum: [number, number] = [0, 0]
  /**
   * A full last-writer-wins map evicts its oldest entry. This list caches the next candidates, with the oldest last.
   * Some of them may have left the map since the list was built.
   */
  #evictionCandidates: StoredHint[] = []

  constructor(driftMsMax: number) {
    this.#driftMsMax = driftMsMax
  }

  get size(): number {
    return this.#hints.size
  }

  get sum(): readonly [number, number] {
    return [this.#sum[0], this.#sum[1]]
  }

  /** Iterates over all entries of the map, including tombstones. */
  values(): IterableIterator<Hint> {
    return this.#hints.values()
  }

  get(key: string): Hint | undefined {
    return this.#hints.get(key)
  }

  /** Returns the entries in the given hash buckets, grouped by bucket. */
  ofBuckets(buckets: ReadonlySet<number>): Map<number, Hint[]> {
    const found = new Map<number, Hint[]>()
    for (const hint of this.#hints.values()) {
      if (!buckets.has(hint.bucket)) continue
      found.getOrInsert(hint.bucket, []).push(hint)
    }
    return found
  }

  /**
   * Creates the entry for a write by this node, with a new timestamp. It is not stored until the caller passes it to
   * {@link merge}. A null value creates a tombstone.
   */
  write(key: string, value: Uint8Array | null, ttlMs: number, by: NodeId, wallMs: number): Hint {
    return { key, value, timestamp: this.#clock.next(Math.floor(wallMs)), by, ttlMs }
  }

  merge(hint: Hint, wallMs: number): Merged {
    if (hlcToMs(hint.timestamp) > wallMs + this.#driftMsMax) return 'ahead'
    if (isExpired(hint, wallMs)) return 'late'
    this.#clock.observe(hint.timestamp)
    const previous = this.#hints.get(hint.key)
    if (previous !== undefined && !isNewer(hint, previous)) return 'older'
    let evicted: Hint | null = null
    if (previous === undefined && this.#hints.size >= HINTS_MAX) {
      evicted = this.#oldest()
      if (!isNewer(hint, evicted)) return 'older'
      this.#remove(evicted.key)
    }
    if (previous !== undefined) this.#remove(hint.key)
    this.#add(hint)
    return { previous, evicted }
  }

  /** Removes and returns the expired entries. */
  expire(wallMs: number): Hint[] {
    const over: Hint[] = []
    for (const hint of this.#hints.values()) if (isExpired(hint, wallMs)) over.push(hint)
    for (const hint of over) this.#remove(hint.key)
    return over
  }

  /**
   * Returns the entry with the oldest timestamp, which is the next to be evicted. Several of the oldest entries are
   * cached at a time, so that a full map is not sorted on every insert.
   */
  #oldest(): Hint {
    for (;;) {
      const oldest = this.#evictionCandidates.at(-1)
      if (oldest === undefined) {
        const byAge = [...this.#hints.values()].sort((a, b) => (isNewer(a, b) ? -1 : 1))
        this.#evictionCandidates = byAge.slice(-EVICTION_BATCH)
      } else if (this.#hints.get(oldest.key) === oldest) return oldest
      else this.#evictionCandidates.pop()
    }
  }

  #add(hint: Hint): void {
    const head = hashText(`${hint.key} ${hint.timestamp} ${hint.by} ${hint.ttlMs} ${hint.value === null}`)
    const tail = hint.value === null ? head : hashBytes(hint.value)
    const sum = [head[0] ^ tail[1], head[1] ^ Math.imul(tail[0], 31)] as const
    const { key, value, timestamp, by, ttlMs } = hint
    const kept: StoredHint = { key, value, timestamp, by, ttlMs, bucket: bucketOf(key), sum }
    this.#hints.set(hint.key, kept)
    this.#toggle(kept)
    const [newestCandidate] = this.#evictionCandidates
    if (newestCandidate !== undefined && isNewer(newestCandidate, hint)) this.#evictionCandidates = []
  }

  #remove(key: string): void {
    const kept = this.#hints.get(key)!
    this.#hints.delete(key)
    this.#toggle(kept)
  }

  #toggle(kept: StoredHint): void {
    this.sums[kept.bucket]! ^= kept.sum[0]
    this.#sum = [(this.#sum[0] ^ kept.sum[0]) >>> 0, (this.#sum[1] ^ kept.sum[1]) >>> 0]
  }
}

export function bucketOf(key: string): number {
  return hashText(key)[0] % BUCKETS
}

/**
 * True if `a` wins over `b` in the last-writer-wins map. The later timestamp wins. Ties are broken by the writer's id,
 * then the value, then the time to live.
 */
export function isNewer(a: Hint, b: Hint): boolean {
  if (a.timestamp !== b.timestamp) return a.timestamp > b.timestamp
  if (a.by !== b.by) return a.by > b.by
  if (a.value === null || b.value === null) return b.value !== null
  const order = Buffer.compare(a.value, b.value)
  return order !== 0 ? order > 0 : a.ttlMs > b.ttlMs
}

function isExpired(hint: Hint, wallMs: number): boolean {
  return hlcToMs(hint.timestamp) + hint.ttlMs <= wallMs
}

/** A tombstone gets the maximum time to live, so that it outlives the entry that it deletes. */
export const TOMBSTONE_TTL_MS = HINT_TTL_MS_MAX
