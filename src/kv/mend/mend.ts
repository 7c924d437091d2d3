import { equalKeys, FIRST_KEY, overlaps, within } from '../engine/bytes.ts'
import type { Damage } from '../engine/damage.ts'
import type { Batch, Bounds, Family, Write } from '../engine/engine.ts'
import { copiedRows, type Row } from '../engine/scan.ts'
import type { KeySpaceName, RangeDescriptor, Reader } from '../range/coprocessor.ts'
import { PendingWritesReader } from '../range/pending-writes-reader.ts'
import { Pass, type PassReport, type PassScope, type Reconciler } from '../range/reconcile.ts'
import { LATE_KEY } from '../snapshot/index.ts'

/** Damage that affects records, as opposed to a whole file. */
export type RecordDamage = Damage & { family: Family }

/** One transaction that replaces damaged records. Its reads skip the damage and see its own writes. */
export class Mend {
  readonly writes: Batch['writes'] = []
  /** The ranges of this store. `mendRanges` fills it. */
  readonly ranges: RangeDescriptor[] = []
  /** The cluster time of the latest stored write. `mendRanges` sets it. */
  nowMs = 0
  readonly #lost: readonly RecordDamage[]
  readonly #affected: RecordDamage[]
  readonly #stored: (family: Family) => Reader
  readonly #readers = new Map<Family, PendingWritesReader>()

  /** @param earlier damage that was replaced before, and whose counters are to be checked again */
  constructor(stored: (family: Family) => Reader, lost: readonly RecordDamage[], earlier: readonly RecordDamage[]) {
    this.#stored = stored
    this.#lost = lost
    this.#affected = [...lost, ...earlier]
    for (const damage of lost) {
      const { family, key, start = FIRST_KEY, end = LATE_KEY } = damage
      const readable = [...this.rows(family, damage)]
      this.write(family, key === undefined ? { type: 'deleteRange', start, end } : { type: 'delete', key })
      for (const row of readable) this.write(family, { type: 'put', ...row })
    }
  }

  /** Whether any key within `bounds` is damaged, or was. */
  affects(family: Family, bounds: Bounds = {}): boolean {
    return this.#affected.some((each) => each.family === family && overlaps(each, bounds))
  }

  /** Has the reconcilers check the records within `bounds`, although they are not damaged. */
  recheck(family: Family, { start, end }: Bounds): void {
    this.#affected.push({ family, start, end, reason: '' })
  }

  /** Returns the damage within `bounds` that this transaction replaces. */
  lost(family: Family, bounds: Bounds = {}): RecordDamage[] {
    return this.#lost.filter((each) => each.family === family && overlaps(each, bounds))
  }

  /** Whether `key` is absent, but may have existed before the damage. */
  mayHaveLost(family: Family, key: Uint8Array): boolean {
    const isCovered = this.#lost.some((each) => each.family === family && within(key, each))
    return isCovered && this.reader(family).get(key) === undefined
  }

  /** Corrects the records of a key space that depend on the damaged ones. */
  reconcile(family: KeySpaceName, reconcile: Reconciler): void {
    const damage = this.#affected.filter((each) => each.family === family)
    if (damage.length === 0) return
    const corrections: (readonly Write[])[] = []
    const scope: PassScope = {
      mode: 'mend',
      reader: this.reader(family),
      ranges: this.rangesOf(family),
      nowMs: this.nowMs,
      damage,
      mayHaveLost: (key) => this.mayHaveLost(family, key),
      readerOf: (other) => this.reader(other),
    }
    const failures: unknown[] = []
    const report: PassReport = {
      damage: (_key, _reason, writes = []) => corrections.push(writes),
      readFailed: (error) => failures.push(error),
    }
    reconcile(new Pass(scope, report))
    // A record that could not be read is not known to be lost.
    if (failures.length > 0) throw failures[0]
    for (const write of corrections.flat()) this.write(family, write)
  }

  rangesOf(keySpace: KeySpaceName): RangeDescriptor[] {
    return this.ranges.filter((range) => range.service === keySpace)
  }

  reader(family: Family): PendingWritesReader {
    return this.#readers.getOrInsertComputed(family, () => new PendingWritesReader(this.#stored(family)))
  }

  read<Value>(family: Family, key: Uint8Array, decode: (bytes: Uint8Array) => Value): Value | null {
    const bytes = this.reader(family).get(key)
    return bytes === undefined ? null : decode(bytes)
  }

  /** Iterates over copies of the rows within `bounds`. It does not see the writes that are made meanwhile. */
  rows(family: Family, { start, end }: Bounds = {}): Generator<Row, void> {
    return copiedRows(this.reader(family).cursor({ start, end }))
  }

  /** Stores `value`, or deletes the key if it is null. Writes nothing if that would change nothing. */
  set(family: Family, key: Uint8Array, value: Uint8Array | null): void {
    const stored = this.reader(family).get(key)
    if (value === null) {
      if (stored !== undefined) this.write(family, { type: 'delete', key })
    } else if (stored === undefined || !equalKeys(stored, value)) this.write(family, { type: 'put', key, value })
  }

  /** Stores `value` if the key may have been lost. */
  restore(family: Family, key: Uint8Array, value: Uint8Array): void {
    if (this.mayHaveLost(family, key)) this.write(family, { type: 'put', key, value })
  }

  clear(family: Family, bounds: Bounds): void {
    for (const { key } of this.rows(family, bounds)) this.write(family, { type: 'delete', key })
  }

  write(family: Family, write: Write): void {
    this.writes.push({ family, write })
    this.reader(family).add(0, [write])
  }
}
