/** The large use cases of EMQ's Open MQTT Benchmark Suite. Each is an ordinary scenario with the suite's load. */
import type { ScenarioName } from '../../loadgen/spec.ts'

const DURATION = { seconds: 1800, inFlight: 64 }
const MESSAGES = { ...DURATION, qos: 1, payload: 16, warmup: 10 }
export const SUITE_KEEP_ALIVE_SECONDS = 300

export interface UseCase {
  about: string
  /** Its name in the suite. */
  name: string
  scenario: ScenarioName
  mqttVersion?: '5'
  publishers?: number
  connectRate?: number
  defaults: { connections: number; rate?: number; group?: number }
}

export const OPEN_SUITE = {
  'open-p2p': {
    about: 'Open MQTT Benchmark Suite: 50,000 pairs, each with one message a second',
    name: 'singlenode-p2p-50K-50K-50K-50K',
    scenario: 'pairs',
    defaults: { ...MESSAGES, connections: 50_000, rate: 50_000 },
  },
  'open-fan-out': {
    about: 'the same suite: 5 publishers send 250 messages a second to 1,000 subscribers',
    name: 'singlenode-fanout-5-1000-5-250K',
    scenario: 'fan-out',
    publishers: 5,
    defaults: { ...MESSAGES, connections: 1000, rate: 250 },
  },
  'open-fan-in': {
    about: 'the same suite: 50,000 publishers send to a shared subscription with 500 members',
    name: 'singlenode-sharesub-50K-500-50K-50K',
    scenario: 'shared',
    mqttVersion: '5',
    defaults: { ...MESSAGES, connections: 50_000, rate: 50_000, group: 500 },
  },
  'open-connections': {
    about: 'the same suite: a million clients connect at 5,000 a second, and stay',
    name: 'singlenode-conn-tcp-1M-5K',
    scenario: 'idle',
    connectRate: 5000,
    defaults: { ...DURATION, connections: 1_000_000 },
  },
} as const satisfies Record<string, UseCase>

export type SuiteScenario = keyof typeof OPEN_SUITE

export function isOfSuite(scenario: string): scenario is SuiteScenario {
  return Object.hasOwn(OPEN_SUITE, scenario)
}

/** Returns a use case with `percent` of its clients and of its total rate. Each publisher keeps its own rate. */
export function scaled(useCase: UseCase, percent: number): UseCase {
  const part = (count: number): number => Math.ceil((count * percent) / 100)
  const { connectRate, publishers, defaults } = useCase
  const { connections, rate, group } = defaults
  return {
    ...useCase,
    ...(connectRate !== undefined && { connectRate: part(connectRate) }),
    defaults: {
      ...defaults,
      connections: part(connections),
      // A fixed number of publishers is not scaled. The rate of deliveries then falls with the subscribers.
      ...(rate !== undefined && publishers === undefined && { rate: part(rate) }),
      ...(group !== undefined && { group: part(group) }),
    },
  }
}
