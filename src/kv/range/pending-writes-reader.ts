import { compareBytes, equalKeys, hashOfKey, within } from '../engine/bytes.ts'
import type { Bounds, Cursor, Write } from '../engine/engine.ts'
import { getMany } from './boundary.ts'
import type { Reader } from './coprocessor.ts'
import { OverlayCursor, type UnstoredWrite } from './overlay-cursor.ts'

interface Pending extends UnstoredWrite {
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
    return this.over(this.#below.cursor(bounds), bounds)
  }

  /** Lays the pending writes over a cursor of the storage engine. */
  over(stored: Cursor, bounds: Bounds): Cursor {
    if (this.#entries.length === 0) return stored
    this.#index()
    this.#sorted ??= this.#all().sort((a, b) => compareBytes(a.key, b.key))
    return new OverlayCursor(stored, this.#sorted, this.#deleted.slice(), bounds)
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
