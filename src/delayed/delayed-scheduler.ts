import { errorMessage } from '../base/errors.ts'
import type { Logger } from '../base/logging.ts'
import { BackgroundTask } from '../base/scheduling/background-task.ts'
import type { QueueingDelay } from '../base/scheduling/queueing-delay.ts'
import { TaskTracker } from '../base/scheduling/task-tracker.ts'
import type { Clock } from '../base/time/clock.ts'
import type { TenantId } from '../domain/ids.ts'
import { crossed, thresholds } from '../domain/thresholds.ts'
import { BatchPublisher, type DelayedOutlet } from './batch-publisher.ts'
import { claimTime, nextDueMs } from './due-time.ts'
import type { DelayedObserver } from './observer.ts'
import { type DelayedRanges, mutate, read } from './ranges.ts'
import { toMessage } from './store-client.ts'

/** Maximum tenants that are served at a time. One whose turn takes longer than `STALLED_MS` makes way for another. */
const ACTIVE_MAX = 4
const STALLED_MS = 500
/** Maximum turns in progress, stalled ones included. It bounds the memory of their payloads. */
const TURNS_MAX = 256
/** When the event loop or a range delays work by more than this, batches shrink and a pause follows each. */
const DELAY_TARGET_MS = 20
const PAUSE_MS_MAX = 250
/** While a replica has messages, the scheduler checks at least this often, because leadership and time can change. */
const POLL_MS = 250
const RETRY_MS = 1_000
/** A leader leaves another leader's batch alone for this long, so that a transfer of leadership repeats nothing. */
const HANDOVER_MS = 1_000

export interface SchedulerParts {
  ranges: DelayedRanges
  observer: Pick<DelayedObserver, 'ranges' | 'onDue'>
  /** Returns the ids of the ranges that this node leads. */
  led(): ReadonlySet<string>
  /** Whether a tenant's due messages stay stored, because it is suspended. By default, none do. */
  isHeld?(tenant: TenantId): boolean
  /** Reports each tenant for which `isHeld` may have changed. */
  watchHeld?(listener: (tenant: TenantId) => void): void
  outlet: DelayedOutlet
  delay: Pick<QueueingDelay, 'longestMs'>
  clock: Clock
  log: Logger
}

/** What the scheduler remembers of a tenant while it has due messages. Times are monotonic. */
interface Lane {
  /** The number of the tenant's last turn. The tenant with the lowest goes next. */
  turn: number
  notBeforeMs: number
  batch: BatchPublisher | null
  /**
   * The batch size that the tenant's rates allow. A batch that waited for long could not be cancelled meanwhile, and the
   * next leader would repeat it.
   */
  batchMax: number
}

/**
 * Publishes the due messages of the ranges that this node leads. Tenants take turns, and a turn claims one batch,
 * publishes it and deletes it. The backlog therefore stays on disk. There is no timer while no replica has a message.
 */
export class DelayedScheduler {
  /** The number of turns that failed and will be repeated. */
  retries = 0
  readonly #parts: SchedulerParts
  readonly #tasks = new TaskTracker()
  #lanes = new Map<TenantId, Lane>()
  /** The monotonic time at which each turn in progress began. */
  readonly #turns = new Map<TenantId, number>()
  #turnCount = 0
  #batchSize = thresholds.delayedBatchMin
  #pausedUntilMs = 0
  /** How late the last timer fired, which is the delay of the event loop. */
  #lateMs = 0
  readonly #polls: BackgroundTask

