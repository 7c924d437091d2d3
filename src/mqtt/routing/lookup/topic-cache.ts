/**
 * Maps the bytes of a topic to its routes without creating a string.
 *
 * Hot path: a string and a Map lookup cost 91 ns per message, while hashing and comparing the bytes costs 15 ns
 * (bench/micro/codec.ts). The cache is four-way set-associative, and a miss takes the slow path. It holds only topics
 * that passed {@link checkTopicName}, so a hit needs no validation.
 */

import { hashBytes } from '../../../base/bytes/hash.ts'
import { slotCapacity } from '../../../base/collections/capacity.ts'
import type { TopicEntry } from '../../../dist/index.ts'
import type { TenantId } from '../../../domain/ids.ts'
import { crossed, THRESHOLD_DEFAULTS, thresholds } from '../../../domain/thresholds.ts'
import { hasControlCharacters } from '../../codec/index.ts'
import type { Move, TopicPrefix } from '../rows.ts'

/** Full capacity of the topic cache in entries, a power of two. With a topic of 256 bytes, an entry takes about 1 KB. */
const SLOTS = 1 << 15
const WAYS = 4
export const TOPIC_BYTES_MAX = THRESHOLD_DEFAULTS.cachedTopicBytesMax

export interface CachedMove extends Move {
  bytes: Uint8Array
}

/** A topic cache entry: a validated topic, with its bytes and the subscription routes that match it. */
export interface TopicSlot {
  tenant: TenantId
  bytes: Uint8Array
  entry: TopicEntry
  /** The topic's prefix, even if the tenant has it off. */
  prefix: TopicPrefix | null
  /** The cached result of `Topics.isPlain`, and the revision for which it holds. */
  isPlain: boolean
  revision: number
  /** The cached result of `RulesRow.move` for the same revision, or undefined until a message needs it. */
  move: CachedMove | null | undefined
  /**
   * Whether the topic contains control characters. Remembered so that cached topics and topic aliases are rejected too
   * if an operator enables `rejectControlCharacters` later.
   */
  hasControlCharacters: boolean
}

export class TopicCache {
  readonly #slots: (TopicSlot | undefined)[] = new Array(slotCapacity(SLOTS))
  /**
   * The topic hash of each cache entry. The hashes are in a separate typed array, so that a miss touches one CPU cache
   * line and no object.
   */
  readonly #hashes = new Int32Array(this.#slots.length)
  readonly #setMask = (this.#slots.length - 1) & ~(WAYS - 1)
  hits = 0
  misses = 0

  /** Returns the cached routes of a topic, or null if the topic is not cached or its routes have changed since. */
  find(tenant: TenantId, buffer: Uint8Array, start: number, end: number): TopicSlot | null {
    const hash = hashBytes(buffer, start, end)
    const set = hash & this.#setMask
    for (let i = set; i < set + WAYS; i++) {
      if (this.#hashes[i] !== hash) continue
      const slot = this.#slots[i]
      if (slot === undefined || slot.tenant !== tenant || !slot.entry.alive) continue
      if (!equalBytes(slot.bytes, buffer, start, end)) continue
      this.hits++
      return slot
    }
    this.misses++
    return null
  }

  /**
   * Caches a topic's subscription routes, keyed by a copy of the topic's bytes. The cache is set-associative: the new
   * entry replaces a stale one in the topic's set if there is one, and otherwise an arbitrary one.
   */
  keep(
    tenant: TenantId,
    buffer: Uint8Array,
    start: number,
    end: number,
    entry: TopicEntry,
    prefix: TopicPrefix | null = null,
  ): TopicSlot {
    const bytes = new Uint8Array(buffer.subarray(start, end))
    const slot = {
      tenant,
      bytes,
      entry,
      prefix,
      isPlain: false,
      revision: -1,
      move: undefined,
      hasControlCharacters: hasControlCharacters(entry.topic),
    }
    if (!entry.alive) return slot
    if (end - start > thresholds.cachedTopicBytesMax) {
      crossed('cachedTopicBytesMax')
      return slot
    }
    const hash = hashBytes(buffer, start, end)
    const set = hash & this.#setMask
    let at = set + (this.misses & (WAYS - 1))
    for (let i = set; i < set + WAYS; i++) if (!this.#slots[i]?.entry.alive) at = i
    this.#hashes[at] = hash
    this.#slots[at] = slot
    return slot
  }
}

export function equalBytes(known: Uint8Array, buffer: Uint8Array, start: number, end: number): boolean {
  const length = known.length
  if (end - start !== length) return false
  for (let i = 0; i < length; i++) if (known[i] !== buffer[start + i]) return false
  return true
}
