/**
 * Pure functions that merge the responses of nodes and of the session store into the session and tenant lists of the
 * API.
 */

import { type Clock, toWallMs } from '../../base/clock.ts'
import { compareUtf8 } from '../../base/top-k.ts'
import type { InboxHead } from '../../inbox/index.ts'
import type { OpenPage, OpenSession } from '../../mqtt/index.ts'
import type { StoredTenant } from '../../rpc/generated/diagnostics.ts'
import type { UnreachableNode } from '../../rpc/index.ts'

export interface SessionInfo {
  client: string
  state: 'online' | 'offline'
  /** Name of the node that the client is connected to, or null if it is offline. */
  node: string | null
  user: string
  address: string
  /** The MQTT version. */
  protocol: string
  /** When the client connected, in ISO 8601. Null if the client is offline or its node did not respond. */
  connectedAt: string | null
  /** When the client disconnected, in ISO 8601. Null while the client is connected. */
  disconnectedAt: string | null
  /** Whether the subscriptions and queue outlive the connection. */
  persistent: boolean
  /** The keep-alive interval; 0 means none. Null if the client is offline or its node did not respond. */
  keepAliveSeconds: number | null
  /**
   * The Session Expiry Interval. 0 means that the session ends with the connection, 4294967295 that it never expires.
   */
  expirySeconds: number
  subscriptions: number
  /** Messages queued for the client, including those in flight. Null if currently unknown. */
  queuedMessages: number | null
  queuedBytes: number | null
  /** Messages sent to the client and not fully acknowledged. Null if currently unknown. */
  inFlight: number | null
  /**
   * Bytes received from and sent to the client on its current connection. Null if the client is offline or its node did
   * not respond.
   */
  bytesIn: number | null
  bytesOut: number | null
  /**
   * Messages dropped on the current connection because the client was too slow or they exceeded its packet size limit.
   */
  lost: number | null
}

export interface SessionList {
  sessions: SessionInfo[]
  /** The `after` value for the next page, or null on the last page. */
  next: string | null
  /** Nodes that did not respond. Their clients may be missing. */
  silent: UnreachableNode[]
}

/** The live and persisted state of one client. */
export interface CollectedSession {
  client: string
  /** The client's connection, as reported by the node that it is connected to. */
  open: OpenSession | null
  /** Name of the node that reported the connection. */
  node: string | null
  /** The client's persistent session, as read from the session store. */
  head: InboxHead | null
}

export interface Pages {
  open: readonly { node: string; page: OpenPage }[]
  /** One page of persistent sessions from the session store, or null if the store was not queried. */
  stored: { heads: readonly InboxHead[]; next: string | null } | null
}

/**
 * Builds one page of the session list from a page of stored sessions and each node's page of connected clients. The
 * result ends where the first of those pages ends, because data for later client ids could be missing.
 *
 * The cursor is a client id, so that clients that connect or disconnect between pages cause no repeats or gaps.
 */
export function mergePages({ open, stored }: Pages, limit: number): { known: CollectedSession[]; next: string | null } {
  const known = new Map<string, CollectedSession>()
  const of = (client: string): CollectedSession => {
    let found = known.get(client)
    if (found === undefined) known.set(client, (found = { client, open: null, node: null, head: null }))
    return found
  }
  const until = earliest([stored?.next ?? null, ...open.map(({ page }) => page.until)])
  for (const { node, page } of open) {
    for (const session of page.sessions) addOpen(of(session.client), session, node)
  }
  for (const head of stored?.heads ?? []) of(head.inbox).head = head
  const all = [...known.values()].sort((a, b) => compareUtf8(a.client, b.client))
  const whole = until === null ? all : all.filter(({ client }) => compareUtf8(client, until) <= 0)
  if (whole.length <= limit) return { known: whole, next: until }
  return { known: whole.slice(0, limit), next: whole[limit - 1]!.client }
}

export interface TenantInfo extends StoredTenant {
  connections: number
}

/** One node's page of tenants, sorted by name. */
export interface TenantParts {
  tenants: readonly (Pick<TenantInfo, 'tenant'> & Partial<TenantInfo>)[]
  /** The last tenant of this page if more follow, otherwise null. */
  until: string | null
}

export interface TenantList {
  tenants: TenantInfo[]
  /** The `after` value for the next page, or null on the last page. */
  next: string | null
  silent: UnreachableNode[]
}

