import { BrokerError } from '../../../base/errors.ts'
import type { Clock } from '../../../base/time/clock.ts'
import type { HealthReason } from '../../../cluster/health.ts'
import type { Batch } from '../engine.ts'
import { storageFailed } from './errors.ts'
import type { GroupWriteResult } from './storage-worker.ts'
import type { Share } from './value-dedup.ts'
import { type InternalPut, type WriteGroup, WriteGroupPool } from './write-group.ts'
import type { WorkerWriter } from './writer.ts'

export interface GroupCommitOptions {
  writer: Pick<WorkerWriter, 'writeGroup'>
  clock: Clock
  /**
   * Write batches are numbered consecutively. This is the number of the last one that the database contains at startup.
   */
  number: number
  /** A disk write that takes longer than this is reported as hung by {@link GroupCommit.health}. Default 10,000 ms. */
  hangMs?: number | undefined
  /** If set, a value that many keys of a write batch share is stored only once: see `value-dedup.ts`. */
  share?: Share
  /** Called before a group of write batches is sent to the disk. */
  begin?: (batches: readonly Batch[]) => void
  /** Called once a group of write batches is in the database and visible to reads. */
  onWritten?: (group: WriteGroup) => void
  /** Called once if the disk fails. Its content is then unknown, so the process must exit. */
  fatal?: ((error: Error) => void) | undefined
}

/** The options that the RocksDB and LMDB engines share. */
export interface DiskEngineOptions extends Pick<GroupCommitOptions, 'hangMs' | 'fatal'> {
  /**
   * The database directory, which is created if missing. RocksDB locks it against other processes. LMDB does not, so
   * the caller must then lock it.
   */
  path: string
  /**
   * If true, the database opens even if writes that were already synced to disk are missing from it. The engine's `lost`
   * field then counts the missing batches. Default false.
   */
  acceptLoss?: boolean
  /** The initial value of `damage.tolerant`. Default false. */
  tolerant?: boolean
  clock?: Clock
}

/** The size in bytes at which a group commit is full. Further write batches go into the next group commit. */
const GROUP_BYTES_MAX = 16 * 1024 * 1024

/**
 * Group commit: while one group of batches is being written, the next one accumulates. Each group takes one atomic
 * write and one fdatasync, so a slower disk produces larger groups. A batch becomes readable only once it is as durable
 * as it requested. The queue is unbounded, so callers must limit their pending writes.
 */
export class GroupCommit {
  readonly #options: GroupCommitOptions
  readonly #pool = new WriteGroupPool()
  /**
   * The write batches that wait for the disk, divided into groups that are each written at once. New batches join the
   * last group.
   */
  #queue: WriteGroup[] = []
  #inFlight: WriteGroup | null = null
  #sentMs = 0
  #scheduled = false
  /** Callbacks that run as soon as no disk write is in flight. */
  #calls: (() => void)[] = []
  #number: number
  #durable: number
  #batches = 0
  #syncs = 0
  #failure: Error | null = null
  #closing = false
  #idle: (() => void) | null = null

  constructor(options: GroupCommitOptions) {
    this.#options = options
    this.#number = options.number
    this.#durable = options.number
  }

  /** The sequence number of the last write batch that is synced to disk. */
  get durable(): number {
    return this.#durable
  }

  /** The sequence number of the last write batch that is visible to reads. */
  get lastWritten(): number {
    return this.#number
  }

  /** True if a disk write has failed or the storage thread has died. */
  get failed(): boolean {
    return this.#failure !== null
  }

