import { assert } from '../../base/assert.ts'
import type { Entry, LogStorage, Persisted, SnapshotMeta } from './contract.ts'

/** Bytes of overhead that are added to the data length of each Raft log entry when its size is computed. */
const ENTRY_OVERHEAD_BYTES = 32
const NONE: readonly Entry[] = []

export function entryBytes(entry: Entry): number {
  return entry.data.length + ENTRY_OVERHEAD_BYTES
}

/**
 * A replica's Raft log: the entries known to be on disk, followed by the entries that are still held in memory. The
 * in-memory part starts at `offset`. Its entries up to `issued` have been handed to the driver to write.
 *
 *     first ... persisted | offset ... issued ... last        commit and applied can be in either part
 *           on disk       |        in memory
 *
 * When a disk write completes, it is ignored if any issued entry has been replaced since the write began. Comparing
 * terms would not detect that: a later leader can put the original entry back while the write that replaced it is still
 * being written to disk.
 */
export class RaftLog {
  commit: number
  /** The last log index that has been handed to the driver to apply. */
  applied: number
  readonly #storage: LogStorage
  #entries: Entry[] = []
  #offset: number
  #bytes = 0
  #persisted: number
  /** The last log index that has been handed to the driver to write to disk. */
  #issued: number
  /** Disk writes of the log are numbered in order. This is the number of the latest one that was requested. */
  #write = 0
  /**
   * Disk writes of the log are numbered in order. The completion of any write up to this number is ignored, because a
   * new leader has since replaced entries that were being written.
   */
  #barrier = 0
  /** A snapshot that is being installed and is not in the storage yet. */
  #snapshot: SnapshotMeta | null = null
  #snapshotIssued = false

  constructor(storage: LogStorage, commit: number, applied: number) {
    const last = storage.lastIndex()
    this.#storage = storage
    this.commit = Math.max(commit, applied)
    this.applied = applied
    this.#offset = last + 1
    this.#persisted = last
    this.#issued = last
    assert(this.commit <= last, `The log ends at ${last}, before the commit index ${this.commit}`)
    assert(applied >= storage.firstIndex() - 1, `The log starts after the applied index ${applied}`)
  }

  /** The first index in the storage. Must not be used while a snapshot is being installed. */
  get firstIndex(): number {
    return this.#storage.firstIndex()
  }

  get lastIndex(): number {
    return this.#offset + this.#entries.length - 1
  }

  get lastTerm(): number {
    return this.term(this.lastIndex) ?? 0
  }

  /** Last index of this log that is on disk. */
  get persisted(): number {
    return this.#persisted
  }

  /** The total bytes of the log entries that are not yet known to be on disk. */
  get unpersistedBytes(): number {
    return this.#bytes
  }

  /** Whether a snapshot is being installed. No entry can be applied meanwhile. */
  get installing(): boolean {
    return this.#snapshot !== null
  }

