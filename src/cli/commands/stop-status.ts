import { setTimeout as delay } from 'node:timers/promises'
import type { Result } from '../../api-client/client.ts'
import { errorMessage } from '../../base/errors.ts'
import type { Health } from '../../cluster/health.ts'
import { type LargeBacklog, largestBacklogs } from '../../domain/largest-backlogs.ts'
import {
  type ConnectorProblem,
  connectorProblems,
  formatConnectorProblems,
} from '../../features/connectors/cli/problems.ts'
import { formatLargest, formatProblems, type Problems } from '../../features/queues/cli/problems.ts'
import { formatSpace, type Space } from '../../features/space/cli/format.ts'
import { formatQuotaProblems, type QuotaProblems } from '../../features/tenant/cli/quotas.ts'
import { isAlive } from '../../node/data-dir/lock.ts'
import { apiRequestTo, getReadiness, HTTP_MS_MAX } from '../api-client.ts'
import type { Command, Finish, FlagsOf } from '../commander.ts'
import { examples, integerFrom, withConfig, withNode } from '../common-options.ts'
import { type FoundTarget, findTarget } from '../default-ports.ts'
import { CommandError, EXIT } from '../exit.ts'
import { loadFlags } from '../load-config.ts'
import { formatAge, formatLine } from '../table.ts'
import { requireHolder, type Target } from '../target.ts'
import { topCommand } from '../top-commands.ts'

/** Maximum stored values in the text of `status`. */
const STORED_SHOWN_MAX = 20

type NodeStatus = Result<'GET /status'>
type BalancingProgress = NonNullable<NodeStatus['balancing']>
type FailureTolerance = NonNullable<NodeStatus['tolerance']>

const POLL_MS = 50

export function addStopAndStatus(program: Command, finish: Finish) {
  const stopCommand = withConfig(topCommand(program, 'stop', 'Node', 40))
    .description('Stop the node that uses a data directory, and wait for it to exit.')
    .option('--timeout <seconds>', 'how long to wait for the node to exit', integerFrom(1), 30)
    .addHelpText('after', examples('flockmq stop', 'flockmq stop --data /var/lib/flockmq --timeout 60'))
  stopCommand.action(async (flags) => finish(await stop(flags)))
  const statusCommand = withNode(topCommand(program, 'status', 'Node', 50))
    .description('Show whether a node is running and ready.')
    .option('--json', 'print JSON')
    .addHelpText(
      'after',
      examples(
        'flockmq status',
        'flockmq status --data /var/lib/flockmq --json',
        'flockmq status --api https://n1.example:8091 --token-file token',
      ),
    )
  statusCommand.action(async (flags) => finish(await status(flags)))
  return { stop: stopCommand, status: statusCommand }
}

/** Sends SIGTERM to the node that holds the data directory, and waits for its process to exit. */
async function stop(flags: FlagsOf<typeof addStopAndStatus, 'stop'>): Promise<number> {
  const { config } = loadFlags(flags, ['node.data'])
  const holder = requireHolder(config.node.data)
  process.kill(holder.pid, 'SIGTERM')
  const endMs = performance.now() + flags.timeout * 1000
  while (isAlive(holder)) {
    if (performance.now() > endMs) {
      throw new CommandError(EXIT.failed, `Process ${holder.pid} is still running after ${flags.timeout} seconds`)
    }
    await delay(POLL_MS)
  }
  process.stdout.write(`stopped ${holder.pid}\n`)
  return EXIT.ok
}

interface Status {
  /** The node's process id, or null if the node was selected by URL. */
  pid: number | null
  api: string
  ready: boolean
  degraded: boolean
  reasons: Health['reasons']
  /** The node's detailed status. Empty if that request failed, for example without a valid token. */
  details: Partial<NodeStatus>
  /** Why a node that reported its readiness gave no details. */
  detailsError?: string
  /** The cluster's queues that need an operator. They do not affect readiness. Absent if the node did not report them. */
  queueProblems?: Problems | undefined
  /** Likewise, the connectors that are down. */
  connectorProblems?: ConnectorProblem[] | undefined
  /** The largest among the queues and the backlogs of connectors. */
  largest?: LargeBacklog[]
  /** Likewise, the tenants that are at a quota on stored messages. */
  quotaProblems?: QuotaProblems | undefined
  /** Likewise, the time until disk space is short. */
  space?: Space | undefined
}

/** Prints the readiness, cluster and listeners of a node. */
async function status(flags: FlagsOf<typeof addStopAndStatus, 'status'>): Promise<number> {
  const found = await fetchStatus(await findTarget({ ...flags, isTokenOptional: true }))
  process.stdout.write(flags.json ? `${JSON.stringify(found, null, 2)}\n` : formatStatus(found))
  return found.ready ? EXIT.ok : EXIT.notReady
}

