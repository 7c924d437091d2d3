/** The rules of `flockmq bench capacity`: whether a step held, which rate comes next, and what the limit was. */
import { formatCount, formatMicros, GENERATOR_BUSY_PERCENT, isRateReached } from '../remote/result.ts'
import type { Latency, Measured } from '../spec.ts'

/** The search ends when the lowest missed rate is at most this factor above the highest that held. */
const RESOLUTION = 1.125
/** A rate is missed after this many missed steps, so that a cold start or one pause does not end the search. */
const TRIES = 2
/** If the first rate is missed, the search goes down to this share of it. */
const LOWEST_SHARE = 1 / 8

export interface Goal {
  /** The rate of the first step. */
  rate: number
  maxRate: number
  /** The target for the p99 latency. */
  targetMs: number
}

/** The load at one rate. The measurements are null if an error, such as a closed connection, ended the step. */
export interface Step {
  rate: number
  /** Why the step missed, or null if it held. */
  miss: string | null
  /** Whether every message was acknowledged and arrived. */
  complete: boolean
  receivedPerSecond: number | null
  latencyMicros: Latency | null
  duplicated: number | null
  generatorCpuPercent: number | null
  /** The p99 of how far the generator was behind its schedule. */
  generatorLagMicros: number | null
}

export type Limit = 'broker' | 'generator' | 'max-rate'

export function measuredStep(rate: number, measured: Measured, { targetMs }: Goal): Step {
  const failure = failureOf(measured)
  return {
    rate,
    miss: failure ?? slownessOf(rate, measured, targetMs),
    complete: failure === null,
    receivedPerSecond: measured.receivedPerSecond,
    latencyMicros: measured.latency,
    duplicated: measured.duplicated,
    generatorCpuPercent: measured.generatorCpuPercent,
    generatorLagMicros: measured.extra.sentLateP99Us ?? 0,
  }
}

export function failedStep(rate: number, error: string): Step {
  return {
    rate,
    miss: error,
    complete: false,
    receivedPerSecond: null,
    latencyMicros: null,
    duplicated: null,
    generatorCpuPercent: null,
    generatorLagMicros: null,
  }
}

function failureOf({ extra: { missing, refused, unacknowledged } }: Measured): string | null {
  if (missing) return `${formatCount(missing)} messages never arrived`
  if (refused) return `${formatCount(refused)} messages were rejected`
  return unacknowledged ? `${formatCount(unacknowledged)} messages were not acknowledged` : null
}

function slownessOf(rate: number, { latency, received, seconds }: Measured, targetMs: number): string | null {
  if (latency !== null && latency.p99 > targetMs * 1000) return `p99 was ${formatMicros(latency.p99)}`
  // A growing backlog can stay below a generous target for the length of a step.
  return isRateReached(rate * seconds, received) ? null : `only ${formatCount(received / seconds)} messages/s arrived`
}

/** Returns the step with the highest rate that held, and the last step at the lowest rate above it. */
export function boundsOf(steps: readonly Step[]): { held: Step | undefined; missed: Step | undefined } {
  // Every rate lies between the bounds so far, so later steps are closer.
  const held = steps.findLast(({ miss }) => miss === null)
  return { held, missed: steps.findLast(({ rate }) => rate > (held?.rate ?? 0)) }
}

/** Doubles the rate until it is missed, or halves it until it holds, and then bisects. Returns null when the search has ended. */
export function nextRate(steps: readonly Step[], goal: Goal): number | null {
  const last = steps.at(-1)
  if (last === undefined) return goal.rate
  const wasOnlySlow = last.miss !== null && last.complete
  if (wasOnlySlow && steps.filter(({ rate }) => rate === last.rate).length < TRIES) return last.rate
  const { held, missed } = boundsOf(steps)
  if (held === undefined) {
    // If nothing arrives at all, the rate is not the cause.
    const isHopeless = !last.complete && last.receivedPerSecond === 0
    return isHopeless || last.rate <= Math.ceil(goal.rate * LOWEST_SHARE) ? null : Math.ceil(last.rate / 2)
  }
  if (missed === undefined) return held.rate < goal.maxRate ? Math.min(2 * held.rate, goal.maxRate) : null
  return missed.rate > Math.ceil(held.rate * RESOLUTION) ? Math.round((held.rate + missed.rate) / 2) : null
}

/** Returns what ended the search, or null if it has not ended. */
export function limitOf(steps: readonly Step[], goal: Goal): Limit | null {
  if (nextRate(steps, goal) !== null) return null
  const { missed } = boundsOf(steps)
  if (missed === undefined) return 'max-rate'
  // A generator that sends late also reads late, so its lag is in the latency twice.
  const isLate = 2 * (missed.generatorLagMicros ?? 0) > goal.targetMs * 1000
  return isLate || (missed.generatorCpuPercent ?? 0) >= GENERATOR_BUSY_PERCENT ? 'generator' : 'broker'
}
