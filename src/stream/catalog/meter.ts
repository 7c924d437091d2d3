import type { Clock } from '../../base/clock.ts'
import type { TenantId } from '../../base/ids.ts'
import type { MetricSink } from '../../base/metrics.ts'
import type { StreamStore } from '../contract.ts'
import type { LocalCopy } from './local-copy.ts'
import type { StreamRecorder } from './recorder.ts'

interface MeterParts {
  store: Pick<StreamStore, 'usage' | 'storedBytes'>
  clock: Clock
}

/** Minimum interval between full measurements for the quota. They notice deleted streams and changes of leadership. */
const MEASURE_MS = 250

/** Measures what the streams store in the partitions that this node leads, for the quota and the metrics. */
export class StreamMeter {
  readonly #parts: MeterParts
  readonly #copy: LocalCopy
  readonly #recorder: StreamRecorder
  #bytes = new Map<TenantId, number>()
  #dueMs = 0
  #listener: (tenant: TenantId) => void = () => {}

  constructor(parts: MeterParts, copy: LocalCopy, recorder: StreamRecorder) {
    this.#parts = parts
    this.#copy = copy
    this.#recorder = recorder
  }

  bytesOf(tenant: TenantId): number {
    return this.#bytes.get(tenant) ?? 0
  }

  /** Sets the function that is called after each {@link add}. */
  watch(listener: (tenant: TenantId) => void): void {
    this.#listener = listener
  }

  /**
   * Counts what a log entry has added to a partition that this node leads, or removed from it. This happens before the
   * append is acknowledged and its reservation ends, so the quota never loses sight of a record.
   */
  add(tenant: TenantId, bytes: number): void {
    this.#bytes.set(tenant, Math.max(0, this.bytesOf(tenant) + bytes))
    this.#listener(tenant)
  }

  /** Measures again if that is due, and returns the tenants whose bytes have changed. */
  changes(): TenantId[] {
    if (this.#copy.records.size + this.#bytes.size === 0) return []
    const nowMs = this.#parts.clock.monotonic()
    if (nowMs < this.#dueMs) return []
    this.#dueMs = nowMs + MEASURE_MS
    const before = this.#bytes
    this.#bytes = new Map()
    for (const { tenant, id, bytes } of this.#parts.store.storedBytes())
      if (this.#copy.byId(id) !== undefined) this.#bytes.set(tenant, this.bytesOf(tenant) + bytes)
    const tenants = new Set([...before.keys(), ...this.#bytes.keys()])
    return [...tenants].filter((tenant) => before.get(tenant) !== this.#bytes.get(tenant))
  }

  /** The limit on streams bounds the number of series. */
  collect(sink: MetricSink): void {
    const { store, clock } = this.#parts
    const led = 'in the partitions that this node leads'
    for (const { id, bytes, messages, oldestMs } of store.usage()) {
      const record = this.#copy.byId(id)
      if (record === undefined) continue
      const labels = { tenant: record.tenant, stream: record.name }
      const ageSeconds = oldestMs === null ? 0 : Math.max(0, clock.now() - oldestMs) / 1_000
      sink.gauge('flockmq_stream_bytes', `Stored bytes of a stream, before replication, ${led}`, bytes, labels)
      sink.gauge('flockmq_stream_messages', `Stored messages of a stream, ${led}`, messages, labels)
      sink.gauge('flockmq_stream_oldest_age_seconds', `Age of a stream's oldest message, ${led}`, ageSeconds, labels)
    }
    for (const { id, tenant, name: stream } of this.#copy.records.values()) {
      const { recorded, overQuota, failed } = this.#recorder.countsOf(id)
      const recordedHelp = 'Messages that were published on this node and recorded in a stream'
      sink.counter('flockmq_stream_recorded_total', recordedHelp, recorded, { tenant, stream })
      const help = 'Messages that were published on this node and that a stream failed to record'
      sink.counter('flockmq_stream_failed_total', help, overQuota, { tenant, stream, reason: 'quota' })
      sink.counter('flockmq_stream_failed_total', help, failed, { tenant, stream, reason: 'unavailable' })
    }
  }
}