  /** The numbers of write batches and of disk syncs since startup. */
  get counts(): { batches: number; syncs: number } {
    return { batches: this.#batches, syncs: this.#syncs }
  }

  /** How long the current disk write has been in flight, in ms. */
  get oldestWriteMs(): number {
    return this.#inFlight === null ? 0 : this.#options.clock.monotonic() - this.#sentMs
  }

  write(batch: Batch, internal?: readonly InternalPut[]): Promise<void> {
    return this.#add((group) => group.add(batch, this.#options.share, internal))
  }

  /**
   * Deletes keys that the storage engine keeps for its own bookkeeping. The deletion is not synced by itself, and
   * becomes durable with the next synced write batch.
   */
  removeInternal(keys: readonly Uint8Array[]): Promise<void> {
    return this.#add((group) => group.addInternalDeletes(keys))
  }

  #add(fill: (group: WriteGroup) => void): Promise<void> {
    if (this.#failure !== null) return Promise.reject(this.#failure)
    if (this.#closing) return Promise.reject(new BrokerError('CLOSED', 'Cannot write: the storage engine is closed'))
    return new Promise((resolve, reject) => {
      let group = this.#queue.at(-1)
      if (group === undefined || group.used >= GROUP_BYTES_MAX) {
        group = this.#pool.take()
        this.#queue.push(group)
      }
      fill(group)
      group.waiters.push({ resolve, reject })
      this.#schedule()
    })
  }

  /** Runs `work` while no write is in flight, so that all its reads see the database as of the last written batch. */
  between<Result>(work: () => Result): Promise<Result> {
    return new Promise((resolve, reject) => {
      const call = () => {
        try {
          resolve(work())
        } catch (error) {
          reject(error)
        }
      }
      if (this.#inFlight === null) call()
      else this.#calls.push(call)
    })
  }

  /** Returns the problems that currently block writes. */
  health(): HealthReason[] {
    if (this.#failure !== null) return [{ part: 'disk', message: this.#failure.message }]
    const { hangMs = 10_000 } = this.#options
    const waitMs = this.oldestWriteMs
    if (waitMs < hangMs) return []
    return [{ part: 'disk', message: `A write has been waiting for the disk for ${Math.round(waitMs / 1_000)} s` }]
  }

  /** Stops accepting batches, and resolves when all pending ones are written. */
  async close(): Promise<void> {
    this.#closing = true
    if (this.#inFlight !== null || this.#queue.length > 0) await new Promise<void>((resolve) => (this.#idle = resolve))
  }

  /** Rejects all pending and future writes, because the disk or the writer failed. */
  fail(cause: Error): void {
    if (this.#failure !== null) return
    this.#failure = storageFailed(`Cannot write to the database: ${cause.message}`, cause)
    const failed = [...(this.#inFlight === null ? [] : [this.#inFlight]), ...this.#queue.splice(0)]
    this.#inFlight = null
    for (const call of this.#calls.splice(0)) call()
    for (const { waiters } of failed) for (const { reject } of waiters) reject(this.#failure)
    this.#idle?.()
    this.#options.fatal?.(this.#failure)
  }

  /** Defers the write to `process.nextTick`, so that all batches submitted in the current tick form one group. */
  #schedule(): void {
    if (this.#scheduled || this.#inFlight !== null) return
    this.#scheduled = true
    process.nextTick(() => this.#send())
  }

  #send(): void {
    this.#scheduled = false
    if (this.#inFlight !== null) return
    const group = this.#queue.shift()
    if (group === undefined) {
      this.#idle?.()
      return
    }
    this.#inFlight = group
    this.#sentMs = this.#options.clock.monotonic()
    this.#options.begin?.(group.batches)
    this.#options.writer.writeGroup(group, this.#number + 1).then(
      (result) => this.#onWritten(group, result),
      (error: Error) => this.fail(error),
    )
  }

  #onWritten(group: WriteGroup, { durable, syncs }: GroupWriteResult): void {
    this.#inFlight = null
    this.#number += group.batches.length
    this.#batches += group.batches.length
    this.#durable = durable
    this.#syncs = syncs
    this.#pool.release(group)
    this.#options.onWritten?.(group)
    for (const call of this.#calls.splice(0)) call()
    for (const { resolve } of group.waiters) resolve()
    this.#schedule()
  }
}
