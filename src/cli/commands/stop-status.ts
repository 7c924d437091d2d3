import { setTimeout as delay } from 'node:timers/promises'
import type { Result } from '../../api-client/client.ts'
import { errorMessage } from '../../base/errors.ts'
import type { Health } from '../../cluster/health.ts'
import { apiRequestTo, getReadiness, HTTP_MS_MAX } from '../../command/api-client.ts'
import type { Command, Finish, FlagsOf } from '../../command/commander.ts'
import { examples, integerFrom, withConfig, withNode } from '../../command/common-options.ts'
import { type FoundTarget, findTarget } from '../../command/default-ports.ts'
import { CommandError, EXIT } from '../../command/exit.ts'
import { loadFlags } from '../../command/load-config.ts'
import { formatLine } from '../../command/table.ts'
import { requireHolder, type Target } from '../../command/target.ts'
import { topCommand } from '../../command/top-commands.ts'
import { isAlive } from '../../data-dir/lock.ts'
import { type LargeBacklog, largestBacklogs } from '../../domain/largest-backlogs.ts'
import { formatDetails } from '../../features/cluster/cli/status-details.ts'
import {
  type ConnectorProblem,
  connectorProblems,
  formatConnectorProblems,
} from '../../features/connectors/cli/problems.ts'
import { formatLargest, formatProblems, type Problems } from '../../features/queues/cli/problems.ts'
import { formatSpace, type Space } from '../../features/space/cli/format.ts'
import { formatQuotaProblems, type QuotaProblems } from '../../features/tenant/cli/quotas.ts'

type NodeStatus = Result<'GET /status'>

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

/** Leaves out a list whose request fails. */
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
