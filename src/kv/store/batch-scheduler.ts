import type { MetricSink } from '../../base/metrics.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { Engine } from '../engine/engine.ts'
import type { FamilyWrite } from '../snapshot/index.ts'
import { BatchMeter } from './health/batch-metrics.ts'
import type { RunQueue } from './run-queue.ts'
import { emptyWriteBatch, hasWrites, mayWait, type WriteBatch, waitMsMax } from './write-batch.ts'

/** Is notified when a batch of storage writes has reached the disk or failed. */
export interface BatchListener {
  /**
   * Called when a batch of storage writes is on disk. `callbacks` are the functions that were waiting for those writes.
   */
  onBatchWritten(callbacks: readonly (() => void)[]): void
  onBatchFailed(error: Error): void
}

export interface BatchSchedulerOptions {
  engine: Engine
  clock: Clock
  runQueue: Pick<RunQueue, 'schedule'>
  listener: BatchListener
}

/** The disk counts as slow if a write takes this many ms, which is Raft's election timeout. */
export const SLOW_MS = 2_000
/** After a slow sync, the disk counts as slow until the next fast one, but for at most this many ms. */
const SLOW_MEMORY_MS = 30_000

/**
 * Collects writes into batches and decides when to send each batch to the storage engine. Only one batch is in flight,
 * so a slower disk gets larger batches.
 */
export class BatchScheduler {
  /** The writes collected for the next batch. */
  writeBatch: WriteBatch = emptyWriteBatch()
  /** Whether the storage engine is currently writing a batch. */
  writing = false
  readonly #options: BatchSchedulerOptions
  readonly #meter = new BatchMeter()
  /** Whether the next write batch is ready and waits only for the batch in flight to complete. */
  #due = false
  /**
   * Non-urgent writes may be delayed so that they share a disk write with later ones. This is the monotonic time by
   * which they must be written, or 0 if there is no such deadline.
   */
  #lazyMs = 0
  #stopTimer: (() => void) | null = null
  #timerMs = 0
  #startedMs = 0
  #slowUntilMs = Number.NEGATIVE_INFINITY

  constructor(options: BatchSchedulerOptions) {
    this.#options = options
  }

  get pending(): boolean {
    return hasWrites(this.writeBatch)
  }

  /** Whether the next batch starts as soon as the one in flight has completed. */
  get followsImmediately(): boolean {
    return this.#due || this.writeBatch.batchFull
  }

  /** Whether the write in flight or the latest sync is slow. */
  get isSlow(): boolean {
    const nowMs = this.#options.clock.monotonic()
    return nowMs < this.#slowUntilMs || (this.writing && nowMs - this.#startedMs >= SLOW_MS)
  }

  /** Adds writes to the end of the storage engine's next write batch, and marks that batch to be synced to disk. */
  writeLast(writes: readonly FamilyWrite[]): void {
    for (const write of writes) this.writeBatch.last.push(write)
    this.writeBatch.sync = true
    this.#options.runQueue.schedule()
  }

  /**
   * Called at the end of each iteration of the store's main loop. Sends the collected writes to the storage engine,
   * unless all of them can wait for a later batch. While the store is closing, no write waits.
   */
  endIteration(closing: boolean): void {
    if (!hasWrites(this.writeBatch)) return
    if (mayWait(this.writeBatch) && this.#lazyWaitMs(this.#options.clock.monotonic()) > 0 && !closing) return
    this.#due = true
    this.write()
  }

  /** Writes the collected batch of writes to the storage engine, unless another batch is still being written. */
  write(): void {
    const { writeBatch } = this
    if (this.writing || !hasWrites(writeBatch)) return
    const { engine, clock, listener } = this.#options
    this.writeBatch = emptyWriteBatch()
    this.#due = false
    this.#lazyMs = 0
    this.writing = true
    this.stop()
    this.#startedMs = clock.monotonic()
    engine.write(this.#meter.begun(writeBatch, this.#startedMs)).then(
      () => {
        this.writing = false
        const nowMs = clock.monotonic()
        this.#meter.persisted(nowMs)
        if (nowMs - this.#startedMs >= SLOW_MS) this.#slowUntilMs = nowMs + SLOW_MEMORY_MS
        else if (writeBatch.sync) this.#slowUntilMs = Number.NEGATIVE_INFINITY
        listener.onBatchWritten(writeBatch.onPersisted)
      },
      (error: Error) => {
        this.writing = false
        listener.onBatchFailed(error)
      },
    )
  }

  /** Called when a write batch completes. Starts the next batch if it was waiting only for the disk to become free. */
  follow(): void {
    if (this.followsImmediately) this.write()
  }

  /**
   * Schedules the next run of the store's main loop, which starts the next batch of disk writes.
   * @param others true if some replicas still have writes to add to that batch
   */
  plan(others: boolean): void {
    const pending = hasWrites(this.writeBatch) && !this.#due
    if (!pending && !others) return
    const nowMs = this.#options.clock.monotonic()
    const lazy = !others && mayWait(this.writeBatch)
    const waitMs = lazy ? this.#lazyWaitMs(nowMs) : 0
    if (waitMs > 0) this.#wakeIn(waitMs, nowMs)
    else if (!this.writing) this.#options.runQueue.schedule()
  }

  takeShortestSyncMs(): number | null {
    return this.#meter.takeShortestSyncMs()
  }

  collect(sink: MetricSink): void {
    this.#meter.collect(sink)
  }

  /** Cancels the timer that would send a deferred write batch to the storage engine. */
  stop(): void {
    this.#stopTimer?.()
    this.#stopTimer = null
  }

  #lazyWaitMs(nowMs: number): number {
    const dueMs = nowMs + waitMsMax(this.writeBatch)
    if (this.#lazyMs === 0 || dueMs < this.#lazyMs) this.#lazyMs = dueMs
    return Math.max(0, this.#lazyMs - nowMs)
  }

  #wakeIn(waitMs: number, nowMs: number): void {
    const atMs = nowMs + waitMs
    if (this.#stopTimer !== null && this.#timerMs <= atMs) return
    this.#stopTimer?.()
    this.#timerMs = atMs
    this.#stopTimer = this.#options.clock.after(Math.ceil(waitMs), () => {
      this.#stopTimer = null
      this.#options.runQueue.schedule()
    })
  }
}
