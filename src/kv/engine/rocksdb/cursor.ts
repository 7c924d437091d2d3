import type Binding from 'rocksdb/binding.js'
import type { Column, Database, IteratorOptions, NativeIterator } from 'rocksdb/binding.js'
import { assert } from '../../../base/assert.ts'
import { compareBytes, earlierEnd, laterStart } from '../bytes.ts'
import { readFailed } from '../disk/errors.ts'
import type { Bounds, Cursor } from '../engine.ts'

const NOTHING = new Uint8Array(0)
/** The number of rows that a cursor reads ahead at first. It is small, because most cursors read only a few rows. */
const ROWS_FIRST = 2
const ROWS_MAX = 128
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
   * `stored` is such a reference, and otherwise `stored` itself.
   */
  resolve(stored: Uint8Array): Uint8Array
}

/**
 * A cursor over a RocksDB iterator, which pins a snapshot of the moment it was created.
 *
 * The binding's iterators move in only one direction. A backward seek therefore opens a temporary reverse iterator.
 * That one sees a later state, so its result is only a hint, which the main iterator verifies.
 */
export class RocksCursor implements Cursor {
  readonly #source: CursorSource
  readonly #bounds: Bounds
  readonly #released: (cursor: RocksCursor) => void
  #iterator: NativeIterator | null
  #rows: Uint8Array[] = []
  /** The index of the cursor's current key in the read-ahead array, in which keys and values alternate. */
  #at = 0
  #finished = false
  #rowsNext = ROWS_FIRST
  #state: 'fresh' | 'on' | 'off' | 'closed' = 'fresh'

  constructor(source: CursorSource, bounds: Bounds, released: (cursor: RocksCursor) => void) {
    this.#source = source
    this.#bounds = bounds
    this.#released = released
    this.#iterator = isEmpty(bounds) ? null : source.binding.iterator_init(source.database, optionsOf(source, bounds))
  }

  get valid(): boolean {
    return this.#state === 'on'
  }

  get key(): Uint8Array {
    return this.valid ? this.#rows[this.#at]! : NOTHING
  }

  get value(): Uint8Array {
    return this.valid ? this.#source.resolve(this.#rows[this.#at + 1]!) : NOTHING
  }

  seek(key: Uint8Array): boolean {
    assert(this.#state !== 'closed', 'A cursor was used after it was closed')
    return this.#seek(laterStart(this.#bounds.start, key)!)
  }

  seekBefore(key?: Uint8Array): boolean {
    assert(this.#state !== 'closed', 'A cursor was used after it was closed')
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

  next(): boolean {
    assert(this.#state !== 'closed', 'A cursor was used after it was closed')
    if (this.#state === 'fresh') return this.#fill()
    if (this.#state === 'off') return false
    this.#at += 2
    return this.#at < this.#rows.length || this.#fill()
  }

  close(): void {
    if (this.#state === 'closed') return
    this.#state = 'closed'
    this.#rows = []
    if (this.#iterator !== null) this.#source.binding.iterator_close(this.#iterator)
    this.#iterator = null
    this.#released(this)
  }

  #seek(key: Uint8Array): boolean {
    if (this.#iterator === null) return this.#invalidate()
    this.#source.binding.iterator_seek(this.#iterator, key)
    this.#finished = false
    this.#rowsNext = ROWS_FIRST
    return this.#fill()
  }

  /** Moves to the last key before `key` in this cursor's snapshot. */
  #seekBefore(key: Uint8Array): boolean {
    const { binding, database, column } = this.#source
    const lower = this.#bounds.start === undefined ? {} : { start: this.#bounds.start }
    const backward = binding.iterator_init(database, { ...optionsOf({ column }, lower), reverse: true, values: false })
    try {
      binding.iterator_seek(backward, key)
      for (;;) {
        const { rows, finished } = binding.iterator_nextv_sync(backward, 1)
        const hint = rows[0]
        // Use `hint` only as the point from which to scan forward for the preceding key. It may be wrong, because it
        // came from a reverse iterator that sees newer data than this cursor's snapshot.
        const from = hint ?? this.#bounds.start ?? NOTHING
        if (this.#seek(from) && compareBytes(this.key, key) < 0) return this.#walkTo(key)
        if (hint === undefined || finished) return this.#invalidate()
      }
    } catch (cause) {
      throw readFailed(cause)
    } finally {
      binding.iterator_close(backward)
    }
  }

  /** Scans forward to the last key before `key`, or to the very last key if `key` is undefined. */
  #walkTo(key: Uint8Array | undefined): boolean {
    let last: Uint8Array
    do last = this.key
    while (this.next() && (key === undefined || compareBytes(this.key, key) < 0))
    return this.#seek(last)
  }

  #fill(): boolean {
    if (this.#iterator === null || this.#finished) return this.#invalidate()
    try {
      const { rows, finished } = this.#source.binding.iterator_nextv_sync(this.#iterator, this.#rowsNext)
      this.#rows = rows
      this.#finished = finished
    } catch (cause) {
      throw readFailed(cause)
    }
    this.#rowsNext = Math.min(ROWS_MAX, this.#rowsNext * 4)
    this.#at = 0
    if (this.#rows.length === 0) return this.#invalidate()
    this.#state = 'on'
    return true
  }

  #invalidate(): boolean {
    this.#state = 'off'
    return false
  }
}

function optionsOf({ column }: { column: Column }, { start, end }: Bounds): IteratorOptions {
  const options: IteratorOptions = {
    column,
    keyEncoding: 'buffer',
    valueEncoding: 'buffer',
    fillCache: true,
    highWaterMarkBytes: READ_BYTES_MAX,
  }
  if (start !== undefined) options.gte = start
  if (end !== undefined) options.lt = end
  return options
}

function isEmpty({ start, end }: Bounds): boolean {
  if (end === undefined) return false
  return start === undefined ? end.length === 0 : compareBytes(start, end) >= 0
}
