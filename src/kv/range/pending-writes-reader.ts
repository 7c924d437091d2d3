import { compareBytes, earlierEnd, equalKeys, hashOfKey, laterStart, within } from '../engine/bytes.ts'
import type { Bounds, Cursor, Write } from '../engine/engine.ts'
import { getMany } from './boundary.ts'
import type { Reader } from './coprocessor.ts'

interface Pending {
  readonly key: Uint8Array
  /** The value of the pending write, or null if it deletes the key. */
  readonly value: Uint8Array | null
  /** The next pending write in this hash table bucket, or null at the end of the chain. */
  readonly next: Pending | null
}

/**
 * Applying a Raft entry produces writes that reach the storage engine a little later. This reader shows the engine's
 * contents as if those writes were already stored.
 *
 * Usually no writes are pending, because each entry is stored before the next is applied. Reads then go straight to the
 * engine, at no extra cost.
 */
export class PendingWritesReader implements Reader {
  readonly #below: Reader
  /** The writes of applied log entries that are not in the storage engine yet, grouped by entry, oldest first. */
  #entries: { index: number; writes: readonly Write[] }[] = []
  /**
   * How many of the unwritten Raft entries have had their writes added to the lookup table. They are added only when a
   * read needs them.
   */
  #indexed = 0
  /** The writes that are not in the storage engine yet, by the hash of their key. */
  #pending = new Map<number, Pending>()
  #deleted: { start: Uint8Array; end: Uint8Array }[] = []
  /**
   * A sorted copy of the writes that are not in the storage engine yet, for use by cursors. When the writes change, a
   * new array is built, so that open cursors are not affected.
   */
  #sorted: readonly Pending[] | null = null

  constructor(below: Reader) {
    this.#below = below
  }

  add(index: number, writes: readonly Write[]): void {
    if (writes.length > 0) this.#entries.push({ index, writes })
  }

