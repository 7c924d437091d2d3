import { isUtf8 } from 'node:buffer'
import { BrokerError } from '../../base/errors.ts'
import type { InboxId } from '../../base/ids.ts'
import { type Message, NO_EXPIRY } from '../../base/message.ts'
import type { Attached, AttachRequest, InboxKey, InboxSubscription, Will } from '../../inbox/index.ts'
import type { ClusterClients } from '../client-registry/index.ts'
import { type Connect, REASON } from '../codec/index.ts'
import type { Connection } from '../connection/connection.ts'
import { refusedPacketIds } from '../inbound/refusal-store.ts'
import type { BrokerContext } from '../services.ts'
import type { Attachment, Refusal } from '../session/effects.ts'
import type { Agreement } from '../session/negotiate.ts'
import { deniedShares, isForeign, reportDenied } from '../subscriptions/acl-revocation.ts'
import { queueLimitsOf } from '../subscriptions/queue-limits.ts'
import type { SessionDriver } from './session-driver.ts'

/** A successful attachment, with the subscriptions of the resumed session. */
export interface AttachOutcome extends Attachment {
  subscriptions: readonly InboxSubscription[]
  /** Packet ids of publishes that earlier connections refused. See `mqtt/inbound/refused-publishes.ts`. */
  refusedPacketIds: readonly number[]
}

export type AttachRefusal = Refusal

/** Time to wait for the session's inbox range, which is briefly unavailable after a node start or a leader election. */
const READY_MS = 4_000
/** Timeout for looking up whether a client already has a stored session. */
const HEAD_MS = 1_500

/** Longest time that the packets of a new connection wait for the will of the previous one. */
const WILL_MS = 5_000

/** The client disconnected while attaching, so this refusal is never sent. A later connection keeps the session. */
const CLIENT_LEFT: AttachRefusal = {
  reasonCode: REASON.UNSPECIFIED_ERROR,
  reason: 'The client disconnected before CONNACK',
}

const TOO_MANY: AttachRefusal = {
  reasonCode: REASON.QUOTA_EXCEEDED,
  reason: 'The tenant has reached its persistent session quota',
}

/** Inbox names that start with U+0001 are reserved for internal use. */
const RESERVED_CLIENT_ID: AttachRefusal = {
  reasonCode: REASON.CLIENT_IDENTIFIER_NOT_VALID,
  reason: 'A client id that starts with U+0001 cannot have a stored session',
}

/** A later connection on another node took over before this one got its CONNACK [MQTT-3.1.4-3]. */
const TAKEN_OVER: AttachRefusal = {
  reasonCode: REASON.SESSION_TAKEN_OVER,
  reason: 'Session taken over by a later connection with the same client id',
}

/**
 * Makes a connection the owner of its session. When this resolves, any older connection with the same client id is
 * closed and the attachment is committed in the inbox service. Never rejects.
 *
 * A session with no expiry and no will is not stored in the inbox service. A session that an earlier connection stored
 * there is still resumed, or deleted by Clean Start.
 */
export async function attach(
  front: BrokerContext,
  connection: Connection,
  driver: SessionDriver,
  agreement: Agreement,
  connect: Connect,
): Promise<AttachOutcome | AttachRefusal> {
  try {
    const denial = await checkRedirectAndWill(front, connection, agreement, connect)
    if (denial !== null) return denial
    const key = { tenant: connection.tenant, inbox: agreement.clientId as InboxId }
    // This is the first wait for other nodes, so that a partitioned node refuses the client without further timeouts.
    if (needsStoredSession(agreement, connect)) await front.inbox.ready(key, READY_MS)
    if (connection.session.state === 'closed') return CLIENT_LEFT
    // The quota check and the claim have no await between them, so concurrent CONNECTs cannot exceed the quota.
    const refusal = front.checkAdmission(connection.tenant, agreement.clientId)
    if (refusal !== null) return refusal
    const older = front.registry.claim(connection.tenant, agreement.clientId, driver)
    if (older !== null) await older
    const askedMs = front.clock.monotonic()
    // A single node has no cluster-wide client registry.
    if (front.clients !== undefined && !(await isLatest(front, front.clients, connection, driver, agreement.clientId)))
      return TAKEN_OVER
    return await attachSession(front, connection, { agreement, connect, askedMs })
  } catch (error) {
    // Caused by the client, so not logged: it could fill the log by reconnecting.
    if (error instanceof BrokerError && error.code === 'INVALID_ARGUMENT') return RESERVED_CLIENT_ID
    if (error instanceof BrokerError && error.code === 'CANCELLED') return CLIENT_LEFT
    front.log.warn(
      { err: error, tenant: connection.tenant, clientId: agreement.clientId },
      'Client refused: its session could not be opened',
    )
    return { reasonCode: REASON.SERVER_UNAVAILABLE, reason: 'The session store is temporarily unavailable' }
  }
}

