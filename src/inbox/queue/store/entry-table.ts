/**
 * A queue's entries by sequence number, for one batch of commands. It hides which of them are packed (`entry-pack.ts`).
 *
 * A pack is made only of entries that one batch appends, so no entry is written twice to make one. It is never
 * edited either: a batch that changes some of its entries stores the remaining ones as rows of their own.
 *
 * Hot path (benchmarks: `queues`, `persistent-online`).
 */

import { crossed, thresholds } from '../../../domain/thresholds.ts'
import type { SequenceTable } from '../../store/sequence-table.ts'
import { decodePack, encodePack, entriesIn, isPack, PACKED_BYTES_MAX, type StoredEntry, spanEnd } from './entry-pack.ts'

/** Maximum rows in one search for packs. Each may be a large entry instead. */
const SEARCHED_SPANS_MAX = 32

interface Pack {
  /** Undefined for an entry that this batch has deleted. */
  entries: (Uint8Array | undefined)[]
  isChanged: boolean
}

/** The appended entries from the start of a span on. They are written when it is complete, or by `flush`. */
interface Run {
  first: number
  entries: Uint8Array[]
  isShortLived: boolean
}

export class EntryTable {
  readonly #rows: SequenceTable
  /** No stored pack ends after this sequence number, which spares a short queue the search for one. */
  readonly #tail: number
  /** The spans that this batch has examined, by their ends. Null is a span without a pack. */
  #packs: Map<number, Pack | null> | null = null
  #run: Run | null = null

  constructor(rows: SequenceTable, tail: number) {
    this.#rows = rows
    this.#tail = tail
  }

