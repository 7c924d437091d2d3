import type { Clock } from '../../base/clock.ts'
import { Fifo } from '../../base/fifo.ts'
import type { TenantId } from '../../base/ids.ts'
import type { Scheduler } from '../../base/scheduler.ts'

/** A publish is heavy if it meets a rule or causes more writes than this. Its further writes count as its surplus. */
export const LIGHT_WRITES_MAX = 8
/** A tenant's heavy publishes wait while it has this many surplus writes pending, which fill one log entry. */
export const SURPLUS_MAX = 4_096
/** If none of them finishes for this long, a range is unavailable. Publishes for the other ranges must not wait for it. */
export const STALLED_MS = 2_000

interface Lane {
  readonly tenant: TenantId
  readonly waiting: Fifo<() => void>
  surplus: number
  progressMs: number
  isScheduled: boolean
  cancelTimer: (() => void) | null
}

/**
 * Holds a tenant's heavy publishes before they are routed. Pausing a publisher afterwards is too late: one message from
 * each of 200 gateways can cause 400,000 writes, and other tenants' writes would wait behind them. Each origin bounds the
 * number of its messages that can wait.
 */
export class HeavyPublishes {
  readonly #clock: Pick<Clock, 'monotonic' | 'after'>
  readonly #scheduler: Scheduler
  readonly #lanes = new Map<TenantId, Lane>()

  constructor(clock: Pick<Clock, 'monotonic' | 'after'>, scheduler: Scheduler) {
    this.#clock = clock
    this.#scheduler = scheduler
  }

  addSurplus(tenant: TenantId, writes: number): void {
    const lane = this.#laneOf(tenant)
    if (lane.surplus === 0) lane.progressMs = this.#clock.monotonic()
    lane.surplus += writes
  }

  removeSurplus(tenant: TenantId, writes: number): void {
    const lane = this.#lanes.get(tenant)!
    lane.surplus -= writes
    lane.progressMs = this.#clock.monotonic()
    this.#update(lane)
  }

  /** Whether the tenant's heavy publishes must wait for its pending writes. */
  isBacklogged(tenant: TenantId): boolean {
    const lane = this.#lanes.size === 0 ? undefined : this.#lanes.get(tenant)
    return lane !== undefined && lane.surplus >= SURPLUS_MAX && this.#clock.monotonic() - lane.progressMs < STALLED_MS
  }

  hasWaiting(tenant: TenantId): boolean {
    return (this.#lanes.get(tenant)?.waiting.length ?? 0) > 0
  }

  /** Calls `run` as live work of a later step, after the tenant's earlier callbacks, and when it is not backlogged. */
  wait(tenant: TenantId, run: () => void): void {
    const lane = this.#laneOf(tenant)
    lane.waiting.push(run)
    this.#update(lane)
  }

  #laneOf(tenant: TenantId): Lane {
    let lane = this.#lanes.get(tenant)
    if (lane === undefined) {
      lane = { tenant, waiting: new Fifo(), surplus: 0, progressMs: 0, isScheduled: false, cancelTimer: null }
      this.#lanes.set(tenant, lane)
    }
    return lane
  }

  #update(lane: Lane): void {
    if (lane.isScheduled) return
    if (lane.waiting.length === 0) {
      lane.cancelTimer?.()
      lane.cancelTimer = null
      if (lane.surplus === 0) this.#lanes.delete(lane.tenant)
    } else if (this.isBacklogged(lane.tenant)) {
      lane.cancelTimer ??= this.#clock.after(Math.ceil(lane.progressMs + STALLED_MS - this.#clock.monotonic()), () => {
        lane.cancelTimer = null
        this.#update(lane)
      })
    } else {
      lane.isScheduled = true
      // The lane takes turns with the tenant's connections, instead of waiting behind all of them.
      this.#scheduler.add('live', { tenant: `\0publishes ${lane.tenant}`, resume: () => this.#release(lane) })
    }
  }

  #release(lane: Lane): void {
    while (lane.waiting.length > 0 && !this.isBacklogged(lane.tenant)) {
      lane.waiting.shift()!()
      if (this.#scheduler.exhausted()) break
    }
    lane.isScheduled = false
    this.#update(lane)
  }
}
