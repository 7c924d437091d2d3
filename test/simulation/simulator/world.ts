import { type Clock, type Random, seededRandom } from '../../../src/base/time/clock.ts'
import { EventLoop, type Phase } from './event-loop.ts'
import { Network, type NetworkOptions, type Receive } from './network.ts'
import { type CrashOptions, SimulatedEngine } from './simulated-engine.ts'
import { TimerHeap } from './timer-heap.ts'

export interface WorldOptions {
  seed: number
  /** Wall clock at the start, ms since 1970. Default 1,000,000,000,000. */
  startMs?: number
  network?: Partial<NetworkOptions>
}

/**
 * A deterministic simulation of time, randomness, the network, disks and crashing processes. The same seed and calls
 * give the same run.
 *
 * It runs one event at a time: deferred work first, then the next timer, to which time jumps. `runUntil`, `run` and
 * `resolve` also run promise callbacks between events. Code without promises can be driven with `step` alone.
 */
export class World {
  readonly random: Random
  readonly network: Network
  /** A clock for the test itself, which no crash affects. */
  readonly clock: Clock
  readonly #timers = new TimerHeap()
  readonly #startMs: number
  #wallOffsetMs = 0
  #elapsedMs = 0
  /** See {@link runAhead}. */
  #aheadMs = 0
  #deferred: (() => void)[] = []
  #deferredAt = 0
  #spends = false
  #error: { cause: unknown } | null = null

