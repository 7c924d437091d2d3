import type { Result } from '../../../api-client/client.ts'
import { apiRequest } from '../../../command/api-client.ts'
import type { Command, Finish } from '../../../command/commander.ts'
import { examples, integerBetween, withNode } from '../../../command/common-options.ts'
import { show } from '../../../command/output.ts'
import { formatTable } from '../../../command/table.ts'
import { topCommand } from '../../../command/top-commands.ts'

type AuditPage = Result<'GET /audit'>
type AuditEntry = AuditPage['entries'][number]

/** Adds the `audit` command. */
export function addAudit(program: Command, finish: Finish): void {
  withNode(topCommand(program, 'audit', 'Tenants and users', 110))
    .description('List who changed what through the API, newest first.')
    .option('--tenant <tenant>', "list only this tenant's entries")
    .option('--limit <n>', 'maximum entries to list', integerBetween(1, 1_000), 50)
    .option('--after <cursor>', 'continue with older entries, from the cursor of the previous page')
    .option('--json', 'print JSON')
    .addHelpText('after', examples('flockmq audit', 'flockmq audit --tenant acme --limit 1000 --json'))
    .action(async ({ tenant, limit, after, ...flags }) => {
      const page = await apiRequest(flags, 'GET /audit', {
        to: 'read the audit log',
        scope: tenant,
        query: { limit, after },
      })
      finish(show(flags, page, formatAudit))
    })
}

function formatAudit({ entries, next }: AuditPage): string {
  if (entries.length === 0) return 'The audit log has no entries.\n'
  const header = ['TIME', 'CALLER', 'ADDRESS', 'TENANT', 'OUTCOME', 'OPERATION', 'TARGET']
  return formatTable([header, ...entries.map(rowOf)]) + (next === null ? '' : `Older entries: add --after ${next}\n`)
}

function rowOf({
  timeMs,
  caller,
  callerTenant,
  address,
  tenant,
  outcome,
  error,
  operation,
  target,
}: AuditEntry): string[] {
  return [
    new Date(timeMs).toISOString(),
    callerTenant === null ? (caller ?? '-') : `${callerTenant}/${caller}`,
    address || '-',
    tenant ?? '-',
    error === null ? outcome : `${outcome} (${error})`,
    operation,
    Object.entries(target)
      .map(([name, value]) => `${name}=${value}`)
      .join(' '),
  ]
}
