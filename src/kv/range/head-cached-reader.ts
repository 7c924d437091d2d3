import { compareBytes, laterStart } from '../engine/bytes.ts'
import type { Bounds, Cursor, Write } from '../engine/engine.ts'
import type { Reader } from './coprocessor.ts'

/**
 * A storage reader that caches the first key of a queue-like index, such as the time index of scheduled commands.
 *
 * The engine keeps a tombstone for each deleted key until compaction, and a cursor must skip them all: after 10,000
 * cancelled session expiries, finding the first key took 10 ms. To avoid that, a repeated scan starts at the first key
 * that the previous scan found, or at an earlier key if one was {@link wrote written} since. While that key still
 * exists, it is returned without opening an engine cursor, because under load each range is polled 50 times a second.
 */
export class HeadCachedReader implements Reader {
  readonly below: Reader
  #start: Uint8Array | undefined
  /**
   * The first key that the previous scan found at or after `#start`, or undefined if unknown. There are no keys between
   * the two, so the next scan can start here.
   */
  #head: Uint8Array | undefined
  /** True if the cached first key (`#head`) is known to exist in storage. */
  #headExists = false

  constructor(below: Reader) {
    this.below = below
  }

  get(key: Uint8Array): Uint8Array | undefined {
    return this.below.get(key)
  }

  /**
   * Opens a cursor whose first key comes from the cache. The cursor takes its storage snapshot only when it moves past
   * that key, so it may see writes made after this call. Use the cursor only within one event loop iteration.
   */
  cursor(bounds: Bounds = {}): Cursor {
    const { start, end } = bounds
    if (start === undefined || end === undefined) return this.below.cursor(bounds)
    if (this.#start === undefined || compareBytes(start, this.#start) !== 0) this.#invalidate()
    this.#start = start
    return new HeadCursor({
      known: this.#known(end),
      open: () => this.below.cursor({ start: laterStart(start, this.#head), end }),
      found: (key) => {
        if (this.#start !== start) return
        this.#head = key?.slice() ?? laterStart(this.#head, end)
        this.#headExists = key !== null
      },
    })
  }

  /** Updates this reader's cached first key to reflect writes that have just become visible in storage. */
  wrote(writes: readonly Write[]): void {
    for (const write of writes) {
      if (this.#head === undefined) return
      if (write.type === 'deleteRange') {
        if (compareBytes(write.start, this.#head) <= 0) this.#headExists = false
        continue
      }
      const order = compareBytes(write.key, this.#head)
      if (order > 0) continue
      if (order === 0) this.#headExists = write.type === 'put'
      else if (write.type === 'put' && compareBytes(write.key, this.#start!) >= 0) {
        this.#head = write.key
        this.#headExists = true
      }
    }
  }

  #invalidate(): void {
    this.#head = undefined
    this.#headExists = false
  }

  /**
   * Uses the cache to find the first key before `end`, without reading storage. Returns null if there is no such key,
   * and undefined if the cache cannot tell.
   */
  #known(end: Uint8Array): Uint8Array | null | undefined {
    if (this.#head === undefined) return undefined
    if (compareBytes(this.#head, end) >= 0) return null
    return this.#headExists ? this.#head : undefined
  }
}

interface HeadCursorOptions {
  known: Uint8Array | null | undefined
  open(): Cursor
  /**
   * Called with the first key that the storage cursor finds, or null if there is none, so that the key can be cached
   * for later scans.
   */
  found(key: Uint8Array | null): void
}

/**
 * A cursor that returns the cached first key, and opens a storage cursor only when the caller needs more than that key.
 */
class HeadCursor implements Cursor {
  readonly #options: HeadCursorOptions
  #below: Cursor | null = null
  /** True while this storage cursor is still at its initial position and has never been moved. */
  #fresh = true
  /** The cursor's current key while it is served from the cached first key, before a storage cursor is opened. */
  #known: Uint8Array | null = null

  constructor(options: HeadCursorOptions) {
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

  /** Returns the underlying cursor, opening it at the current position if necessary. */
  #opened(): Cursor {
    this.#fresh = false
    if (this.#below !== null) return this.#below
    this.#below = this.#options.open()
    if (this.#known !== null) this.#below.next()
    this.#known = null
    return this.#below
  }
}