  /** Returns the term at `index`, or null if that index is compacted or past the end. */
  term(index: number): number | null {
    if (index >= this.#offset) return this.#entries[index - this.#offset]?.term ?? null
    if (this.#snapshot !== null) return index === this.#snapshot.index ? this.#snapshot.term : null
    return this.#storage.term(index)
  }

  matches(index: number, term: number): boolean {
    return this.term(index) === term
  }

  /** Whether a log with this last index and term is at least as up to date as this one. Source: Raft paper, 5.4.1. */
  isUpToDate(lastIndex: number, lastTerm: number): boolean {
    return lastTerm > this.lastTerm || (lastTerm === this.lastTerm && lastIndex >= this.lastIndex)
  }

  snapshot(): SnapshotMeta | null {
    const snapshot = this.#storage.snapshot()
    return snapshot !== null && snapshot.index >= this.firstIndex - 1 ? snapshot : null
  }

  push(entry: Entry): void {
    this.#entries.push(entry)
    this.#bytes += entryBytes(entry)
  }

  /**
   * Appends the leader's entries to a follower's log, replacing any that conflict. The log must already match the
   * leader's at `previousIndex`. Returns the index of the last of the given entries.
   */
  extend(previousIndex: number, entries: readonly Entry[]): number {
    let at = 0
    while (at < entries.length && this.matches(entries[at]!.index, entries[at]!.term)) at++
    if (at < entries.length) {
      this.#truncate(entries[at]!.index)
      for (; at < entries.length; at++) this.push(entries[at]!)
    }
    return previousIndex + entries.length
  }

  /**
   * Helps to find where two logs diverge after a rejected append. Returns the last entry at or before `index` whose
   * term is at most `term`. If the search reaches the compacted part of the log, returns the index reached, with term
   * 0.
   */
  lastNotAbove(index: number, term: number): { index: number; term: number } {
    for (let at = Math.min(index, this.lastIndex); ; at--) {
      const own = this.term(at)
      if (own === null || own <= term) return { index: at, term: own ?? 0 }
    }
  }

  /**
   * Returns the entries from `lo` to `hi` inclusive, limited to `bytesMax` but at least one. Empty if the storage has
   * none available.
   */
  slice(lo: number, hi: number, bytesMax: number): readonly Entry[] {
    if (lo > hi) return NONE
    if (lo >= this.#offset) return this.#inMemory(lo, hi, bytesMax)
    const end = Math.min(hi + 1, this.#offset)
    const stored = this.#storage.entries(lo, end, bytesMax)
    if (stored.length < end - lo || end > hi) return stored
    const left = bytesMax - stored.reduce((bytes, entry) => bytes + entryBytes(entry), 0)
    return left <= ENTRY_OVERHEAD_BYTES ? stored : [...stored, ...this.#inMemory(end, hi, left)]
  }

  commitTo(index: number): void {
    if (index <= this.commit) return
    assert(index <= this.lastIndex, `Cannot commit ${index}: the log ends at ${this.lastIndex}`)
    this.commit = index
  }

  hasToApply(): boolean {
    return this.applied < this.commit && this.#snapshot === null
  }

  takeToApply(bytesMax: number, countMax = Number.POSITIVE_INFINITY): readonly Entry[] {
    if (!this.hasToApply()) return NONE
    const entries = this.slice(this.applied + 1, Math.min(this.commit, this.applied + countMax), bytesMax)
    this.applied += entries.length
    return entries
  }

  /** Replaces the whole log with a snapshot that is yet to be installed. */
  restore(snapshot: SnapshotMeta): void {
    this.#snapshot = snapshot
    this.#snapshotIssued = false
    this.#entries = []
    this.#bytes = 0
    this.#offset = snapshot.index + 1
    this.#issued = snapshot.index
    this.#persisted = 0
    this.#barrier = this.#write
    this.commit = snapshot.index
    this.applied = snapshot.index
  }

  handleSnapshot(): SnapshotMeta | null {
    if (this.#snapshotIssued) return null
    this.#snapshotIssued = this.#snapshot !== null
    return this.#snapshot
  }

  takeToWrite(): readonly Entry[] {
    if (this.#issued === this.lastIndex) return NONE
    const from = this.#issued + 1 - this.#offset
    this.#issued = this.lastIndex
    return from === 0 ? this.#entries.slice() : this.#entries.slice(from)
  }

  /**
   * Registers a new disk write of the Raft log, and returns a numbered token for it. The driver must pass the token
   * back to Raft once this write and all earlier ones are on disk.
   */
  startWrite(hardTerm: number): Persisted {
    const term = this.term(this.#issued) ?? 0
    return { type: 'persisted', write: ++this.#write, index: this.#issued, term, hardTerm }
  }

  /** Marks log entries as persisted when their disk write completes, unless a new leader has overwritten them since. */
  confirm(report: Persisted): void {
    if (!this.isCurrent(report)) return
    this.#snapshot = null
    if (report.index <= this.#persisted) return
    this.#persisted = report.index
    if (report.index < this.#offset) return
    const gone = this.#entries.splice(0, report.index + 1 - this.#offset)
    for (const entry of gone) this.#bytes -= entryBytes(entry)
    this.#offset = report.index + 1
  }

  isCurrent(report: Persisted): boolean {
    return report.write > this.#barrier && this.matches(report.index, report.term)
  }

  #inMemory(lo: number, hi: number, bytesMax: number): readonly Entry[] {
    const from = lo - this.#offset
    const end = Math.min(hi + 1 - this.#offset, this.#entries.length)
    let bytes = 0
    let to = from
    while (to < end && (to === from || bytes + entryBytes(this.#entries[to]!) <= bytesMax)) {
      bytes += entryBytes(this.#entries[to]!)
      to++
    }
    return this.#entries.slice(from, to)
  }

  #truncate(index: number): void {
    assert(index > this.commit, `Cannot replace entry ${index}: entries up to ${this.commit} are committed`)
    const keep = Math.max(0, index - this.#offset)
    for (let at = keep; at < this.#entries.length; at++) this.#bytes -= entryBytes(this.#entries[at]!)
    this.#entries.length = Math.min(keep, this.#entries.length)
    this.#offset = Math.min(this.#offset, index)
    if (index > this.#issued) return
    this.#issued = index - 1
    this.#persisted = Math.min(this.#persisted, index - 1)
    this.#barrier = this.#write
  }
}
