import { CommandError, EXIT, usageError } from '../../command/exit.ts'
import { show } from '../../command/output.ts'
import { printFailure } from '../../command/report-error.ts'
import { formatLine, formatTable } from '../../command/table.ts'
import { htmlReport } from '../../loadgen/remote/html-report.ts'
import { type BenchResult, formatSample, formatSettings, summaryRows, warningsOf } from '../../loadgen/remote/result.ts'
import { type Outcome, runLoadTest } from '../../loadgen/remote/run.ts'
import { loopbackSource } from '../../loadgen/source-address.ts'
import { completeSpec, type ScenarioName, type Spec } from '../../loadgen/spec.ts'
import { formatAddress } from '../../mqtt-client/transport.ts'
import {
  abortOnSignal,
  type BenchFlags,
  checkPrefixes,
  checkWritable,
  endpointsOf,
  type Load,
  loadOf,
  rejectFleetFlags,
  sourcesOf,
  VERSIONS,
  writeReport,
} from './flags.ts'
import { OPEN_SUITE, SUITE_KEEP_ALIVE_SECONDS, type SuiteScenario, scaled, type UseCase } from './open-suite.ts'

const RAMP_SECONDS_MAX = 3600
/** Maximum payload bytes that a benchmark has in flight. It also limits the bytes per second of a fixed-rate run. */
export const LOAD_BYTES_MAX = 1e9
/** Maximum messages that a benchmark scenario stores or reads back. The load generator tracks each of them. */
const STORED_MESSAGES_MAX = 100_000_000
/** Maximum publishers in the benchmark scenario `shared`. Tracking so many takes up to 800 MB. */
const SHARED_PUBLISHERS_MAX = 50_000
/**
 * Maximum clients in the benchmark scenario `retained`. Memory grows quadratically, because every reader tracks the
 * messages of every publisher.
 */
const RETAINED_CLIENTS_MAX = 500

/** @param hasVersion whether the user has chosen the MQTT version */
export function benchSuite(name: SuiteScenario, flags: BenchFlags, hasVersion: boolean): Promise<number> {
  const { scale = 100 } = flags
  const useCase = scaled(OPEN_SUITE[name], scale)
  const mqttVersion = hasVersion ? flags.mqttVersion : (useCase.mqttVersion ?? flags.mqttVersion)
  const connectRate = flags.connectRate ?? useCase.connectRate ?? 0
  return bench(useCase.scenario, { scale, ...useCase.defaults }, { ...flags, mqttVersion, connectRate }, name)
}

/** Runs a load test and prints its result. Progress goes to standard error. */
export async function bench(
  scenario: ScenarioName,
  defaults: Load,
  flags: BenchFlags,
  ofSuite?: SuiteScenario,
): Promise<number> {
  const { mqttVersion, connectRate = 0, report, quiet } = flags
  const name = ofSuite ?? scenario
  const useCase: UseCase | undefined = ofSuite && OPEN_SUITE[ofSuite]
  const load = loadOf(name, defaults, flags)
  rejectFleetFlags(name, flags)
  const spec = completeSpec(scenario, {
    ...(load as Partial<Spec>),
    ...(scenario === 'idle' ? { warmup: 0 } : {}),
    publishers: useCase?.publishers ?? 1,
    version: VERSIONS[mqttVersion],
    placing: 'spread',
    topicPrefix: flags.topicPrefix,
    clientPrefix: flags.idPrefix,
  })
  checkPrefixes(flags)
  checkSpec(spec, connectRate)
  checkSubscribers(spec, load)
  if (report !== undefined) checkWritable(report)
  const sourceOf = await sourcesOf(flags)
  const endpoints = await endpointsOf(flags)
  const settings = { mqttVersion, ...load, ...(connectRate === 0 ? {} : { connectRate }) }
  const startedAt = new Date().toISOString()
  const outcome = await runLoadTest({
    spec,
    endpoints,
    connectRate,
    ...(useCase && { keepAliveSeconds: SUITE_KEEP_ALIVE_SECONDS }),
    // The suite has more clients than one address has ports.
    sourceOf: (host, client) => sourceOf(client) ?? (useCase && loopbackSource(host, client)),
    signal: abortOnSignal(),
    onSample: (sample) => quiet || process.stderr.write(formatLine(formatSample(sample, scenario))),
    onWarning: printFailure,
  })
  const urls = endpoints.map(({ url }) => formatAddress(url))
  const measured = {
    scenario: name,
    ...(useCase && { useCase: useCase.name }),
    urls,
    startedAt,
    settings,
    ...resultOf(outcome, spec),
  }
  const result: BenchResult = { ...measured, warnings: warningsOf(measured) }
  show(flags, result, formatResult)
  if (flags.json) for (const warning of result.warnings) printFailure(warning)
  if (report !== undefined) writeReport(report, htmlReport(result))
  if (result.received === 0) {
    const check = `check that the user may publish and subscribe under ${result.topicPrefix}`
    const cluster = urls.length > 1 ? ', and that all URLs belong to one cluster' : ''
    throw new CommandError(EXIT.failed, `Nothing was received during the measurement: ${check}${cluster}`)
  }
  return result.cleanedUp && result.lost === 0 ? EXIT.ok : EXIT.failed
}

