import { compareBytes, laterStart } from '../engine/bytes.ts'
import type { Bounds, Cursor, Write } from '../engine/engine.ts'
import type { Reader } from './coprocessor.ts'

/**
 * Reads an index whose first entry is asked for again and again, and from whose front most entries go: what is due next.
 *
 * An engine keeps a mark for each deleted key until it merges its files, and a cursor passes them all: after ten thousand
 * clients had come back before their sessions ended, each look took 10 ms. So the next cursor with the same start begins
 * where the last one found the first key, or at the first one that was {@link wrote written} before it since. While that
 * key stays, it is told without a look: a cursor has its price, and under load each range is asked fifty times
 * a second.
 */
export class FrontReader implements Reader {
  readonly below: Reader
  #start: Uint8Array | undefined
  /** From `#start` to here there is no key; undefined: not known. */
  #front: Uint8Array | undefined
  /** There is one at `#front`; false: not known. */
  #there = false

  constructor(below: Reader) {
    this.below = below
  }

  get(key: Uint8Array): Uint8Array | undefined {
    return this.below.get(key)
  }

  /** It sees what is written until it goes beyond the first key: for use within one turn. */
  cursor(bounds: Bounds = {}): Cursor {
    const { start, end } = bounds
    if (start === undefined || end === undefined) return this.below.cursor(bounds)
    if (this.#start === undefined || compareBytes(start, this.#start) !== 0) this.#forget()
    this.#start = start
    return new FrontCursor({
      known: this.#known(end),
      open: () => this.below.cursor({ start: laterStart(start, this.#front), end }),
      found: (key) => {
        if (this.#start !== start) return
        this.#front = key?.slice() ?? laterStart(this.#front, end)
        this.#there = key !== null
      },
    })
  }

  /** These are visible below from now on. */
  wrote(writes: readonly Write[]): void {
    for (const write of writes) {
      if (this.#front === undefined) return
      if (write.type === 'deleteRange') {
        if (compareBytes(write.start, this.#front) <= 0) this.#there = false
        continue
      }
      const order = compareBytes(write.key, this.#front)
      if (order > 0) continue
      if (order === 0) this.#there = write.type === 'put'
      else if (write.type === 'put' && compareBytes(write.key, this.#start!) >= 0) {
        this.#front = write.key
        this.#there = true
      }
    }
  }

  #forget(): void {
    this.#front = undefined
    this.#there = false
  }

  /** The first key before `end`; null where there is none; undefined: not known. */
  #known(end: Uint8Array): Uint8Array | null | undefined {
    if (this.#front === undefined) return undefined
    if (compareBytes(this.#front, end) >= 0) return null
    return this.#there ? this.#front : undefined
  }
}

interface FrontCursorOptions {
  known: Uint8Array | null | undefined
  open(): Cursor
  /** The first key that it comes to by {@link Cursor.next}, or null where there is none. */
  found(key: Uint8Array | null): void
}

/** Opens the cursor below only for what is not known. */
class FrontCursor implements Cursor {
  readonly #options: FrontCursorOptions
  #below: Cursor | null = null
  /** Nobody has moved it yet. */
  #fresh = true
  /** It stands on this one, and the cursor below is not open. */
  #known: Uint8Array | null = null

  constructor(options: FrontCursorOptions) {
    this.#options = options
  }

  get valid(): boolean {
    return this.#known !== null || (this.#below?.valid ?? false)
  }

  get key(): Uint8Array {
    return this.#known ?? this.#opened().key
  }

  get value(): Uint8Array {
    return this.#opened().value
  }

  seek(key: Uint8Array): boolean {
    return this.#opened().seek(key)
  }

  seekBefore(key?: Uint8Array): boolean {
    return this.#opened().seekBefore(key)
  }

  next(): boolean {
    const { known, found } = this.#options
    if (!this.#fresh) return this.#opened().next()
    if (known !== undefined) {
      this.#fresh = false
      this.#known = known
      return known !== null
    }
    const below = this.#opened()
    const moved = below.next()
    found(moved ? below.key : null)
    return moved
  }

  close(): void {
    this.#below?.close()
  }

  /** Where this one stands. */
  #opened(): Cursor {
    this.#fresh = false
    if (this.#below !== null) return this.#below
    this.#below = this.#options.open()
    if (this.#known !== null) this.#below.next()
    this.#known = null
    return this.#below
  }
}
