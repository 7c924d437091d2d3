import { mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { errorMessage } from '../../../base/errors.ts'
import type { HealthReason } from '../../../cluster/health.ts'
import { DamagedStoreError, DamageLog, type ReadOptions } from '../damage.ts'
import { readDurable } from '../disk/durable-marker.ts'
import { openFailed } from '../disk/errors.ts'
import type { Batch, Bounds, Cursor, Engine, EngineStats, Family, Scan } from '../engine.ts'
import { corruptionOf } from './corruption.ts'
import { FileCheck } from './file-check.ts'
import { RocksInstance, type RocksOptions } from './instance.ts'
import { MENDING_DIRECTORY } from './layout.ts'
import { linkWithout } from './linked-copy.ts'
import { buildMended, finishMending, installMended, mendedDirectory } from './mend.ts'
import { loadBinding } from './platform.ts'

export type { RocksOptions }

/**
 * The RocksDB engine. It checks the files before RocksDB opens them. If it is tolerant, it also replaces a database that
 * damage has made read-only: reads continue meanwhile, writes wait, and open cursors fail.
 */
export class RocksEngine implements Engine {
  readonly persistent = true
  readonly damage: DamageLog
  /**
   * The number of write batches that the disk has lost: they had been synced, but were missing at startup. The database
   * opens after such a loss only with `acceptLoss`, so this is otherwise 0.
   */
  lost = 0
  readonly #options: RocksOptions
  /** These differ only during a replacement, when the writer has failed and rejects all writes in their order. */
  #reader!: RocksInstance
  #writer!: RocksInstance
  #isRewriteRequired = (): boolean => true
  #mending: Promise<void> | null = null
  /** Each repeats one of the writes that were rejected during a replacement. */
  #retries: (() => void)[] = []
  readonly #fileCheck: FileCheck
  #filePass: AsyncGenerator<number> | null = null
  #closing: Promise<void> | null = null

  private constructor(options: RocksOptions) {
    this.#options = options
    this.damage = new DamageLog(options.tolerant)
    this.#fileCheck = new FileCheck(join(options.path, 'rocksdb'), true)
  }

  /** Opens or creates the database. Rejects with STORAGE_FAILED and the reason if it cannot be used. */
  static async open(options: RocksOptions): Promise<RocksEngine> {
    const { path, acceptLoss } = options
    await loadBinding()
    const engine = new RocksEngine(options)
    try {
      finishMending(path)
      await mkdir(join(path, 'rocksdb'), { recursive: true, mode: 0o700 })
      const durable = readDurable(join(path, 'durable')) ?? 0
      for await (const _ of new FileCheck(join(path, 'rocksdb'), false).pass(durable));
    } catch (error) {
      const isAccepted = acceptLoss && error instanceof DamagedStoreError && error.kind === 'lost-writes'
      if (!isAccepted) throw openFailed(path, error as Error)
      // The loss of an early log does not show in the number of the last batch.
      engine.lost = 1
    }
    engine.#use(await engine.#openInstance())
    engine.lost = Math.max(engine.lost, engine.#writer.lost)
    return engine
  }

  get(family: Family, key: Uint8Array, options?: ReadOptions): Uint8Array | undefined {
    return this.#reader.get(family, key, options)
  }

  getMany(family: Family, keys: readonly Uint8Array[], options?: ReadOptions): (Uint8Array | undefined)[] {
    return this.#reader.getMany(family, keys, options)
  }

  cursor(family: Family, bounds: Bounds, options?: ReadOptions): Cursor {
    return this.#reader.cursor(family, bounds, options)
  }

  prefetch(family: Family, scan: Scan): Promise<void> | null {
    return this.#reader.prefetch(family, scan)
  }

  write(batch: Batch): Promise<void> {
    return new Promise((resolve, reject) => this.#write(batch, resolve, reject))
  }

  async verifyFiles(bytesMax: number): Promise<boolean> {
    if (this.#mending !== null || this.#closing !== null) return true
    const pass = (this.#filePass ??= this.#fileCheck.pass(this.durable()))
    try {
      for (let bytes = 0, step = await pass.next(); step.done !== true; step = await pass.next()) {
        bytes += step.value
        if (bytes >= bytesMax) return false
      }
    } catch (error) {
      const isGone = (error as NodeJS.ErrnoException).code === 'ENOENT'
      const isCurrent = pass === this.#filePass
      this.#filePass = null
      if (isCurrent && !isGone && !(error instanceof DamagedStoreError)) throw error
      // The advice after the semicolon is meant for a start.
      const reason = isGone ? 'the directory "rocksdb" is missing' : errorMessage(error).split(';')[0]!
      if (isCurrent) this.damage.report({ family: null, reason: reason.replace(/^batch \d+ was durable, but /, '') })
    }
    this.#filePass = null
    return true
  }

  between<Result>(work: () => Result): Promise<Result> {
    return this.#writer.between(work)
  }

  durable(): number {
    return this.#writer.durable()
  }

  lastWritten(): number {
    return this.#writer.lastWritten()
  }

  health(): HealthReason[] {
    return this.#writer.health()
  }

  shared(): { bytes: number; sweeping: boolean } {
    return this.#reader.shared()
  }

  stats(): EngineStats {
    const stats = this.#reader.stats()
    if (this.#mending !== null) stats.pressure!.stalled = true
    return stats
  }

  bytes(family: Family): number {
    return this.#reader.bytes(family)
  }

  reclaim(): void {
    this.#writer.reclaim()
  }

  reportLiveBytes(family: Family, bytes: number): void {
    this.#writer.reportLiveBytes(family, bytes)
  }

  rewriteOnlyIf(isRequired: () => boolean): void {
    this.#isRewriteRequired = isRequired
    this.#writer.rewriteOnlyIf(isRequired)
  }

  close(): Promise<void> {
    this.#closing ??= this.#closeOnce()
    return this.#closing
  }

  async #closeOnce(): Promise<void> {
    if (this.#mending !== null) await this.#mending
    await Promise.all([this.#endFilePass(), this.#writer.close(), this.#reader.close()])
  }

  #write(batch: Batch, resolve: () => void, reject: (error: unknown) => void): void {
    this.#writer.write(batch).then(resolve, (error: unknown) => {
      if (this.#mending === null) reject(error)
      else this.#retries.push(() => this.#write(batch, resolve, reject))
    })
  }

  #openInstance(): Promise<RocksInstance> {
    return RocksInstance.open({ ...this.#options, fatal: (error) => this.#onFailure(error) }, this.damage)
  }

  #use(instance: RocksInstance): void {
    this.#reader = instance
    this.#writer = instance
    instance.rewriteOnlyIf(this.#isRewriteRequired)
  }

  #onFailure(error: Error): void {
    const corruption = corruptionOf(error)
    if (corruption !== null) this.damage.report({ family: null, reason: corruption.reason })
    const canMend = this.damage.tolerant && this.#mending === null && this.#closing === null
    if (corruption !== null && canMend) this.#mending = this.#mend(corruption.table, error)
    else this.#options.fatal?.(error)
  }

  async #mend(table: number, cause: Error): Promise<void> {
    const { path, fatal } = this.#options
    try {
      await this.#endFilePass()
      await buildMended(path, table, this.#writer)
      // RocksDB's directory cannot be renamed while it is open, so a second copy serves the reads meanwhile.
      const standInPath = join(path, MENDING_DIRECTORY, 'reading')
      await linkWithout(mendedDirectory(path), join(standInPath, 'rocksdb'), [])
      const standInOptions = { ...this.#options, path: standInPath, acceptLoss: true, fatal: undefined }
      const standIn = await RocksInstance.open(standInOptions, this.damage)
      this.#reader = standIn
      await this.#writer.retire()
      installMended(path)
      const mended = await this.#openInstance()
      this.#reader = mended
      await standIn.retire()
      finishMending(path)
      // All rejected writes are queued by then.
      await nextTurn()
      this.#use(mended)
    } catch (error) {
      fatal?.(
        new DamagedStoreError('unreadable', `${cause.message}; mending failed: ${errorMessage(error)}`, { cause }),
      )
    }
    this.#mending = null
    for (const retry of this.#retries.splice(0)) retry()
  }

  async #endFilePass(): Promise<void> {
    const pass = this.#filePass
    this.#filePass = null
    await pass?.return(undefined)
  }
}
