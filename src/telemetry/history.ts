/**
 * One hour of a node's traffic, in total and by tenant, for the charts of the console. The history is sampled from
 * counters that exist anyway, so it adds no cost to a message.
 */

import { setBounded } from '../base/collections/bounded-map.ts'
import { BackgroundTask } from '../base/scheduling/background-task.ts'
import type { Clock } from '../base/time/clock.ts'
import type { DropCounters } from '../events/drop-counters.ts'
import { DROP_REASONS, OTHER_TENANTS } from '../events/index.ts'
import type { InboxUsage } from '../inbox/index.ts'
import { ACK_LATENCY_BOUNDS, type TenantTraffic, type TrafficTotals } from '../mqtt/index.ts'
import type { RetainStats } from '../retain/index.ts'
import type { Sample } from '../rpc/generated/monitor.ts'
import type { UsageView } from '../tenant/usage/usage-view.ts'

/** The sampling interval. Nodes sample at multiples of it on the cluster clock, so their samples can be added up. */
export const SLOT_MS = 5_000
export const SLOTS_KEPT = 720
/** Maximum number of tenants whose traffic history is recorded separately. Each history takes 130 kB of memory. */
export const HISTORY_TENANTS_MAX = 100

const GAUGES = ['connections', 'sessions', 'retained', 'queuedMessages', 'queuedBytes'] as const
const RATES = ['connects', 'received', 'sent', 'bytesReceived', 'bytesSent'] as const
export const SAMPLE_FIELDS = [...GAUGES, ...RATES] as const
export type SampleField = (typeof SAMPLE_FIELDS)[number]
/** The gauges of replicated data. A sample has each twice: for the ranges that the node leads, and for all its replicas. */
export const STORED_FIELDS = ['sessions', 'retained', 'queuedMessages', 'queuedBytes'] as const

// A traffic sample is one row of numbers, and these constants are the offsets of its columns. The row holds the gauges,
// the general counters, the latency histogram, one counter per drop reason and the gauges of all replicas, in this order.
const AT = Object.fromEntries(SAMPLE_FIELDS.map((name, i) => [name, i])) as Record<SampleField, number>
const LATENCY_AT = SAMPLE_FIELDS.length
const DROPS_AT = LATENCY_AT + ACK_LATENCY_BOUNDS.length + 1
const REPLICAS_AT = DROPS_AT + DROP_REASONS.length
const WIDTH = REPLICAS_AT + STORED_FIELDS.length
const LED_COLUMNS = STORED_FIELDS.map((name) => AT[name])
const REPLICA_COLUMNS = STORED_FIELDS.map((_, i) => REPLICAS_AT + i)

export interface HistorySources {
  traffic: Pick<TenantTraffic, 'tenants' | 'totals'>
  drops: Pick<DropCounters, 'tenants' | 'totals'>
  /**
   * Returns each tenant's usage of session and retained message storage, counted over the ranges that this node leads
   * or over all its replicas.
   */
  storedByTenant(scope: 'led' | 'replicas'): {
    sessions: UsageView<InboxUsage>
    retained: UsageView<RetainStats>
  }
  /** Returns the CPU time that the process has used, in ms. */
  cpuMs(): number
  clock: Clock
}

/** The stored data in the ranges that this node leads, and in all its replicas. */
type StoredViews = readonly ReturnType<HistorySources['storedByTenant']>[]

export class History {
  /** CPU time per elapsed time in the latest sampling interval. */
  cpu = 0
  readonly #sources: HistorySources
  readonly #total = new Series(new Float64Array(WIDTH))
  /** The traffic history of each tenant. The history that was read least recently comes first. */
  readonly #tenants = new Map<string, Series>()
  #sampledMs = 0
  #cpuMs = 0
  readonly #sampling: BackgroundTask

