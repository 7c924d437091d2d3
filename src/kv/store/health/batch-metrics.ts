import { Histogram, type MetricSink } from '../../../base/metrics.ts'
import type { Batch } from '../../engine/engine.ts'
import { inFamilies, type WriteBatch } from '../write-batch.ts'

/** Histogram buckets for fsync latency in seconds, wide enough for both a RAM disk and a stalled disk. */
const SYNC_SECONDS = [0.0005, 0.001, 0.002, 0.004, 0.008, 0.016, 0.032, 0.064, 0.128, 0.256, 0.512, 1, 2, 4, 8]
/** Histogram buckets for the number of writes per batch, in powers of four. */
const WRITES = [1, 4, 16, 64, 256, 1_024, 4_096, 16_384, 65_536]

/** Any disk writes this many bytes per ms. That time is deducted from a sync, so a large batch is not a slow disk. */
const BYTES_PER_MS_MIN = 20_000
/** Shorter syncs need no such correction, which visits every write. */
const CORRECTED_MS_MIN = 50

/** Measures the size and sync latency of the store's batches. Assumes that only one batch is in flight. */
export class BatchMeter {
  readonly #seconds = new Histogram(SYNC_SECONDS)
  readonly #writes = new Histogram(WRITES)
  #beganMs = 0
  #synced = false
  #inFlight: Batch['writes'] = []
  #shortestSyncMs: number | null = null

  /**
   * Records the start of a write batch at the monotonic time `nowMs`, and returns the batch in the storage engine's
   * format.
   */
  begun(writeBatch: WriteBatch, nowMs: number): Batch {
    const writes = inFamilies(writeBatch)
    this.#writes.observe(writes.length)
    this.#beganMs = nowMs
    this.#synced = writeBatch.sync || writeBatch.lazySyncs > 0
    this.#inFlight = writes
    return { writes, sync: this.#synced }
  }

  persisted(nowMs: number): void {
    const writes = this.#inFlight
    this.#inFlight = []
    if (!this.#synced) return
    const tookMs = nowMs - this.#beganMs
    this.#seconds.observe(tookMs / 1_000)
    const syncMs = tookMs < CORRECTED_MS_MIN ? tookMs : Math.max(0, tookMs - bytesOf(writes) / BYTES_PER_MS_MIN)
    this.#shortestSyncMs = Math.min(syncMs, this.#shortestSyncMs ?? syncMs)
  }

  /** Returns the duration of the shortest sync since the last call, or null if there was none. */
  takeShortestSyncMs(): number | null {
    const syncMs = this.#shortestSyncMs
    this.#shortestSyncMs = null
    return syncMs
  }

  collect(sink: MetricSink): void {
    const help = 'Time to write and sync a batch to disk'
    sink.histogram('flockmq_store_sync_seconds', help, this.#seconds)
    sink.histogram('flockmq_store_batch_writes', 'Keys written or deleted in one storage write batch', this.#writes)
  }
}

function bytesOf(writes: Batch['writes']): number {
  let bytes = 0
  for (const { write } of writes) if (write.type === 'put') bytes += write.key.length + write.value.length
  return bytes
}
