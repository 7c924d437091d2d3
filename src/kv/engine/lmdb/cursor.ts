import type { Transaction } from 'lmdb'
import { assert } from '../../../base/assert.ts'
import { compareBytes, earlierEnd, laterStart, within } from '../bytes.ts'
import { guardRead } from '../disk/errors.ts'
import type { Bounds, Cursor, Span } from '../engine.ts'
import type { Tree, Walk } from './tree.ts'

const NOTHING = new Uint8Array(0)

export interface Snapshot {
  transaction: Transaction
  /** The family's pending deletions in this snapshot. The cursor skips their keys. */
  deleted: readonly Span[]
}

/**
 * A cursor over one column family, which reads from an LMDB read transaction. Cursors share that transaction if no
 * write happened between their creation.
 */
export class LmdbCursor implements Cursor {
  readonly #tree: Tree
  readonly #transaction: Transaction
  readonly #bounds: Bounds
  readonly #deleted: readonly Span[]
  readonly #released: (cursor: LmdbCursor) => void
  #walk: Walk | null = null
  #row: { key: Uint8Array; value: Uint8Array } | null = null
  #isFresh = true
  #closed = false

  /** The cursor takes ownership of the LMDB read transaction, and releases it when it is closed. */
  constructor(tree: Tree, { transaction, deleted }: Snapshot, bounds: Bounds, released: (cursor: LmdbCursor) => void) {
    this.#tree = tree
    this.#transaction = transaction
    this.#deleted = deleted
    this.#bounds = bounds
    this.#released = released
  }

  get valid(): boolean {
    return this.#row !== null
  }

  get key(): Uint8Array {
    return this.#row?.key ?? NOTHING
  }

  get value(): Uint8Array {
    return this.#row?.value ?? NOTHING
  }

  seek(key: Uint8Array): boolean {
    assert(!this.#closed, 'A cursor was used after it was closed')
    this.#isFresh = false
    return this.#seek(laterStart(this.#bounds.start, key)!)
  }

  seekBefore(key?: Uint8Array): boolean {
    assert(!this.#closed, 'A cursor was used after it was closed')
    this.#isFresh = false
    const { start, end } = this.#bounds
    for (let before = earlierEnd(end, key); ; ) {
      const last = guardRead(() => this.#tree.lastBefore(before, this.#transaction))
      if (last === null || (start !== undefined && compareBytes(last, start) < 0)) return this.#invalidate()
      const deleted = this.#deletedAt(last)
      if (deleted === undefined) return this.#seek(last)
      before = deleted.start
    }
  }

  next(): boolean {
    assert(!this.#closed, 'A cursor was used after it was closed')
    if (this.#isFresh) return this.seek(NOTHING)
    return this.#step()
  }

  close(): void {
    if (this.#closed) return
    this.#invalidate()
    this.#closed = true
    this.#transaction.done()
    this.#released(this)
  }

  #seek(start: Uint8Array): boolean {
    this.#walk?.close()
    this.#walk = guardRead(() => this.#tree.walk({ start, end: this.#bounds.end }, { transaction: this.#transaction }))
    return this.#step()
  }

  #step(): boolean {
    const walk = this.#walk
    if (walk === null) return false
    this.#row = guardRead(() => walk.next())
    if (this.#row === null) return this.#invalidate()
    const deleted = this.#deletedAt(this.#row.key)
    return deleted === undefined || this.#seek(deleted.end)
  }

  #deletedAt(key: Uint8Array): Span | undefined {
    for (const span of this.#deleted) if (within(key, span)) return span
    return undefined
  }

  #invalidate(): boolean {
    this.#walk?.close()
    this.#walk = null
    this.#row = null
    return false
  }
}