  constructor(sources: HistorySources) {
    this.#sources = sources
    this.#sampling = new BackgroundTask(sources.clock, () => {
      this.#sample()
      return this.#untilNextSlotMs()
    })
  }

  start(): void {
    this.#sampledMs = this.#sources.clock.monotonic()
    this.#cpuMs = this.#sources.cpuMs()
    this.#sampling.wake(this.#untilNextSlotMs())
  }

  stop(): void {
    this.#sampling.stop()
  }

  /**
   * Returns the traffic samples of a tenant, or of all tenants together if `tenant` is null. Only a limited number of
   * tenants have a history. At that limit, reading another tenant starts a history for it and drops the one that was
   * read least recently.
   */
  read(tenant: string | null, fromSlot: number): Sample[] {
    if (tenant === null) return this.#total.read(fromSlot)
    const isFull = this.#tenants.size >= HISTORY_TENANTS_MAX
    const series = this.#tenants.get(tenant) ?? (isFull ? this.#newSeries(tenant) : null)
    if (series === null) return []
    setBounded(this.#tenants, tenant, series, HISTORY_TENANTS_MAX)
    return series.read(fromSlot)
  }

  /** Drops the samples of a deleted tenant. */
  forget(tenant: string): void {
    this.#tenants.delete(tenant)
  }

  latest(): Sample | null {
    return this.#total.read(this.#total.lastSlot)[0] ?? null
  }

  /** Returns null for a tenant without traffic or stored data. */
  #newSeries(tenant: string): Series | null {
    const stored = this.#stored()
    const { traffic, drops } = this.#sources
    const sources = [
      traffic.tenants(),
      drops.tenants(),
      ...stored.flatMap(({ sessions, retained }) => [sessions, retained]),
    ]
    if (!sources.some((source) => source.has(tenant))) return null
    return new Series(this.#rowOf(tenant, stored))
  }

  #untilNextSlotMs(): number {
    const { clock } = this.#sources
    const leftMs = SLOT_MS - (clock.now() % SLOT_MS)
    // If the next sampling time is only a moment away, the timer fired slightly early and that sample has just been
    // taken. Then wait one more interval, so that it is not taken twice.
    return leftMs < SLOT_MS / 10 ? leftMs + SLOT_MS : leftMs
  }

  #sample(): void {
    const { clock, cpuMs } = this.#sources
    const elapsedMs = Math.max(1, clock.monotonic() - this.#sampledMs)
    const usedMs = cpuMs() - this.#cpuMs
    this.#sampledMs += elapsedMs
    this.#cpuMs += usedMs
    this.cpu = usedMs / elapsedMs

    const slot = Math.floor(clock.now() / SLOT_MS + 0.1)
    const stored = this.#stored()
    if (this.#tenants.size < HISTORY_TENANTS_MAX) this.#trackMore(stored)
    this.#total.append(slot, this.#rowOf(null, stored), elapsedMs)
    for (const [tenant, series] of this.#tenants) series.append(slot, this.#rowOf(tenant, stored), elapsedMs)
  }

  #stored(): StoredViews {
    return [this.#sources.storedByTenant('led'), this.#sources.storedByTenant('replicas')]
  }

  /** Starts a history for the tenants with traffic, stored data or drops, until HISTORY_TENANTS_MAX have one. */
  #trackMore(stored: StoredViews): void {
    const { traffic, drops } = this.#sources
    const views = stored.flatMap(({ sessions, retained }) => [sessions, retained])
    const storing = views.flatMap((view) => view.tenantsAfter('', HISTORY_TENANTS_MAX))
    for (const tenants of [traffic.tenants().keys(), storing, drops.tenants().keys()]) {
      for (const tenant of tenants) {
        if (this.#tenants.size >= HISTORY_TENANTS_MAX) return
        if (tenant !== OTHER_TENANTS && !this.#tenants.has(tenant))
          this.#tenants.set(tenant, new Series(new Float64Array(WIDTH)))
      }
    }
  }

  /** Reads the current gauges and counters of a tenant, or of all tenants together if `tenant` is null. */
  #rowOf(tenant: string | null, stored: StoredViews): Float64Array {
    const { traffic, drops } = this.#sources
    const row = new Float64Array(WIDTH)
    const counters = tenant === null ? traffic.totals() : traffic.tenants().get(tenant)
    if (counters !== undefined) addTraffic(row, counters)
    row.set(tenant === null ? drops.totals : (drops.tenants().get(tenant) ?? []), DROPS_AT)
    for (const [scope, { sessions, retained }] of stored.entries()) {
      const [sessionsAt, retainedAt, messagesAt, bytesAt] = scope === 0 ? LED_COLUMNS : REPLICA_COLUMNS
      row[sessionsAt!] = sessions.count(tenant, 'sessions')
      row[messagesAt!] = sessions.count(tenant, 'messages')
      row[bytesAt!] = sessions.count(tenant, 'bytes')
      row[retainedAt!] = retained.count(tenant, 'topics')
    }
    return row
  }
}

function addTraffic(row: Float64Array, counters: TrafficTotals): void {
  row[AT.connections]! += counters.connections
  row[AT.connects]! += counters.connects
  row[AT.bytesReceived]! += counters.bytesRead
  row[AT.bytesSent]! += counters.bytesWritten
  for (const count of counters.received) row[AT.received]! += count
  for (const count of counters.sent) row[AT.sent]! += count
  const { counts } = counters.publishLatency
  for (let i = 0; i < counts.length; i++) row[LATENCY_AT + i]! += counts[i]!
}

/**
 * A ring buffer of traffic samples, with one row per sampling interval (slot). Gauges are stored unchanged, and
 * counters as rates per second.
 */
class Series {
  lastSlot = 0
  readonly #rows = new Float32Array(SLOTS_KEPT * WIDTH)
  #length = 0
  #previous: Float64Array

  /** @param initial the counter values at the start, from which the first sample's rates per second are computed */
  constructor(initial: Float64Array) {
    this.#previous = initial
  }

  append(slot: number, current: Float64Array, elapsedMs: number): void {
    // Convert the counters to rates, and clamp them at 0. A counter can decrease when an idle tenant's metrics are
    // evicted.
    const row = current.map((value, i) =>
      i < GAUGES.length || i >= REPLICAS_AT ? value : (Math.max(0, value - this.#previous[i]!) * 1_000) / elapsedMs,
    )
    this.#previous = current
    if (slot < this.lastSlot) this.#length = 0
    // If the process stalled, some sampling intervals have no sample. Fill each of them with the new sample, whose
    // rates are averages over the whole gap.
    const added = this.#length === 0 ? 1 : Math.min(SLOTS_KEPT, slot - this.lastSlot)
    for (let i = 0; i < Math.max(1, added); i++) this.#rows.set(row, offsetOf(slot - i))
    this.#length = Math.min(SLOTS_KEPT, this.#length + added)
    this.lastSlot = slot
  }

  read(fromSlot: number): Sample[] {
    const samples: Sample[] = []
    for (let slot = Math.max(fromSlot, this.lastSlot - this.#length + 1); slot <= this.lastSlot; slot++) {
      const row = this.#rows.subarray(offsetOf(slot), offsetOf(slot) + WIDTH)
      const fields = {} as Record<SampleField, number>
      for (const name of SAMPLE_FIELDS) fields[name] = row[AT[name]]!
      const drops: Record<string, number> = {}
      for (const [i, reason] of DROP_REASONS.entries()) if (row[DROPS_AT + i]! > 0) drops[reason] = row[DROPS_AT + i]!
      const latency = [...row.subarray(LATENCY_AT, DROPS_AT)]
      samples.push(Object.assign(fields, { slot, latency, drops, replicas: [...row.subarray(REPLICAS_AT)] }))
    }
    return samples
  }
}

function offsetOf(slot: number): number {
  return (((slot % SLOTS_KEPT) + SLOTS_KEPT) % SLOTS_KEPT) * WIDTH
}