async function fetchStatus(target: FoundTarget): Promise<Status> {
  const { pid, api } = target
  const unreachable = (message: string): Status => {
    return { pid, api, ready: false, degraded: false, reasons: [{ part: 'api', message }], details: {} }
  }
  if (api === '') return unreachable('the node is still starting')
  try {
    const isLocal = pid !== null || target.defaultMqttUrl !== undefined
    const { ready, degraded = false, reasons } = await getReadiness(target, isLocal)
    const details = await fetchDetails(target)
    const problems = ready && details.details.hostId !== undefined ? await fetchProblems(target) : {}
    return { pid, api, ready, degraded, reasons, ...details, ...problems }
  } catch (error) {
    return unreachable(`${api} is unreachable: ${errorMessage(error)}`)
  }
}

async function fetchDetails(target: Target): Promise<Pick<Status, 'details' | 'detailsError'>> {
  const tokenHint = "pass the node's configuration with -c, or a token with --token-file or FLOCKMQ_API_TOKEN"
  try {
    return {
      details: await apiRequestTo(target, 'GET /status', { to: 'get the details', msMax: HTTP_MS_MAX, tokenHint }),
    }
  } catch (error) {
    return { details: {}, detailsError: errorMessage(error) }
  }
}

/** Leaves out a list whose request fails, as it does on a node of an earlier release. */
async function fetchProblems(
  target: Target,
): Promise<Pick<Status, 'queueProblems' | 'connectorProblems' | 'largest' | 'quotaProblems' | 'space'>> {
  const [queueProblems, connectors, quotaProblems, space] = await Promise.all([
    apiRequestTo(target, 'GET /queue-problems', { to: 'list queues', msMax: HTTP_MS_MAX }).catch(() => undefined),
    apiRequestTo(target, 'GET /connectors', { to: 'list connectors', msMax: HTTP_MS_MAX }).catch(() => undefined),
    apiRequestTo(target, 'GET /quota-problems', { to: 'list quotas', msMax: HTTP_MS_MAX }).catch(() => undefined),
    apiRequestTo(target, 'GET /space', { to: 'show disk space', msMax: HTTP_MS_MAX }).catch(() => undefined),
  ])
  const largest = largestBacklogs(queueProblems?.largest ?? [], connectors?.connectors ?? [])
  return {
    queueProblems,
    connectorProblems: connectors && connectorProblems(connectors),
    ...(largest.length > 0 && { largest }),
    quotaProblems,
    space,
  }
}

function formatStatus(found: Status): string {
  const { pid, api, ready, degraded, reasons, details, detailsError, queueProblems, quotaProblems } = found
  const own = pid === null ? '' : `, pid ${pid}`
  const state = degraded ? 'ready (degraded)' : ready ? 'ready' : 'not ready'
  const missing = detailsError === undefined ? '' : `  ${formatLine(detailsError)}`
  const queues = queueProblems === undefined ? '' : formatProblems(queueProblems, '  queue      ')
  const largest = formatLargest(found.largest ?? [], '  largest    ')
  const connectors = formatConnectorProblems(found.connectorProblems ?? [], '  connector  ')
  const space = found.space === undefined ? '' : formatSpace(found.space, '  space      ')
  const quotas = quotaProblems === undefined ? '' : formatQuotaProblems(quotaProblems, '  quota      ')
  return `${state}${own}, api ${api || '-'}\n${formatDetails(reasons, details)}${queues}${connectors}${largest}${space}${quotas}${missing}`
}

