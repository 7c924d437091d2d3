import { setTimeout as delay } from 'node:timers/promises'
import type { Result } from '../../../api-client/client.ts'
import { apiRequest } from '../../../command/api-client.ts'
import { type Command, type Finish, type FlagsOf, Option } from '../../../command/commander.ts'
import {
  examples,
  integerFrom,
  type TenantFlags,
  withTenant,
  withTenantTitle,
} from '../../../command/common-options.ts'
import { show } from '../../../command/output.ts'
import { apiPages } from '../../../command/pages.ts'
import { formatAge, formatTable } from '../../../command/table.ts'
import { topCommand } from '../../../command/top-commands.ts'

type Page = Result<'GET /tenants/{tenant}/presence'>
type Counts = Result<'GET /tenants/{tenant}/presence-counts'>
type Scan = Counts['scan']

type ListFlags = FlagsOf<typeof addPresence>

const PAGE = 1_000
const ORDERS = ['longest-offline', 'recently-offline'] as const
/** The pause before a request is repeated while the node scans. */
const POLL_MS = 200
/** The age of a result is printed from this age on. */
const AGE_SHOWN_MS = 5_000
const TENANT_HELP = 'tenant of the clients'

/** Adds the `presence` command. */
export function addPresence(program: Command, finish: Finish) {
  const command = withTenant(topCommand(program, 'presence', 'Clients', 40), TENANT_HELP)
    .description('List which clients are online, and when the others were last seen.')
    .addOption(new Option('--online', 'only connected clients').conflicts('offline'))
    .option('--offline', 'only disconnected clients')
    .option('--prefix <text>', 'only client ids with this prefix')
    .addOption(
      new Option('--sort <order>', 'only disconnected clients, by their time offline')
        .choices(ORDERS)
        .conflicts('online'),
    )
    .option('--after <cursor>', 'continue an earlier listing')
    .option('--limit <n>', 'maximum number of clients', integerFrom(1), 100)
    .addHelpText(
      'after',
      examples(
        'flockmq presence',
        'flockmq presence --offline --prefix meter- --json',
        'flockmq presence --sort longest-offline --limit 20',
        'flockmq presence count',
        'flockmq presence show meter-17',
      ),
    )
  command.action(async (flags) => {
    const page = await fetchStates(flags)
    const nowMs = page.nowMs ?? (await fetchNowMs(flags))
    finish(
      show(
        flags,
        page,
        withTenantTitle(flags, () => formatPage(page, nowMs)),
      ),
    )
  })
  withTenant(command.command('count'), TENANT_HELP)
    .description('Count the online and offline clients.')
    .option('--prefix <text>', 'only client ids with this prefix')
    .addHelpText('after', examples('flockmq presence count', 'flockmq presence count --prefix meter- --json'))
    .action(async (flags) => {
      const counts = await whenScanned(() =>
        apiRequest(flags, 'GET /tenants/{tenant}/presence-counts', {
          to: 'count the online and offline clients',
          params: { tenant: flags.tenant },
          query: { prefix: flags.prefix },
        }),
      )
      finish(show(flags, counts, withTenantTitle(flags, formatCounts)))
    })
  withTenant(command.command('show'), TENANT_HELP)
    .description('Show whether a client is online, and since when.')
    .argument('<client>', 'client id')
    .addHelpText('after', examples('flockmq presence show meter-17', 'flockmq presence show meter-17 --json'))
    .action(async (client, flags) => {
      const state = await apiRequest(flags, 'GET /tenants/{tenant}/presence/{client}', {
        to: "show a client's presence",
        params: { tenant: flags.tenant, client },
      })
      const nowMs = await fetchNowMs(flags)
      finish(show(flags, state, () => formatPage({ clients: [state], next: null }, nowMs)))
    })
  return command
}

/** Fetches pages of states until `--limit` is reached. A sorted list reports the oldest scan among its pages. */
async function fetchStates(flags: ListFlags): Promise<Page> {
  const { online, offline, prefix, sort, after = '', limit } = flags
  const state = online ? 'online' : offline ? 'offline' : undefined
  const found: Page = { clients: [], next: after }
  const pages = apiPages(
    flags,
    'GET /tenants/{tenant}/presence',
    {
      to: 'list the presence of clients',
      params: { tenant: flags.tenant },
      query: { state, prefix, sort, after, limit: PAGE },
    },
    { items: 'clients', itemsMax: limit, send: (...call) => whenScanned(() => apiRequest(...call)) },
  )
  for await (const { clients, next, scan, nowMs } of pages) {
    found.clients.push(...clients)
    found.next = next
    if (nowMs !== undefined) found.nowMs = nowMs
    if (scan !== undefined && scan.ageMs! >= (found.scan?.ageMs ?? 0)) found.scan = scan
  }
  return found
}

/**
 * Returns the cluster's time, from which the table computes durations.
 * JSON output has no durations, so it needs no request.
 */
async function fetchNowMs(flags: TenantFlags): Promise<number> {
  if (flags.json) return Date.now()
  const request = { to: "read the cluster's time", params: { tenant: flags.tenant }, query: { limit: 1, now: true } }
  const page = await apiRequest(flags, 'GET /tenants/{tenant}/presence', request)
  return page.nowMs ?? Date.now()
}

/**
 * Repeats a request while the node scans, so that the result is not an outdated one. A terminal shows the progress.
 */
async function whenScanned<Found extends { scan?: Scan }>(request: () => Promise<Found>): Promise<Found> {
  const status = (text: string) => process.stderr.isTTY && process.stderr.write(`\r\x1b[K${text}`)
  let found = await request()
  if (!isPending(found)) return found
  try {
    while (isPending(found)) {
      status(`Scanning: ${found.scan!.scanned ?? 0} states read`)
      await delay(POLL_MS)
      found = await request()
    }
    return found
  } finally {
    status('')
  }
}

function isPending({ scan }: { scan?: Scan }): boolean {
  return scan !== undefined && (scan.ageMs === null || scan.scanned !== null)
}

function formatCounts({ online, offline, scan }: Counts): string {
  return (
    formatTable([
      ['ONLINE', 'OFFLINE'],
      [String(online), String(offline)],
    ]) + formatScan(scan)
  )
}

function formatPage({ clients, next, scan }: Page, nowMs: number): string {
  if (clients.length === 0) return `No clients found.\n${formatScan(scan)}`
  const rows = clients.map(({ clientId, online, timeMs, user, reason = '-' }) => [
    clientId,
    online ? 'online' : 'offline',
    formatAge(nowMs - timeMs),
    user || '-',
    reason,
  ])
  const table = formatTable([['CLIENT', 'STATE', 'FOR', 'USER', 'REASON'], ...rows]) + formatScan(scan)
  return next === null ? table : `${table}More clients may follow: raise --limit, or continue with --after ${next}\n`
}

function formatScan(scan: Scan | undefined): string {
  const ageMs = scan?.ageMs ?? 0
  const age = ageMs >= AGE_SHOWN_MS ? `As of ${formatAge(ageMs)} ago.\n` : ''
  if (!scan?.quotaReached) return age
  return `${age}Clients may be missing: the tenant has reached retainTopicsMax or retainBytesMax.\n`
}
