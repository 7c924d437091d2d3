import type { Result } from '../../../api-client/client.ts'
import { apiRequest } from '../../../command/api-client.ts'
import type { Command, Finish, FlagsOf } from '../../../command/commander.ts'
import { examples, integerFrom, WATCH, withNode } from '../../../command/common-options.ts'
import { EXIT } from '../../../command/exit.ts'
import { watch } from '../../../command/output.ts'
import { formatBytes, formatTable, formatUnreachableNodes } from '../../../command/table.ts'
import { topCommand } from '../../../command/top-commands.ts'

type Top = Result<'GET /top'>

export function addTop(program: Command, finish: Finish) {
  const command = withNode(topCommand(program, 'top', 'Clients', 110))
    .description('Show the busiest clients and tenants, and the slowest subscribers.')
    .option('--tenant <tenant>', 'only clients of this tenant')
    .option('--limit <n>', 'maximum number of rows per table', integerFrom(1), 10)
    .option('--json', 'print JSON')
    .option(...WATCH)
    .addHelpText('after', examples('flockmq top', 'flockmq top --watch --tenant acme'))
  command.action(async (flags) => finish(await top(flags)))
  return command
}

/** Prints the busiest clients and tenants of the last second. */
async function top(flags: FlagsOf<typeof addTop>): Promise<number> {
  const { tenant, limit } = flags
  const query = () => apiRequest(flags, 'GET /top', { to: 'list the busiest clients', scope: tenant, query: { limit } })
  // `flockmq top` needs no pause between screen updates, because each request already takes one second to sample the
  // traffic.
  await watch(flags, { query, format: formatTop, everyMs: 0 })
  return EXIT.ok
}

export function formatTop({ clients, slow, tenants, silent }: Top): string {
  const tables = [tableOfTenants(tenants), tableOfClients('BUSY CLIENT', clients), tableOfClients('SLOW CLIENT', slow)]
  const shown = tables.filter(Boolean)
  return `${shown.length === 0 ? 'No active clients.\n' : shown.join('\n')}${formatUnreachableNodes(silent)}`
}

function tableOfTenants(tenants: Top['tenants']): string {
  if (tenants.length === 0) return ''
  const header = ['TENANT', 'CONNECTIONS', 'IN/S', 'OUT/S']
  const rows = tenants.map(({ tenant, connections, messagesIn, messagesOut }) => {
    return [tenant, String(connections), String(Math.round(messagesIn)), String(Math.round(messagesOut))]
  })
  return formatTable([header, ...rows], new Set(header.slice(1)))
}

function tableOfClients(title: string, clients: Top['clients']): string {
  if (clients.length === 0) return ''
  const numericColumns = ['IN', 'OUT', 'WAITING', 'LOST/S']
  const rate = (bytes: number) => `${formatBytes(Math.round(bytes))}/s`
  const rows = clients.map(({ client, tenant, node, bytesIn, bytesOut, waitingBytes, lost }) => {
    return [client, tenant, node, rate(bytesIn), rate(bytesOut), formatBytes(waitingBytes), String(Math.round(lost))]
  })
  return formatTable([[title, 'TENANT', 'NODE', ...numericColumns], ...rows], new Set(numericColumns))
}
