import { setTimeout as delay } from 'node:timers/promises'
import type { Result } from '../../../api-client/client.ts'
import { errorMessage } from '../../../base/errors.ts'
import { escapeLines, escapeText } from '../../../base/text/escape.ts'
import { apiRequestTo } from '../../../command/api-client.ts'
import type { AnyCommand, Finish, FlagsOf } from '../../../command/commander.ts'
import { examples, withNode } from '../../../command/common-options.ts'
import { CommandError, EXIT } from '../../../command/exit.ts'
import { show } from '../../../command/output.ts'
import { Progress } from '../../../command/progress.ts'
import { confirmLoss } from '../../../command/prompt.ts'
import { targetOf } from '../../../command/target.ts'

type Deletion = Result<'GET /tenants/{tenant}/deletion'>

type DeleteFlags = FlagsOf<typeof addTenantDelete>

const POLL_MS = 250
/** For how long the command keeps polling a node that fails to respond, as during an election. */
const FAILING_MS_MAX = 30_000

export function addTenantDelete(tenants: AnyCommand, finish: Finish) {
  const command = withNode(tenants.command('delete'))
    .description('Delete a tenant with all its data. Shows what will go, and asks first.')
    .argument('<tenant>', 'tenant name')
    .option('-y, --yes', 'do not ask for confirmation')
    .option('--dry-run', 'only show what would be deleted')
    .option('--no-wait', 'return once the deletion has started')
    .option('--json', 'print JSON')
    .addHelpText('after', examples('flockmq tenants delete acme --dry-run', 'flockmq tenants delete acme --yes'))
  command.action(async (tenant, flags) => finish(await deleteTenant(tenant, flags)))
  return command
}

async function deleteTenant(tenant: string, flags: DeleteFlags): Promise<number> {
  const target = targetOf(flags)
  const request = { to: 'delete a tenant', params: { tenant } }
  const query = (): Promise<Deletion> => apiRequestTo(target, 'GET /tenants/{tenant}/deletion', request)
  let deletion = await query()
  if (flags.dryRun) return show(flags, deletion, formatPreview)
  if (!flags.json) show(flags, deletion, formatPreview)
  else if (!flags.yes) process.stderr.write(escapeLines(formatPreview(deletion)))
  if (deletion.progress === null) {
    if (!flags.yes) await confirmLoss(`Deleting tenant "${tenant}" disconnects its clients and cannot be undone`)
    deletion = await apiRequestTo(target, 'DELETE /tenants/{tenant}', request)
  }
  if (!flags.wait) return show(flags, deletion, () => `The cluster is deleting tenant ${tenant}.\n`)
  const { state } = await follow(query)
  return show(flags, { ...deletion, state, progress: null }, () => `Deleted tenant ${tenant}.\n`)
}

async function follow(query: () => Promise<Deletion>): Promise<Deletion> {
  const line = new Progress()
  try {
    for (let respondedMs = performance.now(); ;) {
      await delay(POLL_MS)
      const deletion = await query().catch((error: unknown) => {
        if (performance.now() - respondedMs < FAILING_MS_MAX) return null
        const advice = 'The cluster continues the deletion, and --dry-run on any node shows its progress'
        throw new CommandError(EXIT.failed, `${errorMessage(error)}. ${advice}`)
      })
      if (deletion === null) continue
      respondedMs = performance.now()
      const { progress } = deletion
      if (progress === null) return deletion
      line.update(() =>
        escapeText(`Deleting: ${formatProgress(progress)}; left: ${countsOf(deletion).join(', ') || 'nothing'}`),
      )
    }
  } finally {
    line.end()
  }
}

function formatPreview(deletion: Deletion): string {
  const { tenant, uncounted, comesBack, progress } = deletion
  const section = (title: string, lines: readonly string[]): string =>
    lines.length === 0 ? '' : `${title}:\n${lines.map((line) => `  ${line}\n`).join('')}`
  const stored =
    section(`Tenant ${tenant} has`, countsOf(deletion)) + section('Not everything could be counted', uncounted)
  const running = progress === null ? '' : `It is being deleted: ${formatProgress(progress)}.\n`
  return (stored || `Tenant ${tenant} has no stored data.\n`) + section('This would come back', comesBack) + running
}

function formatProgress({ step, waitingFor, problem }: NonNullable<Deletion['progress']>): string {
  const waiting = waitingFor.length === 0 ? '' : `, waiting for ${waitingFor.join(', ')}`
  return `${step}${waiting}${problem === null ? '' : `, retrying (${problem})`}`
}

function countsOf({ counts }: Deletion): string[] {
  return Object.entries(counts).map(([kind, count]) => `${kind.replace(/[A-Z]/g, ' $&').toLowerCase()}: ${count}`)
}
