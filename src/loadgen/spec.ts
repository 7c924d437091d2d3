/**
 * The description of a benchmark run (the spec), its result, and each scenario's defaults. Specs and results are sent
 * between processes as JSON, so they must be plain data.
 */
export const trafficScenarios = [
  'pairs',
  'fan-out',
  'fan-in',
  'shared',
  'wildcard',
  'persistent-online',
  'persistent-fan-in',
  'persistent-shared',
  'latency',
  'flood',
] as const
export const scenarioNames = [
  ...trafficScenarios,
  'persistent-offline',
  'offline-acks',
  'offline-fan-out',
  'long',
  'queue-fill',
  'retained',
  'connect',
  'idle',
  'start',
  'restart',
] as const
export const brokerNames = ['flockmq', 'mosquitto', 'aedes', 'external', 'ceiling'] as const

/** The benchmark scenarios whose subscribers use persistent sessions and stay connected throughout the run. */
export const onlineSessionScenarios: readonly ScenarioName[] = [
  'persistent-online',
  'persistent-fan-in',
  'persistent-shared',
]

export type ScenarioName = (typeof scenarioNames)[number]
export type BrokerName = (typeof brokerNames)[number]
/** MQTT protocol level: 3 is 3.1, 4 is 3.1.1, 5 is 5.0. */
export type Version = 3 | 4 | 5
export type Qos = 0 | 1 | 2

export interface Spec {
  scenario: ScenarioName
  version: Version
  qos: Qos
  /**
   * Payload size in bytes. The minimum is 16, because each benchmark message carries its publisher, sequence number and
   * send time.
   */
  payload: number
  /**
   * A connection count whose meaning depends on the benchmark scenario:
   * - `pairs`: pairs of a publisher and a subscriber
   * - `fan-out`: subscribers
   * - `fan-in`, `shared`, their persistent forms, `retained`, `offline-acks` and `long`: publishers
   * - `idle`: clients
   */
  connections: number
  /** The number of publishers in `fan-out`. Each has its own topic, and every subscriber has all of them. */
  publishers: number
  /** Maximum messages in flight per publisher, or concurrent connects in `connect` and `idle`. */
  inFlight: number
  /**
   * Total messages per second, sent on a fixed schedule (open loop). With 0, publishers send as fast as their in-flight
   * limit allows (closed loop).
   */
  rate: number
  /** The number of messages sent together in one burst, when the benchmark sends at a fixed rate (open loop). */
  burst: number
  /** The duration of the benchmark's measurement period. */
  seconds: number
  /** How long the benchmark generates load before it starts measuring. */
  warmup: number
  /**
   * If true, the load generator sends each message in its own socket write (TCP segment), so that the broker cannot
   * process several in one batch.
   */
  onePerSegment: boolean
  /** The number of subscribers in the benchmark's shared subscription. */
  group: number
  /** The Receive Maximum that subscribers announce (MQTT 5), or 0 for none. */
  receiveMaximum: number
  /** The time that an impaired subscriber needs for each message. */
  workMs: number
  /** For how many seconds an impaired subscriber stops at its first message of the measurement. */
  pause: number
  /** How many of its first messages an impaired subscriber never acknowledges. */
  omitAcks: number
  /** The number of subscribers that are impaired, or 0 for all. */
  impaired: number
  /** The number of distinct topic filters in the `wildcard` scenario. */
  filters: number
  /**
   * A message count whose meaning depends on the benchmark scenario:
   * - `persistent-offline`: messages per subscriber
   * - `retained` and `restart`: retained messages
   * - `offline-fan-out`: published messages
   */
  messages: number
  /**
   * The number of offline persistent sessions in the scenarios `offline-acks`, `offline-fan-out`, `long` and `restart`.
   */
  sessions: number
  /**
   * In the benchmark scenarios `long` and `queue-fill`, the offline subscribers reconnect once this many payload bytes
   * are queued for them.
   */
  queueBytes: number
  /** Whether clients send a will in CONNECT. Used by the scenarios `connect` and `idle`. */
  will: boolean
  /** Connect with TLS. */
  tls: boolean
  /** How clients are distributed over the nodes of a cluster. */
  placing: Placing
  /** The FlockMQ tenant of the clients. Empty means the default tenant. */
  tenant: string
  /**
   * The benchmark's topic names start with this prefix, followed by the id of the benchmark run. The `wildcard`
   * scenario is an exception and ignores the prefix.
   */
  topicPrefix: string
  /** The prefix of the benchmark's client ids. The id of the benchmark run follows it. */
  clientPrefix: string
}

/**
 * Which nodes of a cluster the benchmark's clients connect to:
 * - `one`: all clients use the first node.
 * - `across`: publishers use the first node, and subscribers the second.
 * - `spread`: all nodes are used, and each publisher is on a different node than its subscriber.
 * - `survivors`: all nodes except the last are used.
 */
export type Placing = 'one' | 'across' | 'spread' | 'survivors'

/** Returns the index of the node that a client connects to. */
export function placeOf(placing: Placing, role: 'publisher' | 'subscriber', i: number, nodes: number): number {
  if (placing === 'one') return 0
  if (placing === 'across') return role === 'publisher' ? 0 : 1 % nodes
  if (placing === 'survivors') return i % Math.max(1, nodes - 1)
  return (role === 'publisher' ? i : i + 1) % nodes
}

