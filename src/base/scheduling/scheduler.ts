/**
 * Divides each event loop turn of a process between four classes of work:
 *
 *     leases and Raft    never queued: their timers and I/O run in every turn, and the other classes keep turns short
 *     live messages      `budgetMs`, which includes the input that is handled as it arrives
 *     arrivals           and departures: a quarter of the time that the classes above took, and at most 10 ms
 *     background work    the same, but at least `SLICE_MS_MIN`
 *
 * Each queue runs at least one step per turn, so no class starves. Within a class, a tenant's steps run in order until the
 * class has used its time, and then the next tenant's. A tenant thus gains nothing by having more or longer steps.
 *
 * Hot path: `begin` runs for every socket read, and `exhausted` for every few dozen packets (benchmark: `pairs`).
 */

import { TenantFairQueue } from '../collections/fair-queue.ts'
import type { Clock } from '../time/clock.ts'
import { restMs } from './rest.ts'

/** `admitted` is the part of the arrivals and departures that admission control has started. It goes before the rest. */
export type WorkClass = 'live' | 'admitted' | 'arrival' | 'background'

export interface Step {
  /** Empty if the work belongs to no tenant, or if the tenant is not known yet. */
  readonly tenant: string
  /** True if the work continues in promise callbacks. Those run before the next step, so that their time counts. */
  readonly continuesAsync?: true
  resume(): void
}

export interface SchedulerOptions {
  clock: Pick<Clock, 'monotonic' | 'after'>
  /** Runs a callback after the I/O of this turn, and its promise callbacks before the next one, as setImmediate does. */
  defer(callback: () => void): void
  /** The time for live messages in one turn. */
  budgetMs?: number | undefined
}

const BUDGET_MS = 5
const LOWER_CLASS_SHARE = 1 / 4
const SLICE_MS_MAX = 10
/** A stored live message waits for about four turns, and so for four such slices. */
const SLICE_MS_MIN = 0.25
/** A new connection is handled immediately only this early in a turn. One CONNECT takes longer, so only one bypasses the queue. */
const FRESH_MS = 0.1
/** Maximum steps of one queue in a turn. It ends the turn on a simulated clock, which does not advance within it. */
const STEPS_MAX = 1_024
const ASYNC_STEPS_MAX = 64
/** More waiting connections are a crowd. */
const WAITING_CONNECTIONS_MAX = 512
/** Input that arrives later in a turn is queued. Pausing a socket has a cost, so this is far above the budget. */
const INPUT_MS_MAX = 100
/** A job rests twice as long as it works, so that most live messages find the event loop free. A short job never rests. */
const PACE = { share: 1 / 3, msMin: 0, msMax: 50, afterMs: 1_000 }

const ORDER: readonly WorkClass[] = ['live', 'admitted', 'arrival', 'background']