  constructor(options: WorldOptions) {
    this.#startMs = options.startMs ?? 1_000_000_000_000
    this.random = seededRandom(options.seed)
    const monotonic = () => Math.max(this.#elapsedMs, this.#aheadMs)
    this.clock = {
      now: () => this.wallMsAt(monotonic()),
      monotonic,
      after: (delayMs, callback) => this.at(monotonic() + Math.max(0, delayMs), callback),
    }
    this.network = new Network(this.clock, this.random, options.network)
  }

  /** Milliseconds since the start. */
  get elapsedMs(): number {
    return this.#elapsedMs
  }

  /** The reading of the wall clock at a monotonic time. */
  wallMsAt(monotonicMs: number): number {
    return Math.floor(this.#startMs + this.#wallOffsetMs + monotonicMs)
  }

  /** Calls `callback` at a monotonic time. Returns a function that cancels the call. */
  at(monotonicMs: number, callback: () => void): () => void {
    return this.#timers.add(monotonicMs, callback)
  }

  /**
   * Sets {@link clock} forward for the rest of the current event. A process with its own {@link EventLoop} calls this as
   * it spends time, so that its packets and disk writes start late while the other processes are not delayed.
   */
  runAhead(monotonicMs: number): void {
    this.#aheadMs = monotonicMs
  }

  /** The simulated setImmediate: runs `callback` after the current event, without advancing time. */
  readonly defer = (callback: () => void): void => {
    if (this.#spends) this.#timers.add(this.#elapsedMs, callback)
    else this.#deferred.push(callback)
  }

  /**
   * Charges CPU time to the current event. The world has one core, so everything else is delayed. Afterwards, timers
   * that have come due run before deferred work, as in an event loop.
   */
  spend(ms: number): void {
    this.#spends = true
    this.#elapsedMs += ms
  }

  /** Steps the wall clock without affecting the monotonic clock. */
  jumpWallClock(byMs: number): void {
    this.#wallOffsetMs += byMs
  }

  /** Creates a simulated process with its own clock, deferred work and disks. */
  process(name: string, { finiteCpu = false } = {}): SimulatedProcess {
    return new SimulatedProcess(this, name, finiteCpu ? new EventLoop(this) : null)
  }

  /** Runs one event. Returns false if there is none. */
  step(): boolean {
    this.#aheadMs = 0
    const callback = this.#deferred[this.#deferredAt]
    if (callback !== undefined) {
      this.#deferredAt++
      if (this.#deferredAt === this.#deferred.length) {
        this.#deferred = []
        this.#deferredAt = 0
      }
      callback()
      return true
    }
    const timer = this.#timers.shift()
    if (timer === null) return false
    this.#elapsedMs = Math.max(this.#elapsedMs, timer.atMs)
    timer.callback()
    return true
  }

  /** Runs until `condition` holds; throws where it does not within `maxMs` of simulated time. */
  async runUntil(condition: () => boolean, maxMs = 60_000): Promise<void> {
    const endMs = this.#elapsedMs + maxMs
    for (;;) {
      await settle()
      this.#aheadMs = 0
      if (this.#error !== null) throw this.#error.cause
      if (condition()) return
      if (this.#elapsedMs > endMs) throw new Error(`The condition does not hold after ${maxMs} simulated ms`)
      if (!this.step()) throw new Error('The condition does not hold, and nothing is left to happen')
    }
  }

  /** Runs for `ms` of simulated time. */
  async run(ms: number): Promise<void> {
    let over = false
    this.clock.after(ms, () => {
      over = true
    })
    await this.runUntil(() => over, ms + 1)
  }

  /** Runs until the promise is settled, and gives its value. */
  async resolve<T>(promise: Promise<T>, maxMs = 60_000): Promise<T> {
    let settled = false
    const mark = () => {
      settled = true
    }
    promise.then(mark, mark)
    await this.runUntil(() => settled, maxMs)
    return promise
  }

  /** Makes the run fail at its next event. For checks in callbacks whose exceptions would be swallowed. */
  fail(cause: unknown): void {
    this.#error ??= { cause }
  }
}

/** Runs all pending promise callbacks. */
export function settle(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve))
}

/** One process on its own machine. A crash cancels its timers and deferred work, and its disks keep what was synced. */
export class SimulatedProcess {
  readonly name: string
  /** Its event loop if its CPU is finite. If null, each callback runs when it is due and takes no time. */
  readonly loop: EventLoop | null
  /** Maximum time for a disk write. */
  writeMsMax = 5
  /** The error of its wall clock. */
  skewMs = 0
  /** The interval of its last pause, in ms since the start of the world. */
  readonly stood = { fromMs: Number.NEGATIVE_INFINITY, untilMs: Number.NEGATIVE_INFINITY }
  readonly #world: World
  readonly #disks = new Map<string, SimulatedEngine>()
  #generation = 0
  #alive = true
  /** The callbacks queued while it is paused, or null while it runs. */
  #held: (() => void)[] | null = null

  constructor(world: World, name: string, loop: EventLoop | null) {
    this.loop = loop
    this.#world = world
    this.name = name
  }

  get alive(): boolean {
    return this.#alive
  }

  get paused(): boolean {
    return this.#held !== null
  }

  /** Returns the clock of the current incarnation. Its timers stop at a crash, so get a new one after a restart. */
  clock(): Clock {
    const world = this.#world
    const monotonic = this.loop?.nowMs ?? (() => world.elapsedMs)
    return {
      now: () => world.wallMsAt(monotonic()) + this.skewMs,
      monotonic,
      after: (ms, callback) => this.#timer(monotonic() + Math.max(0, ms), callback),
    }
  }

  #timer(atMs: number, callback: () => void): () => void {
    if (this.loop === null) return this.#world.at(atMs, this.guard(callback))
    // A timer that is due can still be cancelled while it waits for its phase.
    let cancelled = false
    const fire = () => void (cancelled || callback())
    const cancel = this.#world.at(atMs, this.guard(fire, 'timers'))
    return () => {
      cancelled = true
      cancel()
    }
  }

  /** Returns the setImmediate of the current incarnation. See {@link clock}. */
  defer(): (callback: () => void) => void {
    if (this.loop !== null) return (callback) => this.guard(callback, 'immediates')()
    return (callback) => this.#world.defer(this.guard(callback))
  }

  /** Registers the network receiver of the current incarnation. See {@link clock}. */
  attach(receive: Receive): void {
    this.#world.network.attach(this.name, this.guard(receive))
  }

  /** Returns the named disk, with the data that earlier incarnations left on it. */
  disk(name: string): SimulatedEngine {
    let disk = this.#disks.get(name)
    if (disk === undefined) {
      disk = this.#newDisk()
      this.#disks.set(name, disk)
    }
    return disk
  }

  /** Empties the named disk of a process that is down. */
  erase(name: string): void {
    this.#disks.delete(name)
  }

  /** Pauses the process, like SIGSTOP. Events are delayed but not lost. */
  pause(): void {
    if (!this.#alive || this.#held !== null) return
    this.#held = []
    this.stood.fromMs = this.#world.elapsedMs
    for (const disk of this.#disks.values()) disk.hang()
  }

  resume(): void {
    const held = this.#held
    this.#held = null
    if (held === null) return
    this.stood.untilMs = this.#world.elapsedMs
    for (const disk of this.#disks.values()) disk.resume()
    for (const callback of held) this.#world.defer(callback)
  }

  /** Crashes the process. By default, a random number of the writes in flight have reached the disk. */
  crash(options?: CrashOptions): void {
    this.#alive = false
    this.#held = null
    this.#generation++
    this.loop?.clear()
    this.#world.network.detach(this.name)
    for (const [name, disk] of this.#disks) {
      const survivors = this.#world.random.below(disk.undurable + 1)
      this.#disks.set(name, disk.crash(options ?? { survivors }))
    }
  }

  restart(): void {
    this.#alive = true
  }

  #newDisk(): SimulatedEngine {
    const writeMsMax = () => this.writeMsMax
    return new SimulatedEngine({
      clock: this.#world.clock,
      random: this.#world.random,
      get writeMsMax() {
        return writeMsMax()
      },
    })
  }

  /**
   * Wraps a callback for an external event, so that it is delayed during a pause and dropped after a crash. With a
   * finite CPU, it also waits for its phase of the event loop.
   */
  guard<Args extends unknown[]>(callback: (...args: Args) => void, phase: Phase = 'input'): (...args: Args) => void {
    const generation = this.#generation
    const { loop } = this
    const run = (...args: Args): void => {
      if (generation !== this.#generation) return
      if (this.#held === null) callback(...args)
      else this.#held.push(() => guarded(...args))
    }
    const guarded = loop === null ? run : (...args: Args) => loop.post(phase, () => run(...args))
    return guarded
  }
}
