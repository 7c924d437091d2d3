import type { Problem } from '../../../api/problems.ts'
import type { Input, Result } from '../../../api-client/client.ts'
import { escapeLines } from '../../../base/text/escape.ts'
import { apiRequest } from '../../../cli/api-client.ts'
import { type TenantFlags, withTenantTitle } from '../../../cli/common-options.ts'
import { CommandError, EXIT } from '../../../cli/exit.ts'
import { show, type WatchFlags, watch } from '../../../cli/output.ts'
import { printFailure } from '../../../cli/report-error.ts'
import { formatLine } from '../../../cli/table.ts'
import { formatClientEvents, type RecentEvent } from '../../events/cli/tables.ts'
import { fetchSubscriptions } from './subscriptions.ts'
import {
  formatSession,
  formatSessions,
  formatSubscriptions,
  formatUnreachableNodes,
  type SessionList,
} from './tables.ts'

type Expired = Result<'POST /tenants/{tenant}/sessions/expire'>
type History = Pick<Result<'GET /events'>, 'events' | 'silent'>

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
const NO_HISTORY: History = { events: [], silent: [] }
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

/**
 * Prints one session with its subscriptions and recent events. If there is no session, or a node that could have it does
 * not respond, what the other nodes know follows the error.
 */
export async function showSession(client: string, flags: TenantFlags & WatchFlags): Promise<number> {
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
 * read, and the types that a node of an earlier release does not know.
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
