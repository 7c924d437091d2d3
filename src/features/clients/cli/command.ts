import type { Problem } from '../../../api/problems.ts'
import type { Input, Result } from '../../../api-client/client.ts'
import { escapeLines } from '../../../base/text/escape.ts'
import { apiRequest } from '../../../command/api-client.ts'
import type { Command, Finish, FlagsOf } from '../../../command/commander.ts'
import {
  examples,
  integerFrom,
  type TenantFlags,
  WATCH,
  withTenant,
  withTenantTitle,
} from '../../../command/common-options.ts'
import { CommandError, EXIT } from '../../../command/exit.ts'
import { show, type WatchFlags, watch } from '../../../command/output.ts'
import { apiList, apiPages, silentNodesOf } from '../../../command/pages.ts'
import { printFailure } from '../../../command/report-error.ts'
import { formatLine, formatUnreachableNodes } from '../../../command/table.ts'
import { topCommand } from '../../../command/top-commands.ts'
import { formatClientEvents, type RecentEvent } from '../../events/cli/tables.ts'
import { addSubscriptions, fetchSubscriptions } from './subscriptions.ts'
import { formatSession, formatSessions, formatSubscriptions, type SessionList } from './tables.ts'

type History = Pick<Result<'GET /events'>, 'events' | 'silent'>

type ListFlags = FlagsOf<typeof addSessions, 'list'>

const TENANT_HELP = 'tenant of the clients'
const PAGE = 1_000
/** Maximum events that `sessions show` lists. */
const EVENTS_MAX = 10
const NO_HISTORY: History = { events: [], silent: [] }
const EXPIRE_MS_MAX = 60_000

/** Adds the commands that inspect and manage clients, sessions and subscriptions. */
export function addClients(program: Command, finish: Finish): void {
  addSessions(program, finish)
  addKick(program, finish)
  addSubscriptions(program, finish)
}

function addSessions(program: Command, finish: Finish) {
  const command = withTenant(topCommand(program, 'sessions', 'Clients', 10), TENANT_HELP)
    .description('List online and offline sessions on all nodes, sorted by client id.')
    .option('--online', 'only connected clients')
    .option('--offline', 'only disconnected clients')
    .option('--prefix <text>', 'only client ids with this prefix')
    .option('--node <node>', 'only clients connected to this node (name or id)')
    .option('--after <client>', 'start after this client id, for paging')
    .option('--limit <n>', 'maximum number of sessions', integerFrom(1), 100)
    .option(...WATCH)
    .addHelpText(
      'after',
      examples(
        'flockmq sessions',
        'flockmq sessions --online --node n2 --limit 1000 --json',
        'flockmq sessions show meter-17',
        'flockmq sessions end meter-17',
        'flockmq sessions expire --idle 604800',
      ),
    )
  command.action(async (flags) => finish(await listSessions(flags)))
  withTenant(command.command('show'), TENANT_HELP)
    .description('Show a session with its node, queue and subscriptions, and what recently happened to its client.')
    .argument('<client>', 'client id')
    .option(...WATCH)
    .addHelpText('after', examples('flockmq sessions show meter-17', 'flockmq sessions show meter-17 --json'))
    .action(async (client, flags) => finish(await showSession(client, flags)))
  withTenant(command.command('end'), TENANT_HELP)
    .description('Delete a session with its queue and subscriptions, and disconnect its client.')
    .argument('<client>', 'client id')
    .addHelpText('after', examples('flockmq sessions end meter-17 --tenant acme'))
    .action(async (client, flags) => {
      finish(await endSession(client, { ...flags, remove: true }))
    })
  const expire = withTenant(command.command('expire'), TENANT_HELP)
    .description('Delete persistent sessions whose clients have been offline for a given time.')
    .requiredOption('--idle <seconds>', 'minimum time offline', integerFrom(0))
    .addHelpText('after', examples('flockmq sessions expire --idle 604800'))
  expire.action(async (flags) => finish(await expireSessions(flags)))
  return { list: command, expire }
}

function addKick(program: Command, finish: Finish) {
  const command = withTenant(topCommand(program, 'kick', 'Clients', 60), TENANT_HELP)
    .description('Disconnect a client. A persistent session is kept, and the client may reconnect.')
    .argument('<client>', 'client id')
    .option('--to <server>', 'redirect an MQTT 5 client to this server (Server Reference)')
    .option('--permanent', 'with --to: send Server Moved instead of Use Another Server')
    .addHelpText('after', examples('flockmq kick meter-17', 'flockmq kick meter-17 --to b2.example:1883'))
  command.action(async (client, flags) => finish(await endSession(client, flags)))
  return command
}

async function listSessions(flags: ListFlags): Promise<number> {
  if (flags.online && flags.offline) throw new CommandError(EXIT.usage, 'Use --online or --offline, not both')
  const format = withTenantTitle(flags, (list: SessionList) => formatSessions(list, Date.now()))
  await watch(flags, { query: () => fetchSessions(flags), format })
  return EXIT.ok
}

/** Fetches pages of sessions until `--limit` is reached. */
async function fetchSessions(flags: ListFlags): Promise<SessionList> {
  const { online, offline, prefix, node, after = '', limit } = flags
  const state = online ? 'online' : offline ? 'offline' : undefined
  const { items, next, pages } = await apiList(
    flags,
    'GET /tenants/{tenant}/sessions',
    {
      to: 'list sessions',
      params: { tenant: flags.tenant },
      query: { state, prefix, node: node || null, after, limit: PAGE },
    },
    { items: 'sessions', itemsMax: limit },
  )
  return { sessions: items, next, silent: silentNodesOf(pages) }
}

