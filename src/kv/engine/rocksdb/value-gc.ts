import type Binding from 'rocksdb/binding.js'
import type { Column, Database } from 'rocksdb/binding.js'
import { BackgroundTask } from '../../../base/scheduling/background-task.ts'
import { restMs, SCAN_STEP_MS, STEADY } from '../../../base/scheduling/rest.ts'
import type { Clock } from '../../../base/time/clock.ts'
import { keyAfter } from '../bytes.ts'
import { isEnvironmentError } from '../disk/errors.ts'
import {
  idOfReference,
  isReference,
  SHARED_END,
  SHARED_PREFIX,
  sharedBytesOf,
  sharedFamilyIndexOf,
  sharedIdOf,
} from '../disk/value-dedup.ts'
import { corruptionOf } from './corruption.ts'
import { withIterator } from './database.ts'

export interface ValueGcSource {
  binding: typeof Binding
  database: Database
  internal: Column
  /** Returns the RocksDB handle of the column family with this index in FAMILIES. */
  column(familyIndex: number): Column
  /** Deletes some of the storage engine's internal keys. Resolves when the deletion is written. */
  remove(keys: readonly Uint8Array[]): Promise<void>
  /**
   * Returns a function that tests whether all currently open cursors have since been closed. The garbage collector
   * waits for that before it deletes values, because those cursors might still read them.
   */
  openCursors(): () => boolean
  /** Reports a damaged block. It may hide references, so the collection is abandoned. */
  onDamage(reason: string): void
  clock: Clock
}

/**
 * Decides when to garbage collect the values that several keys share. A collection starts when their total size exceeds
 * this many bytes plus twice the size that survived the last collection.
 */
const SLACK_BYTES = 64 * 1024 * 1024
const ROWS = 256
const READ_BYTES_MAX = 256 * 1024
/**
 * The garbage collector marks the stored values that are still referenced in a bitmap, with one bit per value id. This
 * is the number of ids in one page of that bitmap.
 */
const PAGE_IDS = 65_536

type Phase = 'count' | 'idle' | 'mark' | 'wait' | 'remove'

/**
 * A mark-and-sweep garbage collector for values that RocksDB stores once for several keys. It deletes those that no key
 * refers to any more, working in short steps so that the node stays responsive. A collection may take minutes.
 *
 * It deletes only values written before the collection began, because later keys never refer to those. Deletion waits
 * until no open cursor can still see the value. After a crash, the next collection starts over.
 */
export class ValueGc {
  readonly #source: ValueGcSource
  readonly #slackBytes: number
  readonly #familyIndexes = new Set<number>()
  #phase: Phase = 'count'
  /**
   * The total size of the values that are stored once for several keys, valid after the initial count. `#usedBytes` is
   * the size of those that survived the last garbage collection.
   */
  #bytes = 0
  #usedBytes = 0
  #writtenId: number
  #lastId: number
  /** The key at which the garbage collector continues its scan in the next time slice. */
  #from: Uint8Array = SHARED_PREFIX
  #countTo: number
  #candidateIdMax = 0
  #left: number[] = []
  #marks = new Map<number, Uint8Array>()
  #cursorsClosed: () => boolean = () => true
  readonly #slices: BackgroundTask
  /** Callbacks for the end of the running count or collection. */
  readonly #onEnd: ((isComplete: boolean) => void)[] = []

