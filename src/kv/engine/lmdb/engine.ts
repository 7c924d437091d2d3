import { mkdir, statfs } from 'node:fs/promises'
import { join } from 'node:path'
import type { RootDatabase, Transaction } from 'lmdb'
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
  BACKGROUND_DELETION,
  type Batch,
  type Bounds,
  type Cursor,
  type Engine,
  type EngineStats,
  FAMILIES,
  type Family,
} from '../engine.ts'
import { erasedBy } from '../erasure.ts'
import { LmdbCursor } from './cursor.ts'
import { DELETIONS_KEY, type Deletion, decodeDeletions, deletionAt } from './deletions.ts'
import type { Environment } from './environment.ts'
import { delayExit } from './exit-barrier.ts'
import { FreeSpace } from './free-space.ts'
import { type Pages, readPages } from './pages.ts'
import { loadEnvironment } from './platform.ts'
import { openShrunk } from './shrink.ts'
import { newSignals, SIGNAL } from './signals.ts'
import { checkNotTruncated } from './size-marker.ts'
import type { Tree } from './tree.ts'

export interface LmdbOptions extends DiskEngineOptions {
  /**
   * The initial size of the memory map, which grows as needed. Default: the size of the disk, limited to 1 to 16 GiB.
   */
  mapBytes?: number
  /** If true, a file that is mostly free pages is first replaced by a compact copy. Default false. */
  shrink?: boolean
  /** The time from a write that erases data to the scrubbing of the file. Default 10,000 ms. */
  scrubDelayMs?: number
  warn?: (message: string) => void
}

/**
 * Minimum and maximum initial size of LMDB's memory map. The size is limited because emulators and some small machines
 * have little address space.
 */
