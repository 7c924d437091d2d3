import { atMonotonic } from '../time/aligned-timer.ts'
import type { Clock } from '../time/clock.ts'
import { nextMultiple } from '../time/next-multiple.ts'
import { isPromise } from './is-promise.ts'

/**
 * When a round is due: after a delay in ms, at the next multiple of a period, or at a monotonic time. The last two
 * share their timer with other tasks that are due then, as `aligned-timer.ts` explains.
 */
export type When = number | { readonly periodMs: number } | { readonly atMs: number }

/** When the next round is due. With null or undefined, the task is idle until it is woken. */
export type Next = When | null | undefined

/**
 * Runs periodic, woken or retried work in rounds, one at a time. Each round returns when the next one is due, counted
 * from its end. A new task is idle, and an idle task has no timer.
 *
 * A round that throws is passed to `failed`, which logs it and returns when to retry, usually with `backoffMs`. Without
 * `failed`, the error is a broken invariant, and is not caught. After {@link stop}, no round begins and `failed` is not
 * called.
 *
 * A synchronous round allocates no promise, and {@link wake} allocates nothing unless the task is idle.
 */
export class BackgroundTask {
  readonly #clock: Pick<Clock, 'after' | 'monotonic'>
  readonly #round: (dueMs: number) => Next | Promise<Next>
  readonly #failed: ((error: unknown, failures: number) => Next) | undefined
  #cancelTimer: (() => void) | null = null
  #dueMs = 0
  #isInRound = false
  #running: Promise<void> | null = null
  /** The first wake during the current round. */
  #woken: When | null = null
  /** Whether the timer has fired during the current round. */
  #isOverdue = false
  #failures = 0
  #isStopped = false

  /**
   * @param round receives the monotonic time at which it was due
   * @param failed receives the number of consecutive rounds that have thrown since the task was last idle
   */
  constructor(
    clock: Pick<Clock, 'after' | 'monotonic'>,
    round: (dueMs: number) => Next | Promise<Next>,
    failed?: (error: unknown, failures: number) => Next,
  ) {
    this.#clock = clock
    this.#round = round
    this.#failed = failed
  }

  get state(): 'idle' | 'scheduled' | 'running' | 'stopped' {
    if (this.#isStopped) return 'stopped'
    if (this.#isInRound) return 'running'
    return this.#cancelTimer === null ? 'idle' : 'scheduled'
  }

  get isStopped(): boolean {
    return this.#isStopped
  }

  /** Settles when the asynchronous round in progress has ended, also after a stop. Null if there is none. */
  get running(): Promise<void> | null {
    return this.#running
  }

  /** Begins a round now, in place of the scheduled one. During a round, it acts as `wake(0)`. */
  run(): void {
    if (this.#isStopped || this.#isInRound) return this.wake(0)
    this.cancel()
    this.#begin(this.#clock.monotonic())
  }

  /**
   * Schedules a round, unless one is scheduled. It therefore never shortens a retry delay. A wake during a round takes
   * effect if that round schedules no other, so it is not lost.
   */
  wake(when: When): void {
    if (this.#isInRound) this.#woken ??= when
    else if (this.#cancelTimer === null) this.hurry(when)
  }

  /**
   * Schedules a round, unless one is due no later. The time counts from this call even during a round, so a round that
   * calls it first has a period that counts from its start. The default merges the calls of one millisecond.
   */
  hurry(when: When = 1): void {
    if (this.#isStopped) return
    const clock = this.#clock
    const nowMs = clock.monotonic()
    const isDelay = typeof when === 'number'
    const dueMs = isDelay ? nowMs + when : 'atMs' in when ? when.atMs : nextMultiple(nowMs, when.periodMs)
    if (this.#cancelTimer !== null && this.#dueMs <= dueMs) return
    this.#cancelTimer?.()
    this.#dueMs = dueMs
    this.#cancelTimer = isDelay ? clock.after(when, this.#onTimer) : atMonotonic(clock, dueMs, this.#onTimer)
  }

  /** Withdraws all earlier calls of {@link wake} and {@link hurry}, and the scheduled round. The task can be woken again. */
  cancel(): void {
    this.#cancelTimer?.()
    this.#cancelTimer = null
    this.#woken = null
    this.#isOverdue = false
  }

  /** Ends the task permanently. A round in progress continues, and should check {@link isStopped} after it waits. */
  stop(): void {
    this.#isStopped = true
    this.cancel()
  }

  /** The simulated clock of a paused process delivers a timer that was cancelled after it fell due. */
  readonly #onTimer = (): void => {
    if (this.#cancelTimer === null) return
    this.#cancelTimer()
    this.#cancelTimer = null
    if (this.#isInRound) this.#isOverdue = true
    else this.#begin(this.#dueMs)
  }

  #begin(dueMs: number): void {
    this.#isInRound = true
    let result: Next | Promise<Next>
    try {
      result = this.#round(dueMs)
    } catch (error) {
      return this.#onFailure(error)
    }
    if (isPromise(result)) this.#running = result.then(this.#onSuccess, this.#onFailure)
    else this.#onSuccess(result)
  }

  readonly #onSuccess = (next: Next): void => {
    this.#failures = 0
    this.#end(next)
  }

  readonly #onFailure = (error: unknown): void => {
    let next: Next
    try {
      if (this.#failed === undefined) throw error
      if (!this.#isStopped) next = this.#failed(error, ++this.#failures)
    } finally {
      this.#end(next)
    }
  }

  #end(next: Next): void {
    const when = this.#isOverdue ? 0 : (next ?? this.#woken)
    this.#isInRound = false
    this.#isOverdue = false
    this.#running = null
    this.#woken = null
    if (when === null) this.#failures = 0
    else this.hurry(when)
  }
}
