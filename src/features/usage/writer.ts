import { BrokerError } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import { compareAndSet, RETRY } from '../../base/scheduling/compare-and-set.ts'
import { type Clock, type Random, within } from '../../base/time/clock.ts'
import { nextMultiple } from '../../base/time/next-multiple.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { RecordStore } from '../../kv/client/record-store.ts'
import type { MeteredInterval, TrafficMeter } from '../../mqtt/index.ts'
import type { UsageOptions } from '../descriptor.ts'
import { DAY_MS } from './days.ts'
import { PendingCounts } from './pending.ts'
import { KEYS, Transaction } from './records.ts'
import { inWriteOrder, planBatch, type Round } from './rounds.ts'
import type { StoredBytes } from './stored-bytes.ts'

/** A stop waits this long for each batch, and otherwise saves its counts for the next start. */
const STOP_MS_MAX = 1_000
/** Each conflict means that another process has stored a batch. After this many in a row, the next interval retries. */
const CONFLICTS_MAX = 200
/** This many conflicts in a row are retried immediately, which is enough for three processes. */
const IMMEDIATE_RETRIES = 2
const BACKOFF_MS_MAX = 10_000
/** The number of tenants that one step moves from an interval to the pending counts. Each takes a read. */
const COLLECT_STEP = 256

export interface WriterParts extends Pick<UsageOptions, 'flushSeconds' | 'spool'> {
  node: string
  /** Shows civil time. */
  clock: Clock
  random: Random
  log: Logger
  records: RecordStore
  meter: TrafficMeter
  stored: StoredBytes
  /** Returns the number of processes in the cluster. */
  processes(): number
  isDeleting(tenant: TenantId): boolean
  /** Lets other work run. */
  pause(): Promise<void>
  /** Runs after each flush. */
  expire(): Promise<void>
}

/** Stores the usage of one process at the end of each interval. It writes nothing without a change or a connection. */
export class UsageWriter {
  readonly #parts: WriterParts
  readonly #id: string
  /** The ended intervals, oldest first, with the tallies that are not in `#pending` yet. */
  readonly #intervals: MeteredInterval[] = []
  readonly #pending = new PendingCounts()
  /** Oldest first. There are several only after a stop without a quorum. */
  readonly #rounds: Round[] = []
  #number = 0
  #takenMs = 0
  #batches = 0
  #flushing: Promise<void> | null = null
  #hasSpool = false
  #isDropping = false
  #isDraining = false
  /** The cluster time at which the current interval ends. */
  #dueMs = 0
  readonly #ticks: BackgroundTask
  #endBackoff: () => void = () => {}

  constructor(parts: WriterParts) {
    this.#parts = parts
    this.#ticks = new BackgroundTask(parts.clock, () => void this.#tick())
    this.#id = `${parts.node}/${Math.round(parts.clock.now()).toString(36)}`
  }

  start(): void {
    try {
      this.#rounds.push(...(JSON.parse(this.#parts.spool?.read() ?? '[]') as Round[]))
      this.#hasSpool = this.#rounds.length > 0
    } catch (error) {
      this.#hasSpool = true
      this.#parts.log.warn({ err: error }, 'Cannot read the usage that the last stop saved: it is not counted')
    }
    this.#schedule()
  }

