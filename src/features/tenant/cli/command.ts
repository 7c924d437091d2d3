import type { Result } from '../../../api-client/client.ts'
import { apiRequest } from '../../../command/api-client.ts'
import type { Command, Finish, FlagsOf } from '../../../command/commander.ts'
import { examples, integerFrom, WATCH, withNode } from '../../../command/common-options.ts'
import { EXIT } from '../../../command/exit.ts'
import { watch } from '../../../command/output.ts'
import { formatLine, formatTable, formatUnreachableNodes } from '../../../command/table.ts'
import { topCommand } from '../../../command/top-commands.ts'
import { addTenantDelete } from './delete.ts'
import { addLimits } from './limits.ts'
import { addQuotas } from './quotas.ts'
import { addSettings } from './settings.ts'
import { addTenantStates } from './states.ts'

type TenantList = Result<'GET /tenants'>

/** Adds the commands for tenants, their settings and their quotas, and for the limits of all tenants together. */
export function addTenants(program: Command, finish: Finish): void {
  addTenantList(program, finish)
  addSettings(program, finish)
  addQuotas(program, finish)
  addLimits(program, finish)
}

function addTenantList(program: Command, finish: Finish) {
  const command = withNode(topCommand(program, 'tenants', 'Tenants and users', 10))
    .description('List, suspend, resume or delete tenants.')
    .option('--after <tenant>', 'start after this tenant, for paging')
    .option('--limit <n>', 'maximum number of tenants, up to 1000', integerFrom(1), 100)
    .option('--json', 'print JSON')
    .option(...WATCH)
    .addHelpText('after', examples('flockmq tenants', 'flockmq tenants --limit 1000 --json'))
  command.action(async (flags) => finish(await tenants(flags)))
  addTenantStates(command, finish)
  addTenantDelete(command, finish)
  return command
}

/** Prints the tenants that have connections, stored data or custom settings. */
async function tenants(flags: FlagsOf<typeof addTenantList>): Promise<number> {
  const { after = '', limit } = flags
  await watch(flags, {
    query: () => apiRequest(flags, 'GET /tenants', { to: 'list tenants', query: { after, limit } }),
    format: formatTenants,
  })
  return EXIT.ok
}

export function formatTenants({ tenants: found, next, silent }: TenantList): string {
  const rows = found.map(({ tenant, connections, sessions, retained, configured, state }) => {
    return [tenant, ...[connections, sessions, retained].map(String), configured ? 'own' : '-', state]
  })
  const counts = ['CONNECTIONS', 'STORED SESSIONS', 'RETAINED']
  const table = formatTable([['TENANT', ...counts, 'SETTINGS', 'STATE'], ...rows], new Set(counts))
  const more = next === null ? '' : formatLine(`More tenants exist: use --after ${next} or raise --limit`)
  return `${rows.length === 0 ? 'There are no tenants.\n' : table}${more}${formatUnreachableNodes(silent)}`
}
