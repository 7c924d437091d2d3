/** The topics and filters of each steady-traffic scenario. */
import type { Spec } from './spec.ts'

export interface Plan {
  /** The topics of each publisher, which it cycles through. */
  publishers: string[][]
  /** The topic filters of each subscriber in the benchmark. */
  subscribers: string[][]
  /**
   * Who receives each benchmark message: `one` known subscriber, `all` subscribers, or `any` one member of a shared
   * subscription.
   */
  reach: 'one' | 'all' | 'any'
}

/** Returns the prefix of all topics in one benchmark run. */
export function topicRoot({ topicPrefix }: Spec, run: string): string {
  return `${topicPrefix}/${run}`
}

/** @param run makes the topics unique, so that runs against the same broker do not interfere */
export function planTraffic(spec: Spec, run: string): Plan {
  const { connections } = spec
  const root = topicRoot(spec, run)
  const topics = range(connections).map((i) => [`${root}/${pad(i)}`])
  switch (spec.scenario) {
    case 'fan-out': {
      const all = range(spec.publishers).map((i) => `${root}/all${i || ''}`)
      return { publishers: all.map((topic) => [topic]), subscribers: range(connections).map(() => all), reach: 'all' }
    }
    case 'fan-in':
    case 'persistent-fan-in':
      return { publishers: topics, subscribers: [[`${root}/+`]], reach: 'one' }
    case 'shared':
    case 'persistent-shared':
      return {
        publishers: topics,
        subscribers: range(spec.group).map(() => [`$share/g${run}/${root}/+`]),
        reach: 'any',
      }
    case 'wildcard':
      return wildcardPlan(spec, run)
    default:
      return { publishers: topics, subscribers: topics, reach: 'one' }
  }
}

/** Plans devices that are divided evenly among `group` subscribers. It needs no shared subscriptions. */
export function planDevices(spec: Spec, run: string): Plan {
  const root = topicRoot(spec, run)
  const subscribers = Math.min(spec.group, spec.connections)
  return {
    publishers: range(spec.connections).map((i) => [`${root}/${i % subscribers}/${pad(i)}`]),
    subscribers: range(subscribers).map((i) => [`${root}/${i}/+`]),
    reach: 'one',
  }
}

/**
 * Plans the wildcard benchmark. Its topic filters have four shapes. One starts with `+`, so that the broker must search
 * two branches for every topic.
 */
function wildcardPlan(spec: Spec, run: string): Plan {
  const publishers: string[][] = range(spec.connections).map(() => [])
  const subscribers: string[][] = range(spec.connections).map(() => [])
  for (let i = 0; i < spec.filters; i++) {
    const { filter, topic } = wildcard(i, run)
    publishers[i % spec.connections]!.push(topic)
    subscribers[i % spec.connections]!.push(filter)
  }
  return { publishers, subscribers, reach: 'one' }
}

/** Returns the i-th topic filter of the wildcard benchmark, and a topic that no other filter matches. */
export function wildcard(i: number, run: string): { filter: string; topic: string } {
  const n = pad(i)
  switch (i % 4) {
    case 0:
      return { filter: `a${run}/${n}/+/state`, topic: `a${run}/${n}/room/state` }
    case 1:
      return { filter: `b${run}/${n}/#`, topic: `b${run}/${n}/room/temp` }
    case 2:
      return { filter: `+/c${run}/${n}/state`, topic: `site/c${run}/${n}/state` }
    default:
      return { filter: `d${run}/+/${n}/#`, topic: `d${run}/site/${n}/room/x` }
  }
}

function range(count: number): number[] {
  return Array.from({ length: count }, (_, i) => i)
}

function pad(i: number): string {
  return String(i).padStart(5, '0')
}
