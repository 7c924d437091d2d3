import { Fifo } from '../../base/collections/fifo.ts'
import type { Scheduler } from '../../base/scheduling/scheduler.ts'
import type { Clock } from '../../base/time/clock.ts'

export interface WriteLimit {
  /** A lane is full while it has this many writes in flight. */
  writesMax: number
  /** A lane counts as not full once none of its writes has finished for this long. Default: never. */
  stalledMs?: number
}

interface Lane {
  readonly key: string
  readonly waiting: Fifo<() => void>
  writes: number
  progressMs: number
  isScheduled: boolean
  cancelTimer: (() => void) | null
}

/**
 * Bounds the writes in flight of each lane, such as a tenant, because the scheduler bounds only time. Work that would add
 * to a full lane waits in order, and then runs as live work. The caller bounds the amount of waiting work.
 */
export class WriteWindow {
  readonly #clock: Pick<Clock, 'monotonic' | 'after'>
  readonly #scheduler: Scheduler
  readonly #writesMax: number
  readonly #stalledMs: number
  readonly #lanes = new Map<string, Lane>()

  constructor(clock: Pick<Clock, 'monotonic' | 'after'>, scheduler: Scheduler, limit: WriteLimit) {
    this.#clock = clock
    this.#scheduler = scheduler
    this.#writesMax = limit.writesMax
    this.#stalledMs = limit.stalledMs ?? Number.POSITIVE_INFINITY
  }

  add(key: string, writes: number): void {
    const lane = this.#laneOf(key)
    if (lane.writes === 0) lane.progressMs = this.#clock.monotonic()
    lane.writes += writes
  }

  remove(key: string, writes: number): void {
    const lane = this.#lanes.get(key)!
    lane.writes -= writes
    lane.progressMs = this.#clock.monotonic()
    this.#update(lane)
  }

  isFull(key: string): boolean {
    const lane = this.#lanes.size === 0 ? undefined : this.#lanes.get(key)
    if (lane === undefined || lane.writes < this.#writesMax) return false
    return this.#clock.monotonic() - lane.progressMs < this.#stalledMs
  }

  hasWaiting(key: string): boolean {
    return (this.#lanes.get(key)?.waiting.length ?? 0) > 0
  }

  /** Calls `run` in a later step, after the lane's earlier callbacks, and when the lane is not full. */
  wait(key: string, run: () => void): void {
    const lane = this.#laneOf(key)
    lane.waiting.push(run)
    this.#update(lane)
  }

  #laneOf(key: string): Lane {
    let lane = this.#lanes.get(key)
    if (lane === undefined) {
      lane = { key, waiting: new Fifo(), writes: 0, progressMs: 0, isScheduled: false, cancelTimer: null }
      this.#lanes.set(key, lane)
    }
    return lane
  }

  #update(lane: Lane): void {
    if (lane.isScheduled) return
    if (lane.waiting.length === 0) {
      lane.cancelTimer?.()
      lane.cancelTimer = null
      if (lane.writes === 0) this.#lanes.delete(lane.key)
    } else if (!this.isFull(lane.key)) {
      lane.isScheduled = true
      // The lane takes turns with a tenant's connections, instead of waiting behind all of them.
      this.#scheduler.add('live', { tenant: `\0writes ${lane.key}`, resume: () => this.#release(lane) })
    } else if (Number.isFinite(this.#stalledMs)) {
      const leftMs = lane.progressMs + this.#stalledMs - this.#clock.monotonic()
      lane.cancelTimer ??= this.#clock.after(Math.ceil(leftMs), () => {
        lane.cancelTimer = null
        this.#update(lane)
      })
    }
  }

  #release(lane: Lane): void {
    while (lane.waiting.length > 0 && !this.isFull(lane.key)) {
      lane.waiting.shift()!()
      if (this.#scheduler.exhausted()) break
    }
    lane.isScheduled = false
    this.#update(lane)
  }
}
