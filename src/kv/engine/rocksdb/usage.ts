import type Binding from 'rocksdb/binding.js'
import type { Database } from 'rocksdb/binding.js'
import { countFirst } from '../disk/count.ts'
import type { DiskMonitor } from '../disk/disk-monitor.ts'
import type { WriteGroup } from '../disk/write-group.ts'
import { type Cursor, type EnginePressure, FAMILIES, type Family } from '../engine.ts'
import type { DatabaseFiles } from './files.ts'
import { flushedBytes, type TuningOptions } from './tuning.ts'

export interface UsageSource {
  binding: typeof Binding
  database: Database
  monitor: DiskMonitor<DatabaseFiles>
  tuning: TuningOptions
  cursor(family: Family): Cursor
}

/**
 * A family with more bytes in its files is not counted. A cursor must skip each deleted key until compaction, and those
 * of 250,000 expiry timers took it 150 ms.
 */
const COUNTED_FILE_BYTES_MAX = 4 * 2 ** 20

/** Estimates the size of each RocksDB column family, and reports the compaction backlog. */
export class Usage {
  readonly #source: UsageSource
  /** The bytes written to each column family since startup, in the order of FAMILIES. */
  readonly #written = new Float64Array(FAMILIES.length)

  constructor(source: UsageSource) {
    this.#source = source
  }

  onWritten(group: WriteGroup): void {
    group.familyBytes.forEach((bytes, familyIndex) => {
      this.#written[familyIndex]! += bytes
    })
  }

  /**
   * Returns a RocksDB column family's size in bytes, exactly if it is small. Otherwise it is the size of its SST files,
   * which are compressed below level 1, plus an estimate of its memtables.
   */
  bytes(family: Family): number {
    const inFiles = this.#source.monitor.engineStats.families[family]?.bytes ?? 0
    const inMemory = Math.min(this.#written[FAMILIES.indexOf(family)]!, flushedBytes(this.#source.tuning, family))
    if (inFiles > COUNTED_FILE_BYTES_MAX) return inFiles + inMemory
    const counted = countFirst(() => this.#source.cursor(family))
    return counted.all ? counted.bytes : Math.max(counted.bytes, inFiles + inMemory)
  }

  /** Whether the family is empty, has no files, and has not been written to since startup. */
  isUnused(family: Family): boolean {
    const inFiles = this.#source.monitor.engineStats.families[family]?.bytes ?? 0
    return inFiles === 0 && this.#written[FAMILIES.indexOf(family)] === 0 && this.bytes(family) === 0
  }

  pressure(oldestWriteMs: number): EnginePressure {
    const { families, files } = this.#source.monitor.engineStats
    const pressure = { files, level0Files: 0, stalled: this.#isStalled(), oldestWriteMs }
    for (const { level0Files } of Object.values(families)) {
      pressure.level0Files = Math.max(pressure.level0Files, level0Files)
    }
    return pressure
  }

  /** True if RocksDB is delaying or stopping writes until compaction catches up. */
  #isStalled(): boolean {
    const { binding, database } = this.#source
    const number = (name: string) => Number(binding.db_get_property(database, `rocksdb.${name}`))
    return number('is-write-stopped') > 0 || number('actual-delayed-write-rate') > 0
  }
}