  constructor(parts: SchedulerParts) {
    this.#parts = parts
    this.#polls = new BackgroundTask(parts.clock, (dueMs) => {
      this.#lateMs = parts.clock.monotonic() - dueMs
      this.#startTurns()
    })
    parts.observer.onDue = (update) => this.#wakeIn(nextDueMs(update, claimTime(parts.clock)) - parts.clock.now())
    parts.watchHeld?.((tenant) => {
      for (const tenants of parts.observer.ranges.values()) {
        if (tenants.has(tenant)) tenants.set(tenant, tenants.get(tenant)!)
      }
    })
    if ([...parts.observer.ranges.values()].some(({ size }) => size > 0)) this.#wakeIn(0)
  }

  /** Starts no further turn, and waits up to `msMax` for those in progress. */
  stop(msMax: number): Promise<void> {
    this.#polls.stop()
    return this.#tasks.settled(this.#parts.clock, msMax)
  }

  #wakeIn(delayMs: number): void {
    this.#polls.hurry(Math.min(Math.max(0, delayMs), POLL_MS))
  }

  #startTurns(): void {
    const nowMs = this.#parts.clock.monotonic()
    if (nowMs < this.#pausedUntilMs) return this.#wakeIn(this.#pausedUntilMs - nowMs)
    this.#updateLanes()
    const active = [...this.#turns.values()].filter((beganMs) => nowMs - beganMs < STALLED_MS).length
    const free = Math.max(0, Math.min(ACTIVE_MAX - active, TURNS_MAX - this.#turns.size))
    const waiting = [...this.#lanes].filter(([tenant, lane]) => lane.notBeforeMs <= nowMs && !this.#turns.has(tenant))
    for (const [tenant, lane] of waiting.sort(([, a], [, b]) => a.turn - b.turn).slice(0, free)) {
      lane.turn = ++this.#turnCount
      this.#turns.set(tenant, nowMs)
      this.#tasks.add(this.#takeTurn(tenant, lane))
    }
  }

  /** Keeps a lane for each tenant that has due messages in a range that this node leads, and sets the next timer. */
  #updateLanes(): void {
    const { observer, clock } = this.#parts
    const civil = claimTime(clock)
    const nowMs = clock.now()
    const led = this.#parts.led()
    const lanes = new Map<TenantId, Lane>()
    let nextMs = Number.POSITIVE_INFINITY
    for (const [range, tenants] of observer.ranges) {
      if (tenants.size > 0) nextMs = Math.min(nextMs, nowMs + POLL_MS)
      if (!led.has(range)) continue
      for (const [tenant, update] of tenants.earliest((each) => nextDueMs(each, civil) <= nowMs)) {
        const dueMs = nextDueMs(update, civil)
        if (dueMs > nowMs) nextMs = Math.min(nextMs, dueMs)
        // A batch that has begun is finished, so that no message is repeated later.
        else if (!this.#parts.isHeld?.(tenant) || this.#turns.has(tenant) || this.#lanes.get(tenant)?.batch)
          lanes.set(tenant, this.#lanes.get(tenant) ?? this.#newLane(tenant))
        else tenants.park(tenant)
      }
    }
    this.#lanes = lanes
    if (nextMs !== Number.POSITIVE_INFINITY) this.#wakeIn(nextMs - nowMs)
  }

  #newLane(tenant: TenantId): Lane {
    const batchMax = this.#parts.outlet.hasRates(tenant) ? 1 : thresholds.delayedBatchMax
    return { turn: this.#turnCount, notBeforeMs: 0, batch: null, batchMax }
  }

  async #takeTurn(tenant: TenantId, lane: Lane): Promise<void> {
    const { clock, log } = this.#parts
    try {
      await this.#publishBatch(tenant, lane)
    } catch (error) {
      this.retries++
      lane.notBeforeMs = clock.monotonic() + RETRY_MS
      if (!this.#polls.isStopped)
        log.warn({ tenant, error: errorMessage(error) }, 'Cannot publish delayed messages: retrying')
    }
    this.#turns.delete(tenant)
    this.#wakeIn(0)
  }

  async #publishBatch(tenant: TenantId, lane: Lane): Promise<void> {
    const { ranges, observer, outlet, clock } = this.#parts
    if (lane.batch === null) {
      // A claimed message cannot be cancelled, so none is claimed while it could not be routed.
      await outlet.whenReady(tenant)
      if (this.#parts.isHeld?.(tenant)) return
      // An older release cannot read a claim with a time, and has no message that needs one.
      const hasCivil = [...observer.ranges.values()].some((tenants) => tenants.get(tenant)?.civilDueMs !== undefined)
      const now = hasCivil ? claimTime(clock) : undefined
      const messagesMax = Math.min(this.#batchSize, lane.batchMax)
      const claim = { type: 'claim', tenant, messagesMax, bytesMax: thresholds.delayedBatchBytesMax, now } as const
      const { outcome, firstNumber } = await mutate(ranges, claim)
      if (outcome === 'none-due') return
      lane.batch = new BatchPublisher(firstNumber, outlet, outcome === 'unfinished')
      if (outcome === 'unfinished') {
        lane.notBeforeMs = clock.monotonic() + HANDOVER_MS
        return
      }
    }
    const { firstNumber } = lane.batch
    const { rows } = await read(ranges, { type: 'batch', tenant, firstNumber })
    await lane.batch.attempt(rows.map(toMessage))
    await mutate(ranges, { type: 'finish', tenant, firstNumber })
    lane.batchMax = lane.batch.wasThrottled
      ? Math.ceil(rows.length / 2)
      : Math.min(thresholds.delayedBatchMax, 2 * lane.batchMax)
    lane.batch = null
    this.#pace(rows.length)
  }

  /** Doubles the batch size while full batches delay nothing. Otherwise halves it, and pauses for twice the delay. */
  #pace(published: number): void {
    if (published >= thresholds.delayedBatchMin) crossed('delayedBatchMin')
    if (published >= thresholds.delayedBatchMax) crossed('delayedBatchMax')
    const nowMs = this.#parts.clock.monotonic()
    const delayMs = Math.max(this.#lateMs, this.#parts.delay.longestMs(nowMs))
    if (delayMs > DELAY_TARGET_MS) {
      this.#batchSize = Math.max(thresholds.delayedBatchMin, this.#batchSize / 2)
      this.#pausedUntilMs = nowMs + Math.min(2 * delayMs, PAUSE_MS_MAX)
    } else if (published >= this.#batchSize) this.#batchSize = Math.min(thresholds.delayedBatchMax, this.#batchSize * 2)
  }
}
