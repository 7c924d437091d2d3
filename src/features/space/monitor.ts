import type { Logger } from '../../base/logging.ts'
import type { MetricSink, MetricSource } from '../../base/metrics.ts'
import { BackgroundTask, type Next } from '../../base/scheduling/background-task.ts'
import type { Clock } from '../../base/time/clock.ts'
import { type BacklogName, spaceRemedy } from '../../domain/space-ceiling.ts'
import type { Engine } from '../../kv/engine/engine.ts'
import { dependableBytes, PRESSURE_LIMITS, requiredBytes, SHORT_RESERVES } from '../../kv/store/health/admission.ts'
import type { TenantCeiling } from '../../rpc/generated/space.ts'
import { ceilingShares, type DiskRoom, RELIEF_FACTOR, STEPS } from './ceiling-rule.ts'
import { SAMPLE_MS, SpaceForecast, type StoredData } from './forecast.ts'
import type { SpaceReports } from './reports.ts'

/** What this node's replicas store. */
export interface LocalData {
  totals(): StoredData
  /** See `SpaceForecast.add`. */
  replicas(): string | null
  /** Returns the bytes in each tenant's queues and streams. It visits every tenant. */
  byTenant(): Map<string, number>
  largestQueueOf(tenant: string): (BacklogName & { bytes: number }) | null
  /** Returns a tenant's streams and dead-letter queues, with the ids for `SpaceCeiling.stopped`. */
  listedOf(tenant: string): (BacklogName & { id: string; bytes: number })[]
}

export interface SpaceMonitorParts {
  engine: Pick<Engine, 'stats' | 'reportLiveBytes'>
  data: LocalData
  reports: Pick<SpaceReports, 'publish'>
  /** Whether this node sets ceilings. `isFull` is true while it rejects all writes. */
  hasCeilings(isFull: boolean): boolean
  clock: Clock
  log: Logger
}

const POLL_MS = 1_000
/** The interval while few reserves are spare. A small disk can lose one within a second. */
const CLOSE_POLL_MS = 200
const CLOSE_RESERVES = 3
/** A ceiling stays at its lowest step for this long before it is 0, so that a flush does not stop a tenant's small queues. */
const ZERO_DELAY_MS = 15_000
/**
 * With `TENANTS_MAX`, these keep a report below the 16 KiB of a gossiped value. The largest streams and dead-letter
 * queues are listed, and the others stop when the ceiling reaches 0.
 */
const STOPPED_BYTES_MAX = 3_000
const NAME_BYTES_MAX = 256

/** Watches this node's disk, and reports when space will be short and which tenants have a ceiling. */
export class SpaceMonitor implements MetricSource {
  readonly #parts: SpaceMonitorParts
  readonly #polls: BackgroundTask
  readonly #forecast = new SpaceForecast()
  #sampleDueMs = 0
  #secondsLeft: number | null = null
  #ceilings: TenantCeiling[] = []
  /** Since when the rule has given each of these tenants a ceiling of 0. */
  #zeroSinceMs = new Map<string, number>()

  constructor(parts: SpaceMonitorParts) {
    this.#parts = parts
    this.#polls = new BackgroundTask(parts.clock, () => this.#poll())
  }

