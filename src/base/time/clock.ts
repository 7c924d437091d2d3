import { uptime } from 'node:os'
import { performance } from 'node:perf_hooks'
import type { Timeline } from './timeline.ts'

/** A source of time and timers. Only drivers hold a Clock; state machines receive the time as a `now` argument. */
export interface Clock {
  /**
   * Milliseconds since 1970. This is the wall clock, which may jump, or, on a `ClusterClock`, the time that the
   * cluster's nodes share.
   */
  now(): number
  /** Monotonic clock, milliseconds from an arbitrary start. Never goes back. */
  monotonic(): number
  /**
   * Total milliseconds that the machine has been suspended and that `monotonic` did not count. A step of the wall clock
   * does not change it. Absent on a clock that is never suspended.
   */
  suspendedMs?(): number
  /** Calls `callback` once, after at least `delayMs`. Returns a function that cancels the timer. */
  after(delayMs: number, callback: () => void): () => void
  /**
   * If `now` returns something other than wall-clock time, such as the cluster's shared time, this is the machine's own
   * clock. Otherwise it is absent. See {@link wallClock}.
   */
  readonly system?: Clock
  /** Relates `now` to civil time. Absent on a clock that returns civil time. Only `civil-time.ts` converts with it. */
  readonly civil?: { readonly timeline: Timeline; readonly settling: Promise<void> | null }
  /** Converts a time returned by `now` to civil time, for plugins. Absent on a clock that returns civil time. */
  toWallMs?(timeMs: number): number
}

/**
 * Returns the wall clock that underlies `clock`. Use it only for what another system checks against its own clock, such
 * as a certificate or a signature. Times that the broker reports or stores come from `civil-time.ts`.
 */
export function wallClock(clock: Clock): Clock {
  return clock.system ?? clock
}

/** Formats a Unix time as ISO 8601 in UTC. */
export function formatUnixMs(unixMs: number): string {
  return new Date(unixMs).toISOString()
}

/** Settles like `work`, or resolves with null after `msMax`. The work itself is not cancelled. */
export function within<Result>(clock: Clock, msMax: number, work: Promise<Result>): Promise<Result | null> {
  return new Promise((resolve, reject) => {
    const cancel = clock.after(msMax, () => resolve(null))
    void work.then(resolve, reject).finally(cancel)
  })
}

/** A source of random numbers. The simulator uses a seeded one. */
export interface Random {
  /** Returns a uniformly distributed random number in [0, 1). */
  float(): number
  /** Returns a uniformly distributed random integer in [0, boundExclusive). */
  below(boundExclusive: number): number
}

/** Returns `length` random lower-case letters and digits. */
export function randomName(random: Random, length: number): string {
  let name = ''
  for (let i = 0; i < length; i++) name += random.below(36).toString(36)
  return name
}

/** Returns up to `count` items of `from`, chosen at random. Reorders `from` in place (a partial Fisher-Yates shuffle). */
export function choose<T>(from: T[], count: number, random: Random): T[] {
  const chosen = Math.min(count, from.length)
  for (let i = 0; i < chosen; i++) {
    const j = i + random.below(from.length - i)
    const swapped = from[i]!
    from[i] = from[j]!
    from[j] = swapped
  }
  return from.slice(0, chosen)
}

/**
 * If the offset between the wall clock and the monotonic clock changes by less than this, the change is treated as
 * rounding noise.
 */
const OFFSET_NOISE_MS = 10

/**
 * Measures how long the machine has been suspended. This is needed only on Linux: on macOS and Windows the monotonic
 * clock keeps counting during a suspend.
 *
 * On Linux the monotonic clock stops but the uptime (CLOCK_BOOTTIME) does not, so their difference gives the suspended
 * time. Reading the uptime costs a file read. It is therefore read only after the wall clock has jumped relative to the
 * monotonic clock, as it does at every resume.
 */
function suspendMeter(): () => number {
  if (process.platform !== 'linux') return () => 0
  // Uptime advances while the machine is suspended and the monotonic clock does not, so growth of this difference
  // measures suspension. Read the monotonic clock first, so that a pause between the two readings can never cause an
  // overestimate.
  const baseMs = -performance.now() + uptime() * 1_000
  let offsetMs = Date.now() - performance.now()
  let totalMs = 0
  return () => {
    const currentMs = Date.now() - performance.now()
    if (Math.abs(currentMs - offsetMs) < OFFSET_NOISE_MS) return totalMs
    offsetMs = currentMs
    totalMs = Math.max(totalMs, uptime() * 1_000 - performance.now() - baseMs)
    return totalMs
  }
}

/**
 * Makes the monotonic clock pass whole seconds together with the wall clock, as it was at the start. The periodic work of
 * nodes with synchronized clocks then coincides, so that a leader serves all lease renewals with one heartbeat.
 */
const PHASE_MS = performance.timeOrigin % 1_000

/** The real system clock. Its timers do not keep the Node.js process alive. */
export const systemClock: Clock = {
  now: () => Date.now(),
  monotonic: () => performance.now() + PHASE_MS,
  suspendedMs: suspendMeter(),
  after: (delayMs, callback) => {
    const timer = setTimeout(callback, delayMs)
    timer.unref()
    return () => clearTimeout(timer)
  },
}

/** The default source of random numbers. Do not use it for secrets, which must come from `node:crypto`. */
export const systemRandom: Random = {
  float: () => Math.random(),
  below: (boundExclusive) => Math.floor(Math.random() * boundExclusive),
}

/**
 * Seeded generator (mulberry32): the same seed always gives the same numbers.
 * Source: Tommy Ettinger's mulberry32, public domain; period 2^32, enough for one simulated run.
 */
export function seededRandom(seed: number): Random {
  let state = seed >>> 0
  const float = () => {
    state = (state + 0x6d2b79f5) >>> 0
    let t = Math.imul(state ^ (state >>> 15), 1 | state)
    t = (t + Math.imul(t ^ (t >>> 7), 61 | t)) ^ t
    return ((t ^ (t >>> 14)) >>> 0) / 4294967296
  }
  return { float, below: (boundExclusive) => Math.floor(float() * boundExclusive) }
}

export function sleep(clock: Pick<Clock, 'after'>, ms: number): Promise<void> {
  return new Promise((resolve) => void clock.after(ms, resolve))
}
