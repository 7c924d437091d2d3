import type { Problem } from '../../api/problems.ts'
import type { Result } from '../../api-client/client.ts'
import { escapeLines } from '../../base/text/escape.ts'
import { apiRequest } from '../api-client.ts'
import { type TenantFlags, withTenantTitle } from '../common-options.ts'
import { formatClientEvents, type RecentEvent } from '../event-tables.ts'
import { CommandError, EXIT } from '../exit.ts'
import { show, type WatchFlags, watch } from '../output.ts'
import { printFailure } from '../report-error.ts'
import { formatSession, formatSessions, formatSubscriptions, type SessionList } from '../session-tables.ts'
import { formatLine } from '../table.ts'
import { fetchSubscriptions } from './subscriptions.ts'

type Expired = Result<'POST /tenants/{tenant}/sessions/expire'>

interface ListFlags extends TenantFlags, WatchFlags {
  online?: boolean
  offline?: boolean
  prefix?: string
  node?: string
  after?: string
  limit: number
}

const PAGE = 1_000
/** Maximum events that `sessions show` lists. */
const EVENTS_MAX = 10
const EXPIRE_MS_MAX = 60_000

export async function listSessions(flags: ListFlags): Promise<number> {
  if (flags.online && flags.offline) throw new CommandError(EXIT.usage, 'Use --online or --offline, not both')
  const format = withTenantTitle(flags, (list: SessionList) => formatSessions(list, Date.now()))
  await watch(flags, { query: () => fetchSessions(flags), format })
  return EXIT.ok
}

/** Fetches pages of sessions until `--limit` is reached. */
async function fetchSessions(flags: ListFlags): Promise<SessionList> {
  const { online, offline, prefix, node, after = '', limit } = flags
  const state = online ? 'online' : offline ? 'offline' : undefined
  const sessions: SessionList['sessions'] = []
  const silent = new Map<string, SessionList['silent'][number]>()
  let next: string | null = after
  while (next !== null && sessions.length < limit) {
    const page: SessionList = await apiRequest(flags, 'GET /tenants/{tenant}/sessions', {
      to: 'list sessions',
      params: { tenant: flags.tenant },
      query: { state, prefix, node: node || null, after: next, limit: Math.min(PAGE, limit - sessions.length) },
    })
    sessions.push(...page.sessions)
    for (const each of page.silent) silent.set(each.node, each)
    next = page.next
  }
  return { sessions, next, silent: [...silent.values()] }
}

/** Prints one session with its subscriptions and recent events. Without a session, the events follow the error. */
export async function showSession(client: string, flags: TenantFlags & WatchFlags): Promise<number> {
  const query = async () => {
    const session = await apiRequest(flags, 'GET /tenants/{tenant}/sessions/{client}', {
      to: 'show a session',
      params: { tenant: flags.tenant, client },
    })
    const [subscriptions, events] = await Promise.all([fetchSubscriptions(client, flags), clientEvents(client, flags)])
    return { session, ...subscriptions, events }
  }
  const format = ({ session, subscriptions, events }: Awaited<ReturnType<typeof query>>) => {
    const history = events.length === 0 ? '' : `\n${formatClientEvents(events, Date.now())}`
    return `${formatSession(session, Date.now())}\n${formatSubscriptions({ subscriptions })}${history}`
  }
  try {
    await watch(flags, { query, format })
    return EXIT.ok
  } catch (error) {
    const isAbsent = error instanceof CommandError && (error.cause as Problem | undefined)?.code === 'NOT_FOUND'
    if (!isAbsent || flags.json) throw error
    const events = await clientEvents(client, flags, true)
    const absent = (error as Error).message
    if (events.length === 0)
      throw new CommandError(
        EXIT.failed,
        `${absent}, and no recent event in tenant ${flags.tenant}. Select another with --tenant`,
      )
    printFailure(`${absent}. These are its recent events:`)
    process.stderr.write(escapeLines(formatClientEvents(events, Date.now())))
    return EXIT.failed
  }
}

/**
 * Returns a client's latest problems and disconnects, newest first. It leaves out what the token may not read.
 * @param mayLackTenant also looks for logins without their tenant, which belong to no tenant's events
 */
async function clientEvents(client: string, flags: TenantFlags, mayLackTenant = false): Promise<RecentEvent[]> {
  const list = (
    scope: string | undefined,
    only: { problems: true } | { type: 'client.disconnected' | 'login.tenant-missing' },
  ) =>
    apiRequest(flags, 'GET /events', { to: 'list events', scope, query: { client, limit: EVENTS_MAX, ...only } }).then(
      ({ events }) => events,
      (error) => (error instanceof CommandError ? [] : Promise.reject(error)),
    )
  const lists = await Promise.all([
    list(flags.tenant, { problems: true }),
    list(flags.tenant, { type: 'client.disconnected' }),
    mayLackTenant ? list(undefined, { type: 'login.tenant-missing' }) : [],
  ])
  const distinct = new Map(lists.flat().map((event) => [event.id, event]))
  return [...distinct.values()].sort((a, b) => Date.parse(b.time) - Date.parse(a.time)).slice(0, EVENTS_MAX)
}

/** Disconnects a client. With `remove`, also deletes its session. */
export async function endSession(
  client: string,
  flags: TenantFlags & { remove?: true; to?: string; permanent?: boolean },
): Promise<number> {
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
export async function expireSessions(flags: TenantFlags & { idle: number }): Promise<number> {
  let expired = 0
  for (let after: string | null = ''; after !== null; ) {
    const response: Expired = await apiRequest(flags, 'POST /tenants/{tenant}/sessions/expire', {
      to: 'expire sessions',
      params: { tenant: flags.tenant },
      body: { idleSeconds: flags.idle, after },
      msMax: EXPIRE_MS_MAX,
    })
    expired += response.expired
    after = response.next
  }
  return show(flags, { expired }, () => `ended ${expired} ${expired === 1 ? 'session' : 'sessions'}\n`)
}
