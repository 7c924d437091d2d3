import { compareBytes, laterStart } from '../engine/bytes.ts'
import type { Bounds, Cursor, Write } from '../engine/engine.ts'
import type { Reader } from './coprocessor.ts'

/**
 * A storage reader that speeds up repeated scans of an index whose first keys are constantly deleted, such as the index
 * of timers by due time.
 *
 * The storage engine keeps a tombstone for each deleted key until compaction, and a cursor must skip them all. After
 * 10,000 cancelled session expiries, finding the first key took 10 ms. Under load, each range is polled 50 times a
 * second.
 *
 * This reader therefore remembers the first key that a scan found, and starts the next scan there. If an earlier key
 * was {@link wrote written} since, it starts at that key. While the remembered key still exists, it is returned without
 * opening a storage cursor.
 */
export class HeadCachedReader implements Reader {
  readonly below: Reader
  #start: Uint8Array | undefined
  /**
   * The first key that the previous scan of the index found, or undefined if unknown. The next scan can start at this
   * key, because storage has no key between `#start` and it.
   */
  #head: Uint8Array | undefined
  /** True if `#head`, the first key that the previous scan found, is known to still exist in storage. */
  #headExists = false

  constructor(below: Reader) {
    this.below = below
  }

  get(key: Uint8Array): Uint8Array | undefined {
    return this.below.get(key)
  }

  /**
   * Opens a cursor that takes its first key from a cache instead of from storage. It reads storage only when it moves
   * past that key, so it may see writes made after this call. Use it only within one event loop iteration.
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

  /**
   * This reader remembers the first key that its previous scan found. Call this when writes become visible in storage,
   * because they may delete that key or add an earlier one.
   */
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
   * Returns the cached first key of the index, if it is before `end`. Returns null if no key is before `end`, and
   * undefined if only a storage read can tell.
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
   * Reports the first key within the scan's bounds, or null if there is none. The reader caches it, so that later scans
   * can start there.
   */
  found(key: Uint8Array | null): void
}

/**
 * A cursor for repeated scans of the same keys. It starts with the first key that an earlier scan found and cached, and
 * opens a real storage cursor only if the caller needs more than that key.
 */
class HeadCursor implements Cursor {
  readonly #options: HeadCursorOptions
  #below: Cursor | null = null
  /** True until this cursor is first moved, so while it still stands on the first key of the scan. */
  #fresh = true
  /**
   * The first key of the scan, as remembered from an earlier scan. It serves as the current key until a real storage
   * cursor is opened.
   */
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
