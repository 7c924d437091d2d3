/** The building blocks of the rules, which stand for the PromQL of the alerts. */
import type { Reading, Series } from './reading.ts'

export interface Observation {
  now: Reading
  /** The reading of a moment ago, from which rates are measured. */
  before: Reading
  /** The reading from which events are counted. It is empty if they are counted from the node's start. */
  baseline: Reading
  /** In ms since 1970. */
  timeMs: number
}

export interface Match extends Series {
  /** Set for a count of events: the time that it covers. */
  periodMs?: number
  /** True if the events may have ended, or the fault is only predicted. Such a finding is never an error. */
  isUncertain?: boolean
}

export interface Condition {
  /** The metrics that `find` reads. */
  metrics: readonly string[]
  find(observation: Observation): Match[]
}

type Test = (series: Series, observation: Observation) => boolean

/** @param others the further metrics that `test` reads */
export function gauge(name: string, test: Test = ({ value }) => value > 0, ...others: string[]): Condition {
  return { metrics: [name, ...others], find: (seen) => seen.now.series(name).filter((each) => test(each, seen)) }
}

/** Tests the increase of a counter per second. */
export function rate(name: string, test: Test): Condition {
  return { metrics: [name], find: (seen) => ratesOf(name, seen).filter((each) => test(each, seen)) }
}

/** Matches a counter that has grown at all since the baseline. */
export function events(name: string, test: Test = () => true): Condition {
  const find = (seen: Observation): Match[] => {
    const { now, before, baseline } = seen
    const grown = now.increases(name, baseline).filter((each) => test(each, seen))
    return grown.map((each) => ({
      periodMs: now.atMs - baseline.atMs,
      isUncertain: now.value(name, each.labels) === before.value(name, each.labels),
      ...each,
    }))
  }
  return { metrics: [name], find }
}

/** Matches a histogram if more than 1 % of its new values are in buckets that end above `limit`. */
export function p99Above(name: string, limit: number): Condition {
  const find = (seen: Observation): Match[] => {
    const buckets = ratesOf(name, seen)
    const share = sumOf(buckets.filter(({ labels }) => Number(labels.le) > limit)) / sumOf(buckets)
    return share > 0.01 ? [{ labels: {}, value: limit }] : []
  }
  return { metrics: [name], find }
}

export function either(...conditions: Condition[]): Condition {
  return {
    metrics: conditions.flatMap(({ metrics }) => metrics),
    find: (seen) => conditions.flatMap(({ find }) => find(seen)),
  }
}

export function ratesOf(name: string, { now, before }: Observation): Series[] {
  const seconds = (now.atMs - before.atMs) / 1_000
  return now.increases(name, before).map(({ labels, value }) => ({ labels, value: value / seconds }))
}

export function sumOf(series: readonly Series[]): number {
  return series.reduce((sum, { value }) => sum + value, 0)
}
