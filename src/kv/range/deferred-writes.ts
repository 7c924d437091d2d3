import { compareBytes, within } from '../engine/bytes.ts'
import type { Bounds, Cursor, Write } from '../engine/engine.ts'
import { getMany } from './boundary.ts'
import type { Reader } from './coprocessor.ts'
import { OverlayCursor } from './overlay-cursor.ts'
import type { PendingWritesReader } from './pending-writes-reader.ts'
import { type KeyWrite, valueAfter, WriteSet } from './write-set.ts'

/** The net effect of consecutive log entries, up to the one at `index`. It must be stored atomically. */
export interface Checkpoint {
  index: number
  writes: readonly Write[]
  metaWrites: readonly Write[]
}

/**
 * Opening a cursor means searching all deferred writes. Deferring stops once cursors have searched this many times as
 * many writes as were made, because it would then cost more than it saves.
 */
const SCANNED_PER_WRITE_MAX = 8

/**
 * Keeps the writes of committed log entries in memory for a while, so that most of them never reach the disk. A message
 * for a connected client is stored and then deleted within milliseconds, and those two writes cancel out. Nothing is
 * lost in a crash, because the entries are applied again from the Raft log.
 *
 *     start -> add, add, ... -> stop -> takeCheckpoint -> (the store writes the checkpoint)
 *
 * As a reader, it shows the data with the deferred writes applied.
 */
export class DeferredWrites implements Reader {
  readonly #below: PendingWritesReader
  #active = false
  #data = new WriteSet()
  #meta = new WriteSet()
  /** The index of the last entry whose writes are deferred, or 0 if there is none. */
  #index = 0
  #scanBudget = 0
  #checkpoint: Checkpoint | null = null

  /** @param below takes over the writes when deferring stops, and serves them until they are stored */
  constructor(below: PendingWritesReader) {
    this.#below = below
  }

  get active(): boolean {
    return this.#active
  }

  /** The number of keys that have a deferred write. */
  get size(): number {
    return this.#data.size + this.#meta.size
  }

  /** Starts deferring. The previous checkpoint must have been taken. */
  start(): void {
    this.#active = true
  }

  /** Defers the writes of one log entry. Returns false, and changes nothing, if they cannot be deferred. */
  add(index: number, writes: readonly Write[], metaWrites: readonly Write[]): boolean {
    if (!this.#active || !writes.every(isKeyWrite) || !metaWrites.every(isKeyWrite)) return false
    for (const write of writes) this.#data.add(write)
    for (const write of metaWrites) this.#meta.add(write)
    this.#index = index
    this.#scanBudget += writes.length * SCANNED_PER_WRITE_MAX
    return true
  }

  /** Stops deferring, and turns the deferred writes into a checkpoint. */
  stop(): void {
    this.#active = false
    if (this.#index === 0) return
    this.#checkpoint = { index: this.#index, writes: this.#data.writes(), metaWrites: this.#meta.writes() }
    this.#below.add(this.#index, this.#checkpoint.writes)
    this.#data = new WriteSet()
    this.#meta = new WriteSet()
    this.#index = 0
    this.#scanBudget = 0
  }

  /** Returns the checkpoint that {@link stop} made, once. It must be stored before the writes of any later entry. */
  takeCheckpoint(): Checkpoint | null {
    const checkpoint = this.#checkpoint
    this.#checkpoint = null
    return checkpoint
  }

  get(key: Uint8Array): Uint8Array | undefined {
    const write = this.#index === 0 ? undefined : this.#data.get(key)
    return write === undefined ? this.#below.get(key) : valueAfter(write)
  }

  getMany(keys: readonly Uint8Array[]): (Uint8Array | undefined)[] {
    if (this.#index === 0) return this.#below.getMany(keys)
    const writes = keys.map((key) => this.#data.get(key))
    const others = keys.filter((_, i) => writes[i] === undefined)
    const stored = getMany(this.#below, others)
    let next = 0
    return writes.map((write) => (write === undefined ? stored[next++] : valueAfter(write)))
  }

  cursor(bounds: Bounds = {}): Cursor {
    this.#scanBudget -= this.#data.size
    if (this.#scanBudget < 0) this.stop()
    return this.#withDeferred(this.#below.cursor(bounds), bounds)
  }

  /** Lays all unstored writes over a cursor of the storage engine. Unlike {@link cursor}, it never stops the deferring. */
  over(stored: Cursor, bounds: Bounds): Cursor {
    return this.#withDeferred(this.#below.over(stored, bounds), bounds)
  }

  #withDeferred(below: Cursor, bounds: Bounds): Cursor {
    const writes = this.#data.writes().filter(({ key }) => within(key, bounds))
    if (writes.length === 0) return below
    const sorted = writes.map((write) => ({ key: write.key, value: valueAfter(write) ?? null }))
    sorted.sort((a, b) => compareBytes(a.key, b.key))
    return new OverlayCursor(below, sorted, [], bounds)
  }
}

function isKeyWrite(write: Write): write is KeyWrite {
  return write.type !== 'deleteRange'
}
