import { accessSync, constants, existsSync, statSync, writeFileSync } from 'node:fs'
import { dirname } from 'node:path'
import { createSecureContext } from 'node:tls'
import { errorMessage } from '../../base/errors.ts'
import { isValidTopicName } from '../../base/topic.ts'
import type { Endpoint } from '../../loadgen/remote/endpoint.ts'
import { htmlReport } from '../../loadgen/remote/html-report.ts'
import { type BenchResult, flagOf, formatSample, formatSettings, summaryRows } from '../../loadgen/remote/result.ts'
import { type Outcome, runLoadTest } from '../../loadgen/remote/run.ts'
import { completeSpec, type ScenarioName, type Spec } from '../../loadgen/spec.ts'
import { formatAddress, type TransportOptions } from '../../mqtt-client/transport.ts'
import { CommandError, EXIT } from '../exit.ts'
import { type AccessFlags, credentialsOf, localAddress, parseBrokerUrl, transportOf } from '../mqtt-connection.ts'
import { type ShowFlags, show } from '../output.ts'
import { promptHidden } from '../prompt.ts'
import { printFailure } from '../report-error.ts'
import { formatLine, formatTable } from '../table.ts'

const URLS_MAX = 64
const PREFIX_BYTES_MAX = 128
const RAMP_SECONDS_MAX = 3600
/** Maximum payload bytes that a benchmark has in flight. It also limits the bytes per second of a fixed-rate run. */
const LOAD_BYTES_MAX = 1e9
/** Maximum messages that a benchmark scenario stores or reads back. The load generator tracks each of them. */
const STORED_MESSAGES_MAX = 100_000_000
/** Maximum publishers in the benchmark scenario `shared`. Tracking one publisher's messages takes up to 72 KB. */
const SHARED_PUBLISHERS_MAX = 10_000
/**
 * Maximum clients in the benchmark scenario `retained`. Memory grows quadratically, because every reader tracks the
 * messages of every publisher.
 */
const RETAINED_CLIENTS_MAX = 500

const VERSIONS = { '3.1': 3, '3.1.1': 4, '5': 5 } as const
const LOAD_FLAGS = [
  'connections',
  'qos',
  'payload',
  'rate',
  'inFlight',
  'seconds',
  'warmup',
  'group',
  'messages',
] as const

type Load = Partial<Record<(typeof LOAD_FLAGS)[number], number>>

interface BenchFlags extends ShowFlags, AccessFlags, Load {
  url?: string[]
  mqttVersion: keyof typeof VERSIONS
  connectRate?: number
  topicPrefix: string
  idPrefix: string
  report?: string
  quiet?: boolean
}

/** Runs a load test and prints its result. Progress goes to standard error. */
export async function bench(scenario: ScenarioName, defaults: Load, flags: BenchFlags): Promise<number> {
  const { mqttVersion, connectRate = 0, report, quiet } = flags
  const load = loadOf(scenario, defaults, flags)
  const spec = completeSpec(scenario, {
    ...(load as Partial<Spec>),
    ...(scenario === 'idle' ? { warmup: 0 } : {}),
    version: VERSIONS[mqttVersion],
    placing: 'spread',
    topicPrefix: flags.topicPrefix,
    clientPrefix: flags.idPrefix,
  })
  checkSpec(spec, connectRate)
  if (report !== undefined) checkWritable(report)
  const endpoints = await endpointsOf(flags)
  const settings = { mqttVersion, ...load, ...(connectRate === 0 ? {} : { connectRate }) }
  const startedAt = new Date().toISOString()
  const outcome = await runLoadTest({
    spec,
    endpoints,
    connectRate,
    signal: abortOnSignal(),
    onSample: (sample) => quiet || process.stderr.write(formatLine(formatSample(sample, scenario))),
    onWarning: printFailure,
  })
  const urls = endpoints.map(({ url }) => formatAddress(url))
  const result: BenchResult = { scenario, urls, startedAt, settings, ...resultOf(outcome, spec) }
  show(flags, result, formatResult)
  if (report !== undefined) writeReport(report, htmlReport(result))
  if (result.received === 0) {
    const check = `check that the user may publish and subscribe under ${result.topicPrefix}`
    const cluster = urls.length > 1 ? ', and that all URLs belong to one cluster' : ''
    throw new CommandError(EXIT.failed, `Nothing was received during the measurement: ${check}${cluster}`)
  }
  return result.cleanedUp ? EXIT.ok : EXIT.failed
}

function usageError(message: string): CommandError {
  return new CommandError(EXIT.usage, message)
}

function loadOf(scenario: ScenarioName, defaults: Load, flags: Load): Load {
  const load = { ...defaults }
  for (const name of LOAD_FLAGS) {
    const value = flags[name]
    if (value === undefined) continue
    if (defaults[name] === undefined) throw usageError(`${flagOf(name)} does not apply to the ${scenario} scenario`)
    load[name] = value
  }
  return load
}