/**
 * Waits until any older connection with this client id is closed, on any node. Returns false if a newer connection
 * exists.
 */
async function isLatest(
  front: BrokerContext,
  clients: ClusterClients,
  connection: Connection,
  driver: SessionDriver,
  clientId: string,
): Promise<boolean> {
  if (connection.session.state === 'closed') return true
  return clients.claim(connection.tenant, clientId, driver, front.hlc.next(front.clock.now()))
}

async function checkRedirectAndWill(
  front: BrokerContext,
  connection: Connection,
  agreement: Agreement,
  connect: Connect,
): Promise<AttachRefusal | null> {
  const { tenant } = connection
  const redirect = front.balancer.redirect({
    protocol: agreement.version,
    tenant,
    clientId: agreement.clientId,
    address: connection.control.info.remoteAddress,
  })
  if (redirect !== null) {
    const reasonCode = redirect.permanent ? REASON.SERVER_MOVED : REASON.USE_ANOTHER_SERVER
    const refusal = { reasonCode, reason: 'Use another server' }
    return redirect.reference === null ? refusal : { ...refusal, serverReference: redirect.reference }
  }
  const { will } = connect
  if (will === null) return null
  if (!front.router.allowsTopic(tenant, will.topic, Buffer.byteLength(will.topic))) {
    return { reasonCode: REASON.TOPIC_NAME_INVALID, reason: 'The will topic is too long or has too many levels' }
  }
  const { identity, settings } = connection.session
  const saysText = will.properties.payloadFormatIndicator === 1
  if (saysText && settings!.payloadFormatValidation && !isUtf8(will.payload)) {
    return {
      reasonCode: REASON.PAYLOAD_FORMAT_INVALID,
      reason: 'The will payload is not valid UTF-8, although its Payload Format Indicator is 1',
    }
  }
  const { permissions } = identity!
  const allowed =
    !front.router.isReserved(tenant, will.topic) &&
    (permissions.all || (await permissions.publish(will.topic, will.qos, will.retain)))
  if (allowed === null)
    return { reasonCode: REASON.SERVER_UNAVAILABLE, reason: 'Authorization is temporarily unavailable' }
  return allowed ? null : { reasonCode: REASON.NOT_AUTHORIZED, reason: 'Not authorized to publish to the will topic' }
}

