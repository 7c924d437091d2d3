import { Fifo } from '../../../src/base/collections/fifo.ts'
import type { World } from './world.ts'

/** The phases of one turn of the Node.js event loop, in order. `accept` is the listening socket's part of the poll. */
const PHASES = ['timers', 'accept', 'input', 'immediates'] as const
export type Phase = (typeof PHASES)[number]

/**
 * The event loop of a simulated process that has one core to itself.
 *
 * Callbacks run one at a time, and the process's clock advances by what they {@link spend}. Each phase runs the callbacks
 * that were ready when it began, so a long phase makes timers and input late. Like libuv 1.45 and later, the loop
 * accepts one connection per turn.
 */
export class EventLoop {
  /** The total time for which the loop has had work, and the CPU time that it got meanwhile, in ms. */
  busyMs = 0
  cpuMs = 0
  /** The share of its core that the process gets. Below 1, all work takes that much longer. */
  cores = 1
  readonly #world: World
  readonly #queues = PHASES.map(() => new Fifo<() => void>())
  #phase = PHASES.length - 1
  /** The number of callbacks that the current phase has yet to run. */
  #left = 0
  #busyUntilMs = 0
  #scheduled = false

  constructor(world: World) {
    this.#world = world
  }

  /** The monotonic time of the process. While a callback runs, it is ahead of the world by the time spent so far. */
  readonly nowMs = (): number => Math.max(this.#world.elapsedMs, this.#busyUntilMs)

  /** The number of callbacks that wait for a phase. */
  waiting(phase: Phase): number {
    return this.#queues[PHASES.indexOf(phase)]!.length
  }

  post(phase: Phase, callback: () => void): void {
    this.#queues[PHASES.indexOf(phase)]!.push(callback)
    if (!this.#scheduled) this.#schedule()
  }

  /** Charges CPU time to the running callback. Whatever it sends afterwards leaves that much later. */
  spend(ms: number): void {
    this.cpuMs += ms
    this.busyMs += ms / this.cores
    this.#busyUntilMs = this.nowMs() + ms / this.cores
    this.#world.runAhead(this.#busyUntilMs)
  }

  /** Drops the waiting callbacks, because their process has ended. */
  clear(): void {
    for (const index of PHASES.keys()) this.#queues[index] = new Fifo()
    this.#left = 0
  }

  #schedule(): void {
    this.#scheduled = true
    this.#world.at(this.nowMs(), this.#runNext)
  }

  readonly #runNext = (): void => {
    // Promise callbacks may have spent more time since this was scheduled.
    if (this.#busyUntilMs > this.#world.elapsedMs) return this.#schedule()
    this.#take()?.()
    this.#scheduled = false
    if (this.#queues.some(({ length }) => length > 0)) this.#schedule()
  }

  #take(): (() => void) | undefined {
    for (let tried = 0; this.#left === 0; tried++) {
      if (tried === PHASES.length) return undefined
      this.#phase = (this.#phase + 1) % PHASES.length
      const { length } = this.#queues[this.#phase]!
      this.#left = PHASES[this.#phase] === 'accept' ? Math.min(1, length) : length
    }
    this.#left--
    return this.#queues[this.#phase]!.shift()
  }
}