/** The broker that the load generator connects to. */
export interface Target {
  host: string
  port: number
  /** Process whose CPU time is read from /proc; 0 when unknown (then CPU is not reported). */
  pid: number
  /** The HTTP port on which a FlockMQ broker serves /metrics, or 0 if there is none. */
  apiPort: number
  /** Where the broker keeps its data; null when unknown. */
  directory: string | null
  /** True if `port` uses TLS. Default false. */
  tls?: boolean
  /** The other nodes, if the broker under test is a cluster. */
  others?: readonly Target[]
}

/** Latency in microseconds. */
export interface Latency {
  mean: number
  p50: number
  p99: number
  p999: number
  max: number
}

/** The results that the load generator measured in one benchmark run. */
export interface Measured {
  /** Messages that arrived late: see `LatencyRecorder.lateMicros`. Only a steady flow counts them. */
  late?: number
  /** The part of `lost` that no later message has overtaken. If absent, that is unknown for all of them. */
  possiblyLate?: number
  /**
   * The number of messages received during the measurement period. The scenarios `connect`, `idle` and `start` count
   * connections instead.
   */
  received: number
  /** The actual duration of the benchmark's measurement period, in seconds. */
  seconds: number
  receivedPerSecond: number
  latency: Latency | null
  /**
   * Messages sent in the whole run, including the warm-up and the final wait for deliveries. `lost`, `duplicated` and
   * `outOfOrder` cover the same period.
   */
  sent: number
  lost: number
  duplicated: number
  outOfOrder: number
  /**
   * The broker's CPU time (user and system) during the measurement period, divided by the number of messages received.
   * Null if the broker's process id is unknown.
   */
  cpuMicrosPerMessage: number | null
  /**
   * CPU use of the broker and of the load generator during the measurement, in percent of one core. If the generator's
   * is near 100, the generator is the bottleneck.
   */
  brokerCpuPercent: number | null
  generatorCpuPercent: number
  /** Scenario-specific results. Each name includes its unit. */
  extra: Record<string, number>
  /** A time series of the benchmark's results, with at most one row per minute. Only some scenarios report one. */
  series?: Record<string, number>[]
}

export interface Result extends Measured {
  broker: BrokerName
  spec: Spec
  /** The broker's resident memory in MiB: before the benchmark run, after it, and at its peak. */
  rssMib: { before: number; after: number; peak: number } | null
}

export interface Progress {
  /** Seconds since the load began. */
  at: number
  receivedPerSecond: number
  sentPerSecond: number
  /** Scenario-specific values. Each name includes its unit. */
  more?: Record<string, number>
}

const common: Omit<Spec, 'scenario'> = {
  version: 4,
  qos: 0,
  payload: 64,
  connections: 50,
  publishers: 1,
  inFlight: 64,
  rate: 0,
  burst: 1,
  seconds: 5,
  warmup: 1,
  onePerSegment: false,
  group: 4,
  receiveMaximum: 0,
  workMs: 0,
  pause: 0,
  omitAcks: 0,
  impaired: 0,
  filters: 10_000,
  messages: 10_000,
  sessions: 256,
  queueBytes: 1e9,
  will: false,
  tls: false,
  placing: 'one',
  tenant: '',
  topicPrefix: 'bench',
  clientPrefix: '',
}

const special: Partial<Record<ScenarioName, Partial<Spec>>> = {
  'fan-out': { connections: 100 },
  shared: { connections: 100 },
  latency: { rate: 5000 },
  'persistent-online': { qos: 1 },
  'persistent-fan-in': { qos: 1 },
  'persistent-shared': { qos: 1 },
  'persistent-offline': { qos: 1, messages: 2000 },
  'offline-acks': { qos: 1, connections: 64, inFlight: 16, warmup: 6 },
  'offline-fan-out': { qos: 1, connections: 1, inFlight: 4, payload: 1024, sessions: 10_000, messages: 50 },
  long: {
    version: 5,
    qos: 1,
    connections: 64,
    inFlight: 16,
    payload: 1024,
    // The publish rate in messages per second. It is half of the most that the broker can sustain with this payload
    // size.
    rate: 14_000,
    seconds: 600,
    warmup: 6,
    sessions: 2048,
  },
  'queue-fill': { version: 5, qos: 1, connections: 64, inFlight: 16, payload: 1024, sessions: 2048, seconds: 30 },
  restart: { qos: 1, connections: 50, sessions: 100_000, messages: 1_000_000 },
  retained: { qos: 1, connections: 10 },
  connect: { connections: 1 },
  idle: { connections: 5000 },
  flood: { seconds: 60 },
}

/**
 * Returns the benchmark's default settings for runs that send each message in its own TCP segment. Each publisher has
 * only one message in flight. The `pairs` scenario also uses 500 pairs of a publisher and a subscriber.
 */
function unbatched(scenario: ScenarioName): Partial<Spec> {
  return scenario === 'pairs' ? { connections: 500, inFlight: 1 } : { inFlight: 1 }
}

/**
 * Returns the full settings of a benchmark run, by filling in defaults for the values that are not `given`. If
 * `onePerSegment` is set, the defaults for that mode take precedence over the scenario's defaults.
 */
export function completeSpec(scenario: ScenarioName, given: Partial<Spec> = {}): Spec {
  return { ...common, ...special[scenario], ...(given.onePerSegment ? unbatched(scenario) : {}), ...given, scenario }
}