/** Formats a node's health problems, cluster, failure tolerance, balancing and listeners. */
export function formatDetails(reasons: Health['reasons'], details: Partial<NodeStatus>): string {
  const { cluster, tolerance, balancing, damage, slowNodes = [], listeners = [] } = details
  const lines = reasons.map(({ part, message }) => `  ${part}: ${message}`)
  if (cluster !== undefined) {
    const { name, id, members, alive, stopped = 0 } = cluster
    const counts = `${members} members, ${alive} alive${stopped > 0 ? `, ${stopped} stopped` : ''}`
    lines.push(`  cluster    ${name} (${id ?? 'not formed yet'}), ${counts}`)
  }
  if (tolerance !== undefined && cluster?.id !== null) lines.push(...toleranceLines(tolerance))
  for (const { message } of slowNodes) {
    if (!reasons.some((reason) => reason.message === message))
      lines.push(`  demoted    ${formatLine(message).trimEnd()}`)
  }
  if (balancing !== undefined && cluster?.id !== null) lines.push(`  balancing  ${formatBalancing(balancing)}`)
  for (const { message } of balancing?.notLeading ?? []) lines.push(`             ${formatLine(message).trimEnd()}`)
  const { differing = 0, differences = [], stored = [], storedCount = 0 } = details.settings ?? {}
  for (const { message } of differences) lines.push(`  differs    ${formatLine(message).trimEnd()}`)
  if (differing > differences.length) lines.push(`             and ${differing - differences.length} more settings`)
  const disputed = stored.filter((each) => each.differing.length > 0 || each.waitsFor.length > 0)
  for (const { message, waitsFor } of disputed.slice(0, STORED_SHOWN_MAX))
    lines.push(`  ${waitsFor.length > 0 ? 'waiting ' : 'disputed'}   ${formatLine(message).trimEnd()}`)
  // The response has the disputed values first, but may not have all of them.
  const atLeast = disputed.length === stored.length && storedCount > stored.length ? 'at least ' : ''
  if (disputed.length > STORED_SHOWN_MAX)
    lines.push(`             and ${atLeast}${disputed.length - STORED_SHOWN_MAX} more disputed values`)
  if (details.backup !== undefined && cluster?.id !== null) lines.push(`  backup     ${formatBackup(details.backup)}`)
  for (const text of details.encryption?.warnings ?? []) lines.push(`  encryption ${formatLine(text).trimEnd()}`)
  if (damage !== undefined) {
    lines.push(`  damage     ${damage.state}: ${damage.summary}`)
    for (const { at, kind, detail } of damage.findings)
      lines.push(`             ${at} ${kind}: ${formatLine(detail).trimEnd()}`)
  }
  for (const { name, type, address, closed } of listeners)
    lines.push(`  ${closed ? 'closed   ' : 'listening'}  ${name} (${type}) ${address}`)
  return lines.map((line) => `${line}\n`).join('')
}

function formatBackup({ lastSuccess, lastAttempt }: NonNullable<NodeStatus['backup']>): string {
  if (lastSuccess !== null)
    return `${formatAge(Math.max(0, Date.now() - Date.parse(lastSuccess)))} ago (${lastSuccess})`
  return lastAttempt === null ? 'none recorded' : `none has succeeded; the last attempt began at ${lastAttempt}`
}

function formatBalancing({ finished, pendingRanges, pending }: BalancingProgress): string {
  if (finished) return 'finished'
  if (pendingRanges === 0) return 'not finished: waiting for the leaders of some ranges to report their state'
  const more = pendingRanges > pending.length ? ` and ${pendingRanges - pending.length} more` : ''
  return `not finished: ${pending.join(', ')}${more}`
}

function toleranceLines(tolerance: FailureTolerance): string[] {
  const { zones, twoFailuresCommand, networkSplits } = tolerance
  const lines = [`  tolerates  ${formatTolerance(tolerance)}`]
  if (zones !== undefined) lines.push(`             ${formatZones(zones)}`)
  if (twoFailuresCommand !== undefined) lines.push(`             to tolerate 2 node failures: ${twoFailuresCommand}`)
  if (networkSplits !== undefined) lines.push(`  network    ${formatLine(networkSplits.message).trimEnd()}`)
  return lines
}

function formatTolerance({ nodeFailures, limitedBy, rangesWithoutQuorum }: FailureTolerance): string {
  const failures = `${nodeFailures} node ${nodeFailures === 1 ? 'failure' : 'failures'}`
  const ranges = limitedBy.length === 0 ? '' : ` (${limitedBy.join(', ')})`
  if (rangesWithoutQuorum === 0) return `${failures}, limited by ${limitedBy.join(', ')}`
  return `${failures}: ${rangesWithoutQuorum} ${rangesWithoutQuorum === 1 ? 'range has' : 'ranges have'} no quorum${ranges}`
}

function formatZones({ count, failures, limitedBy, nodesWithoutZone }: NonNullable<FailureTolerance['zones']>): string {
  const tolerated = `${failures} zone ${failures === 1 ? 'failure' : 'failures'}`
  if (nodesWithoutZone.length > 0) return `${tolerated}: node.zone is not set on ${nodesWithoutZone.join(', ')}`
  if (count < 3) return `${tolerated}: the nodes are in ${count === 1 ? '1 zone' : '2 zones'}, and 3 are needed`
  return `${tolerated} of ${count} zones${limitedBy.length === 0 ? '' : `, limited by ${limitedBy.join(', ')}`}`
}
