import type Binding from 'rocksdb/binding.js'
import type { Column, Database, IteratorOptions, NativeIterator } from 'rocksdb/binding.js'
import { assert } from '../../../base/assert.ts'
import { compareBytes, earlierEnd, keyAfter, laterStart } from '../bytes.ts'
import { readFailed } from '../disk/errors.ts'
import type { Bounds, Cursor, CursorBounds } from '../engine.ts'
import { ScanTimeout } from '../scan.ts'

const NOTHING = new Uint8Array(0)
/** The number of rows that a cursor reads ahead at first. It is small, because most cursors read only a few rows. */
const ROWS_FIRST = 2
const ROWS_MAX = 128
/** A seek costs about as much as this many rows. Each one that the read-ahead has saved pays for as many in the next. */
const ROWS_PER_SKIP = 8
const READ_BYTES_MAX = 64 * 1024
/** A key of 0xff bytes, which sorts after all shorter keys. Seeking to it finds the end of a column family. */
const LATE_KEY = new Uint8Array(1024).fill(0xff)

/** The parts of the RocksDB storage engine that a cursor uses. */
export interface CursorSource {
  binding: typeof Binding
  database: Database
  column: Column
  /**
   * A value that many keys share is stored once, and those keys hold a reference to it. Returns the shared value if
   * `stored` is such a reference, and otherwise `stored` itself. Returns undefined if the row is to be skipped.
   */
  resolve(key: Uint8Array, stored: Uint8Array): Uint8Array | undefined
  /**
   * Is called if the iterator fails at the start of `bounds`. Returns the next rows, or if there are none, the key from
   * which the iterator may work again. `isScan` is false if the rows only serve a backward seek.
   */
  readAround(bounds: Bounds & { start: Uint8Array }, error: unknown, isScan: boolean): Detour
  fillCache: boolean
  /** `exceeded` gets the number of rows that the cursor has tried to read. */
  limit?: { msMax: number; exceeded(rows: number): void } | undefined
}

export interface Detour {
  rows: Uint8Array[]
  end: Uint8Array | undefined
}

/**
 * A cursor over a RocksDB iterator, which pins a snapshot of the moment it was created.
 *
 * The binding's iterators move in only one direction. A backward seek therefore opens a temporary reverse iterator.
 * That one sees a later state, so its result is only a hint, which the main iterator verifies.
 */
export class RocksCursor implements Cursor {
  readonly #source: CursorSource
  readonly #bounds: CursorBounds
  readonly #released: (cursor: RocksCursor) => void
  #iterator: NativeIterator | null
  #rows: Uint8Array[] = []
  /** The index of the cursor's current key in the read-ahead array, in which keys and values alternate. */
  #at = 0
  #value: Uint8Array = NOTHING
  /** The target of the last seek. The next rows start there, or after the rows that were read ahead. */
  #from: Uint8Array
  /** True if the iterator has failed, and must seek before it can move. */
  #isAstray = false
  /** The number of coming reads that take a single row, because damage is near. */
  #carefulReads = 0
  #isScan = true
  #isRetired = false
  #isTimedOut = false
  #rowsAsked = 0
  #finished = false
  #rowsNext = ROWS_FIRST
  /** The seeks that stayed within the rows, since the iterator's last seek. */
  #skips = 0
  #state: 'fresh' | 'on' | 'off' | 'closed' = 'fresh'

  constructor(source: CursorSource, bounds: CursorBounds, released: (cursor: RocksCursor) => void) {
    this.#source = source
    this.#bounds = bounds
    this.#released = released
    this.#from = bounds.start ?? NOTHING
    this.#iterator = isEmpty(bounds) ? null : source.binding.iterator_init(source.database, optionsOf(source, bounds))
  }

  get valid(): boolean {
    return this.#state === 'on'
  }

  get key(): Uint8Array {
    return this.valid ? this.#rows[this.#at]! : NOTHING
  }

  get value(): Uint8Array {
    return this.valid ? this.#value : NOTHING
  }

