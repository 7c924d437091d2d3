import { assert } from '../../../base/assert.ts'
import { earlierEnd, FIRST_KEY, keyAfter, laterStart } from '../bytes.ts'
import type { Damage } from '../damage.ts'
import type { Bounds, Cursor } from '../engine.ts'
import type { Row } from '../scan.ts'

export interface CursorSource {
  scan(bounds: Bounds, step: 1 | -1): Iterator<Row | Damage>
  /** Throws unless the damage is to be skipped. */
  meet(damage: Damage): void
  onClose(): void
}

/** A cursor over one column family in a snapshot of the LMDB file. */
export class LmdbCursor implements Cursor {
  readonly #source: CursorSource
  readonly #bounds: Bounds
  /** The rest of a forward scan. It is null at first and after a backward seek. */
  #entries: Iterator<Row | Damage> | null = null
  #row: Row | null = null
  #isFresh = true
  #closed = false

  constructor(source: CursorSource, bounds: Bounds) {
    this.#source = source
    this.#bounds = bounds
  }

  get valid(): boolean {
    return this.#row !== null
  }

  get key(): Uint8Array {
    return this.#row?.key ?? FIRST_KEY
  }

  get value(): Uint8Array {
    return this.#row?.value ?? FIRST_KEY
  }

  seek(key: Uint8Array): boolean {
    this.#entries = this.#source.scan({ start: laterStart(this.#bounds.start, key), end: this.#bounds.end }, 1)
    return this.#take(this.#entries)
  }

  seekBefore(key?: Uint8Array): boolean {
    this.#entries = null
    return this.#take(this.#source.scan({ start: this.#bounds.start, end: earlierEnd(this.#bounds.end, key) }, -1))
  }

  next(): boolean {
    assert(!this.#closed, 'A cursor was used after it was closed')
    if (this.#entries !== null) return this.#take(this.#entries)
    if (this.#isFresh) return this.seek(FIRST_KEY)
    return this.#row !== null && this.seek(keyAfter(this.#row.key))
  }

  close(): void {
    if (this.#closed) return
    this.#closed = true
    this.#entries = null
    this.#row = null
    this.#source.onClose()
  }

  #take(entries: Iterator<Row | Damage>): boolean {
    assert(!this.#closed, 'A cursor was used after it was closed')
    this.#isFresh = false
    this.#row = null
    for (let entry = entries.next(); entry.done !== true; entry = entries.next()) {
      if ('value' in entry.value) {
        this.#row = entry.value
        return true
      }
      this.#source.meet(entry.value)
    }
    return false
  }
}
