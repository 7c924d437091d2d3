import { existsSync, writeFileSync } from 'node:fs'
import type { Problem } from '../../../api/problems.ts'
import { errorMessage } from '../../../base/errors.ts'
import { describeFileError } from '../../../base/io/text-file.ts'
import type { Health } from '../../../cluster/health.ts'
import { apiRequestTo, getReadiness, HTTP_MS_MAX } from '../../../command/api-client.ts'
import type { FlagsOf } from '../../../command/commander.ts'
import { findTarget } from '../../../command/default-ports.ts'
import { CommandError, EXIT, usageError } from '../../../command/exit.ts'
import { inspectFlags } from '../../../command/load-config.ts'
import { show } from '../../../command/output.ts'
import { formatJson } from '../../../command/table.ts'
import { apiUrlOf, type Target } from '../../../command/target.ts'
import type { SizedConnector } from '../../../domain/largest-backlogs.ts'
import type { Bundle } from '../bundle.ts'
import type { DoctorReport } from '../report.ts'
import { EXAMINE_MS_MAX } from '../service.ts'
import type { declareDoctor } from './declaration.ts'
import { formatReport } from './format.ts'

type DoctorFlags = FlagsOf<typeof declareDoctor>

interface Examination {
  report: DoctorReport
  bundle?: Bundle
  isStopped?: boolean
  connectors?: SizedConnector[] | undefined
}

const NO_ROUTE = 'its node.roles lacks "api"'

export async function doctor(flags: DoctorFlags): Promise<number> {
  const path = flags.bundle
  if (path !== undefined && existsSync(path)) throw usageError(`"${path}" already exists: name a new file for --bundle`)
  const { report, bundle, isStopped, connectors } = await examine(flags)
  show(flags, report, () => formatReport(report, connectors))
  if (path !== undefined) save(path, bundle!)
  if (isStopped) return EXIT.notRunning
  return report.findings.some(({ severity }) => severity === 'error') ? EXIT.notReady : EXIT.ok
}

/** Lets the selected node examine the cluster. If a local node cannot do that, this process examines that node. */
async function examine(flags: DoctorFlags): Promise<Examination> {
  const locally = async (why: string, health: Health | null = null) =>
    await (await import('./local.ts')).examineLocally(flags, why, health)
  let target: Target
  try {
    target = await findTarget(flags, 'always')
  } catch (error) {
    if (!(error instanceof CommandError) || apiUrlOf(flags) !== null) throw error
    if (error.exitCode !== EXIT.notRunning && inspectFlags(flags).problems.length === 0) throw error
    return await locally('its configuration is invalid')
  }
  if (target.api === '') return await locally('it is still starting')
  const health = target.pid === null ? null : await getReadiness(target, true).catch(errorMessage)
  if (typeof health === 'string') return await locally(`${target.api} is unreachable: ${health}`)
  try {
    const examination = await request(target, flags)
    // The report has a finding for whatever makes this request fail.
    const listed = await apiRequestTo(target, 'GET /connectors', { to: 'list connectors', msMax: HTTP_MS_MAX }).catch(
      () => undefined,
    )
    return { ...examination, connectors: listed?.connectors }
  } catch (error) {
    if (((error as Error).cause as Partial<Problem> | undefined)?.status !== 404) throw error
    if (target.pid !== null) return await locally(NO_ROUTE, health)
    throw new CommandError(EXIT.failed, `The node at ${target.api} was not checked: ${NO_ROUTE}. Select another node`)
  }
}

async function request(target: Target, flags: DoctorFlags): Promise<Examination> {
  const tokenHint = "pass the node's configuration with -c, or a token with --token-file or FLOCKMQ_API_TOKEN"
  const call = { to: 'check the cluster', msMax: EXAMINE_MS_MAX + HTTP_MS_MAX, tokenHint }
  if (flags.bundle === undefined) return { report: await apiRequestTo(target, 'GET /doctor', call) }
  const bundle = await apiRequestTo(target, 'GET /doctor/bundle', { ...call, msMax: 2 * call.msMax })
  return { report: bundle.report, bundle }
}

function save(path: string, bundle: Bundle): void {
  try {
    writeFileSync(path, formatJson(bundle, 1), { mode: 0o600, flag: 'wx' })
  } catch (error) {
    throw new CommandError(EXIT.failed, `Cannot write the bundle "${path}": ${describeFileError(error)}`)
  }
  const { nodes, contents } = bundle
  const saved = nodes.filter(({ error }) => error === undefined).length
  process.stderr.write(`Saved ${path} with the data of ${saved} of ${nodes.length} nodes.\n${contents}\n`)
}
