import type { Command } from 'commander'
import type { Result } from '../../../api-client/client.ts'
import { apiRequest } from '../../../cli/api-client.ts'
import { examples, integerBetween, withNode } from '../../../cli/common-options.ts'
import { type ShowFlags, show } from '../../../cli/output.ts'
import { formatTable } from '../../../cli/table.ts'

type AuditPage = Result<'GET /audit'>
type AuditEntry = AuditPage['entries'][number]

interface AuditFlags extends ShowFlags {
  tenant?: string
  limit: number
  after?: string
}

/** Adds the `audit` command. */
export function addAudit(program: Command, finish: (exitCode: number) => void): void {
  withNode(program.command('audit'))
    .description('List who changed what through the API, newest first.')
    .option('--tenant <tenant>', "list only this tenant's entries")
    .option('--limit <n>', 'maximum entries to list', integerBetween(1, 1_000), 50)
    .option('--after <cursor>', 'continue with older entries, from the cursor of the previous page')
    .option('--json', 'print JSON')
    .addHelpText('after', examples('flockmq audit', 'flockmq audit --tenant acme --limit 1000 --json'))
    .action(async ({ tenant, limit, after, ...flags }: AuditFlags) => {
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