  seek(key: Uint8Array): boolean {
    this.#beginMove(true)
    const isFound = this.#skipTo(key) || this.#seek(laterStart(this.#bounds.start, key)!)
    return isFound && (this.#resolve() || this.next())
  }

  seekBefore(key?: Uint8Array): boolean {
    this.#beginMove(false)
    for (let before = key; this.#moveBefore(before); before = this.key) if (this.#resolve()) return true
    return false
  }

  next(): boolean {
    this.#beginMove(true)
    while (this.#step()) if (this.#resolve()) return true
    return false
  }

  /** Releases the iterator of a database that is being replaced. The current row stays readable, and moves fail. */
  retire(): void {
    this.#isRetired = true
    if (this.#iterator !== null) this.#source.binding.iterator_close(this.#iterator)
    this.#iterator = null
    this.#released(this)
  }

  close(): void {
    if (this.#state === 'closed') return
    this.#state = 'closed'
    this.#rows = []
    this.retire()
  }

  #beginMove(isScan: boolean): void {
    assert(this.#state !== 'closed', 'A cursor was used after it was closed')
    if (this.#isRetired) throw readFailed(new Error('it was replaced during the scan, to remove a damaged file'))
    if (this.#isTimedOut) throw new ScanTimeout()
    this.#isScan = isScan
  }

  #resolve(): boolean {
    const value = this.#source.resolve(this.#rows[this.#at]!, this.#rows[this.#at + 1]!)
    this.#value = value ?? NOTHING
    return value !== undefined
  }

  #moveBefore(key: Uint8Array | undefined): boolean {
    const { start, end } = this.#bounds
    const before = earlierEnd(end, key)
    if (this.#iterator === null || (start !== undefined && before !== undefined && compareBytes(start, before) >= 0)) {
      return this.#invalidate()
    }
    if (before === undefined) {
      // To find the very last key, seek to a key of 0xff bytes. If any keys follow that one, scan forward through them.
      return this.#seek(LATE_KEY) ? this.#walkTo(undefined) : this.#seekBefore(LATE_KEY)
    }
    return this.#seekBefore(before)
  }

  #step(): boolean {
    if (this.#state === 'fresh') return this.#fill()
    if (this.#state === 'off') return false
    this.#at += 2
    return this.#at < this.#rows.length || this.#fill()
  }

  /**
   * Moves forward among the rows that were read ahead. Returns false if they do not span `key`. A seek of the iterator
   * would drop these rows and read them again, in a scan that skips small groups of keys (benchmark: `growth`).
   */
  #skipTo(key: Uint8Array): boolean {
    const rows = this.#rows
    if (!this.valid || compareBytes(key, this.key) < 0 || compareBytes(key, rows.at(-2)!) > 0) return false
    while (compareBytes(rows[this.#at]!, key) < 0) this.#at += 2
    this.#skips++
    return true
  }

  #seek(key: Uint8Array): boolean {
    if (this.#iterator === null || this.#isBeyond(key)) return this.#invalidate()
    this.#from = key
    this.#rows = []
    this.#isAstray = false
    this.#source.binding.iterator_seek(this.#iterator, key)
    this.#finished = false
    this.#rowsNext = Math.min(ROWS_MAX, Math.max(ROWS_FIRST, ROWS_PER_SKIP * this.#skips))
    this.#skips = 0
    return this.#fill()
  }

  /** Moves to the last key before `key` in this cursor's snapshot. */
  #seekBefore(key: Uint8Array): boolean {
    const { binding, database } = this.#source
    const lower = this.#bounds.start === undefined ? {} : { start: this.#bounds.start }
    const backward = binding.iterator_init(database, {
      ...optionsOf(this.#source, lower),
      reverse: true,
      values: false,
    })
    try {
      binding.iterator_seek(backward, key)
      for (;;) {
        const hint = this.#hint(backward)
        // Use `hint` only as the point from which to scan forward for the preceding key. It may be wrong, because it
        // came from a reverse iterator that sees newer data than this cursor's snapshot.
        const from = hint ?? this.#bounds.start ?? NOTHING
        if (this.#seek(from) && compareBytes(this.key, key) < 0) return this.#walkTo(key)
        if (hint === undefined) return this.#invalidate()
      }
    } finally {
      binding.iterator_close(backward)
    }
  }

  /** After an error there is no hint. The forward scan meets the same error, and handles it. */
  #hint(backward: NativeIterator): Uint8Array | undefined {
    try {
      return this.#source.binding.iterator_nextv_sync(backward, 1).rows[0]
    } catch {
      return undefined
    }
  }

  /** Scans forward to the last key before `key`, or to the very last key if `key` is undefined. */
  #walkTo(key: Uint8Array | undefined): boolean {
    let last: Uint8Array
    do last = this.key
    while (this.#step() && (key === undefined || compareBytes(this.key, key) < 0))
    return this.#seek(last)
  }

  #fill(): boolean {
    if (this.#iterator === null || this.#finished) return this.#invalidate()
    const count = this.#carefulReads-- > 0 || this.#bounds.noReadAhead ? 1 : this.#rowsNext
    if (this.#isAstray || this.#read(this.#iterator, count) !== null) this.#recover()
    if (this.#isTimedOut) {
      this.#invalidate()
      this.#source.limit!.exceeded(this.#rowsAsked)
      throw new ScanTimeout()
    }
    this.#rowsNext = Math.min(ROWS_MAX, this.#rowsNext * 4)
    this.#at = 0
    if (this.#rows.length === 0) return this.#invalidate()
    this.#state = 'on'
    return true
  }

  /** Returns the error if the read fails. */
  #read(iterator: NativeIterator, count: number): unknown {
    try {
      const { rows, finished } = this.#source.binding.iterator_nextv_sync(iterator, count)
      if (this.#bounds.hasTextKeys) encodeKeys(rows)
      this.#rows = rows
      this.#finished = finished
      this.#rowsAsked += count
      if (this.#source.limit !== undefined && !finished) this.#isTimedOut ||= isCutShort(rows, count)
      return null
    } catch (error) {
      return error
    }
  }

  /** A failed read drops the good rows before the damage, so this reads a single row, or else reads around the damage. */
  #recover(): void {
    const last = this.#rows.at(-2)
    this.#rows = []
    this.#carefulReads = ROWS_MAX
    this.#invalidate()
    for (let start: Uint8Array | undefined = last ? keyAfter(last) : this.#from; start && !this.#isBeyond(start);) {
      const error = this.#readAt(this.#iterator!, start) === null ? null : this.#renewAt(start)
      this.#isAstray = error !== null
      if (error === null) return
      const detour = this.#source.readAround({ start, end: this.#bounds.end }, error, this.#isScan)
      this.#rows = detour.rows
      if (detour.rows.length > 0) return
      start = detour.end
    }
  }

  #readAt(iterator: NativeIterator, key: Uint8Array): unknown {
    this.#source.binding.iterator_seek(iterator, key)
    return this.#read(iterator, 1)
  }

  /**
   * An iterator that has failed may repeat the error when it returns to the intact block that it read before. If a
   * new iterator can read `key`, the cursor continues with that one, and so leaves its snapshot.
   */
  #renewAt(key: Uint8Array): unknown {
    const { binding, database } = this.#source
    const fresh = binding.iterator_init(database, optionsOf(this.#source, this.#bounds))
    const error = this.#readAt(fresh, key)
    binding.iterator_close(error === null ? this.#iterator! : fresh)
    if (error === null) this.#iterator = fresh
    return error
  }

  #isBeyond(key: Uint8Array): boolean {
    return this.#bounds.end !== undefined && compareBytes(key, this.#bounds.end) >= 0
  }

  #invalidate(): boolean {
    this.#state = 'off'
    return false
  }
}

/** The binding does not report a timeout. It only returns less than either of a read's limits allows. */
function isCutShort(rows: readonly Uint8Array[], count: number): boolean {
  return rows.length < 2 * count && rows.reduce((bytes, part) => bytes + part.length, 0) <= READ_BYTES_MAX
}

function optionsOf(
  { column, fillCache, limit }: CursorSource,
  { start, end, hasTextKeys }: CursorBounds,
): IteratorOptions {
  const options: IteratorOptions = {
    column,
    keyEncoding: hasTextKeys ? 'utf8' : 'buffer',
    valueEncoding: 'buffer',
    fillCache,
    highWaterMarkBytes: READ_BYTES_MAX,
  }
  if (start !== undefined) options.gte = start
  if (end !== undefined) options.lt = end
  if (limit !== undefined) options.timeout = limit.msMax
  return options
}

/**
 * Replaces the string keys of `rows` with their bytes. The binding allocates memory for each buffer, which takes longer
 * than reading the row. Strings, and the small buffers that Node.js cuts from its pool, need no such allocation.
 */
function encodeKeys(rows: (Uint8Array | string)[]): void {
  for (let at = 0; at < rows.length; at += 2) rows[at] = Buffer.from(rows[at] as string)
}

function isEmpty({ start, end }: Bounds): boolean {
  if (end === undefined) return false
  return start === undefined ? end.length === 0 : compareBytes(start, end) >= 0
}
