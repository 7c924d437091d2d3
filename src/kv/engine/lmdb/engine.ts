import { mkdir, statfs } from 'node:fs/promises'
import { join } from 'node:path'
import { BrokerError } from '../../../base/errors.ts'
import { trackMappedDatabase } from '../../../base/io/process-memory.ts'
import { systemClock } from '../../../base/time/clock.ts'
import { DamagedStoreError, DamageLog, type ReadOptions } from '../damage.ts'
import { countFirst } from '../disk/count.ts'
import { DiskEngine } from '../disk/disk-engine.ts'
import { DiskMonitor } from '../disk/disk-monitor.ts'
import { diskSpace } from '../disk/disk-space.ts'
import { openFailed } from '../disk/errors.ts'
import { type DiskEngineOptions, GroupCommit } from '../disk/group-commit.ts'
import type { Opened } from '../disk/storage-worker.ts'
import { FAMILY_INDEXES } from '../disk/write-group.ts'
import { WorkerWriter } from '../disk/writer.ts'
import type { Batch, Bounds, Cursor, Engine, EngineStats, Family } from '../engine.ts'
import { erasedBy } from '../erasure.ts'
import { delayExit } from './exit-barrier.ts'
import { FreeSpace } from './free-space.ts'
import { loadEnvironment, requireAddressSpace } from './platform.ts'
import { newSignals, SIGNAL } from './signals.ts'
import { Snapshots } from './snapshots.ts'
import { type Pages, pagesOf } from './state.ts'
import type { Notice } from './store-file.ts'

export interface LmdbOptions extends DiskEngineOptions {
  /**
   * The initial size of the memory map, which grows as needed. Default: the size of the disk, limited to 1 to 16 GiB.
   */
  mapBytes?: number
  /** If true, a file that is mostly free pages is first replaced by a compact copy. Default false. */
  shrink?: boolean
  /** The time from a write that erases data to the scrubbing of the file. Default 10,000 ms. */
  scrubDelayMs?: number
}

/**
 * Minimum and maximum initial size of LMDB's memory map. The size is limited because emulators and some small machines
 * have little address space.
 */
const MAP_BYTES_MIN = 1024 ** 3
const MAP_BYTES_MAX = 16 * 1024 ** 3

