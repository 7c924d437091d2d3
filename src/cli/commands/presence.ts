import { type Command, Option } from 'commander'
import type { Result } from '../../api-client/client.ts'
import { apiRequest } from '../api-client.ts'
import { examples, integerFrom, type TenantFlags, withTenant, withTenantTitle } from '../common-options.ts'
import { show } from '../output.ts'
import { formatAge, formatTable } from '../table.ts'

type Page = Result<'GET /tenants/{tenant}/presence'>

interface ListFlags extends TenantFlags {
  online?: boolean
  offline?: boolean
  prefix?: string
  after?: string
  limit: number
}

const PAGE = 1_000
const TENANT_HELP = 'tenant of the clients'

/** Adds the `presence` command. */
export function addPresence(program: Command, finish: (exitCode: number) => void): void {
  const command = withTenant(program.command('presence'), TENANT_HELP)
    .description('List which clients are online, and when the others were last seen.')
    .addOption(new Option('--online', 'only connected clients').conflicts('offline'))
    .option('--offline', 'only disconnected clients')
    .option('--prefix <text>', 'only client ids with this prefix')
    .option('--after <cursor>', 'continue an earlier listing')
    .option('--limit <n>', 'maximum number of clients', integerFrom(1), 100)
    .addHelpText(
      'after',
      examples(
        'flockmq presence',
        'flockmq presence --offline --prefix meter- --json',
        'flockmq presence show meter-17',
      ),
    )
    .action(async (flags: ListFlags) =>
      finish(show(flags, await fetchStates(flags), withTenantTitle(flags, formatPage))),
    )
  withTenant(command.command('show'), TENANT_HELP)
    .description('Show whether a client is online, and since when.')
    .argument('<client>', 'client id')
    .addHelpText('after', examples('flockmq presence show meter-17', 'flockmq presence show meter-17 --json'))
    .action(async (client: string, _flags, own: Command) => {
      const flags = own.optsWithGlobals<TenantFlags>()
      const state = await apiRequest(flags, 'GET /tenants/{tenant}/presence/{client}', {
        to: "show a client's presence",
        params: { tenant: flags.tenant, client },
      })
      finish(show(flags, state, () => formatPage({ clients: [state], next: null })))
    })
}

/** Fetches pages of states until `--limit` is reached. */
async function fetchStates(flags: ListFlags): Promise<Page> {
  const { online, offline, prefix, after = '', limit } = flags
  const state = online ? 'online' : offline ? 'offline' : undefined
  const clients: Page['clients'] = []
  let next: string | null = after
  while (next !== null && clients.length < limit) {
    const page: Page = await apiRequest(flags, 'GET /tenants/{tenant}/presence', {
      to: 'list the presence of clients',
      params: { tenant: flags.tenant },
      query: { state, prefix, after: next, limit: Math.min(PAGE, limit - clients.length) },
    })
    clients.push(...page.clients)
    next = page.next
  }
  return { clients, next }
}

function formatPage({ clients, next }: Page): string {
  if (clients.length === 0) return 'No clients found.\n'
  const nowMs = Date.now()
  const rows = clients.map(({ clientId, online, timeMs, user, reason = '-' }) => [
    clientId,
    online ? 'online' : 'offline',
    formatAge(nowMs - timeMs),
    user || '-',
    reason,
  ])
  const table = formatTable([['CLIENT', 'STATE', 'FOR', 'USER', 'REASON'], ...rows])
  return next === null ? table : `${table}More clients may follow: raise --limit, or continue with --after ${next}\n`
}