/** `askedMs` is the monotonic time at which the CONNECT began waiting for other nodes. */
async function attachSession(
  front: BrokerContext,
  connection: Connection,
  { agreement, connect, askedMs }: { agreement: Agreement; connect: Connect; askedMs: number },
): Promise<AttachOutcome | AttachRefusal> {
  const key = { tenant: connection.tenant, inbox: agreement.clientId as InboxId }
  const { identity, settings } = connection.session
  const willPending = () => pauseForWill(connection, key)
  if (!agreement.cleanStart && front.deferredCleanStarts.isPending(key)) await front.deferredCleanStarts.complete(key)
  const needed =
    needsStoredSession(agreement, connect) || (await hasSession(front, key, agreement, askedMs, willPending))
  const cleanStart = agreement.cleanStart || (needed && (await isForeign(front, key, identity!)))
  if (connection.session.state === 'closed') return CLIENT_LEFT
  if (!needed) return { owner: null, persistent: false, sessionPresent: false, subscriptions: [], refusedPacketIds: [] }
  const { persistentSessions, persistentSessionBytes } = connection.use.totals
  const isFull =
    agreement.expirySeconds > 0 && !(persistentSessions.hasCapacity() && persistentSessionBytes.hasCapacity())
  if (isFull && (await front.inbox.head(key, HEAD_MS)) === null) {
    if (!persistentSessions.fits() || !persistentSessionBytes.fits()) return TOO_MANY
  }
  const request: AttachRequest = {
    ...key,
    connection: front.nextConnectionId(),
    node: front.node,
    cleanStart,
    expirySeconds: agreement.expirySeconds,
    will: connect.will === null ? null : toWill(front, agreement, connect.will),
    client: { user: identity!.user, address: connection.control.info.remoteAddress, protocol: agreement.version },
    limits: queueLimitsOf(settings!),
    suspend: (isSuspended) => {
      connection.output.suspend(isSuspended)
      if (isSuspended) connection.block()
      else connection.unblock()
    },
    // The lease was lost. The client should reconnect, to this node or another.
    lost: () =>
      void connection.control.leave(REASON.SERVER_SHUTTING_DOWN, 'This node lost its lease on the session: reconnect'),
  }
  // Reserve quota now: many clients may connect before the range reports the new session count.
  persistentSessions.claim(1)
  const leaving = new AbortController()
  connection.onLeft = leaving.abort.bind(leaving)
  const waitedMs = front.clock.monotonic() - askedMs
  const attached: Attached = await front.inbox.attach({ ...request, left: leaving.signal, waitedMs })
  connection.onLeft = null
  if (attached.willPending) willPending()
  if (attached.sessionPresent) persistentSessions.claim(-1)
  if (attached.ended !== null) {
    front.events.report('session.stopped', key.tenant, key.inbox, 0, { reason: 'clean-start' })
    void front.routes.removeEnded(key, attached.ended.incarnation, attached.ended.subscriptions)
  }
  return {
    owner: attached.owner,
    persistent: agreement.expirySeconds > 0 || attached.sessionPresent,
    sessionPresent: attached.sessionPresent,
    refusedPacketIds: refusedPacketIds(attached),
    subscriptions: await keepAllowed(front, connection, attached),
  }
}

/**
 * The range leader publishes the will of the previous connection, possibly on another node. The client gets its CONNACK, but is
 * not read until then, so that its "online" message cannot overtake its "offline" will.
 */
function pauseForWill(connection: Connection, key: InboxKey): void {
  if (connection.session.state === 'closed') return
  connection.block()
  void connection.front.inbox.whenWillPublished(key, WILL_MS).then(() => connection.unblock())
}

/** Removes the resumed session's shared subscriptions that the ACL no longer allows, and returns the rest. */
async function keepAllowed(
  front: BrokerContext,
  connection: Connection,
  { owner, subscriptions }: Attached,
): Promise<InboxSubscription[]> {
  const denied = deniedShares(connection.session.identity!.permissions, subscriptions)
  if (denied.length === 0) return subscriptions
  const filters = denied.map(({ filter }) => filter)
  reportDenied(front, { tenant: owner.tenant, clientId: owner.inbox }, denied)
  await front.inbox.unsubscribe(owner, filters)
  void front.routes.remove(owner, owner.incarnation, denied)
  return subscriptions.filter(({ filter }) => !filters.includes(filter))
}

/** Whether the session must be stored in the inbox service: it has an expiry interval or a will. */
function needsStoredSession({ expirySeconds }: Agreement, { will }: Connect): boolean {
  return expirySeconds > 0 || will !== null
}

/**
 * A client with Clean Start is accepted even if its range is unavailable, and its old session is deleted later. Any other client
 * is refused then, because it would lose a session that it has asked to resume.
 */
async function hasSession(
  front: BrokerContext,
  key: InboxKey,
  { cleanStart }: Agreement,
  askedMs: number,
  willPending: () => void,
): Promise<boolean> {
  const deadlineMs = cleanStart ? HEAD_MS : Math.max(HEAD_MS, askedMs + READY_MS - front.clock.monotonic())
  try {
    return (await front.inbox.head(key, deadlineMs, willPending)) !== null
  } catch (error) {
    if (!cleanStart) throw error
    front.deferredCleanStarts.add(key)
    return false
  }
}

function toWill(front: BrokerContext, agreement: Agreement, will: NonNullable<Connect['will']>): Will {
  const message: Message = {
    topic: will.topic,
    payload: will.payload,
    qos: will.qos,
    retain: will.retain,
    properties: will.rawProperties,
    expirySeconds: will.properties.messageExpiryInterval ?? NO_EXPIRY,
    timestamp: front.hlc.next(front.clock.now()),
    publisher: agreement.clientId,
  }
  return { message, delaySeconds: will.properties.willDelayInterval ?? 0 }
}
