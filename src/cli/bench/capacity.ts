import { CommandError, EXIT, usageError } from '../../command/exit.ts'
import { show } from '../../command/output.ts'
import { printFailure } from '../../command/report-error.ts'
import { formatLine, formatTable } from '../../command/table.ts'
import { capacityHtml } from '../../loadgen/capacity/html-report.ts'
import {
  type CapacityResult,
  capacityRows,
  formatCells,
  STEP_COLUMNS,
  stepCells,
} from '../../loadgen/capacity/result.ts'
import { runCapacityTest } from '../../loadgen/capacity/run.ts'
import { boundsOf, type Goal, limitOf, type Step } from '../../loadgen/capacity/search.ts'
import { formatSettings } from '../../loadgen/remote/result.ts'
import { completeSpec, type Spec } from '../../loadgen/spec.ts'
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
import { checkSpec, checkSubscribers, LOAD_BYTES_MAX } from './run.ts'

/** Runs `flockmq bench capacity` and prints its result. The steps go to standard error. */
export async function benchCapacity(defaults: Load, flags: BenchFlags): Promise<number> {
  const { mqttVersion, connectRate = 0, clean, report } = flags
  const load = loadOf('capacity', defaults, flags) as Required<Load>
  const goal = goalOf(load, flags)
  const spec = specOf({ ...load, ...goal }, flags)
  if (report !== undefined) checkWritable(report)
  const sourceOf = await sourcesOf(flags)
  const endpoints = await endpointsOf(flags)
  const startedAt = new Date().toISOString()
  const { steps, error, cleanedUp } = await runCapacityTest({
    spec,
    goal,
    endpoints,
    connectRate,
    sourceOf: (_host, client) => sourceOf(client),
    signal: abortOnSignal(),
    onStep: flags.quiet ? () => {} : stepPrinter(),
    onWarning: printFailure,
  })
  const result: CapacityResult = {
    scenario: 'capacity',
    urls: endpoints.map(({ url }) => formatAddress(url)),
    startedAt,
    settings: { mqttVersion, ...load, ...goal, ...(clean && { clean }), ...(connectRate > 0 && { connectRate }) },
    topicPrefix: `${flags.topicPrefix}/`,
    clientIdPrefix: flags.idPrefix,
    devices: load.connections,
    targetMs: goal.targetMs,
    heldPerSecond: boundsOf(steps).held?.rate ?? null,
    limit: limitOf(steps, goal),
    cleanedUp,
    steps,
  }
  show(flags, result, formatResult)
  if (report !== undefined) writeReport(report, capacityHtml(result))
  if (error !== null) throw new CommandError(EXIT.failed, error)
  if (result.heldPerSecond === null) throw new CommandError(EXIT.failed, `No rate held: ${adviceFor(result)}`)
  return cleanedUp ? EXIT.ok : EXIT.failed
}

/** The default rates are lowered to fit the other flags. A rate that the user gave is rejected if it does not fit. */
function goalOf(load: Required<Load>, flags: BenchFlags): Goal {
  const rateMax = Math.floor(LOAD_BYTES_MAX / load.payload)
  const maxRate = flags.maxRate ?? Math.min(load.maxRate, rateMax)
  const rate = flags.rate ?? Math.min(load.rate, maxRate)
  if (maxRate > rateMax) throw usageError('--max-rate times --payload must be at most 1 GB per second')
  if (rate === 0 || rate > maxRate)
    throw usageError(`The capacity scenario needs a --rate from 1 to --max-rate (${maxRate})`)
  return { rate, maxRate, targetMs: load.targetMs }
}

function specOf(load: Required<Load>, flags: BenchFlags): Spec {
  rejectFleetFlags('capacity', flags)
  checkPrefixes(flags)
  if (flags.pause !== undefined) throw usageError('--pause does not apply to the capacity scenario')
  if (load.connections * load.payload > LOAD_BYTES_MAX)
    throw usageError('--connections times --payload must be at most 1 GB')
  const spec = completeSpec(flags.clean ? 'fan-in' : 'persistent-fan-in', {
    ...(load as Partial<Spec>),
    // At a fixed rate, this only sizes each publisher's buffer.
    inFlight: 1,
    version: VERSIONS[flags.mqttVersion],
    placing: 'spread',
    topicPrefix: flags.topicPrefix,
    clientPrefix: flags.idPrefix,
  })
  checkSpec(spec, flags.connectRate ?? 0)
  checkSubscribers(spec, load)
  return spec
}

/** Returns a function that prints a step. The header waits for the first, so that a failed login prints only its error. */
function stepPrinter(): (step: Step) => void {
  let header = formatLine(formatCells(STEP_COLUMNS))
  return (step) => {
    process.stderr.write(header + formatLine(formatCells(stepCells(step))))
    header = ''
  }
}

function adviceFor({ steps, topicPrefix, urls }: CapacityResult): string {
  const { complete, receivedPerSecond } = steps.at(-1)!
  if (complete) return 'start with a lower --rate, or raise --target-ms'
  if (receivedPerSecond) return "start with a lower --rate, or check the broker's limits"
  const cluster = urls.length > 1 ? ', and that all URLs belong to one cluster' : ''
  return `check the broker's log, and that the user may publish and subscribe under ${topicPrefix}${cluster}`
}

function formatResult(result: CapacityResult): string {
  const scenario = ['scenario', `capacity ${formatSettings(result)}`]
  return formatTable([scenario, ['brokers', result.urls.join(', ')], ...capacityRows(result)])
}
