import { randomBytes } from 'node:crypto'
import { errorMessage } from '../../base/errors.ts'
import { CommandError, EXIT, usageError } from '../../command/exit.ts'
import { show } from '../../command/output.ts'
import { printFailure } from '../../command/report-error.ts'
import { formatLine, formatTable } from '../../command/table.ts'
import { checkPorts, ephemeralPorts, shardsFor } from '../../loadgen/fleet/resources.ts'
import { type FleetResult, fleetHtml, fleetRows, formatFleetSample } from '../../loadgen/fleet/result.ts'
import { runFleetTest } from '../../loadgen/fleet/run.ts'
import { formatSettings } from '../../loadgen/remote/result.ts'
import { formatAddress } from '../../mqtt-client/transport.ts'
import { openFilesMax } from '../../process/fd-limit.ts'
import { readCredentials } from './credentials.ts'
import {
  abortOnSignal,
  type BenchFlags,
  checkPrefixes,
  checkSourceAddress,
  checkWritable,
  endpointsOf,
  type Load,
  loadOf,
  VERSIONS,
  writeReport,
} from './flags.ts'

/** Maximum payload bytes in flight. Each device has at most one message in flight. */
const LOAD_BYTES_MAX = 1e9

/** Runs `flockmq bench fleet` and prints its result. Progress goes to standard error. */
export async function benchFleet(defaults: Load, flags: BenchFlags): Promise<number> {
  const {
    mqttVersion,
    clean,
    backEnd,
    credentials,
    resumeTls,
    sourceAddress: sourceAddresses = [],
    report,
    quiet,
  } = flags
  const load = loadOf('fleet', defaults, flags) as Required<Load>
  checkLoad(load, flags)
  for (const address of sourceAddresses) await checkSourceAddress(address)
  if (report !== undefined) checkWritable(report)
  const logins =
    credentials === undefined ? undefined : await readCredentials(credentials, load.connections, flags.tenant)
  const endpoints = await endpointsOf(flags)
  if (resumeTls && !endpoints.some(({ url }) => url.protocol === 'mqtts:'))
    throw usageError('--resume-tls needs an mqtts:// URL')
  const urls = endpoints.map(({ url }) => formatAddress(url))
  try {
    shardsFor(load.connections, openFilesMax())
    checkPorts({ devices: load.connections, brokers: urls.map((url) => ({ url })), sourceAddresses }, ephemeralPorts())
  } catch (error) {
    throw usageError(errorMessage(error))
  }
  const run = randomBytes(3).toString('hex')
  const names = { topicPrefix: `${flags.topicPrefix}/${run}/`, clientIdPrefix: `${flags.idPrefix}${run}` }
  const startedAt = new Date().toISOString()
  const signal = abortOnSignal()
  const measured = await runFleetTest({
    spec: {
      ...names,
      logins,
      resumeTls,
      sourceAddresses,
      devices: load.connections,
      version: VERSIONS[mqttVersion],
      clean: clean === true,
      arrivalSeconds: load.arrival,
      intervalSeconds: load.interval,
      timeoutSeconds: load.timeout,
      retryPauseSeconds: load.retryPause,
      payloadBytes: load.payload,
    },
    endpoints,
    seconds: load.seconds,
    processes: load.processes,
    hasBackEnd: backEnd === true,
    signal,
    onSample: (sample) => quiet || process.stderr.write(formatLine(formatFleetSample(sample))),
    onWarning: printFailure,
  })
  const settings = {
    mqttVersion,
    ...load,
    ...(clean && { clean }),
    ...(backEnd && { backEnd }),
    ...(credentials && { credentials }),
    ...(resumeTls && { resumeTls }),
  }
  const result: FleetResult = { scenario: 'fleet', urls, startedAt, settings, ...names, ...measured }
  show(flags, result, formatResult)
  if (flags.json) for (const warning of result.warnings) printFailure(warning)
  if (report !== undefined) writeReport(report, fleetHtml(result))
  if (signal.aborted) throw new CommandError(EXIT.failed, 'Interrupted')
  if (result.arrivals === 0) {
    const check = `check that the user may subscribe, and publish retained messages, under ${result.topicPrefix}`
    throw new CommandError(EXIT.failed, `No device came online: ${check}`)
  }
  return result.cleanedUp && !result.backEnd?.lost ? EXIT.ok : EXIT.failed
}

function checkLoad({ connections, payload, arrival, seconds }: Required<Load>, flags: BenchFlags): void {
  checkPrefixes(flags)
  if (flags.connectRate !== undefined)
    throw usageError('--connect-rate does not apply to the fleet scenario: use --arrival')
  if (arrival >= seconds)
    throw usageError(`--seconds (${seconds}) must be more than --arrival (${arrival}), which it includes`)
  if (connections * payload > LOAD_BYTES_MAX) throw usageError('--connections times --payload must be at most 1 GB')
}

function formatResult(result: FleetResult): string {
  const scenario = ['scenario', `fleet ${formatSettings(result)}`]
  return formatTable([scenario, ['brokers', result.urls.join(', ')], ...fleetRows(result)])
}
