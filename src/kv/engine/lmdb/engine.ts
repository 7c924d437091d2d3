import { mkdir, statfs } from 'node:fs/promises'
import { join } from 'node:path'
import type { RootDatabase } from 'lmdb'
import { systemClock } from '../../../base/clock.ts'
import { BrokerError } from '../../../base/errors.ts'
import { trackMappedDatabase } from '../../../base/io/process-memory.ts'
import { countFirst } from '../disk/count.ts'
import { DiskEngine } from '../disk/disk-engine.ts'
import { DiskMonitor } from '../disk/disk-monitor.ts'
import { diskSpace } from '../disk/disk-space.ts'
import { guardRead, openFailed, readFailed } from '../disk/errors.ts'
import { type DiskEngineOptions, GroupCommit } from '../disk/group-commit.ts'
import type { Opened } from '../disk/storage-worker.ts'
import { FAMILY_INDEXES } from '../disk/write-group.ts'
import { WorkerWriter } from '../disk/writer.ts'
import {
  type Batch,
  type Bounds,
  type Cursor,
  type Engine,
  type EngineStats,
  FAMILIES,
  type Family,
} from '../engine.ts'
import { LmdbCursor } from './cursor.ts'
import { type Pages, readPages } from './pages.ts'
import { loadEnvironment } from './platform.ts'
import { checkNotTruncated } from './size-marker.ts'
import type { Tree } from './tree.ts'

export interface LmdbOptions extends DiskEngineOptions {
  /**
   * The initial size of the memory map, which grows as needed. Default: the size of the disk, limited to 1 to 16 GiB.
   */
  mapBytes?: number
}

/**
 * Minimum and maximum initial size of LMDB's memory map. The size is limited because emulators and some small machines
 * have little address space.
 */
const MAP_BYTES_MIN = 1024 ** 3
const MAP_BYTES_MAX = 16 * 1024 ** 3

/**
 * The disk engine for platforms without a RocksDB binary. It has one LMDB environment and a writer thread. Reads run on
 * the caller's thread, from the page cache.
 *
 * Every batch is synced before it becomes readable, even with `sync: false`, because an unsynced LMDB could lose all
 * its data in a crash.
 */
export class LmdbEngine extends DiskEngine implements Engine {
  /**
   * The number of write batches that had been synced to disk but were missing at startup. It is 0 unless `acceptLoss`
   * is set.
   */
  readonly lost: number
  readonly #environment: RootDatabase
  readonly #trees: readonly Tree[]
  readonly #writer: WorkerWriter
  readonly #monitor: DiskMonitor<Pages>
  protected readonly commit: GroupCommit
  readonly #cursors = new Set<LmdbCursor>()
  readonly #untrack = trackMappedDatabase()
  #released = false

  private constructor({ options, environment, trees, writer, monitor, opened }: Parts) {
    super()
    this.#environment = environment
    this.#trees = trees
    this.#writer = writer
    this.#monitor = monitor
    const { hangMs, fatal, clock = systemClock } = options
    this.commit = new GroupCommit({
      writer,
      clock,
      number: opened.number,
      hangMs,
      fatal,
      onWritten: (group) => {
        environment.resetReadTxn()
        monitor.onWritten(group.used)
      },
    })
    this.lost = opened.lost
  }

  /** Opens or creates the database. Rejects with STORAGE_FAILED and the reason if it cannot be used. */
  static async open(options: LmdbOptions): Promise<LmdbEngine> {
    const { acceptLoss = false, clock = systemClock } = options
    const openEnvironment = await loadEnvironment()
    try {
      const path = join(options.path, 'lmdb')
      await mkdir(path, { recursive: true, mode: 0o700 })
      const mapBytes = options.mapBytes ?? (await defaultMapBytes(path))
      checkNotTruncated(path)
      const { environment, databases, trees } = openEnvironment(path, { mapBytes, families: FAMILIES })
      try {
        let engine: LmdbEngine | null = null
        const setup = {
          worker: new URL('./worker.js', import.meta.url),
          markerPath: join(options.path, 'durable'),
          acceptLoss,
          data: { path, mapBytes },
        }
        const { writer, opened } = await WorkerWriter.open(setup, (error) => {
          if (engine !== null) engine.commit.fail(error)
        })
        const readUsage = () => readPages(environment, databases)
        const monitor = new DiskMonitor(options.path, clock, readUsage, readUsage())
        await monitor.start()
        engine = new LmdbEngine({ options, environment, trees, writer, monitor, opened })
        return engine
      } catch (error) {
        await environment.close()
        throw error
      }
    } catch (cause) {
      throw openFailed(options.path, cause as Error)
    }
  }

  get(family: Family, key: Uint8Array): Uint8Array | undefined {
    if (this.#released) throw new BrokerError('CLOSED', 'Cannot read: the storage engine is closed')
    try {
      return this.#treeOf(family).get(key)
    } catch (cause) {
      throw readFailed(cause)
    }
  }

  cursor(family: Family, bounds: Bounds): Cursor {
    if (this.#released) throw new BrokerError('CLOSED', 'Cannot read: the storage engine is closed')
    const state = guardRead(() => this.#environment.useReadTransaction())
    const cursor = new LmdbCursor(this.#treeOf(family), state, bounds, (closed) => void this.#cursors.delete(closed))
    this.#cursors.add(cursor)
    return cursor
  }

  write(batch: Batch): Promise<void> {
    return this.commit.write(batch.sync ? batch : { writes: batch.writes, sync: true })
  }

  stats(): EngineStats {
    const { freeBytes, diskBytes, engineStats } = this.#monitor
    const pressure = { level0Files: 0, stalled: false, oldestWriteMs: this.commit.oldestWriteMs }
    // The LMDB file never shrinks, but its free pages are reused before it grows, so they count as free space.
    return { freeBytes: freeBytes + engineStats.freeBytes, diskBytes, ...this.commit.counts, pressure }
  }

  bytes(family: Family): number {
    const counted = countFirst(this.cursor(family, {}))
    return counted.all
      ? counted.bytes
      : Math.max(counted.bytes, this.#monitor.engineStats.familyBytes[FAMILY_INDEXES[family]]!)
  }

  protected async closeOnce(): Promise<void> {
    await this.commit.close()
    this.#monitor.stop()
    await this.#writer.close()
    this.#released = true
    this.#untrack()
    for (const cursor of this.#cursors) cursor.close()
    // After a failed write, LMDB's state is unknown and closing it is unsafe: see `batch-writer.ts`.
    if (!this.commit.failed) await this.#environment.close()
  }

  #treeOf(family: Family): Tree {
    return this.#trees[FAMILY_INDEXES[family]]!
  }
}

async function defaultMapBytes(path: string): Promise<number> {
  const { totalBytes } = diskSpace(path, await statfs(path))
  return Math.min(MAP_BYTES_MAX, Math.max(MAP_BYTES_MIN, totalBytes))
}

interface Parts {
  options: LmdbOptions
  environment: RootDatabase
  trees: readonly Tree[]
  writer: WorkerWriter
  monitor: DiskMonitor<Pages>
  opened: Opened
}