  start(): void {
    if (this.#hasDisk) this.#polls.run()
  }

  stop(): void {
    this.#polls.stop()
  }

  collect(sink: MetricSink): void {
    if (this.#secondsLeft !== null) {
      const help =
        "Time until space is short on this node's disk, or 0 while it is. Absent unless the growth of the last hour leads there within a year"
      sink.gauge('flockmq_store_space_short_in_seconds', help, this.#secondsLeft)
    }
    for (const { tenant, bytes } of this.#ceilings) {
      const help = "Size at which a tenant's queues and streams refuse publishers, because space is short on this node"
      sink.gauge('flockmq_store_space_ceiling_bytes', help, bytes, { tenant })
    }
  }

  get #hasDisk(): boolean {
    return this.#parts.engine.stats().diskBytes !== undefined
  }

  #poll(): Next {
    const { engine, data, reports, clock } = this.#parts
    const stats = engine.stats()
    const disk = { ...stats, freeBytes: dependableBytes(stats) }
    const rejectsBelow = requiredBytes(disk, PRESSURE_LIMITS, 0)
    const room = {
      spareBytes: stats.freeBytes - rejectsBelow,
      flushBytes: stats.freeBytes - disk.freeBytes,
      reserveBytes: requiredBytes(disk, PRESSURE_LIMITS, SHORT_RESERVES) - rejectsBelow,
    }
    this.#setCeilings(this.#ceilingsFor(room))
    const nowMs = clock.monotonic()
    const isSampled = nowMs >= this.#sampleDueMs
    if (isSampled) {
      const [totals, replicas] = [data.totals(), data.replicas()]
      this.#forecast.add(totals, replicas, nowMs)
      if (replicas !== null) engine.reportLiveBytes?.('inbox', totals.queues)
      this.#sampleDueMs = nowMs + SAMPLE_MS - POLL_MS / 2
    }
    const spareReserves = (room.spareBytes - room.flushBytes) / room.reserveBytes
    if (spareReserves < 1 || this.#ceilings.length > 0) this.#secondsLeft = 0
    else if (isSampled || this.#secondsLeft === 0) this.#secondsLeft = this.#forecast.secondsLeft(disk)
    reports.publish({ secondsUntilShort: this.#secondsLeft, ceilings: this.#ceilings })
    return { periodMs: spareReserves < CLOSE_RESERVES ? CLOSE_POLL_MS : POLL_MS }
  }

  #ceilingsFor(room: DiskRoom): TenantCeiling[] {
    const { data, hasCeilings, clock } = this.#parts
    const nowMs = clock.monotonic()
    const zeroBefore = this.#zeroSinceMs
    if (zeroBefore.size > 0) this.#zeroSinceMs = new Map()
    if (room.spareBytes - room.flushBytes >= RELIEF_FACTOR * room.reserveBytes || !hasCeilings(room.spareBytes < 0))
      return []
    let stoppedBytes = 0
    const before = new Set(this.#ceilings.map(({ tenant }) => tenant))
    return [...ceilingShares(room, data.byTenant(), before)].flatMap(([tenant, share]) => {
      const listed = data.listedOf(tenant).sort((a, b) => b.bytes - a.bytes)
      const queue = data.largestQueueOf(tenant)
      const largest = (listed[0]?.bytes ?? 0) > (queue?.bytes ?? 0) ? listed[0]! : queue
      if (largest === null) return []
      if (share === 0) this.#zeroSinceMs.set(tenant, zeroBefore.get(tenant) ?? nowMs)
      const isZero = nowMs - (this.#zeroSinceMs.get(tenant) ?? nowMs) >= ZERO_DELAY_MS
      const bytes = isZero ? 0 : Math.ceil(Math.max(share, 1 / STEPS) * largest.bytes)
      const stopped: string[] = []
      for (const { id } of listed.filter((each) => bytes > 0 && each.bytes >= bytes)) {
        stoppedBytes += Buffer.byteLength(id) + 3
        if (stoppedBytes <= STOPPED_BYTES_MAX) stopped.push(id)
      }
      return {
        tenant,
        bytes,
        stopped,
        largestKind: largest.kind,
        largestName: Buffer.from(largest.name).toString('utf8', 0, NAME_BYTES_MAX),
        largestBytes: largest.bytes,
      }
    })
  }

  #setCeilings(ceilings: TenantCeiling[]): void {
    const { log } = this.#parts
    const isIn = (list: TenantCeiling[], tenant: string): boolean => list.some((each) => each.tenant === tenant)
    for (const { tenant, bytes, largestKind, largestName: name, largestBytes } of ceilings) {
      if (isIn(this.#ceilings, tenant)) continue
      const remedy = spaceRemedy(tenant, { kind: largestKind as BacklogName['kind'], name })
      log.warn(
        { tenant, ceilingBytes: bytes, largest: name, largestBytes, remedy },
        'Disk space is short: the largest queues and streams refuse publishers',
      )
    }
    for (const { tenant } of this.#ceilings)
      if (!isIn(ceilings, tenant)) log.info({ tenant }, 'Space ceiling lifted: accepting publishes again')
    this.#ceilings = ceilings
  }
}