  /** Drops the pending writes of log entries up to `index`, because the storage engine now contains them. */
  persisted(index: number): void {
    const kept = this.#entries.filter((entry) => entry.index > index)
    if (kept.length === this.#entries.length) return
    this.#entries = kept
    if (this.#indexed === 0) return
    this.#indexed = 0
    this.#pending = new Map()
    this.#deleted = []
    this.#sorted = null
  }

  get(key: Uint8Array): Uint8Array | undefined {
    if (this.#entries.length === 0) return this.#below.get(key)
    this.#index()
    const pending = this.#find(hashOfKey(key), key)
    if (pending !== null) return pending.value ?? undefined
    return this.#deleted.some((each) => within(key, each)) ? undefined : this.#below.get(key)
  }

  getMany(keys: readonly Uint8Array[]): (Uint8Array | undefined)[] {
    const stored = getMany(this.#below, keys)
    if (this.#entries.length === 0) return stored
    this.#index()
    return keys.map((key, i) => {
      const pending = this.#find(hashOfKey(key), key)
      if (pending !== null) return pending.value ?? undefined
      return this.#deleted.some((each) => within(key, each)) ? undefined : stored[i]
    })
  }

  cursor(bounds: Bounds = {}): Cursor {
    if (this.#entries.length === 0) return this.#below.cursor(bounds)
    this.#index()
    this.#sorted ??= this.#all().sort((a, b) => compareBytes(a.key, b.key))
    return new OverlayCursor(this.#below.cursor(bounds), this.#sorted, this.#deleted.slice(), bounds)
  }

  #index(): void {
    if (this.#indexed === this.#entries.length) return
    this.#sorted = null
    for (; this.#indexed < this.#entries.length; this.#indexed++) {
      for (const write of this.#entries[this.#indexed]!.writes) this.#indexWrite(write)
    }
  }

  #indexWrite(write: Write): void {
    if (write.type === 'deleteRange') {
      this.#deleted.push({ start: write.start, end: write.end })
      const left = this.#all().filter(({ key }) => !within(key, write))
      this.#pending = new Map()
      for (const { key, value } of left) this.#put(key, value)
    } else this.#put(write.key, write.type === 'put' ? write.value : null)
  }

  #put(key: Uint8Array, value: Uint8Array | null): void {
    const hash = hashOfKey(key)
    // If the key already has a pending write, replace that object instead of modifying it. An open cursor may still be
    // reading the old value from it.
    this.#pending.set(hash, { key, value, next: without(this.#pending.get(hash) ?? null, key) })
  }

  #find(hash: number, key: Uint8Array): Pending | null {
    let pending = this.#pending.get(hash) ?? null
    while (pending !== null && !equalKeys(pending.key, key)) pending = pending.next
    return pending
  }

  #all(): Pending[] {
    const all: Pending[] = []
    for (const first of this.#pending.values()) {
      for (let pending: Pending | null = first; pending !== null; pending = pending.next) all.push(pending)
    }
    return all
  }
}

function without(first: Pending | null, key: Uint8Array): Pending | null {
  if (first === null) return null
  if (equalKeys(first.key, key)) return first.next
  return { key: first.key, value: first.value, next: without(first.next, key) }
}

/**
 * A cursor over both the storage engine's contents and the writes that are not stored yet. If a key is in both, the
 * unstored write wins.
 */
class OverlayCursor implements Cursor {
  readonly #below: Cursor
  readonly #pending: readonly Pending[]
  readonly #deleted: readonly { start: Uint8Array; end: Uint8Array }[]
  readonly #bounds: Bounds
  /** Index of the first pending key at or after the cursor's position. */
  #at = 0
  #state: 'fresh' | 'below' | 'pending' | 'lost' = 'fresh'

  constructor(
    below: Cursor,
    pending: readonly Pending[],
    deleted: readonly { start: Uint8Array; end: Uint8Array }[],
    bounds: Bounds,
  ) {
    this.#below = below
    this.#pending = pending
    this.#deleted = deleted
    this.#bounds = bounds
  }

  get valid(): boolean {
    return this.#state === 'below' || this.#state === 'pending'
  }

  get key(): Uint8Array {
    return this.#state === 'pending' ? this.#pending[this.#at]!.key : this.#below.key
  }

  get value(): Uint8Array {
    return this.#state === 'pending' ? this.#pending[this.#at]!.value! : this.#below.value
  }

  seek(key: Uint8Array): boolean {
    return this.#seekFrom(laterStart(this.#bounds.start, key))
  }

  next(): boolean {
    if (this.#state === 'fresh') return this.#seekFrom(this.#bounds.start)
    if (this.#state === 'lost') return false
    if (this.#state === 'pending') this.#at++
    else this.#below.next()
    return this.#settle()
  }

  seekBefore(key?: Uint8Array): boolean {
    let end = earlierEnd(this.#bounds.end, key)
    for (;;) {
      const at = (end === undefined ? this.#pending.length : this.#lowerBound(end)) - 1
      const pending = this.#pending[at]?.key
      const below = this.#below.seekBefore(end) ? this.#below.key : undefined
      const found = laterStart(pending, below)
      if (found === undefined || (this.#bounds.start !== undefined && compareBytes(found, this.#bounds.start) < 0)) {
        this.#state = 'lost'
        return false
      }
      if (found === pending ? this.#pending[at]!.value !== null : this.#deletionOf(found) === undefined) {
        return this.#seekFrom(found)
      }
      end = found
    }
  }

  close(): void {
    this.#below.close()
    this.#state = 'lost'
  }

  #seekFrom(key: Uint8Array | undefined): boolean {
    this.#at = key === undefined ? 0 : this.#lowerBound(key)
    if (key === undefined) this.#below.seek(new Uint8Array(0))
    else this.#below.seek(key)
    return this.#settle()
  }

  /** Moves the cursor to the smallest key, among stored keys and pending writes, that is not deleted. */
  #settle(): boolean {
    for (;;) {
      const pending = this.#pending[this.#at]
      const ahead =
        pending !== undefined && (this.#bounds.end === undefined || compareBytes(pending.key, this.#bounds.end) < 0)
      const order = !ahead ? 1 : !this.#below.valid ? -1 : compareBytes(pending.key, this.#below.key)
      if (ahead && order <= 0) {
        if (order === 0) this.#below.next()
        if (pending.value !== null) {
          this.#state = 'pending'
          return true
        }
        this.#at++
        continue
      }
      if (!this.#below.valid) {
        this.#state = 'lost'
        return false
      }
      const deletion = this.#deletionOf(this.#below.key)
      if (deletion === undefined) {
        this.#state = 'below'
        return true
      }
      this.#below.seek(deletion.end)
    }
  }

  #deletionOf(key: Uint8Array): { end: Uint8Array } | undefined {
    return this.#deleted.find((each) => within(key, each))
  }

  #lowerBound(key: Uint8Array): number {
    let low = 0
    let high = this.#pending.length
    while (low < high) {
      const middle = (low + high) >>> 1
      if (compareBytes(this.#pending[middle]!.key, key) < 0) low = middle + 1
      else high = middle
    }
    return low
  }
}