  constructor(source: ValueGcSource, slackBytes = SLACK_BYTES) {
    this.#source = source
    this.#slackBytes = slackBytes
    this.#slices = new BackgroundTask(source.clock, () => void this.#slice())
    // No id exceeds RocksDB's sequence number. The last stored id would be reused if damage had destroyed its value.
    this.#lastId = source.binding.db_get_latest_sequence(source.database)
    this.#writtenId = this.#lastId
    this.#countTo = this.#lastId
    if (!this.#hasValues()) this.#phase = 'idle'
    else this.#scheduleSlice()
  }

  /**
   * The total size of the values that are stored once and shared by several keys. It includes those that no key refers
   * to any more.
   */
  get bytes(): number {
    return this.#bytes
  }

  get running(): boolean {
    return this.#phase !== 'idle'
  }

  /**
   * Registers a new value that is stored once and shared by several keys. Returns the id by which the keys refer to it.
   */
  add(familyIndex: number, bytes: number): number {
    this.#familyIndexes.add(familyIndex)
    this.#bytes += bytes
    return ++this.#lastId
  }

  /**
   * Reports that the shared values with ids up to `id` are now in the database, and starts a garbage collection if one
   * is due. A shared value is stored once for several keys.
   */
  onWritten(id: number): void {
    this.#writtenId = Math.max(this.#writtenId, id)
    if (this.#bytes > this.#slackBytes + 2 * this.#usedBytes) this.collect()
  }

  /** Starts a garbage collection, unless one is running. */
  collect(): void {
    if (this.#phase === 'idle') this.#begin()
  }

  /** Deletes every value that has no reference now. Resolves to false if the collection was abandoned. */
  async collectAll(): Promise<boolean> {
    // A running collection may have marked a value that has lost its references since.
    if (this.running) await this.#ended()
    if (this.#bytes === 0 && !this.#slices.isStopped) return true
    this.collect()
    return this.#ended()
  }

  stop(): void {
    this.#slices.stop()
    for (const done of this.#onEnd.splice(0)) done(false)
  }

  async #ended(): Promise<boolean> {
    return !this.#slices.isStopped && new Promise<boolean>((resolve) => this.#onEnd.push(resolve))
  }

  #end(isComplete: boolean): void {
    this.#phase = 'idle'
    for (const done of this.#onEnd.splice(0)) done(isComplete)
  }

  #begin(): void {
    this.#phase = 'mark'
    this.#candidateIdMax = this.#writtenId
    this.#left = [...this.#familyIndexes]
    this.#marks = new Map()
    this.#from = NOTHING
    this.#scheduleSlice()
  }

  #scheduleSlice(stepMs = 0): void {
    this.#slices.wake(restMs(STEADY, stepMs))
  }

  #slice(): void {
    const { clock } = this.#source
    const beganMs = clock.monotonic()
    try {
      if (this.#phase === 'count') this.#count()
      else if (this.#phase === 'mark') this.#mark()
      else if (this.#phase === 'wait' && this.#cursorsClosed()) this.#phase = 'remove'
      if (this.#phase === 'remove') this.#remove()
      else if (this.#phase !== 'idle') this.#scheduleSlice(clock.monotonic() - beganMs)
    } catch (error) {
      const corruption = corruptionOf(error)
      if (corruption === null && !isEnvironmentError(error)) throw error
      // Without a complete count, a later collection could overlook a family.
      if (this.#phase === 'count') this.stop()
      else this.#end(false)
      this.#usedBytes = this.#bytes
      if (corruption !== null) this.#source.onDamage(corruption.reason)
    }
  }

  #count(): void {
    const done = this.#walk(this.#source.internal, { end: SHARED_END, values: false }, (key) => {
      if (sharedIdOf(key) > this.#countTo) return false
      this.#bytes += sharedBytesOf(key)
      this.#familyIndexes.add(sharedFamilyIndexOf(key))
      return true
    })
    if (!done) return
    this.#end(true)
    this.onWritten(this.#writtenId)
  }

  #mark(): void {
    const familyIndex = this.#left[0]
    if (familyIndex === undefined) {
      this.#cursorsClosed = this.#source.openCursors()
      this.#phase = 'wait'
      this.#from = SHARED_PREFIX
      this.#usedBytes = 0
      return
    }
    const done = this.#walk(this.#source.column(familyIndex), { values: true }, (_key, value) => {
      if (isReference(value)) this.#markId(idOfReference(value))
      return true
    })
    if (!done) return
    this.#left.shift()
    this.#from = NOTHING
  }

  #remove(): void {
    const keys: Uint8Array[] = []
    let bytes = 0
    const done = this.#walk(this.#source.internal, { end: SHARED_END, values: false }, (key) => {
      const id = sharedIdOf(key)
      if (id > this.#candidateIdMax) return false
      if (this.#isMarked(id)) this.#usedBytes += sharedBytesOf(key)
      else {
        keys.push(key)
        bytes += sharedBytesOf(key)
      }
      return true
    })
    const next = () => {
      this.#bytes -= bytes
      if (done) this.#end(true)
      else this.#scheduleSlice()
    }
    if (keys.length === 0) next()
    else this.#source.remove(keys).then(next, () => this.stop())
  }

  /**
   * Continues the garbage collector's scan of a column family for at most `SCAN_STEP_MS`. Returns true if the scan has
   * reached the end or `visit` returned false.
   */
  #walk(
    column: Column,
    { end, values }: { end?: Uint8Array; values: boolean },
    visit: (key: Uint8Array, value: Uint8Array) => boolean,
  ): boolean {
    const { binding, clock } = this.#source
    const until = clock.monotonic() + SCAN_STEP_MS
    const bounds = { gte: this.#from, ...(end === undefined ? {} : { lt: end }) }
    const options = { column, values, fillCache: false, highWaterMarkBytes: READ_BYTES_MAX, ...bounds }
    return withIterator(this.#source, options, (iterator) => {
      for (;;) {
        const { rows, finished } = binding.iterator_nextv_sync(iterator, ROWS)
        for (let at = 0; at < rows.length; at += 2) if (!visit(rows[at]!, rows[at + 1]!)) return true
        const last = rows.at(-2)
        if (finished || last === undefined) return true
        this.#from = keyAfter(last)
        if (clock.monotonic() >= until) return false
      }
    })
  }

  #markId(id: number): void {
    if (id > this.#candidateIdMax) return
    const number = Math.floor(id / PAGE_IDS)
    let page = this.#marks.get(number)
    if (page === undefined) this.#marks.set(number, (page = new Uint8Array(PAGE_IDS / 8)))
    page[(id % PAGE_IDS) >> 3]! |= 1 << (id & 7)
  }

  #isMarked(id: number): boolean {
    const page = this.#marks.get(Math.floor(id / PAGE_IDS))
    return page !== undefined && (page[(id % PAGE_IDS) >> 3]! & (1 << (id & 7))) !== 0
  }

  #hasValues(): boolean {
    const { binding, internal } = this.#source
    const options = { column: internal, values: false, gte: SHARED_PREFIX, lt: SHARED_END }
    return withIterator(this.#source, options, (iterator) => {
      try {
        return binding.iterator_nextv_sync(iterator, 1).rows.length > 0
      } catch {
        // The count meets the same error, and reports it.
        return true
      }
    })
  }
}

const NOTHING = new Uint8Array(0)
