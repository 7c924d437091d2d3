import { compareBytes, equalKeys, hashOfKey } from '../engine/bytes.ts'
import type { Bounds, Cursor, Write } from '../engine/engine.ts'
import { getMany } from './boundary.ts'
import type { Reader } from './coprocessor.ts'
import { addSpan, type KeySpan, spanAt } from './key-spans.ts'
import { OverlayCursor, type UnstoredWrite } from './overlay-cursor.ts'
import type { KeyWrite } from './write-set.ts'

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
  /** The keys that pending writes delete as spans. A change replaces the array, because open cursors read it. */
  #deleted: readonly KeySpan[] = []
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
    return spanAt(this.#deleted, key) ? undefined : this.#below.get(key)
  }

  getMany(keys: readonly Uint8Array[]): (Uint8Array | undefined)[] {
    const stored = getMany(this.#below, keys)
    if (this.#entries.length === 0) return stored
    this.#index()
    return keys.map((key, i) => {
      const pending = this.#find(hashOfKey(key), key)
      if (pending !== null) return pending.value ?? undefined
      return spanAt(this.#deleted, key) ? undefined : stored[i]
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
    return new OverlayCursor(stored, this.#sorted, this.#deleted, bounds)
  }

  #index(): void {
    if (this.#indexed === this.#entries.length) return
    this.#sorted = null
    // The writes are read backwards, so that each is compared with all later deletions in one search. A mass expiry
    // deletes a span for every session.
    const deleted: KeySpan[] = []
    const kept: KeyWrite[] = []
    for (let entry = this.#entries.length - 1; entry >= this.#indexed; entry--) {
      const { writes } = this.#entries[entry]!
      for (let at = writes.length - 1; at >= 0; at--) {
        const write = writes[at]!
        if (write.type === 'deleteRange') addSpan(deleted, write)
        else if (spanAt(deleted, write.key) === undefined) kept.push(write)
      }
    }
    this.#indexed = this.#entries.length
    if (deleted.length > 0) this.#delete(deleted)
    for (const write of kept.reverse()) this.#put(write.key, write.type === 'put' ? write.value : null)
  }

  #delete(spans: readonly KeySpan[]): void {
    const left = this.#all().filter(({ key }) => spanAt(spans, key) === undefined)
    this.#pending = new Map()
    for (const { key, value } of left) this.#put(key, value)
    const all = [...this.#deleted]
    for (const span of spans) addSpan(all, span)
    this.#deleted = all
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
