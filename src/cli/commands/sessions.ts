import type { Expired, SessionEnd } from '../../admin/sessions/sessions.ts'
import type { SessionInfo, SessionList } from '../../admin/sessions/views.ts'
import { apiRequest } from '../api-client.ts'
import { clientPath, type TenantFlags, tenantPath, withTenantTitle } from '../common-options.ts'
import { CommandError, EXIT } from '../exit.ts'
import { show, type WatchFlags, watch } from '../output.ts'
import { formatSession, formatSessions, formatSubscriptions } from '../session-tables.ts'
import { formatLine } from '../table.ts'
import { fetchSubscriptions } from './subscriptions.ts'

interface ListFlags extends TenantFlags, WatchFlags {
  online?: boolean
  offline?: boolean
  prefix?: string
  node?: string
  after?: string
  limit: number
}

const PAGE = 1_000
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
  const chosen = Object.entries({ state, prefix, node }).filter((each): each is [string, string] => Boolean(each[1]))
  const sessions: SessionInfo[] = []
  const silent = new Map<string, SessionList['silent'][number]>()
  let next: string | null = after
  while (next !== null && sessions.length < limit) {
    const most = String(Math.min(PAGE, limit - sessions.length))
    const query = new URLSearchParams([...chosen, ['after', next], ['limit', most]])
    const path = `${tenantPath(flags.tenant)}/sessions?${query}`
    const page: SessionList = await apiRequest(flags, { to: 'list sessions', path })
    sessions.push(...page.sessions)
    for (const each of page.silent) silent.set(each.node, each)
    next = page.next
  }
  return { sessions, next, silent: [...silent.values()] }
}

/** Prints one session with its subscriptions. */
export async function showSession(client: string, flags: TenantFlags & WatchFlags): Promise<number> {
  const query = async () => {
    const session = await apiRequest<SessionInfo>(flags, { to: 'show a session', path: clientPath(client, flags) })
    return { session, ...(await fetchSubscriptions(client, flags)) }
  }
  const format = ({ session, subscriptions }: Awaited<ReturnType<typeof query>>) => {
    return `${formatSession(session, Date.now())}\n${formatSubscriptions({ subscriptions })}`
  }
  await watch(flags, { query, format })
  return EXIT.ok
}

/** Disconnects a client. With `remove`, also deletes its session. */
export async function endSession(
  client: string,
  flags: TenantFlags & { remove?: true; to?: string; permanent?: boolean },
): Promise<number> {
  const { remove, to: reference, permanent } = flags
  const given = Object.entries({ remove, reference, permanent }).filter(([, value]) => value !== undefined)
  const query = new URLSearchParams(given.map(([name, value]): [string, string] => [name, String(value)]))
  const path = `${clientPath(client, flags)}?${query}`
  const end = await apiRequest<SessionEnd>(flags, { to: 'end a session', path, method: 'DELETE' })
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
    const path = `${tenantPath(flags.tenant)}/sessions/expire`
    const body = { idleSeconds: flags.idle, after }
    const request = { to: 'expire sessions', path, method: 'POST', body, msMax: EXPIRE_MS_MAX } as const
    const response: Expired = await apiRequest(flags, request)
    expired += response.expired
    after = response.next
  }
  return show(flags, { expired }, () => `ended ${expired} ${expired === 1 ? 'session' : 'sessions'}\n`)
}
