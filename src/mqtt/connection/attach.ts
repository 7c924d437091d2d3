import { isUtf8 } from 'node:buffer'
import { BrokerError } from '../../base/errors.ts'
import type { InboxId } from '../../base/ids.ts'
import { type Message, NO_EXPIRY } from '../../base/message.ts'
import type { Attached, AttachRequest, InboxKey, InboxSubscription, Will } from '../../inbox/index.ts'
import { type Connect, REASON } from '../codec/index.ts'
import type { ClusterClients } from '../registry/index.ts'
import type { Attachment, Refusal } from '../session/effects.ts'
import type { Agreement } from '../session/negotiate.ts'
import type { Connection } from './connection.ts'
import type { Control } from './control.ts'
import type { FrontEnd } from './front-end.ts'
import { queueLimitsOf } from './queue-limits.ts'
import { refusedPacketIds } from './refusal-store.ts'
import { deniedShares, isForeign, reportDenied } from './withdrawals.ts'

/** An attachment with the subscriptions that the session had. */
export interface AttachOutcome extends Attachment {
  subscriptions: readonly InboxSubscription[]
  /** Publishes that earlier connections refused for good: see `refused-publishes.ts`. */
  refusedPacketIds: readonly number[]
}

export type AttachRefusal = Refusal

/** A node that has just started, or a range whose leader is new, takes a moment. */
const READY_MS = 4_000
/** Whether a client without expiry and will has a session nevertheless: without an answer it has none. */
const HEAD_MS = 1_500

/** Longest time that the packets of a new connection wait for the will of the previous one. */
const WILL_MS = 5_000

/** Nobody is there any more to be told: the session stays with whoever came later. */
const GONE: AttachRefusal = { reasonCode: REASON.UNSPECIFIED_ERROR, reason: 'The client left' }

const TOO_MANY: AttachRefusal = {
  reasonCode: REASON.QUOTA_EXCEEDED,
  reason: 'The tenant has all the persistent sessions it may have',
}

/** The inbox service keeps some names for itself. */
const NO_NAME: AttachRefusal = {
  reasonCode: REASON.CLIENT_IDENTIFIER_NOT_VALID,
  reason: 'A client id that begins with U+0001 can have no session',
}

/** On another node, while this one was not answered yet [MQTT-3.1.4-3]. */
const TAKEN_OVER: AttachRefusal = {
  reasonCode: REASON.SESSION_TAKEN_OVER,
  reason: 'A later connection took the session over',
}

/**
 * Makes a connection the owner of its session: the older connection of the client id is gone, what the inbox service
 * must know is committed, when this resolves. Never rejects.
 *
 * A session without expiry and without will leaves no trace in the inbox service; but one that an earlier connection
 * left there is resumed, or ended by clean start.
 */
export async function attach(
  front: FrontEnd,
  connection: Connection,
  who: Control,
  agreement: Agreement,
  connect: Connect,
): Promise<AttachOutcome | AttachRefusal> {
  try {
    const denial = await judge(front, connection, agreement, connect)
    if (denial !== null) return denial
    const key = { tenant: connection.tenant, inbox: agreement.clientId as InboxId }
    // Sooner than anything else that waits for other nodes: where they are out of reach, it is refused at once.
    if (isKept(agreement, connect)) await front.inbox.ready(key, READY_MS)
    if (connection.session.state === 'closed') return GONE
    // Counted and claimed in one go: of many that come at once no more get in than may.
    const refusal = front.refuses(connection.tenant, agreement.clientId)
    if (refusal !== null) return refusal
    const older = front.registry.claim(connection.tenant, agreement.clientId, who)
    if (older !== null) await older
    const askedMs = front.clock.monotonic()
    // A node that is alone has nobody to ask.
    if (front.clients !== undefined && !(await isLatest(front, front.clients, connection, who, agreement.clientId)))
      return TAKEN_OVER
    return await attachSession(front, connection, { agreement, connect, askedMs })
  } catch (error) {
    // The client's own doing: no line in the log for each of its attempts.
    if (error instanceof BrokerError && error.code === 'INVALID_ARGUMENT') return NO_NAME
    if (error instanceof BrokerError && error.code === 'CANCELLED') return GONE
    front.log.warn(
      { err: error, tenant: connection.tenant, clientId: agreement.clientId },
      'Could not attach a session',
    )
    return { reasonCode: REASON.SERVER_UNAVAILABLE, reason: 'The session is not available now' }
  }
}

