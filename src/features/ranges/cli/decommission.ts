import { setTimeout as delay } from 'node:timers/promises'
import type { Result } from '../../../api-client/client.ts'
import { apiRequest } from '../../../command/api-client.ts'
import type { Command, Finish, FlagsOf } from '../../../command/commander.ts'
import { examples, withNode } from '../../../command/common-options.ts'
import { CommandError, EXIT } from '../../../command/exit.ts'
import { formatLine } from '../../../command/table.ts'
import { topCommand } from '../../../command/top-commands.ts'
import { refusalOf } from '../decommission.ts'

type DecommissionInfo = Result<'GET /decommission/{node}'>

type Flags = FlagsOf<typeof addDecommission>

const ACCESS_ADVICE =
  "its machine still has the cluster's secrets: to end its access, follow docs/security/incidents.md#removing-a-machine"
const POLL_MS = 1_000
/**
 * After this many consecutive polls that find the decommission blocked, the cause is assumed to be more than a brief
 * election.
 */
const BLOCKED_POLLS_MAX = 15
const WRITE_MS_MAX = 30_000
/** How a request fails once a stopping node has closed its API. */
const STOPPED_CODES = ['ECONNREFUSED', 'ECONNRESET', 'EPIPE']

export function addDecommission(program: Command, finish: Finish) {
  const command = withNode(topCommand(program, 'decommission', 'Cluster', 80))
    .description('Move all replicas off a node and remove it from the cluster permanently.')
    .argument('<node>', 'node name or id')
    .option('--cancel', 'cancel a decommission that has not finished')
    .option('--yes', 'proceed even if ranges end up with fewer replicas')
    .option('--json', 'print one JSON line per change')
    .addHelpText(
      'after',
      examples('flockmq decommission n3', 'flockmq decommission n3 --yes --json', 'flockmq decommission n3 --cancel'),
    )
  command.action(async (node, flags) => finish(await decommission(node, flags)))
  return command
}

/** Starts a decommission and waits until the node has left the cluster. With `--cancel`, cancels it instead. */
async function decommission(node: string, flags: Flags): Promise<number> {
  const request = { to: 'decommission a node', params: { node }, msMax: WRITE_MS_MAX }
  if (flags.cancel) return print(flags, await apiRequest(flags, 'DELETE /decommission/{node}', request))
  let info = await apiRequest(flags, 'POST /decommission/{node}', { ...request, body: { yes: flags.yes === true } })
  if (info.values !== undefined && !flags.json) {
    const values = info.values.map((each) => `  ${formatLine(each).trimEnd()}\n`).join('')
    process.stdout.write(`Only the file of ${info.node} has these values. Copy them into the other files:\n${values}`)
  }
  let blockedPolls = 0
  for (let printed = ''; ;) {
    const now = flags.json ? JSON.stringify(info) : formatProgress(info)
    if (now !== printed) process.stdout.write(`${now}\n`)
    printed = now
    if (info.state === 'gone') return EXIT.ok
    if (info.state === 'member') throw new CommandError(EXIT.failed, `The decommission of ${node} was cancelled`)
    const refusal = refusalOf(info, true)
    blockedPolls = refusal === null ? 0 : blockedPolls + 1
    if (blockedPolls >= BLOCKED_POLLS_MAX) {
      const pending = `The decommission continues once that is resolved. To cancel it: flockmq decommission ${node} --cancel`
      throw new CommandError(EXIT.failed, `${refusal}\n${pending}`)
    }
    await delay(POLL_MS)
    // Poll by node id, because the node's name no longer resolves once it has left the cluster.
    const next = await poll(flags, info)
    if (next === null) return onApiNodeStopped(info)
    info = next
  }
}

/** Fetches the progress of the decommission. Returns null if the node that serves the API request has stopped. */
async function poll(flags: Flags, { id: node, plan }: DecommissionInfo): Promise<DecommissionInfo | null> {
  try {
    return await apiRequest(flags, 'GET /decommission/{node}', { to: 'decommission a node', params: { node } })
  } catch (error) {
    if (error instanceof CommandError && error.exitCode === EXIT.notRunning) return null
    if (plan?.done && STOPPED_CODES.includes(((error as Error).cause as NodeJS.ErrnoException | undefined)?.code ?? ''))
      return null
    throw error
  }
}

/**
 * Ends `flockmq decommission` when the node that the CLI was connected to has stopped. That node may be the one being
 * decommissioned, so this is an error only if replicas were still left to move.
 */
function onApiNodeStopped({ node, plan }: DecommissionInfo): number {
  if ((plan?.replicas ?? 0) > 0)
    throw new CommandError(
      EXIT.notRunning,
      `The node that served this command stopped while ${node} was being decommissioned`,
    )
  process.stdout.write(
    `the node that served this command has stopped: run \`flockmq members\` on another node to check that ${node} has left\n${ACCESS_ADVICE}\n`,
  )
  return EXIT.ok
}

function print(flags: Flags, info: DecommissionInfo): number {
  process.stdout.write(`${flags.json ? JSON.stringify(info) : formatProgress(info)}\n`)
  return EXIT.ok
}

function formatProgress({ node, state, plan }: DecommissionInfo): string {
  if (state === 'gone') return `${node} is decommissioned: its data directory can be deleted\n${ACCESS_ADVICE}`
  if (state === 'member') return `${node} remains a member of the cluster`
  const { replicas, leaders, remaining, refused } = plan!
  if (replicas === 0 && refused.length > 0) return `${node} is leaving, but is blocked: ${refused[0]}`
  const first = remaining[0]
  const waits = first === undefined ? '' : `, range ${first.range} waits for ${first.waits}`
  return `${node} is leaving: ${replicas} replicas remain, ${leaders} of them leaders${waits}`
}
