import type { MetricSink } from '../../base/metrics.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { StoredBytes, Stream, StreamStore } from '../contract.ts'
import type { LocalCopy } from './local-copy.ts'
import type { StreamRecorder } from './recorder.ts'

interface MeterParts {
  store: Pick<StreamStore, 'usage' | 'changedBytes'>
  clock: Clock
}

/** Minimum interval between measurements for the quota. They notice changes of leadership. */
const MEASURE_MS = 250
/** Maximum streams with their own metrics. */
const SERIES_MAX = 1_000

type StreamId = Pick<StoredBytes, 'tenant' | 'id'>

/** Measures what the streams store in the partitions that this node leads, for the quota and the metrics. */
export class StreamMeter {
  readonly #parts: MeterParts
  readonly #copy: LocalCopy
  readonly #recorder: StreamRecorder
  readonly #bytes = new Map<TenantId, number>()
  /** By id: the streams that store anything. One counts for its tenant only while the catalog has it. */
  readonly #streams = new Map<string, { bytes: number; counted: number }>()
  readonly #changed = new Set<TenantId>()
  #dueMs = 0
  #listener: (tenant: TenantId) => void = () => {}

  constructor(parts: MeterParts, copy: LocalCopy, recorder: StreamRecorder) {
    this.#parts = parts
    this.#copy = copy
    this.#recorder = recorder
    copy.watch((changed) => {
      for (const stream of changed) this.#set(stream, this.#streams.get(stream.id)?.bytes ?? 0)
    })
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
  add(stream: StreamId, bytes: number): void {
    this.#set(stream, Math.max(0, (this.#streams.get(stream.id)?.bytes ?? 0) + bytes))
    this.#listener(stream.tenant)
  }

  /** Measures the changed streams if that is due, and returns the tenants whose bytes have changed. */
  changes(): TenantId[] {
    const nowMs = this.#parts.clock.monotonic()
    if (nowMs < this.#dueMs) return []
    this.#dueMs = nowMs + MEASURE_MS
    for (const stream of this.#parts.store.changedBytes()) this.#set(stream, stream.bytes)
    const tenants = [...this.#changed]
    this.#changed.clear()
    return tenants
  }

  #set({ tenant, id }: StreamId, bytes: number): void {
    const counted = this.#copy.byId(id) === undefined ? 0 : bytes
    const added = counted - (this.#streams.get(id)?.counted ?? 0)
    if (bytes === 0) this.#streams.delete(id)
    else this.#streams.set(id, { bytes, counted })
    if (added === 0) return
    const total = this.bytesOf(tenant) + added
    if (total === 0) this.#bytes.delete(tenant)
    else this.#bytes.set(tenant, total)
    this.#changed.add(tenant)
  }

  /** Returns the streams that have their own metrics. They are the same on all nodes. */
  withSeries(): Stream[] {
    return this.#copy.list(null, SERIES_MAX)
  }

  /** Any other stream gets its counters once it has failed to record a message, so that alerts cover it. */
  collect(sink: MetricSink): void {
    const { store, clock } = this.#parts
    const streams = this.withSeries()
    const led = 'in the partitions that this node leads'
    for (const { id, bytes, messages, oldestMs } of store.usage(streams)) {
      const record = this.#copy.byId(id)
      if (record === undefined) continue
      const labels = { tenant: record.tenant, stream: record.name }
      const ageSeconds = oldestMs === null ? 0 : Math.max(0, clock.now() - oldestMs) / 1_000
      sink.gauge('flockmq_stream_bytes', `Stored bytes of a stream, before replication, ${led}`, bytes, labels)
      sink.gauge('flockmq_stream_messages', `Stored messages of a stream, ${led}`, messages, labels)
      sink.gauge('flockmq_stream_oldest_age_seconds', `Age of a stream's oldest message, ${led}`, ageSeconds, labels)
    }
    const failing = this.#recorder.failing().flatMap((id) => this.#copy.byId(id) ?? [])
    for (const { id, tenant, name: stream } of new Set([...streams, ...failing.slice(0, SERIES_MAX)])) {
      const { recorded, overQuota, failed } = this.#recorder.countsOf(id)
      const recordedHelp = 'Messages that were published on this node and recorded in a stream'
      sink.counter('flockmq_stream_recorded_total', recordedHelp, recorded, { tenant, stream })
      const help = 'Messages that were published on this node and that a stream failed to record'
      sink.counter('flockmq_stream_failed_total', help, overQuota, { tenant, stream, reason: 'quota' })
      sink.counter('flockmq_stream_failed_total', help, failed, { tenant, stream, reason: 'unavailable' })
    }
  }
}