/** Validates the benchmark's topic and client id prefixes, and the limits that depend on several flags together. */
function checkSpec(spec: Spec, connectRate: number): void {
  const { scenario, topicPrefix, clientPrefix, connections, payload, messages } = spec
  if (
    !isValidTopicName(topicPrefix) ||
    topicPrefix.startsWith('$') ||
    Buffer.byteLength(topicPrefix) > PREFIX_BYTES_MAX
  ) {
    throw usageError(`--topic-prefix must have 1 to ${PREFIX_BYTES_MAX} bytes, without + or #, and not start with $`)
  }
  if (!/^[!-~]*$/.test(clientPrefix) || clientPrefix.length > PREFIX_BYTES_MAX) {
    throw usageError(`--id-prefix must have at most ${PREFIX_BYTES_MAX} ASCII characters, without spaces`)
  }
  if (connectRate > 0 && connections / connectRate > RAMP_SECONDS_MAX) {
    throw usageError(`--connections divided by --connect-rate must be at most ${RAMP_SECONDS_MAX} s`)
  }
  if (scenario === 'connect' || scenario === 'idle') return
  const publishers = scenario === 'fan-out' ? 1 : connections
  if (publishers * spec.inFlight * payload > LOAD_BYTES_MAX) {
    throw usageError('More than 1 GB would be in flight: lower --connections, --in-flight or --payload')
  }
  if (spec.rate * payload > LOAD_BYTES_MAX) throw usageError('--rate times --payload must be at most 1 GB per second')
  if (scenario === 'latency' && spec.rate === 0) throw usageError('The latency scenario needs a --rate above 0')
  if (scenario === 'shared' && connections > SHARED_PUBLISHERS_MAX) {
    throw usageError(`The shared scenario allows at most ${SHARED_PUBLISHERS_MAX} --connections`)
  }
  if (scenario !== 'retained' && scenario !== 'persistent-offline') return
  if (spec.qos === 0) throw usageError(`The ${scenario} scenario needs --qos 1 or 2, to know when a message is stored`)
  if (connections * messages > STORED_MESSAGES_MAX) {
    throw usageError(`--connections times --messages must be at most ${STORED_MESSAGES_MAX}`)
  }
  if (scenario !== 'retained') return
  if (connections > Math.min(messages, RETAINED_CLIENTS_MAX)) {
    throw usageError(`In the retained scenario, --connections must not exceed --messages or ${RETAINED_CLIENTS_MAX}`)
  }
  if (messages * payload > LOAD_BYTES_MAX) throw usageError('--messages times --payload must be at most 1 GB')
}

async function endpointsOf(flags: BenchFlags): Promise<Endpoint[]> {
  const urls = (flags.url ?? [await localAddress(flags)]).map(parseBrokerUrl)
  if (urls.length > URLS_MAX) throw usageError(`--url may be given at most ${URLS_MAX} times`)
  if ((flags.cert === undefined) !== (flags.key === undefined))
    throw usageError('--cert and --key must be used together')
  const access = flags.password === true ? { ...flags, password: await promptHidden('Password: ') } : flags
  const endpoints: Endpoint[] = []
  for (const url of urls) {
    const credentials = await credentialsOf(access, url)
    if (credentials.username === null && credentials.password !== null && flags.mqttVersion !== '5') {
      throw usageError('A password needs --user, or --mqtt-version 5')
    }
    endpoints.push({ url, transport: withSecureContext(transportOf(flags, url)), ...credentials })
  }
  return endpoints
}

/**
 * Parses the TLS certificates into one context that all benchmark connections share, so that they are parsed only once.
 */
function withSecureContext(transport: TransportOptions): TransportOptions {
  const { rejectUnauthorized = true, ...files } = transport.tls
  try {
    return { ...transport, tls: { rejectUnauthorized, secureContext: createSecureContext(files) } }
  } catch (error) {
    throw usageError(`Cannot use --cert and --key: ${errorMessage(error)}`)
  }
}

/**
 * Returns an AbortSignal that fires on the first SIGINT or SIGTERM, so that the benchmark can clean up. A second SIGINT
 * or SIGTERM exits the process immediately.
 */
function abortOnSignal(): AbortSignal {
  const controller = new AbortController()
  const onSignal = () => (controller.signal.aborted ? process.exit(EXIT.failed) : controller.abort())
  process.on('SIGINT', onSignal).on('SIGTERM', onSignal)
  return controller.signal
}

function resultOf(
  { run, measured, timeline, cleanedUp }: Outcome,
  spec: Spec,
): Omit<BenchResult, 'scenario' | 'urls' | 'startedAt' | 'settings'> {
  const { seconds, received, receivedPerSecond, latency, sent, lost, duplicated, outOfOrder, extra } = measured
  return {
    topicPrefix: `${spec.topicPrefix}/${run}/`,
    clientIdPrefix: `${spec.clientPrefix}${run}`,
    seconds,
    received,
    receivedPerSecond,
    latencyMicros: latency,
    sent,
    lost,
    duplicated,
    outOfOrder,
    rejected: extra.refused ?? 0,
    storedPerSecond: extra.storedPerSecond ?? extra.setPerSecond ?? null,
    generatorCpuPercent: measured.generatorCpuPercent,
    cleanedUp,
    timeline,
  }
}

function formatResult(result: BenchResult): string {
  const scenario = ['scenario', `${result.scenario} ${formatSettings(result)}`]
  return formatTable([scenario, ['brokers', result.urls.join(', ')], ...summaryRows(result)])
}

/**
 * Throws if the report file cannot be written. Called before the benchmark, so that a mistyped path does not waste a
 * run.
 */
function checkWritable(file: string): void {
  try {
    const exists = existsSync(file)
    if (exists && statSync(file).isDirectory()) throw new Error('it is a directory')
    accessSync(exists ? file : dirname(file), constants.W_OK)
  } catch (error) {
    throw usageError(`Cannot write the report "${file}": ${errorMessage(error)}`)
  }
}

function writeReport(file: string, html: string): void {
  try {
    writeFileSync(file, html)
  } catch (error) {
    throw new CommandError(EXIT.failed, `Cannot write the report "${file}": ${errorMessage(error)}`)
  }
}
