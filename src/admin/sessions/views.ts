/** Sessions as operators see them, made of what nodes and ranges tell: pure. */
import { type Clock, toWallMs } from '../../base/clock.ts'
import { compareTexts } from '../../base/top-k.ts'
import type { InboxHead } from '../../inbox/index.ts'
import type { OpenPage, OpenSession } from '../../mqtt/index.ts'
import type { SilentNode } from '../../rpc/broadcast.ts'

export interface SessionInfo {
  client: string
  state: 'online' | 'offline'
  /** Name of the node that the client is connected to; null: it is away. */
  node: string | null
  user: string
  address: string
  /** Of MQTT. */
  protocol: string
  /** ISO 8601; null: not now, or its node does not tell. */
  connectedAt: string | null
  /** ISO 8601; null: it is connected. */
  disconnectedAt: string | null
  /** Its subscriptions and queue outlive the connection. */
  persistent: boolean
  /** 0 = none; null: not connected, or its node does not tell. */
  keepAliveSeconds: number | null
  /** 0 = ends with the connection; 4294967295 = never. */
  expirySeconds: number
  subscriptions: number
  /** What waits for the client, on its way there too; null: not to be known now. */
  queuedMessages: number | null
  queuedBytes: number | null
  /** Sent and not acknowledged to the end; null: as above. */
  inFlight: number | null
  /** Since it connected; null: as above. */
  bytesIn: number | null
  bytesOut: number | null
  /** Messages given up since then, because it was too slow or they too large for it. */
  lost: number | null
}

export interface SessionList {
  sessions: SessionInfo[]
  /** What `after` is for the next page; null: this is the last one. */
  next: string | null
  /** Nodes that did not answer: their clients may be missing. */
  silent: SilentNode[]
}

/** All that is known of one client. */
export interface Known {
  client: string
  /** What its node tells. */
  open: OpenSession | null
  /** Name of the node that tells it. */
  node: string | null
  /** What is stored. */
  head: InboxHead | null
}

export interface Pages {
  open: readonly { node: string; page: OpenPage }[]
  /** Null: they were not asked for. */
  stored: { heads: readonly InboxHead[]; next: string | null } | null
}

/**
 * One page of all: up to where everybody has told, so that no client is left out, or shown without what another page has
 * of it. The cursor is a client id: whoever comes or goes, the others are seen once.
 */
export function mergePages({ open, stored }: Pages, limit: number): { known: Known[]; next: string | null } {
  const known = new Map<string, Known>()
  const of = (client: string): Known => {
    let found = known.get(client)
    if (found === undefined) known.set(client, (found = { client, open: null, node: null, head: null }))
    return found
  }
  const until = earliest([stored?.next ?? null, ...open.map(({ page }) => page.until)])
  for (const { node, page } of open) {
    for (const session of page.sessions) addOpen(of(session.client), session, node)
  }
  for (const head of stored?.heads ?? []) of(head.inbox).head = head
  const all = [...known.values()].sort((a, b) => compareTexts(a.client, b.client))
  const whole = until === null ? all : all.filter(({ client }) => compareTexts(client, until) <= 0)
  if (whole.length <= limit) return { known: whole, next: until }
  return { known: whole.slice(0, limit), next: whole[limit - 1]!.client }
}

export interface TenantInfo {
  tenant: string
  connections: number
  /** Stored ones, connected or not. */
  sessions: number
  /** Messages. */
  retained: number
  /** It has settings of its own, from a configuration or from operators. */
  configured: boolean
}

/** What one node tells of tenants, by name. */
export interface TenantParts {
  tenants: (Pick<TenantInfo, 'tenant'> & Partial<TenantInfo>)[]
  /** There are more behind this one; null: there are none. */
  until: string | null
}

export interface TenantList {
  tenants: TenantInfo[]
  /** As of {@link SessionList}. */
  next: string | null
  silent: SilentNode[]
}

/** As {@link mergePages}: up to where every node has told. */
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
    .filter(({ tenant }) => until === null || compareTexts(tenant, until) <= 0)
    .sort((a, b) => compareTexts(a.tenant, b.tenant))
  if (tenants.length <= limit) return { tenants, next: until }
  return { tenants: tenants.slice(0, limit), next: tenants[limit - 1]!.tenant }
}

/** Up to where all pages go; null: to the end. */
function earliest(ends: readonly (string | null)[]): string | null {
  return ends.filter((end) => end !== null).sort(compareTexts)[0] ?? null
}

/** Two nodes may tell of a client that moves from one to the other: the later connection counts. */
export function addOpen(known: Known, session: OpenSession, node: string): void {
  if (known.open !== null && known.open.connectedAtMs >= session.connectedAtMs) return
  known.open = session
  known.node = node
}

const PROTOCOLS = { 3: '3.1', 4: '3.1.1', 5: '5.0' } as const

/** @param nameOf a node's name by its id */
export function sessionOf(
  { client, open, node, head }: Known,
  nameOf: (id: string) => string,
  clock: Pick<Clock, 'toWallMs'> = {},
): SessionInfo {
  if (open === null) return storedSession(head!, nameOf, clock)
  const { user, address, protocol, persistent, keepAliveSeconds, expirySeconds, subscriptions, inFlight } = open
  // What waits at the connection has left the queue's list, not the queue: it is counted there until it is acknowledged.
  const queued = persistent ? head : null
  return {
    ...{ client, state: 'online', node, user, address, protocol: PROTOCOLS[protocol] },
    ...{ connectedAt: timeOf(clock, open.connectedAtMs), disconnectedAt: null },
    ...{ persistent, keepAliveSeconds, expirySeconds, subscriptions },
    queuedMessages: persistent ? (queued?.queuedMessages ?? null) : open.waitingMessages,
    queuedBytes: persistent ? (queued?.queuedBytes ?? null) : open.waitingBytes,
    ...{ inFlight, bytesIn: open.bytesIn, bytesOut: open.bytesOut, lost: open.lost },
  }
}

function storedSession(head: InboxHead, nameOf: (id: string) => string, clock: Pick<Clock, 'toWallMs'>): SessionInfo {
  const { inbox: client, user, address, protocol, expirySeconds, subscriptions, queuedMessages, queuedBytes } = head
  const node = head.node === null ? null : nameOf(head.node)
  return {
    ...{ client, state: node === null ? 'offline' : 'online', node, user, address, protocol: PROTOCOLS[protocol] },
    ...{ connectedAt: null, disconnectedAt: head.detachedAtMs === null ? null : timeOf(clock, head.detachedAtMs) },
    ...{ persistent: true, keepAliveSeconds: null, expirySeconds, subscriptions },
    ...{ queuedMessages, queuedBytes, inFlight: node === null ? 0 : null },
    ...{ bytesIn: null, bytesOut: null, lost: null },
  }
}

function timeOf(clock: Pick<Clock, 'toWallMs'>, ms: number): string {
  return new Date(toWallMs(clock, ms)).toISOString()
}
