/** Pure functions that merge the responses of nodes and of the session store into the sessions of the API. */

import type { Static } from '@sinclair/typebox'
import type { Output } from '../../api/schema.ts'
import { formatUnixMs } from '../../base/time/clock.ts'
import type { InboxHead } from '../../inbox/index.ts'
import type { CollectedSession } from '../../mqtt/merge-pages.ts'
import type { ClientBackpressure, ClientCertificate } from '../../rpc/generated/mqtt.ts'
import type { SESSION, SESSIONS } from './schemas.ts'

export interface SessionInfo extends Omit<Static<typeof SESSION>, 'certificate' | 'backpressure'> {
  certificate: ClientCertificate | null
  backpressure: ClientBackpressure | null
}

export interface SessionList extends Output<typeof SESSIONS> {
  sessions: SessionInfo[]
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
