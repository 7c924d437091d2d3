import { assert } from '../../../base/assert.ts'
import { BrokerError } from '../../../base/errors.ts'
import { equalKeys } from '../../engine/bytes.ts'
import type { Engine, Write } from '../../engine/engine.ts'
import { rowsOf } from '../../engine/scan.ts'
import {
  type ConfState,
  type Entry,
  entryBytes,
  type HardState,
  type LogStorage,
  type SnapshotMeta,
} from '../../raft/index.ts'
import { afterPrefix } from '../../range/schema.ts'
import {
  decodeLogEntry,
  decodeState,
  encodeLogEntry,
  encodeState,
  entryKey,
  indexOf,
  logPrefix,
  stateKey,
} from './raft-schema.ts'

/** Size limit of the in-memory entry cache. Older entries are read back from disk. */
const CACHE_BYTES_MAX = 4 * 1024 * 1024

interface TermRun {
  /** The index of the first log entry with this term. */
  from: number
  term: number
}

/**
 * The Raft log of one range, stored in the column family `raft`, with the newest entries cached in memory.
 *
 * A change is visible immediately, and returns the disk writes that the caller must add to the next batch. The log and
 * the range's data share that atomic batch, so they cannot disagree after a crash. Entries that are not needed after
 * that batch are never written.
 */
export class RangeLog implements LogStorage {
  readonly #engine: Engine
  readonly #range: string
  readonly #stateKey: Uint8Array
  /** The index and term of the last log entry removed by compaction. */
  #compacted: { index: number; term: number }
  #lastIndex: number
  /**
   * The Raft terms that occur in the log, sorted by their first index. The first element is the term of the last
   * compacted entry.
   */
  #terms: TermRun[]
  #bytes = 0
  /** The size in bytes of each entry in the Raft log, oldest first. */
  #sizes: number[] = []
  #cache: Entry[] = []
  #cacheBytes = 0
  /**
   * The index and term of the last Raft log entry that will never be written to disk. A range with a single replica
   * skips writing log entries to save disk I/O.
   */
  #settled = { index: 0, term: 0 }
  #state: HardState
  /**
   * Whether Raft log entries stay cached after they are read, until the results of applying them are on disk. True for
   * a range with several replicas. A single replica evicts an entry on the first read.
   */
  cached = false
  /** True while the log holds data that was erased. The engine must then remove deleted entries from the disk. */
  erasing = false

  private constructor(engine: Engine, range: string, compacted: { index: number; term: number }, state: HardState) {
    this.#engine = engine
    this.#range = range
    this.#stateKey = stateKey(range)
    this.#compacted = compacted
    this.#lastIndex = compacted.index
    this.#terms = [{ from: compacted.index, term: compacted.term }]
    this.#state = state
  }

