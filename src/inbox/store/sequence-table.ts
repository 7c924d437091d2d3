/**
 * Reads and writes stored rows by sequence number, such as the messages of a queue. Hot path (benchmark:
 * `persistent-shared`): rows are cached for one batch of commands, so a repeated lookup allocates nothing.
 */

import type { Write } from '../../kv/engine/engine.ts'
import { rowsOf } from '../../kv/engine/scan.ts'
import { getMany } from '../../kv/range/boundary.ts'
import type { Reader } from '../../kv/range/coprocessor.ts'
import { after, sequenceKey, sequenceOf } from './schema.ts'

/**
 * Stored rows, such as queued messages, whose keys are a fixed prefix plus a sequence number. Reads also see the
 * uncommitted writes of the current command batch, provided that those were made through this object.
 */
export class SequenceTable {
  readonly #reader: Reader
  readonly #writes: Write[]
  readonly #prefix: Buffer
  /**
   * The rows that the current batch of commands has written or loaded, by sequence number. Null means that the row does
   * not exist.
   */
  readonly #known = new Map<number, Uint8Array | null>()
  /** The current batch has deleted all rows up to this sequence number that are not in `#known`. */
  #clearedTo = 0

  /** @param writes the batch's list of writes, which this table appends to */
  constructor(reader: Reader, writes: Write[], prefix: Buffer) {
    this.#reader = reader
    this.#writes = writes
    this.#prefix = prefix
  }

  get(sequence: number): Uint8Array | undefined {
    const known = this.#known.get(sequence)
    return known === undefined && sequence > this.#clearedTo
      ? this.#reader.get(sequenceKey(this.#prefix, sequence))
      : (known ?? undefined)
  }

  /** Reads these rows with one storage call, and caches none. */
  getMany(sequences: readonly number[]): (Uint8Array | undefined)[] {
    const keys = sequences.map((sequence) => sequenceKey(this.#prefix, sequence))
    const stored = getMany(this.#reader, keys)
    return sequences.map((sequence, i) => (this.#isUnread(sequence) ? stored[i] : this.get(sequence)))
  }

  /**
   * Prefetches the rows with these sequence numbers in one storage read, so that {@link get} later finds them in
   * memory.
   */
  load(sequences: readonly number[]): void {
    const missing = sequences.filter((sequence) => this.#isUnread(sequence))
    const keys = missing.map((sequence) => sequenceKey(this.#prefix, sequence))
    const values = getMany(this.#reader, keys)
    for (let i = 0; i < missing.length; i++) this.#known.set(missing[i]!, values[i] ?? null)
  }

  put(sequence: number, value: Uint8Array): void {
    this.#writes.push({ type: 'put', key: sequenceKey(this.#prefix, sequence), value })
    this.#known.set(sequence, value)
  }

  /** Adds a row that does not exist yet and will probably be deleted within moments, so that it may never reach the disk. */
  putShortLived(sequence: number, value: Uint8Array): void {
    this.#writes.push({ type: 'put', key: sequenceKey(this.#prefix, sequence), value, shortLived: true })
    this.#known.set(sequence, value)
  }

  delete(sequence: number): void {
    this.#writes.push({ type: 'delete', key: sequenceKey(this.#prefix, sequence) })
    this.#known.set(sequence, null)
  }

  /** Deletes all rows but those in the sorted list `kept`, without reading them. The rows lie in [first, last]. */
  clear(first: number, last: number, kept: readonly number[]): void {
    const values = kept.map((sequence) => this.get(sequence)!)
    this.#known.clear()
    for (const [i, sequence] of kept.entries()) this.#known.set(sequence, values[i]!)
    this.#clearedTo = last
    let from = first
    for (const to of [...kept, last + 1]) {
      if (from < to) this.#writes.push({ type: 'deleteRange', ...this.#bounds(from, to) })
      from = to + 1
    }
  }

  /**
   * Yields the rows in [first, last], the cached ones first. The caller may change the current row. A step of a session's
   * purge may stop early, so which rows the released commands cache for a session must never change.
   */
  *between(first: number, last: number): Generator<{ sequence: number; value: Uint8Array }> {
    for (const [sequence, value] of this.#known) {
      if (value !== null && sequence >= first && sequence <= last) yield { sequence, value }
    }
    const from = Math.max(first, this.#clearedTo + 1)
    if (from > last) return
    for (const row of rowsOf(this.#reader.cursor(this.#bounds(from, last + 1)))) {
      const sequence = sequenceOf(row.key)
      if (this.#known.has(sequence)) continue
      const value = Buffer.from(row.value)
      this.#known.set(sequence, value)
      yield { sequence, value }
    }
  }

  /** Yields the rows in [first, last] in order, and caches none. The caller may delete the current row. */
  *ascending(first: number, last: number): Generator<{ sequence: number; value: Uint8Array }> {
    const known: { sequence: number; value: Uint8Array }[] = []
    for (const [sequence, value] of this.#known) {
      if (value !== null && sequence >= first && sequence <= last) known.push({ sequence, value })
    }
    known.sort((a, b) => b.sequence - a.sequence)
    const from = Math.max(first, this.#clearedTo + 1)
    for (const row of from > last ? [] : rowsOf(this.#reader.cursor(this.#bounds(from, last + 1)))) {
      const sequence = sequenceOf(row.key)
      const value = this.#known.has(sequence) ? null : Buffer.from(row.value)
      while (known.length > 0 && known.at(-1)!.sequence <= sequence) yield known.pop()!
      if (value !== null) yield { sequence, value }
    }
    yield* known.reverse()
  }

  #isUnread(sequence: number): boolean {
    return sequence > this.#clearedTo && !this.#known.has(sequence)
  }

  #bounds(from: number, to: number): { start: Buffer; end: Buffer } {
    return { start: sequenceKey(this.#prefix, from), end: sequenceKey(this.#prefix, to) }
  }

  /** Returns all rows, ordered by sequence number. It loads them all into memory, so use it only for small tables. */
  all(): { sequence: number; value: Uint8Array }[] {
    const rows: { sequence: number; value: Uint8Array }[] = []
    for (const [sequence, value] of this.#known) if (value !== null) rows.push({ sequence, value })
    const cursor = this.#reader.cursor({ start: this.#prefix, end: after(this.#prefix) })
    try {
      while (cursor.next()) {
        const sequence = sequenceOf(cursor.key)
        if (this.#isUnread(sequence)) rows.push({ sequence, value: Buffer.from(cursor.value) })
      }
    } finally {
      cursor.close()
    }
    return rows.sort((a, b) => a.sequence - b.sequence)
  }
}