/** Validates the limits that depend on several flags together. */
export function checkSpec(spec: Spec, connectRate: number): void {
  const { scenario, connections, payload, messages } = spec
  if (connectRate > 0 && connections / connectRate > RAMP_SECONDS_MAX) {
    throw usageError(`--connections divided by --connect-rate must be at most ${RAMP_SECONDS_MAX} s`)
  }
  if (scenario === 'connect' || scenario === 'idle') return
  const publishers = scenario === 'fan-out' ? spec.publishers : connections
  if (publishers * spec.inFlight * payload > LOAD_BYTES_MAX) {
    throw usageError('More than 1 GB would be in flight: lower --connections, --in-flight or --payload')
  }
  if (spec.rate * payload > LOAD_BYTES_MAX) throw usageError('--rate times --payload must be at most 1 GB per second')
  if (scenario === 'latency' && spec.rate === 0) throw usageError('The latency scenario needs a --rate above 0')
  if ((scenario === 'shared' || scenario === 'persistent-shared') && connections > SHARED_PUBLISHERS_MAX) {
    throw usageError(`The ${scenario} scenario allows at most ${SHARED_PUBLISHERS_MAX} --connections`)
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

/** Rejects subscriber flags that would have no effect, or with which no broker could deliver. */
export function checkSubscribers(spec: Spec, { seconds = Number.POSITIVE_INFINITY }: Load): void {
  const { version, qos, receiveMaximum, workMs, pause, omitAcks, impaired } = spec
  if (receiveMaximum > 0 && (version !== 5 || qos === 0)) {
    throw usageError('--receive-maximum needs --mqtt-version 5, and --qos 1 or 2')
  }
  if (omitAcks > 0 && qos !== 1) throw usageError('--omit-acks needs --qos 1')
  if (receiveMaximum > 0 && omitAcks >= receiveMaximum) {
    throw usageError('--omit-acks must be less than --receive-maximum, or the broker may send nothing more')
  }
  if (pause + workMs / 1000 >= seconds) {
    throw usageError(`--pause and --work-ms together must be shorter than --seconds (${seconds})`)
  }
  if (impaired > 0 && workMs + pause + omitAcks === 0)
    throw usageError('--impaired needs --work-ms, --pause or --omit-acks')
}

function resultOf(
  { run, measured, timeline, cleanedUp }: Outcome,
  spec: Spec,
): Omit<BenchResult, 'scenario' | 'urls' | 'startedAt' | 'settings' | 'warnings'> {
  const { seconds, received, receivedPerSecond, latency, sent, lost, duplicated, outOfOrder, extra } = measured
  return {
    topicPrefix: `${spec.topicPrefix}/${run}/`,
    clientIdPrefix: `${spec.clientPrefix}${run}`,
    seconds,
    received,
    receivedPerSecond,
    requestedPerSecond: spec.rate === 0 ? null : spec.rate * (spec.scenario === 'fan-out' ? spec.connections : 1),
    latencyMicros: latency,
    sent,
    lost,
    possiblyLate: measured.possiblyLate ?? lost,
    late: measured.late ?? null,
    duplicated,
    outOfOrder,
    rejected: extra.refused ?? 0,
    unacknowledged: extra.unacknowledged ?? 0,
    unsent: extra.unsent ?? 0,
    missing: extra.missing ?? lost,
    storedPerSecond: extra.storedPerSecond ?? extra.setPerSecond ?? null,
    generatorCpuPercent: measured.generatorCpuPercent,
    generatorLagMicros: extra.sentLateP99Us ?? null,
    cleanedUp,
    timeline,
  }
}

function formatResult(result: BenchResult): string {
  const scenario = ['scenario', `${result.scenario} ${formatSettings(result)}`]
  return formatTable([scenario, ['brokers', result.urls.join(', ')], ...summaryRows(result)])
}
