/** The rules of `flockmq bench capacity`: whether a step held, which rate comes next, and what the limit was. */
import { describeMissing, formatCount, formatMicros, GENERATOR_BUSY_PERCENT, isRateReached } from '../remote/result.ts'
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
  /** Messages that arrived, but later than the target. */
  late: number | null
  /** Messages that the broker accepted, and that never arrived. */
  lost: number | null
  /** The part of `lost` that no later message has overtaken. */
  possiblyLate: number | null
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
    late: measured.late ?? 0,
    lost: measured.lost,
    possiblyLate: measured.possiblyLate ?? measured.lost,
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
    late: null,
    lost: null,
    possiblyLate: null,
    duplicated: null,
    generatorCpuPercent: null,
    generatorLagMicros: null,
  }
}

function failureOf({ lost, possiblyLate = lost, extra }: Measured): string | null {
  const { missing, refused, unacknowledged } = extra
  if (missing)
    return `${formatCount(missing)} messages never arrived (${describeMissing({ missing, lost, possiblyLate })})`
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
  // No step goes below a rate that held, so the last one that held is the highest.
  const held = steps.findLast(({ miss }) => miss === null)
  const above = steps.filter(({ rate }) => rate > (held?.rate ?? 0))
  const lowest = Math.min(...above.map(({ rate }) => rate))
  return { held, missed: above.findLast(({ rate }) => rate === lowest) }
}

/**
 * Doubles the rate until it is missed, or halves it until it holds, and then bisects. Returns null when the search has
 * ended. It ends only on a miss at the upper bound, because an earlier miss may have been a cold start.
 */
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
  if (missed.rate > Math.ceil(held.rate * RESOLUTION)) return Math.round((held.rate + missed.rate) / 2)
  return last === missed ? null : missed.rate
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
