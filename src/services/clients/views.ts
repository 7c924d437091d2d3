/**
 * Pure functions that merge the responses of nodes and of the session store into the session and tenant lists of the
 * API.
 */

import { formatUnixMs } from '../../base/time/clock.ts'
import type { InboxHead } from '../../inbox/index.ts'
import { type CollectedSession, cutMergedPage } from '../../mqtt/merge-pages.ts'
import type { StoredTenant } from '../../rpc/generated/diagnostics.ts'
import type { ClientBackpressure, ClientCertificate } from '../../rpc/generated/mqtt.ts'
import type { UnreachableNode } from '../../rpc/index.ts'

export interface SessionInfo {
  client: string
  state: 'online' | 'offline'
  /** Name of the node that the client is connected to, or null if it is offline. */
  node: string | null
  user: string
  address: string
  /** The MQTT version. */
  protocol: '3.1' | '3.1.1' | '5.0'
  /** When the client connected, in ISO 8601. Null if the client is offline or its node did not respond. */
  connectedAt: string | null
  /** When the client disconnected, in ISO 8601. Null while the client is connected. */
  disconnectedAt: string | null
  /** Later than `disconnectedAt` plus `expirySeconds` if all machines were off in between. */
  expiresAt: string | null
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
  /** PUBLISH packets on the current connection. Null like the bytes, or if the node runs an earlier release. */
  messagesIn: number | null
  messagesOut: number | null
  /**
   * Messages that a full queue dropped, plus those that the current connection dropped as too many or too large.
   * Null if none is known and the stored queue could not be read.
   */
  lost: number | null
  /** The verified certificate of the current connection, if any. */
  certificate: ClientCertificate | null
  /** Why the broker holds the client's publishes now, if it does. */
  backpressure: ClientBackpressure | null
}

export interface SessionList {
  sessions: SessionInfo[]
  /** The `after` value for the next page, or null on the last page. */
  next: string | null
  /** Nodes that did not respond. Their clients may be missing. */
  silent: UnreachableNode[]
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
  const ends = pages.map(({ until }) => until)
  const { items, next } = cutMergedPage(sums, ends, limit)
  return { tenants: items, next }
}

const PROTOCOLS = { 3: '3.1', 4: '3.1.1', 5: '5.0' } as const

/** @param nameOf returns the name of a node id */
export function sessionOf({ client, open, node, head }: CollectedSession, nameOf: (id: string) => string): SessionInfo {
  if (open === null) return storedSession(head!, nameOf)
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
    // The gRPC services already report civil time.
    connectedAt: formatUnixMs(open.connectedAtMs),
    disconnectedAt: null,
    expiresAt: null,
    persistent,
    keepAliveSeconds,
    expirySeconds,
    subscriptions,
    queuedMessages: persistent ? (queued?.queuedMessages ?? null) : open.waitingMessages,
    queuedBytes: persistent ? (queued?.queuedBytes ?? null) : open.waitingBytes,
    inFlight,
    bytesIn: open.bytesIn,
    bytesOut: open.bytesOut,
    messagesIn: open.messagesIn,
    messagesOut: open.messagesOut,
    lost: persistent && queued === null && open.lost === 0 ? null : open.lost + (queued?.droppedMessages ?? 0),
    certificate: open.certificate,
    backpressure: open.backpressure,
  }
}

function storedSession(head: InboxHead, nameOf: (id: string) => string): SessionInfo {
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
    disconnectedAt: head.detachedAtMs === null ? null : formatUnixMs(head.detachedAtMs),
    expiresAt: head.expiresAtMs ? formatUnixMs(head.expiresAtMs) : null,
    persistent: true,
    keepAliveSeconds: null,
    expirySeconds,
    subscriptions,
    queuedMessages,
    queuedBytes,
    inFlight: node === null ? 0 : null,
    bytesIn: null,
    bytesOut: null,
    messagesIn: null,
    messagesOut: null,
    lost: head.droppedMessages ?? 0,
    certificate: null,
    backpressure: null,
  }
}