  get(sequence: number): Uint8Array | undefined {
    if (this.#run !== null && sequence >= this.#run.first) return this.#run.entries[sequence - this.#run.first]
    const known = this.#packs?.get(spanEnd(sequence))
    if (known) return known.entries[placeOf(sequence)]
    const value = this.#rows.get(sequence)
    return value !== undefined && !isPack(value) ? value : this.#packOf(sequence)?.entries[placeOf(sequence)]
  }

  /** Prefetches these entries with two storage reads, so that {@link get} later finds them in memory. */
  load(sequences: readonly number[]): void {
    const ends = new Set(sequences.map(spanEnd))
    this.#rows.load([...ends].filter((end) => end <= this.#tail))
    const runFirst = this.#run?.first ?? Number.POSITIVE_INFINITY
    this.#rows.load(sequences.filter((sequence) => sequence < runFirst && this.#packOf(sequence) === null))
  }

  /**
   * Adds an entry whose sequence number was never used.
   * @param isShortLived true if it will probably be deleted before it has to be written to disk
   */
  append(sequence: number, value: Uint8Array, isShortLived: boolean, mayPack: boolean): void {
    const place = placeOf(sequence)
    const isNext = place === 0 || (this.#run !== null && sequence === this.#run.first + this.#run.entries.length)
    const joinsRun = mayPack && isNext && value.length <= PACKED_BYTES_MAX
    if (!joinsRun || place === 0) this.#flushRun()
    if (!joinsRun) return this.#add(sequence, value, isShortLived)
    const run = (this.#run ??= { first: sequence, entries: [], isShortLived })
    run.entries.push(value)
    run.isShortLived &&= isShortLived
    if (run.entries.length < thresholds.spanEntries) return
    crossed('spanEntries')
    this.#run = null
    this.#add(sequence, encodePack(run.entries), run.isShortLived)
    this.#packs ??= new Map()
    this.#packs.set(sequence, { entries: run.entries, isChanged: false })
  }

  put(sequence: number, value: Uint8Array): void {
    if (!this.#changePack(sequence, value)) this.#rows.put(sequence, value)
  }

  delete(sequence: number): void {
    if (!this.#changePack(sequence, undefined)) this.#rows.delete(sequence)
  }

  /** Deletes the entries [first, last]. It searches for their packs in batches, which also bypass the read cache. */
  deleteBetween(first: number, last: number): void {
    for (let sequence = first, loadedTo = 0; sequence <= last; sequence++) {
      if (sequence > loadedTo && last - sequence > thresholds.spanEntries) {
        loadedTo = spanEnd(Math.min(last, sequence + (SEARCHED_SPANS_MAX - 1) * thresholds.spanEntries))
        this.#findPacks(sequence, loadedTo)
      }
      this.delete(sequence)
    }
  }

  /**
   * Deletes all entries but those in the sorted list `kept`, without reading them. The entries lie in [first, last].
   * Those that are kept must have been changed since they were appended, so that none is in a pack.
   */
  clear(first: number, last: number, kept: readonly number[]): void {
    this.flush()
    this.#packs = null
    this.#rows.clear(first, last, kept)
  }

  /** Yields the entries in [first, last], in no particular order. The caller may change the current one. */
  *between(first: number, last: number): Generator<StoredEntry> {
    this.flush()
    const lastRow = this.#packOf(last) === null ? last : spanEnd(last)
    for (const row of this.#rows.between(first, lastRow)) yield* entriesIn(row.sequence, row.value, first, last)
  }

  /** Yields the entries in [first, last] in order. The caller may delete the current one. */
  *ascending(first: number, last: number): Generator<StoredEntry> {
    this.flush()
    for (const row of this.#rows.ascending(first, spanEnd(last))) {
      yield* entriesIn(row.sequence, row.value, first, last)
      if (row.sequence >= last) return
    }
  }

  /** Turns all changes into writes. The batch must call it before it ends, unless it has deleted the queue. */
  flush(): void {
    this.#flushRun()
    if (this.#packs === null) return
    for (const [end, pack] of this.#packs) {
      if (!pack?.isChanged) continue
      this.#packs.set(end, null)
      const last = pack.entries.pop()
      // The consumer has reached the pack, so it will soon acknowledge the rest.
      for (const [i, entry] of pack.entries.entries()) if (entry) this.#add(end - pack.entries.length + i, entry, true)
      if (last === undefined) this.#rows.delete(end)
      else this.#rows.put(end, last)
    }
  }

  #flushRun(): void {
    if (this.#run === null) return
    const { first, entries, isShortLived } = this.#run
    this.#run = null
    for (let i = 0; i < entries.length; i++) this.#add(first + i, entries[i]!, isShortLived)
  }

  #add(sequence: number, value: Uint8Array, isShortLived: boolean): void {
    if (isShortLived) this.#rows.putShortLived(sequence, value)
    else this.#rows.put(sequence, value)
  }

  /** Returns false, and changes nothing, if the entry is in no pack. */
  #changePack(sequence: number, value: Uint8Array | undefined): boolean {
    if (this.#run !== null && sequence >= this.#run.first) this.#flushRun()
    const pack = this.#packOf(sequence)
    if (pack === null) return false
    pack.entries[placeOf(sequence)] = value
    pack.isChanged = true
    return true
  }

  #packOf(sequence: number): Pack | null {
    const end = spanEnd(sequence)
    const known = this.#packs?.get(end)
    if (known !== undefined || end > this.#tail) return known ?? null
    return this.#examine(end, this.#rows.get(end))
  }

  /** Examines the spans that end in [first, last] with one storage read. */
  #findPacks(first: number, last: number): void {
    const ends: number[] = []
    for (let end = spanEnd(first); end <= Math.min(last, this.#tail); end += thresholds.spanEntries) {
      if (!this.#packs?.has(end)) ends.push(end)
    }
    for (const [i, value] of this.#rows.getMany(ends).entries()) this.#examine(ends[i]!, value)
  }

  /** Records whether the last row of a span is a pack. */
  #examine(end: number, value: Uint8Array | undefined): Pack | null {
    const pack = value !== undefined && isPack(value) ? { entries: decodePack(value), isChanged: false } : null
    this.#packs ??= new Map()
    this.#packs.set(end, pack)
    return pack
  }
}

function placeOf(sequence: number): number {
  return (sequence - 1) % thresholds.spanEntries
}