/**
 * Merges one page of the tenant list from each node, and sums each tenant's counts. If a node's page is cut short, that
 * node's counts for later tenants are missing. So the result ends at the earliest point where any page was cut.
 */
export function mergeTenants(pages: readonly TenantParts[], limit: number): Omit<TenantList, 'silent'> {
  const sums = new Map<string, TenantInfo>()
  for (const { tenant, ...part } of pages.flatMap(({ tenants }) => tenants)) {
    const sum = sums.get(tenant) ?? { tenant, connections: 0, sessions: 0, retained: 0, configured: false }
    for (const name of ['connections', 'sessions', 'retained'] as const) sum[name] += part[name] ?? 0
    sum.configured ||= part.configured ?? false
    sums.set(tenant, sum)
  }
  const until = earliest(pages.map((page) => page.until))
  const tenants = [...sums.values()]
    .filter(({ tenant }) => until === null || compareUtf8(tenant, until) <= 0)
    .sort((a, b) => compareUtf8(a.tenant, b.tenant))
  if (tenants.length <= limit) return { tenants, next: until }
  return { tenants: tenants.slice(0, limit), next: tenants[limit - 1]!.tenant }
}

/**
 * Finds where to cut a page that is merged from several sources. `ends` has the last key of each source's page, or null
 * if that source has no more results. Returns the smallest of these keys, or null if there is none.
 */
function earliest(ends: readonly (string | null)[]): string | null {
  return ends.filter((end) => end !== null).sort(compareUtf8)[0] ?? null
}

/**
 * Records a client's connection. Two nodes may both report a client that is moving between them; the newer connection
 * wins.
 */
function addOpen(known: CollectedSession, session: OpenSession, node: string): void {
  if (known.open !== null && known.open.connectedAtMs >= session.connectedAtMs) return
  known.open = session
  known.node = node
}

const PROTOCOLS = { 3: '3.1', 4: '3.1.1', 5: '5.0' } as const

/** @param nameOf returns the name of a node id */
export function sessionOf(
  { client, open, node, head }: CollectedSession,
  nameOf: (id: string) => string,
  clock: Pick<Clock, 'toWallMs'> = {},
): SessionInfo {
  if (open === null) return storedSession(head!, nameOf, clock)
  const { user, address, protocol, persistent, keepAliveSeconds, expirySeconds, subscriptions, inFlight } = open
  // For a persistent session, take the number of queued messages from the stored queue alone. Messages stay there until
  // they are acknowledged, so that number already includes those buffered at the connection.
  const queued = persistent ? head : null
  return {
    client,
    state: 'online',
    node,
    user,
    address,
    protocol: PROTOCOLS[protocol],
    connectedAt: timeOf(clock, open.connectedAtMs),
    disconnectedAt: null,
    persistent,
    keepAliveSeconds,
    expirySeconds,
    subscriptions,
    queuedMessages: persistent ? (queued?.queuedMessages ?? null) : open.waitingMessages,
    queuedBytes: persistent ? (queued?.queuedBytes ?? null) : open.waitingBytes,
    inFlight,
    bytesIn: open.bytesIn,
    bytesOut: open.bytesOut,
    lost: open.lost,
  }
}

function storedSession(head: InboxHead, nameOf: (id: string) => string, clock: Pick<Clock, 'toWallMs'>): SessionInfo {
  const { inbox: client, user, address, protocol, expirySeconds, subscriptions, queuedMessages, queuedBytes } = head
  const node = head.node === null ? null : nameOf(head.node)
  return {
    client,
    state: node === null ? 'offline' : 'online',
    node,
    user,
    address,
    protocol: PROTOCOLS[protocol],
    connectedAt: null,
    disconnectedAt: head.detachedAtMs === null ? null : timeOf(clock, head.detachedAtMs),
    persistent: true,
    keepAliveSeconds: null,
    expirySeconds,
    subscriptions,
    queuedMessages,
    queuedBytes,
    inFlight: node === null ? 0 : null,
    bytesIn: null,
    bytesOut: null,
    lost: null,
  }
}

function timeOf(clock: Pick<Clock, 'toWallMs'>, ms: number): string {
  return new Date(toWallMs(clock, ms)).toISOString()
}