/**
 * The disk engine for platforms without a RocksDB binary. Only its storage thread uses LMDB. Reads run on the caller's
 * thread, which parses and checks the file's pages itself.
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
  readonly damage: DamageLog
  readonly #snapshots: Snapshots
  readonly #signals: Int32Array
  readonly #stopDelayingExit: () => void
  readonly #freeSpace: FreeSpace
  readonly #writer: WorkerWriter
  readonly #monitor: DiskMonitor<Pages>
  protected readonly commit: GroupCommit
  readonly #cursors = new Set<Cursor>()
  readonly #untrack = trackMappedDatabase()
  #released = false

  private constructor({ options, damage, snapshots, signals, stopDelayingExit, writer, opened }: Parts) {
    super()
    const { hangMs, fatal, clock = systemClock } = options
    this.damage = damage
    this.#snapshots = snapshots
    this.#signals = signals
    this.#stopDelayingExit = stopDelayingExit
    this.#writer = writer
    this.#freeSpace = new FreeSpace(pagesOf(snapshots.latest.source.state))
    const readUsage = () => {
      const pages = pagesOf(snapshots.latest.source.state)
      this.#freeSpace.update(pages)
      return pages
    }
    this.#monitor = new DiskMonitor(options.path, clock, readUsage, readUsage())
    this.commit = new GroupCommit({
      writer,
      clock,
      number: opened.number,
      hangMs,
      fatal: (error) => {
        const isAbandonedRewrite = error instanceof DamagedStoreError && Atomics.load(signals, SIGNAL.closing) === 1
        if (!isAbandonedRewrite) fatal?.(error)
      },
      begin: (batches) => this.#beginGroup(batches),
      onWritten: (group) => this.#monitor.onWritten(group.used),
    })
    this.lost = opened.lost
    for (const hole of snapshots.latest.holes.list) damage.report(hole)
  }

  /** Opens or creates the database. Rejects with STORAGE_FAILED and the reason if it cannot be used. */
  static async open(options: LmdbOptions): Promise<LmdbEngine> {
    const { acceptLoss = false, shrink = false, scrubDelayMs = 10_000 } = options
    await loadEnvironment()
    const path = join(options.path, 'lmdb')
    const signals = newSignals()
    const damage = new DamageLog(options.tolerant)
    const snapshots = new Snapshots(path, signals, damage)
    const stopDelayingExit = delayExit(signals)
    try {
      await mkdir(path, { recursive: true, mode: 0o700 })
      const mapBytes = options.mapBytes ?? (await defaultMapBytes(path))
      requireAddressSpace(path, mapBytes)
      let engine: LmdbEngine | null = null
      const setup = {
        worker: new URL('./worker.ts', import.meta.url),
        markerPath: join(options.path, 'durable'),
        acceptLoss,
        data: { path, mapBytes, signals, scrubDelayMs, shrink },
        onNotice: (notice: Notice) => ('damage' in notice ? damage.report(notice.damage) : snapshots.onCommit(notice)),
      }
      const { writer, opened } = await WorkerWriter.open(setup, (error) => engine?.commit.fail(error))
      engine = new LmdbEngine({ options, damage, snapshots, signals, stopDelayingExit, writer, opened })
      await engine.#monitor.start()
      return engine
    } catch (cause) {
      stopDelayingExit()
      snapshots.close()
      throw openFailed(options.path, cause as Error)
    }
  }

  get(family: Family, key: Uint8Array, options?: ReadOptions): Uint8Array | undefined {
    if (this.#released) throw new BrokerError('CLOSED', 'Cannot read: the storage engine is closed')
    return this.#snapshots.forReading().get(family, key, options)
  }

  cursor(family: Family, bounds: Bounds, options?: ReadOptions): Cursor {
    if (this.#released) throw new BrokerError('CLOSED', 'Cannot read: the storage engine is closed')
    const snapshot = this.#snapshots.forReading()
    const release = this.#snapshots.hold()
    const cursor = snapshot.cursor(family, bounds, options, () => {
      this.#cursors.delete(cursor)
      release()
    })
    this.#cursors.add(cursor)
    return cursor
  }

  async verifyFiles(bytesMax: number): Promise<boolean> {
    return this.#released || this.#snapshots.audit(bytesMax)
  }

  write(batch: Batch): Promise<void> {
    return this.commit.write(batch.sync ? batch : { writes: batch.writes, sync: true })
  }

  stats(): EngineStats {
    const { diskBytes } = this.#monitor
    const pressure = { level0Files: 0, stalled: false, oldestWriteMs: this.commit.oldestWriteMs }
    return { freeBytes: this.#freeSpace.bytes(this.#monitor), diskBytes, ...this.commit.counts, pressure }
  }

  bytes(family: Family): number {
    const counted = countFirst(() => this.cursor(family, {}))
    return counted.all
      ? counted.bytes
      : Math.max(counted.bytes, this.#monitor.engineStats.familyBytes[FAMILY_INDEXES[family]]!)
  }

  protected async closeOnce(): Promise<void> {
    Atomics.store(this.#signals, SIGNAL.closing, 1)
    await this.commit.close()
    this.#monitor.stop()
    await this.#writer.close()
    this.#released = true
    this.#untrack()
    this.#stopDelayingExit()
    for (const cursor of this.#cursors) cursor.close()
    this.#snapshots.close()
  }

  /** Sets the signal for the group that is about to be sent to the storage thread. */
  #beginGroup(batches: readonly Batch[]): void {
    const erases = batches.some(({ writes }) => writes.some(({ family, write }) => erasedBy(family, write) !== null))
    Atomics.store(this.#signals, SIGNAL.erases, Number(erases))
  }
}

async function defaultMapBytes(path: string): Promise<number> {
  // A 32-bit process has less than 4 GiB of address space.
  if (process.arch === 'arm') return MAP_BYTES_MIN
  const { totalBytes } = diskSpace(await statfs(path))
  return Math.min(MAP_BYTES_MAX, Math.max(MAP_BYTES_MIN, totalBytes))
}

interface Parts {
  options: LmdbOptions
  damage: DamageLog
  snapshots: Snapshots
  signals: Int32Array
  stopDelayingExit: () => void
  writer: WorkerWriter
  opened: Opened
}
