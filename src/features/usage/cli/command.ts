import { pipeline } from 'node:stream/promises'
import type { Result } from '../../../api-client/client.ts'
import { apiRequest, openApiStream } from '../../../command/api-client.ts'
import { type Command, type Finish, Option } from '../../../command/commander.ts'
import { examples, integerBetween, withNode } from '../../../command/common-options.ts'
import { CommandError, EXIT } from '../../../command/exit.ts'
import { show } from '../../../command/output.ts'
import { formatBytes, formatTable } from '../../../command/table.ts'
import { targetOf } from '../../../command/target.ts'
import { topCommand } from '../../../command/top-commands.ts'

const DOWNLOAD_MS_MAX = 3_600_000
const NUMBERS = ['MESSAGES IN', 'BYTES IN', 'MESSAGES OUT', 'BYTES OUT', 'CONNECTED HOURS', 'STORED']

/** Adds the `usage` command. */
export function addUsage(program: Command, finish: Finish): void {
  withNode(topCommand(program, 'usage', 'Tenants and users', 40))
    .description("List each tenant's messages, connected time and stored bytes by day.")
    .option('--tenant <tenant>', 'list only the current tenant of this name')
    .option('--from <date>', 'first UTC day, such as 2027-01-01 (default: 30 days before --to)')
    .option('--to <date>', 'last UTC day (default: today)')
    .option('--limit <n>', 'maximum rows to list', integerBetween(1, 1_000), 100)
    .option('--after <cursor>', 'continue from the cursor of the previous page')
    .addOption(new Option('--csv', 'print all rows as CSV').conflicts(['json', 'limit', 'after']))
    .option('--json', 'print JSON')
    .addHelpText(
      'after',
      examples('flockmq usage --tenant acme', 'flockmq usage --from 2027-01-01 --to 2027-01-31 --csv'),
    )
    .action(async ({ tenant, from, to, limit, after, csv, ...flags }) => {
      const call = { to: 'read the usage', scope: tenant }
      if (!csv) {
        const page = await apiRequest(flags, 'GET /usage', { ...call, query: { from, to, limit, after } })
        return finish(show(flags, page, formatUsage))
      }
      const signal = AbortSignal.timeout(DOWNLOAD_MS_MAX)
      const response = await openApiStream(targetOf(flags), 'GET /usage.csv', { ...call, query: { from, to } }, signal)
      await pipeline(response, process.stdout, { end: false }).catch((cause: NodeJS.ErrnoException) => {
        if (cause.code !== 'EPIPE')
          throw new CommandError(EXIT.failed, `The CSV is incomplete: ${cause.message}`, { cause })
      })
      finish(EXIT.ok)
    })
}

function formatUsage({ days, next, from, to }: Result<'GET /usage'>): string {
  if (days.length === 0) return `No usage is stored from ${from} to ${to}. New usage appears within a minute.\n`
  const rows = days.map((row) => [
    row.deletedAtMs === null ? row.tenant : `${row.tenant} (deleted)`,
    row.day,
    String(row.messagesIn),
    formatBytes(row.bytesIn),
    String(row.messagesOut),
    formatBytes(row.bytesOut),
    (row.connectedSeconds / 3_600).toFixed(2),
    formatBytes(row.storedBytes),
  ])
  const more = next === null ? '' : `More rows: add --after ${next}\n`
  return formatTable([['TENANT', 'DAY', ...NUMBERS], ...rows], new Set(NUMBERS)) + more
}