/** Waits until the older connection of the client id is gone wherever in the cluster it is; false where this is older. */
async function isLatest(
  front: FrontEnd,
  clients: ClusterClients,
  connection: Connection,
  who: Control,
  clientId: string,
): Promise<boolean> {
  if (connection.session.state === 'closed') return true
  return clients.claim(connection.tenant, clientId, who, front.hlc.next(front.clock.now()))
}

async function judge(
  front: FrontEnd,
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
    return { reasonCode: REASON.TOPIC_NAME_INVALID, reason: "The will's topic is longer or deeper than allowed" }
  }
  const { identity, settings } = connection.session
  const saysText = will.properties.payloadFormatIndicator === 1
  if (saysText && settings!.payloadFormatValidation && !isUtf8(will.payload)) {
    return { reasonCode: REASON.PAYLOAD_FORMAT_INVALID, reason: "The will's payload is not UTF-8 as its format says" }
  }
  const { permissions } = identity!
  const allowed =
    !front.router.isReserved(tenant, will.topic) &&
    (permissions.all || (await permissions.publish(will.topic, will.qos, will.retain)))
  if (allowed === null) return { reasonCode: REASON.SERVER_UNAVAILABLE, reason: 'Authorization is not available now' }
  return allowed ? null : { reasonCode: REASON.NOT_AUTHORIZED, reason: 'The client may not publish its will' }
}

/** `askedMs`: since when the CONNECT has waited for other nodes, monotonic. */
async function attachSession(
  front: FrontEnd,
  connection: Connection,
  { agreement, connect, askedMs }: { agreement: Agreement; connect: Connect; askedMs: number },
): Promise<AttachOutcome | AttachRefusal> {
  const key = { tenant: connection.tenant, inbox: agreement.clientId as InboxId }
  const { identity, settings } = connection.session
  const willPending = () => pauseForWill(connection, key)
  if (!agreement.cleanStart && front.leftovers.isPending(key)) await front.leftovers.complete(key)
  const needed = isKept(agreement, connect) || (await hasSession(front, key, agreement, askedMs, willPending))
  const cleanStart = agreement.cleanStart || (needed && (await isForeign(front, key, identity!)))
  if (connection.session.state === 'closed') return GONE
  if (!needed) return { owner: null, persistent: false, sessionPresent: false, subscriptions: [], refusedPacketIds: [] }
  const { persistentSessions, persistentSessionBytes } = connection.use.totals
  const isFull = agreement.expirySeconds > 0 && !(persistentSessions.hasRoom() && persistentSessionBytes.hasRoom())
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
    // The client is to come again, here or elsewhere.
    lost: () => void connection.control.leave(REASON.SERVER_SHUTTING_DOWN, 'This node cannot vouch for the session'),
  }
  // Many may come before one of them is counted where it is stored.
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

/** What was allowed when the client left may be denied by now. */
async function keepAllowed(
  front: FrontEnd,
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

/** The inbox service is to know of it. */
function isKept({ expirySeconds }: Agreement, { will }: Connect): boolean {
  return expirySeconds > 0 || will !== null
}

/**
 * A client with Clean Start is accepted even if its range is unavailable, and its old session is deleted later. Any other client
 * is refused then, because it would lose a session that it has asked to resume.
 */
async function hasSession(
  front: FrontEnd,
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
    front.leftovers.note(key)
    return false
  }
}

function toWill(front: FrontEnd, agreement: Agreement, will: NonNullable<Connect['will']>): Will {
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