  /** Creates the empty log of a range whose initial state is at `index`. */
  static begin(engine: Engine, range: string, index: number, term: number): { log: RangeLog; writes: Write[] } {
    const state: HardState = { term, vote: null, commit: index }
    const log = new RangeLog(engine, range, { index, term }, state)
    return { log, writes: [log.#stateWrite()] }
  }

  /** Loads a log from disk. Returns null if there is none. */
  static open(engine: Engine, range: string): RangeLog | null {
    const bytes = engine.get('raft', stateKey(range))
    if (bytes === undefined) return null
    const { hardState, compacted } = decodeState(bytes)
    const log = new RangeLog(engine, range, compacted, hardState)
    log.#load()
    return log
  }

  get hardState(): HardState {
    return this.#state
  }

  /** The total size in bytes of the Raft log entries that have not been compacted away. */
  get bytes(): number {
    return this.#bytes
  }

  /** Returns the total size in bytes of the Raft log entries up to `index` that have not been compacted away. */
  bytesUpTo(index: number): number {
    let bytes = 0
    for (let i = Math.min(index, this.#lastIndex) - this.firstIndex(); i >= 0; i--) bytes += this.#sizes[i]!
    return bytes
  }

  /** Returns the total size in bytes of the last `count` entries, or of all entries if the log has fewer. */
  bytesOfLast(count: number): number {
    let bytes = 0
    for (let i = Math.max(0, this.#sizes.length - count); i < this.#sizes.length; i++) bytes += this.#sizes[i]!
    return bytes
  }

  /**
   * Returns the log position and the Raft configuration at which a snapshot can currently be sent to a follower. The
   * replica that owns this log assigns this callback.
   */
  snapshotMeta: () => SnapshotMeta | null = () => null

  firstIndex(): number {
    return this.#compacted.index + 1
  }

  /** The index of the first entry that is written to disk. */
  get firstStoredIndex(): number {
    return Math.max(this.#settled.index, this.#compacted.index) + 1
  }

  /** Whether a stored record has the key, term and size of the entry at `index`. Throws if it cannot be decoded. */
  matches(index: number, key: Uint8Array, value: Uint8Array): boolean {
    if (!equalKeys(key, entryKey(this.#range, index))) return false
    const entry = decodeLogEntry(index, value)
    return entry.term === this.term(index) && entryBytes(entry) === this.#sizes[index - this.firstIndex()]
  }

  lastIndex(): number {
    return this.#lastIndex
  }

  term(index: number): number | null {
    if (index < this.#compacted.index || index > this.#lastIndex) return null
    let at = this.#terms.length - 1
    while (this.#terms[at]!.from > index) at--
    return this.#terms[at]!.term
  }

  entries(lo: number, hi: number, bytesMax: number): Entry[] {
    assert(lo >= this.firstIndex() && hi <= this.#lastIndex + 1, `The log has no entries from ${lo} to ${hi}`)
    const first = this.#cache[0]?.index ?? this.#lastIndex + 1
    if (lo < first) return this.#fromDisk(lo, hi, bytesMax)
    const found = this.#fromCache(lo - first, hi - first, bytesMax)
    if (!this.cached) this.#evict(found.length + lo - first)
    return found
  }

  snapshot(): SnapshotMeta | null {
    return this.snapshotMeta()
  }

  /** Appends `entries`, replacing any existing entries from the first one's index onwards. */
  append(entries: readonly Entry[], hardState: HardState | null): Write[] {
    const writes = this.#extend(entries)
    for (const entry of entries) {
      writes.push({ type: 'put', key: entryKey(this.#range, entry.index), value: encodeLogEntry(entry) })
    }
    if (hardState !== null) {
      this.#state = hardState
      writes.push(this.#stateWrite())
    }
    return writes
  }

  /**
   * Appends `entries` to the Raft log in memory only, to save disk writes. Returns writes that make the log on disk
   * look as if these and all earlier entries had already been compacted away.
   *
   * This is safe only if no other replica needs the entries. In addition, the results of applying them must be written
   * in the same write batch or an earlier one.
   */
  settle(entries: readonly Entry[], hardState: HardState): Write[] {
    const writes: Write[] = []
    for (let index = Math.max(this.#settled.index, this.#compacted.index) + 1; index <= this.#lastIndex; index++) {
      writes.push({ type: 'delete', key: entryKey(this.#range, index) })
    }
    this.#extend(entries)
    this.#settled = { index: this.#lastIndex, term: this.#terms.at(-1)!.term }
    this.#state = hardState
    writes.push(this.#stateWrite())
    return writes
  }

  /**
   * Frees the memory of the Raft log entries up to `index`, once the results of applying them are on disk. This matters
   * because each cached entry keeps a whole network buffer alive.
   */
  resultsPersisted(index: number): void {
    if (this.cached) this.#evictUpTo(index)
    const to = Math.min(index, this.#settled.index)
    const count = to - this.#compacted.index
    if (count <= 0) return
    for (let i = 0; i < count; i++) this.#bytes -= this.#sizes[i]!
    this.#sizes = this.#sizes.slice(count)
    this.#compactedTo(to)
  }

  /**
   * Compacts the Raft log by dropping its oldest entries until at most `keptBytes` remain. Entries after `index` are
   * never dropped.
   */
  compact(index: number, keptBytes: number): Write[] {
    const writes: Write[] = []
    let to = this.#compacted.index
    let dropped = 0
    while (to < Math.min(index, this.#lastIndex) && this.#bytes > keptBytes) {
      writes.push({ type: 'delete', key: entryKey(this.#range, ++to) })
      this.#bytes -= this.#sizes[dropped++]!
    }
    if (writes.length === 0) return writes
    this.#sizes = this.#sizes.slice(dropped)
    this.#compactedTo(to)
    writes.push(this.#marked(this.#stateWrite()))
    return writes
  }

  /** Discards all entries and restarts the log after `index`. */
  restart(index: number, term: number, hardState: HardState): Write[] {
    const writes = this.#truncate(this.firstIndex())
    this.#compacted = { index, term }
    this.#settled = { index: 0, term: 0 }
    this.#lastIndex = index
    this.#terms = [{ from: index, term }]
    this.#state = hardState
    writes.push(this.#marked(this.#stateWrite()))
    return writes
  }

  /** Returns the writes that delete the whole log. */
  remove(): Write[] {
    const prefix = logPrefix(this.#range)
    return [this.#marked({ type: 'deleteRange', start: prefix, end: afterPrefix(prefix)! })]
  }

  #marked(write: Write): Write {
    if (!this.erasing) return write
    const start = logPrefix(this.#range)
    return { ...write, erases: { start, end: afterPrefix(start)! } }
  }

  #load(): void {
    const prefix = logPrefix(this.#range)
    const start = entryKey(this.#range, this.firstIndex())
    for (const { key, value } of rowsOf(this.#engine.cursor('raft', { start, end: afterPrefix(prefix) }))) {
      const index = indexOf(key)
      if (index === null) break
      if (index !== this.#lastIndex + 1) {
        const message = `The log of range "${this.#range}" has a gap: expected entry ${this.#lastIndex + 1}, found entry ${index}`
        throw new BrokerError('STORAGE_FAILED', message)
      }
      const entry = decodeLogEntry(index, value)
      this.#push(index, entry.term, entryBytes(entry))
    }
  }

  /**
   * Appends entries to the in-memory view of the log. Returns the writes that delete the conflicting entries which they
   * replace.
   */
  #extend(entries: readonly Entry[]): Write[] {
    const first = entries[0]?.index ?? Number.POSITIVE_INFINITY
    const writes = first <= this.#lastIndex ? this.#truncate(first) : []
    for (const entry of entries) {
      assert(
        entry.index === this.#lastIndex + 1,
        `Entry ${entry.index} does not follow the last entry, ${this.#lastIndex}`,
      )
      this.#push(entry.index, entry.term, entryBytes(entry))
      this.#addToCache(entry)
    }
    return writes
  }

  #push(index: number, term: number, bytes: number): void {
    this.#lastIndex = index
    this.#bytes += bytes
    this.#sizes.push(bytes)
    if (this.#terms.at(-1)!.term !== term) this.#terms.push({ from: index, term })
  }

  #truncate(from: number): Write[] {
    const writes: Write[] = []
    for (let index = from; index <= this.#lastIndex; index++) {
      writes.push({ type: 'delete', key: entryKey(this.#range, index) })
      this.#bytes -= this.#sizes.pop()!
    }
    this.#lastIndex = from - 1
    while (this.#terms.length > 1 && this.#terms.at(-1)!.from >= from) this.#terms.pop()
    while (this.#cache.length > 0 && this.#cache.at(-1)!.index >= from)
      this.#cacheBytes -= entryBytes(this.#cache.pop()!)
    return writes
  }

  #compactedTo(index: number): void {
    this.#compacted = { index, term: this.term(index)! }
    while (this.#terms.length > 1 && this.#terms[1]!.from <= index) this.#terms.shift()
    this.#evictUpTo(index)
  }

  #evictUpTo(index: number): void {
    let gone = 0
    while (gone < this.#cache.length && this.#cache[gone]!.index <= index) gone++
    this.#evict(gone)
  }

  /** Evicts the oldest `count` entries from the cache. */
  #evict(count: number): void {
    if (count === 0) return
    for (let i = 0; i < count; i++) this.#cacheBytes -= entryBytes(this.#cache[i]!)
    this.#cache = this.#cache.slice(count)
  }

  #addToCache(entry: Entry): void {
    this.#cache.push(entry)
    this.#cacheBytes += entryBytes(entry)
    // Evict the oldest log entries while the cache is too large. A range with a single replica must not, because its
    // unapplied entries may exist only in this cache.
    while (this.cached && this.#cacheBytes > CACHE_BYTES_MAX && this.#cache.length > 1) {
      this.#cacheBytes -= entryBytes(this.#cache.shift()!)
    }
  }

  #fromCache(from: number, to: number, bytesMax: number): Entry[] {
    let bytes = 0
    let end = from
    while (end < to && (end === from || bytes + entryBytes(this.#cache[end]!) <= bytesMax)) {
      bytes += entryBytes(this.#cache[end++]!)
    }
    return this.#cache.slice(from, end)
  }

  #fromDisk(lo: number, hi: number, bytesMax: number): Entry[] {
    const entries: Entry[] = []
    let bytes = 0
    const cursor = this.#engine.cursor('raft', { start: entryKey(this.#range, lo), end: entryKey(this.#range, hi) })
    while (cursor.next()) {
      const entry = decodeLogEntry(indexOf(cursor.key)!, new Uint8Array(cursor.value))
      bytes += entryBytes(entry)
      if (entries.length > 0 && bytes > bytesMax) break
      entries.push(entry)
    }
    cursor.close()
    return entries
  }

  #stateWrite(): Write {
    const compacted = this.#settled.index > this.#compacted.index ? this.#settled : this.#compacted
    const value = encodeState({ hardState: this.#state, compacted })
    return { type: 'put', key: this.#stateKey, value }
  }
}

/** Returns the Raft configuration for a replica set. */
export function configOf(replicas: readonly { replica: number; role: 'voter' | 'learner' }[]): ConfState {
  const ids = (role: string) => replicas.filter((each) => each.role === role).map((each) => each.replica)
  return { voters: ids('voter'), outgoing: [], learners: ids('learner'), learnersNext: [], autoLeave: false }
}