/**
 * Prints one session with its subscriptions and recent events. If there is no session, or a node that could have it does
 * not respond, what the other nodes know follows the error.
 */
async function showSession(client: string, flags: TenantFlags & WatchFlags): Promise<number> {
  let known = ''
  const query = async () => {
    known = ''
    const session = await apiRequest(flags, 'GET /tenants/{tenant}/sessions/{client}', {
      to: 'show a session',
      params: { tenant: flags.tenant, client },
    })
    known = formatSession(session, Date.now())
    const [subscriptions, history] = await Promise.all([fetchSubscriptions(client, flags), clientEvents(client, flags)])
    return { session, ...subscriptions, ...history }
  }
  const format = ({ subscriptions, events, silent }: Awaited<ReturnType<typeof query>>) => {
    const history = events.length === 0 ? '' : `\n${formatClientEvents(events, Date.now())}`
    return `${known}\n${formatSubscriptions({ subscriptions })}${history}${formatUnreachableNodes(silent)}`
  }
  try {
    await watch(flags, { query, format })
    return EXIT.ok
  } catch (error) {
    if (!(error instanceof CommandError) || flags.json) throw error
    const { code, status = 0 } = (error.cause ?? {}) as Partial<Problem>
    if (code !== 'NOT_FOUND' && status < 500) throw error
    const { events, silent } = await clientEvents(client, flags, true)
    process.stdout.write(escapeLines(known))
    const where = silent.length === 0 ? '' : ' on the nodes that responded'
    if (events.length > 0) printFailure(`${error.message}. These are its recent events${where}:`)
    else if (code !== 'NOT_FOUND') printFailure(`${error.message}. It has no recent event${where}`)
    else printFailure(`${error.message}, and no recent event in tenant ${flags.tenant}. Select another with --tenant`)
    const history = events.length === 0 ? '' : formatClientEvents(events, Date.now())
    process.stderr.write(escapeLines(history + formatUnreachableNodes(silent)))
    return EXIT.failed
  }
}

/**
 * Returns a client's latest problems, disconnects and lost messages, newest first. It leaves out what the token may not
 * read.
 * @param mayLackTenant also looks for logins without their tenant, which belong to no tenant's events
 */
async function clientEvents(client: string, flags: TenantFlags, mayLackTenant = false): Promise<History> {
  const list = (scope: string | undefined, only: NonNullable<Input<'GET /events'>['query']>): Promise<History> =>
    apiRequest(flags, 'GET /events', { to: 'list events', scope, query: { client, limit: EVENTS_MAX, ...only } }).catch(
      (error) => (error instanceof CommandError ? NO_HISTORY : Promise.reject(error)),
    )
  const lists = await Promise.all([
    list(flags.tenant, { type: 'message.dropped', limit: PAGE }),
    list(flags.tenant, { type: 'session.stopped', limit: 1 }),
    list(flags.tenant, { problems: true }),
    list(flags.tenant, { type: 'client.disconnected' }),
    mayLackTenant ? list(undefined, { type: 'login.tenant-missing' }) : NO_HISTORY,
  ])
  const [drops, ends, ...others] = lists
  const newestFirst = (a: RecentEvent, b: RecentEvent) => Date.parse(b.time) - Date.parse(a.time)
  const distinct = new Map(others.flatMap(({ events }) => events).map((event) => [event.id, event]))
  // Losses do not count towards the limit, so that reconnects cannot hide them.
  const latest = [...distinct.values()].sort(newestFirst).slice(0, EVENTS_MAX)
  const silent = new Map(lists.flatMap(({ silent }) => silent).map((each) => [each.node, each]))
  return { events: [...drops.events, ...ends.events, ...latest].sort(newestFirst), silent: [...silent.values()] }
}

/** Disconnects a client. With `remove`, also deletes its session. */
async function endSession(client: string, flags: FlagsOf<typeof addKick> & { remove?: true }): Promise<number> {
  const { remove, to: reference, permanent } = flags
  const end = await apiRequest(flags, 'DELETE /tenants/{tenant}/sessions/{client}', {
    to: 'end a session',
    params: { tenant: flags.tenant, client },
    query: { remove, reference, permanent },
  })
  const done = [end.disconnected ? 'disconnected' : '', end.removed ? 'removed its session' : ''].filter(Boolean)
  return show(flags, end, () => formatLine(`${client}: ${done.join(', ')}`))
}

/**
 * Deletes a tenant's idle sessions. It repeats the API request until all are done, because each request handles only a
 * few thousand sessions.
 */
async function expireSessions(flags: FlagsOf<typeof addSessions, 'expire'>): Promise<number> {
  let expired = 0
  const steps = apiPages(flags, 'POST /tenants/{tenant}/sessions/expire', {
    to: 'expire sessions',
    params: { tenant: flags.tenant },
    body: { idleSeconds: flags.idle, after: '' },
    msMax: EXPIRE_MS_MAX,
  })
  for await (const step of steps) expired += step.expired
  return show(flags, { expired }, () => `ended ${expired} ${expired === 1 ? 'session' : 'sessions'}\n`)
}