export class Scheduler {
  /** When a client's input last arrived. */
  inputAtMs = Number.NEGATIVE_INFINITY
  readonly #clock: SchedulerOptions['clock']
  readonly #defer: SchedulerOptions['defer']
  readonly #budgetMs: number
  readonly #queues = {
    live: new TenantFairQueue<Step>(),
    admitted: new TenantFairQueue<Step>(),
    arrival: new TenantFairQueue<Step>(),
    background: new TenantFairQueue<Step>(),
  }
  #waiting = 0
  #waitingAsync = 0
  /** The deferred callbacks of the next turn, and those that are left of this one. An asynchronous step ends a callback. */
  #callbacksNext = 0
  #callbacksLeft = 0
  #startMs = 0
  #isOverrun = false
  /** The time since which only the higher classes have run. */
  #sinceMs = 0
  #sliceMs = 0
  /** The position in `ORDER` of the queue that is being served, with its deadline, its steps so far and its tenant. */
  #at = ORDER.length
  #untilMs = 0
  #steps = 0
  #tenant = ''

  constructor({ clock, defer, budgetMs = BUDGET_MS }: SchedulerOptions) {
    this.#clock = clock
    this.#defer = defer
    this.#budgetMs = budgetMs
  }

  /** Called before live work that was not queued. The first call of a turn starts its budget. */
  begin(): void {
    if (this.#callbacksNext > 0) return
    this.#startMs = this.#clock.monotonic()
    this.#addCallback()
  }

  /** Whether the budget for live messages has been started and used up. */
  exhausted(nowMs = this.#clock.monotonic()): boolean {
    return this.#callbacksNext > 0 && nowMs - this.#startMs > this.#budgetMs
  }

  /** Whether new input must wait for a later turn, usually because other live work is already waiting. */
  get congested(): boolean {
    if (this.#queues.live.count > 0 || this.#isOverrun) return true
    return this.#callbacksNext > 0 && this.#clock.monotonic() - this.#startMs > INPUT_MS_MAX
  }

  /**
   * Called after a DISCONNECT. A connection yields only if it has more input, and libuv reads up to 49,000 sockets in one
   * turn. Without this check, a fleet that disconnects together would delay the node's lease renewals by seconds.
   */
  checkOverrun(): void {
    this.#isOverrun = this.exhausted()
  }

  /** Whether a new connection must wait, because others are waiting or this turn is already busy. */
  mustDeferArrival(nowMs = this.#clock.monotonic()): boolean {
    return this.#queues.arrival.count > 0 || nowMs - this.#startMs > FRESH_MS
  }

  /** The time for which a background step may run. */
  get backgroundMs(): number {
    return Math.max(SLICE_MS_MIN, this.#sliceMs)
  }

  /** Queues a step for this turn or a later one. The caller bounds the number of its steps. */
  add(workClass: WorkClass, step: Step): void {
    this.#queues[workClass].push(step)
    this.#waiting++
    if (step.continuesAsync === true) this.#waitingAsync++
    this.#plan()
  }

  /**
   * Whether a crowd of the tenant's connections waits to be read. The next slice of its broadcast then waits behind them, so
   * that a fleet is not sent a command faster than its replies are read.
   */
  isCrowded(tenant: string): boolean {
    return this.#queues.live.countOf(tenant) > WAITING_CONNECTIONS_MAX
  }

  /** Resolves as a step of the tenant. */
  turn(workClass: WorkClass, tenant: string): Promise<void> {
    return new Promise((resume) => this.add(workClass, { tenant, continuesAsync: true, resume }))
  }

  /** Handles a new socket now if the turn has just begun, and otherwise as a step. */
  arrive(accept: () => void): void {
    this.begin()
    if (this.mustDeferArrival()) this.add('arrival', { tenant: '', resume: accept })
    else accept()
  }

  /** Closes a socket whose peer has left: now if the budget allows it, and otherwise in turns with the new sockets. */
  depart(close: () => void): void {
    this.begin()
    if (this.exhausted()) this.add('arrival', { tenant: '\0departures', resume: close })
    else close()
  }

  /** Visits the items as background work. The first slice runs during the call. */
  forEach<Item>(tenant: string, items: Iterable<Item>, visit: (item: Item) => void): Promise<void> {
    const rest = items[Symbol.iterator]()
    return new Promise((resolve, reject) => {
      const resume = () => {
        const untilMs = this.#clock.monotonic() + this.backgroundMs
        try {
          for (let next = rest.next(); !next.done; next = rest.next()) {
            visit(next.value)
            if (this.#clock.monotonic() > untilMs) return this.add('background', { tenant, resume })
          }
          resolve()
        } catch (error) {
          reject(error)
        }
      }
      resume()
    })
  }

  /**
   * Paces a job whose steps take longer than a background slice, such as reads of a page. Returns a function to await
   * after each step, which rests if clients sent anything since the previous rest began.
   */
  pace(): (stepMs: number) => Promise<void> | null {
    const clock = this.#clock
    const beganMs = clock.monotonic()
    let checkedMs = beganMs
    return (stepMs) => {
      const hadInput = this.inputAtMs > checkedMs
      checkedMs = clock.monotonic()
      const ms = Math.floor(restMs(PACE, stepMs))
      if (!hadInput || ms === 0 || checkedMs - beganMs < PACE.afterMs) return null
      return new Promise((resolve) => clock.after(ms, resolve))
    }
  }

  #plan(): void {
    this.begin()
    while (this.#callbacksNext <= Math.min(this.#waitingAsync, ASYNC_STEPS_MAX)) this.#addCallback()
  }

  #addCallback(): void {
    this.#callbacksNext++
    this.#defer(this.#onCallback)
  }

  readonly #onCallback = (): void => {
    if (this.#callbacksLeft === 0) this.#startTurn()
    this.#callbacksLeft--
    if (this.#at < ORDER.length) this.#runSteps()
  }

  #startTurn(): void {
    this.#callbacksLeft = this.#callbacksNext
    this.#callbacksNext = 0
    this.#isOverrun = false
    if (this.#waiting === 0) {
      this.#sliceMs = 0
      return
    }
    this.#sinceMs = Math.max(this.#sinceMs, this.#startMs)
    this.begin()
    this.#enter(0)
  }

  #enter(at: number): void {
    const nowMs = this.#clock.monotonic()
    this.#at = at
    this.#steps = 0
    switch (ORDER[at]) {
      case 'live':
        this.#untilMs = this.#startMs + this.#budgetMs
        break
      case 'admitted':
        this.#sliceMs = Math.min(SLICE_MS_MAX, (nowMs - this.#sinceMs) * LOWER_CLASS_SHARE)
        this.#untilMs = nowMs + this.#sliceMs
        break
      case 'arrival':
        break
      case 'background':
        this.#untilMs = nowMs + this.backgroundMs
        break
      default:
        this.#sinceMs = nowMs
        if (this.#waiting > 0) this.#plan()
    }
  }

  #runSteps(): void {
    for (; this.#at < ORDER.length; this.#enter(this.#at + 1)) {
      const queue = this.#queues[ORDER[this.#at]!]
      while (queue.count > 0 && this.#mayStep()) {
        const step = (this.#steps++ > 0 && queue.takeOf(this.#tenant)) || queue.take()
        this.#tenant = step.tenant
        this.#waiting--
        if (step.continuesAsync === true) this.#waitingAsync--
        step.resume()
        if (step.continuesAsync !== true) continue
        if (this.#callbacksLeft > 0) return
        break
      }
    }
  }

  #mayStep(): boolean {
    return this.#steps === 0 || (this.#steps < STEPS_MAX && this.#clock.monotonic() <= this.#untilMs)
  }
}