  /** Marks everything that this process has counted for the tenant as that of a deleted tenant. */
  forget(tenant: TenantId): void {
    for (const interval of [...this.#intervals, this.#parts.meter.takeTenant(tenant)])
      if (interval.tallies.has(tenant)) this.#collect(interval, [tenant])
    this.#pending.markDeleted(tenant)
    for (const { entries } of this.#rounds)
      for (const [name, counts] of entries) if (name === tenant && counts !== null) counts.isDeleted = true
  }

  async drain(msMax: number): Promise<void> {
    this.#ticks.cancel()
    this.#isDraining = true
    this.#endBackoff()
    this.#endInterval()
    if (!this.#hasCounts()) return
    const flushed = Promise.resolve(this.#flushing).then(() => this.#flush())
    for (let leftMs = msMax, batches = -1; leftMs > 0 && batches < this.#batches; leftMs -= STOP_MS_MAX) {
      batches = this.#batches
      if ((await within(this.#parts.clock, Math.min(leftMs, STOP_MS_MAX), flushed)) !== null) return
    }
  }

  stop(): void {
    this.#ticks.stop()
    this.#endInterval()
    while (this.#intervals.length > 0) this.#collectStep()
    if (!this.#hasCounts() || !this.#parts.records.writable) return
    this.#beginRound([])
    try {
      this.#parts.spool?.write(JSON.stringify(this.#rounds))
    } catch (error) {
      this.#parts.log.warn({ err: error }, 'Cannot save the latest usage for the next start: it is not counted')
    }
  }

  #hasCounts(): boolean {
    if (this.#intervals.length > 0) return true
    return this.#pending.size > 0 || this.#rounds.some(({ entries }) => entries.some(([, counts]) => counts !== null))
  }

  /** All processes write at the same moments, so that the meta range can quiesce in between. */
  #schedule(): void {
    const { clock, flushSeconds } = this.#parts
    const nowMs = clock.now()
    const periodMs = flushSeconds * 1_000
    // A timer can fire slightly early.
    const fromMs = this.#dueMs > nowMs && this.#dueMs - nowMs < periodMs ? this.#dueMs : nowMs
    this.#dueMs = Math.min(nextMultiple(fromMs, periodMs), nextMultiple(fromMs, DAY_MS))
    this.#ticks.hurry(Math.ceil(this.#dueMs - nowMs))
  }

  #tick(): void {
    this.#schedule()
    this.#endInterval()
    // A flush may be waiting for a quorum, and only the pending counts have a limit.
    void this.#collectAll()
    this.#flushing ??= this.#flush().finally(() => (this.#flushing = null))
  }

  #endInterval(): void {
    this.#intervals.push(this.#parts.meter.take())
    this.#collectStep()
  }

  async #collectAll(): Promise<void> {
    while (this.#intervals.length > 0) {
      await this.#parts.pause()
      this.#collectStep()
    }
  }

  #collectStep(): void {
    const interval = this.#intervals[0]
    if (interval === undefined) return
    const tenants: TenantId[] = []
    for (const tenant of interval.tallies.keys()) if (tenants.push(tenant) === COLLECT_STEP) break
    this.#collect(interval, tenants)
    if (interval.tallies.size > 0) return
    this.#intervals.shift()
    this.#takenMs = interval.toMs
  }

  /** Moves the tallies of these tenants from an interval to the pending counts. */
  #collect(interval: MeteredInterval, tenants: readonly TenantId[]): void {
    if (tenants.length === 0) return
    const tallies = new Map(tenants.map((tenant) => [tenant, interval.tallies.get(tenant)!]))
    for (const tenant of tenants) interval.tallies.delete(tenant)
    const accounts = this.#accountsOf(tenants)
    if (this.#pending.add({ ...interval, tallies }, (tenant) => accounts.get(tenant) ?? null) || this.#isDropping)
      return
    this.#isDropping = true
    this.#parts.log.warn({ tenants: this.#pending.size }, 'Usage has not been stored for too long: dropping new counts')
  }

  #accountsOf(tenants: readonly TenantId[]): Map<TenantId, string | null> {
    try {
      const transaction = new Transaction(this.#parts.records)
      transaction.prefetch(tenants.map(KEYS.levels))
      return new Map(tenants.map((tenant) => [tenant, transaction.get(KEYS.levels(tenant))?.account ?? null]))
    } catch {
      // The local copy is missing or damaged. The flush reports that.
      return new Map()
    }
  }

  /** Never rejects. What it cannot store stays for the next call. */
  async #flush(): Promise<void> {
    const { records, stored, pause, spool, expire, log } = this.#parts
    try {
      if (this.#ticks.isStopped || !records.loaded || !records.writable) return
      await this.#writeRounds()
      if (this.#hasSpool) spool?.remove()
      this.#hasSpool = false
      const measured = await stored.changes(records, pause)
      await this.#collectAll()
      this.#beginRound(measured)
      await this.#writeRounds()
      this.#isDropping = false
      await expire()
    } catch (error) {
      const isExpected = this.#ticks.isStopped || (error instanceof BrokerError && error.code !== 'INVALID_ARGUMENT')
      log[isExpected ? 'debug' : 'warn']({ err: error }, 'Cannot store usage: retrying after the next interval')
    }
  }

  #beginRound(measured: Iterable<TenantId>): void {
    const entries = inWriteOrder(this.#pending.take(measured), this.#id)
    const needsHeartbeat = this.#parts.meter.hasConnections
    if (entries.length === 0 && !needsHeartbeat) return
    const number = ++this.#number
    this.#rounds.push({ writer: this.#id, number, toMs: this.#takenMs, needsHeartbeat, entries, written: 0 })
  }

  async #writeRounds(): Promise<void> {
    if (this.#rounds.length > 0) await this.#parts.records.sync()
    while (this.#rounds.length > 0 && !this.#ticks.isStopped) await this.#writeBatch()
    if (this.#ticks.isStopped) throw new BrokerError('CANCELLED', 'The node has stopped')
  }

  /** Writes the next batch of the oldest round. */
  #writeBatch(): Promise<void> {
    const { records, stored, isDeleting, pause, clock } = this.#parts
    const contended = () => new BrokerError('UNAVAILABLE', 'Other processes keep changing the same usage records')
    let beganMs = 0
    return compareAndSet(CONFLICTS_MAX, contended, async (conflicts) => {
      if (conflicts > IMMEDIATE_RETRIES) await this.#backOff(clock.monotonic() - beganMs)
      const round = this.#rounds[0]
      if (round === undefined || this.#ticks.isStopped) return
      const transaction = new Transaction(records)
      const written = planBatch(round, { transaction, measure: stored.measureIn(transaction), isDeleting })
      beganMs = clock.monotonic()
      if (!(await transaction.commit())) return RETRY
      this.#batches++
      round.written = written
      if (written === round.entries.length) this.#rounds.shift()
      else await pause()
      return
    })
  }

  /**
   * Waits for a random part of the time that all processes need to write in turn. Every attempt is replicated to all of
   * them, and without this wait the attempts would grow with the square of their number.
   */
  async #backOff(attemptMs: number): Promise<void> {
    const { clock, random, processes } = this.#parts
    const ms = random.float() * Math.min(BACKOFF_MS_MAX, processes() * attemptMs)
    if (ms === 0 || this.#isDraining) return
    await within(clock, ms, new Promise<void>((resolve) => (this.#endBackoff = resolve)))
  }
}
