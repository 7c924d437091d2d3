import { isBulk } from '../../key-spaces.ts'
import { FAMILIES } from '../engine.ts'
import { ballastBytes, COLUMN_NAMES, type ColumnName, logBytesMax, type TuningOptions } from './tuning.ts'

/** What a column family holds of the write-ahead log. Positions count the bytes logged since the database was opened. */
interface Holder {
  readonly name: ColumnName
  /** The family's position in FAMILIES, or -1 for the internal family, which every group writes a few bytes to. */
  readonly index: number
  /** Writes of this size make RocksDB flush everything that was written before them. */
  readonly flushBytes: number
  readonly logBytesMax: number
  /** The family has nothing unflushed before this position. It is infinite until the first write. */
  from: number
  /** The position from which `bytes` counts the family's writes. */
  mark: number
  bytes: number
}

/**
 * Decides which column families must be flushed to keep the write-ahead log short. RocksDB deletes a log file only when
 * every family has flushed what it wrote there, and forces those flushes at four times the size of all memtables. That
 * includes the large ones of a bulk family, even on a node that never uses it.
 *
 * The streams' family is left to RocksDB's limit, because its writes are large and flush it often.
 */
export class LogLimit {
  readonly #holders: Holder[]
  #position = 0

  constructor(tuning: TuningOptions) {
    this.#holders = COLUMN_NAMES.filter((name) => !isBulk(name)).map((name) => ({
      name,
      index: (FAMILIES as readonly string[]).indexOf(name),
      flushBytes: ballastBytes(tuning, name),
      logBytesMax: logBytesMax(tuning, name),
      from: Number.POSITIVE_INFINITY,
      mark: 0,
      bytes: 0,
    }))
  }

  /** Counts a written group. Returns the families to flush now, as one bit for each position in COLUMN_NAMES. */
  onWritten({ used, familyBytes }: { used: number; familyBytes: readonly number[] }): number {
    const start = this.#position
    this.#position += used
    let due = 0
    for (const holder of this.#holders) {
      const bytes = holder.index < 0 ? 1 : familyBytes[holder.index]!
      if (bytes > 0 && holder.from > start) holder.from = holder.mark = start
      holder.bytes += bytes
      if (holder.bytes >= holder.flushBytes) this.#flushed(holder, holder.mark)
      if (this.#position - holder.from < holder.logBytesMax) continue
      due |= 1 << COLUMN_NAMES.indexOf(holder.name)
      // The end of the ballast stays in a memtable, so the family goes on holding the log.
      this.#flushed(holder, this.#position)
      this.#position += holder.flushBytes
    }
    return due
  }

  #flushed(holder: Holder, upTo: number): void {
    holder.from = upTo
    holder.mark = this.#position
    holder.bytes = 0
  }
}