const MAP_BYTES_MIN = 1024 ** 3
const MAP_BYTES_MAX = 16 * 1024 ** 3
const NO_DELETIONS: readonly Deletion[] = []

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
  readonly #internal: Environment['internal']
  readonly #signals: Int32Array
  readonly #stopDelayingExit: () => void
  readonly #freeSpace: FreeSpace
  readonly #trees: readonly Tree[]
  readonly #writer: WorkerWriter
  readonly #monitor: DiskMonitor<Pages>
  protected readonly commit: GroupCommit
  readonly #cursors = new Set<LmdbCursor>()
  readonly #untrack = trackMappedDatabase()
  #isOpen: (gate: string) => boolean = () => false
  /** False if no deletion is pending, and the group in flight cannot leave one. Reads then need not check for them. */
  #mayHaveDeletions = true
  #released = false

  private constructor({ options, environment, internal, trees, signals, freeSpace, writer, monitor, opened }: Parts) {
    super()
    this.#environment = environment
    this.#internal = internal
    this.#signals = signals
    this.#stopDelayingExit = delayExit(signals)
    this.#freeSpace = freeSpace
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
      begin: (batches) => this.#beginGroup(batches),
      onWritten: (group) => {
        environment.resetReadTxn()
        this.#mayHaveDeletions &&= internal.doesExist(DELETIONS_KEY)
        monitor.onWritten(group.used)
      },
    })
    this.lost = opened.lost
  }

  /** Opens or creates the database. Rejects with STORAGE_FAILED and the reason if it cannot be used. */
  static async open(options: LmdbOptions): Promise<LmdbEngine> {
    const { acceptLoss = false, clock = systemClock, scrubDelayMs = 10_000 } = options
    const openEnvironment = await loadEnvironment()
    try {
      const path = join(options.path, 'lmdb')
      await mkdir(path, { recursive: true, mode: 0o700 })
      const mapBytes = options.mapBytes ?? (await defaultMapBytes(path))
      checkNotTruncated(path)
      const open = (directory: string) => openEnvironment(directory, { mapBytes, families: FAMILIES })
      const { environment, internal, databases, trees } = options.shrink ? await openShrunk(path, open) : open(path)
      try {
        let engine: LmdbEngine | null = null
        const signals = newSignals()
        const setup = {
          worker: new URL('./worker.js', import.meta.url),
          markerPath: join(options.path, 'durable'),
          acceptLoss,
          data: { path, mapBytes, signals, scrubDelayMs },
        }
        const { writer, opened } = await WorkerWriter.open(setup, (error) => {
          if (engine !== null) engine.commit.fail(error)
        })
        const freeSpace = new FreeSpace(readPages(environment, databases))
        const readUsage = () => {
          if (Atomics.exchange(signals, SIGNAL.scrubFailed, 0) === 1)
            options.warn?.('Cannot erase deleted data from the disk: the LMDB file is damaged; replace this node')
          const pages = readPages(environment, databases)
          freeSpace.update(pages)
          return pages
        }
        const monitor = new DiskMonitor(options.path, clock, readUsage, readUsage())
        await monitor.start()
        engine = new LmdbEngine({ options, environment, internal, trees, signals, freeSpace, writer, monitor, opened })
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
      if (deletionAt(this.#deletions(), FAMILY_INDEXES[family], key) !== undefined) return undefined
      return this.#treeOf(family).get(key)
    } catch (cause) {
      throw readFailed(cause)
    }
  }

  cursor(family: Family, bounds: Bounds): Cursor {
    if (this.#released) throw new BrokerError('CLOSED', 'Cannot read: the storage engine is closed')
    const transaction = guardRead(() => this.#environment.useReadTransaction())
    const deleted = guardRead(() => this.#deletions(transaction)).filter(
      (each) => each.family === FAMILY_INDEXES[family],
    )
    const state = { transaction, deleted }
    const cursor = new LmdbCursor(this.#treeOf(family), state, bounds, (closed) => void this.#cursors.delete(closed))
    this.#cursors.add(cursor)
    return cursor
  }

  write(batch: Batch): Promise<void> {
    return this.commit.write(batch.sync ? batch : { writes: batch.writes, sync: true })
  }

  useGates(isOpen: (gate: string) => boolean): void {
    this.#isOpen = isOpen
  }

  stats(): EngineStats {
    const { diskBytes } = this.#monitor
    const pressure = { level0Files: 0, stalled: false, oldestWriteMs: this.commit.oldestWriteMs }
    return { freeBytes: this.#freeSpace.bytes(this.#monitor), diskBytes, ...this.commit.counts, pressure }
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
    this.#stopDelayingExit()
    for (const cursor of this.#cursors) cursor.close()
    // After a failed write, LMDB's state is unknown and closing it is unsafe: see `batch-writer.ts`.
    if (!this.commit.failed) await this.#environment.close()
  }

  /** Sets the signals for the group that is about to be sent to the storage thread. */
  #beginGroup(batches: readonly Batch[]): void {
    let hasRanges = false
    let erases = false
    for (const { writes } of batches) {
      for (const { family, write } of writes) {
        hasRanges ||= write.type === 'deleteRange'
        erases ||= erasedBy(family, write) !== null
      }
    }
    const mayDefer = hasRanges && this.#isOpen(BACKGROUND_DELETION)
    this.#mayHaveDeletions ||= mayDefer
    Atomics.store(this.#signals, SIGNAL.mayDefer, Number(mayDefer))
    Atomics.store(this.#signals, SIGNAL.erases, Number(erases))
  }

  /** Returns the pending deletions in a snapshot, or in the one that point reads currently use. */
  #deletions(transaction?: Transaction): readonly Deletion[] {
    if (!this.#mayHaveDeletions) return NO_DELETIONS
    return decodeDeletions(this.#internal.get(DELETIONS_KEY, transaction && { transaction }))
  }

  #treeOf(family: Family): Tree {
    return this.#trees[FAMILY_INDEXES[family]]!
  }
}

async function defaultMapBytes(path: string): Promise<number> {
  // A 32-bit process has less than 4 GiB of address space.
  if (process.arch === 'arm') return MAP_BYTES_MIN
  const { totalBytes } = diskSpace(path, await statfs(path))
  return Math.min(MAP_BYTES_MAX, Math.max(MAP_BYTES_MIN, totalBytes))
}

interface Parts {
  options: LmdbOptions
  environment: RootDatabase
  internal: Environment['internal']
  signals: Int32Array
  freeSpace: FreeSpace
  trees: readonly Tree[]
  writer: WorkerWriter
  monitor: DiskMonitor<Pages>
  opened: Opened
}
