import { isUtf8 } from 'node:buffer'
import { BrokerError } from '../../base/errors.ts'
import type { InboxId } from '../../domain/ids.ts'
import { type Message, NO_EXPIRY } from '../../domain/message.ts'
import type { Attached, AttachRequest, InboxKey, InboxSubscription, Will } from '../../inbox/index.ts'
import { sameStoredSettings } from '../../tenant/index.ts'
import type { ClaimedConnection } from '../client-registry/index.ts'
import { type Connect, REASON } from '../codec/index.ts'
import type { Client } from '../connection/client-info.ts'
import type { Dependencies } from '../dependencies.ts'
import { refusedPacketIds } from '../inbound/refusal-store.ts'
import type { Attachment, Refusal } from '../session/effects.ts'
import type { Agreement } from '../session/negotiate.ts'
import { deniedShares, reportDenied } from '../subscriptions/acl-checks.ts'
import { checkLimits, mayExceedLimits } from './connection-limits.ts'
import type { DeferredCleanStarts } from './deferred-clean-start.ts'
import type { LocalClient, LocalClients } from './local-clients.ts'
import { sessionLimitsOf } from './queue-limit-updates.ts'
import { type Access, HEAD_MS, isRefusal, SessionAccess, STORE_UNAVAILABLE } from './session-access.ts'
import type { UserConnections } from './user-connections.ts'

/**
 * The result of successfully binding a connection to its session, with the stored subscriptions if the session was
 * resumed.
 */
export interface AttachOutcome extends Attachment {
  subscriptions: readonly InboxSubscription[]
  /**
   * Packet ids of the client's publishes that the broker refused on earlier connections of this session. See
   * `mqtt/inbound/refused-publishes.ts`.
   */
  refusedPacketIds: readonly number[]
  /** True if the client is recorded as online. */
  hasPresence?: boolean
  /** True if the will of an earlier connection has not been published yet. */
  willPending?: boolean
}

export type AttachDependencies = Dependencies<
  | 'auth'
  | 'balancer'
  | 'checkAdmission'
  | 'clients'
  | 'clock'
  | 'events'
  | 'exclusions'
  | 'hlc'
  | 'inbox'
  | 'log'
  | 'nextConnectionId'
  | 'node'
  | 'presenceClients'
  | 'router'
  | 'routes'
  | 'settings'
  | 'table'
> & {
  userConnections: UserConnections
  deferredCleanStarts: DeferredCleanStarts
  localClients: Pick<LocalClients, 'claim' | 'release'>
}

/** An authenticated client whose connection is being bound to its session, before CONNACK. */
export interface AttachingClient extends Client, LocalClient, ClaimedConnection {
  /** Registers an AbortController to abort when the client's connection closes. Null removes it. */
  abortOnClose(controller: AbortController | null): void
  /**
   * Stops or resumes all reads from and writes to the client. A client is suspended while this node is late in renewing
   * its lease to serve the client's session.
   */
  suspend(isSuspended: boolean): void
}

/**
 * Time to wait for the storage range that holds a client's session. A range is briefly unavailable after a node start
 * or a leader election.
 */
export const READY_MS = 4_000
/** Time to wait for the stored settings after a node's start. Then a restarted node uses those that it had last. */
const SETTINGS_MS = 2_000
/** How long a Clean Start waits for that lookup in total, if the range is only slow or electing a leader. */
export const CLEAN_START_MS = 5_000

const WILL_DENIED: Refusal = {
  reasonCode: REASON.NOT_AUTHORIZED,
  reason: 'Not authorized to publish to the will topic',
}

/**
 * The result of opening a session if the client disconnected meanwhile. It is a `Refusal` only to fit the return type:
 * no CONNACK is sent. The stored session is kept for a later connection.
 */
const CLIENT_LEFT: Refusal = {
  reasonCode: REASON.UNSPECIFIED_ERROR,
  reason: 'The client disconnected before CONNACK',
}

const TOO_MANY: Refusal = {
  reasonCode: REASON.QUOTA_EXCEEDED,
  reason: 'The tenant has reached its persistent session quota',
}

/**
 * The refusal for a client id that starts with U+0001. Stored sessions with such names are reserved for internal use.
 */
const RESERVED_CLIENT_ID: Refusal = {
  reasonCode: REASON.CLIENT_IDENTIFIER_NOT_VALID,
  reason: 'A client id that starts with U+0001 cannot have a stored session',
}

/**
 * The refusal for a connection that was superseded before its CONNACK, because the same client id connected again on
 * another node [MQTT-3.1.4-3].
 */
const TAKEN_OVER: Refusal = {
  reasonCode: REASON.SESSION_TAKEN_OVER,
  reason: 'Session taken over by a later connection with the same client id',
}

const SETTINGS_UNKNOWN: Refusal = {
  reasonCode: REASON.SERVER_UNAVAILABLE,
  reason: "This node has just started, and did not have the cluster's settings yet: reconnect",
}

/**
 * Makes a connection the owner of its session. When this resolves, any older connection with the same client id is
 * closed and the new owner is committed in the replicated session store. Never rejects.
 *
 * A session with no expiry, will or presence is not stored there. A session that an earlier connection stored is still
 * resumed, or deleted by Clean Start.
 */
export async function attach(
  deps: AttachDependencies,
  client: AttachingClient,
  agreement: Agreement,
  packet: Connect,
): Promise<AttachOutcome | Refusal> {
  try {
    const earlySettings = deps.exclusions.isBehind ? deps.settings.of(client.tenant) : null
    const denial = await checkRedirectAndWill(deps, client, agreement, packet)
    const dropsWill = denial === WILL_DENIED && client.session.identity!.permissions.dropsDeniedWill === true
    if (denial !== null && !dropsWill) return denial
    if (dropsWill) {
      const { topic, qos } = packet.will!
      const detail = { topic, qos, user: client.session.identity!.user }
      deps.events.report('publish.denied', client.tenant, agreement.clientId, REASON.NOT_AUTHORIZED, detail)
    }
    const connect = dropsWill ? { ...packet, will: null } : packet
    const key = { tenant: client.tenant, inbox: agreement.clientId as InboxId }
    // First wait until the range that stores the session is reachable. A node that is cut off from the cluster then
    // refuses the client after one timeout, instead of one per step.
    const hasPresence = deps.presenceClients.records(client.tenant, client.session.settings!, agreement.clientId)
    const isStored = hasPresence || needsStoredSession(agreement, connect)
    if (isStored) await deps.inbox.ready(key, READY_MS)
    if (earlySettings !== null && (isStored || (earlySettings.forceTransient && !agreement.cleanStart))) {
      // The limits and the expiry that were negotiated would replace those of the stored session.
      await deps.exclusions.catchUp(SETTINGS_MS)
      if (!sameStoredSettings(earlySettings, deps.settings.of(client.tenant))) return SETTINGS_UNKNOWN
    }
    // Access is decided before the takeover, so that a refused client does not disconnect the owner.
    const { identity, settings } = client.session
    const { cleanStart } = agreement
    const rights = new SessionAccess(deps, {
      key,
      identity: identity!,
      cleanStart,
      sessionOwner: settings!.sessionOwner,
    })
    // No session can reserve an id that the broker has just made up.
    const isNewId = agreement.assigned && client.socket.clientIdFromUser === undefined
    const access = isNewId && cleanStart ? 'own' : await rights.decide()
    if (isRefusal(access)) return access
    const limited = mayExceedLimits(client) && (await checkLimits(deps, client))
    if (typeof limited === 'object') return limited
    const isTakeover = limited
    if (client.session.state === 'closed') return CLIENT_LEFT
    // There is no await between checking the connection quota and registering the client, so concurrent CONNECTs cannot
    // exceed the quota.
    const refusal = deps.checkAdmission(client.tenant, agreement.clientId, isTakeover)
    if (refusal !== null) return refusal
    const older = deps.localClients.claim(client.tenant, agreement.clientId, client)
    if (older !== null) await older
    // The other nodes must count this connection before the old one closes, or a new client could take its place.
    else if (isTakeover) deps.table.quotas.flush()
    const startedMs = deps.clock.monotonic()
    if (!(await isLatest(deps, client, agreement.clientId))) return TAKEN_OVER
    return await attachSession(deps, client, { agreement, connect, hasPresence, startedMs, rights, access })
  } catch (error) {
    // These CONNECT failures are the client's fault and are not logged, because a client could fill the log by
    // reconnecting.
    const isInvalid = error instanceof BrokerError && error.code === 'INVALID_ARGUMENT'
    if (isInvalid && agreement.clientId.startsWith('\u0001')) return RESERVED_CLIENT_ID
    if (error instanceof BrokerError && error.code === 'CANCELLED') return CLIENT_LEFT
    deps.log.warn(
      { err: error, tenant: client.tenant, clientId: agreement.clientId },
      'Client refused: its session could not be opened',
    )
    return STORE_UNAVAILABLE
  }
}

/**
 * Waits until any older connection with this client id is closed, on any node. Returns false if a newer connection
 * exists.
 */
async function isLatest(deps: AttachDependencies, client: AttachingClient, clientId: string): Promise<boolean> {
  if (client.session.state === 'closed') return true
  return deps.clients.claim(client.tenant, clientId, client, deps.hlc.next(deps.clock.now()))
}

async function checkRedirectAndWill(
  deps: AttachDependencies,
  client: AttachingClient,
  agreement: Agreement,
  connect: Connect,
): Promise<Refusal | null> {
  const { tenant } = client
  const redirect = deps.balancer.redirect({
    protocol: agreement.version,
    tenant,
    clientId: agreement.clientId,
    address: client.socket.remoteAddress,
  })
  if (redirect !== null) {
    const reasonCode = redirect.permanent ? REASON.SERVER_MOVED : REASON.USE_ANOTHER_SERVER
    const refusal = { reasonCode, reason: 'Use another server' }
    return redirect.reference === null ? refusal : { ...refusal, serverReference: redirect.reference }
  }
  const { will } = connect
  if (will === null) return null
  if (!deps.router.topics.fitsLimits(tenant, will.topic, Buffer.byteLength(will.topic))) {
    return { reasonCode: REASON.TOPIC_NAME_INVALID, reason: 'The will topic is too long or has too many levels' }
  }
  const prefix = deps.router.topics.activePrefix(tenant, will.topic)
  if (prefix?.kind === 'storing') {
    const reason = `The will topic must not begin with ${prefix.name}: use the Will Delay Interval`
    return { reasonCode: REASON.TOPIC_NAME_INVALID, reason }
  }
  const { identity, settings } = client.session
  const isText = will.properties.payloadFormatIndicator === 1
  if (isText && settings!.payloadFormatValidation && !isUtf8(will.payload)) {
    return {
      reasonCode: REASON.PAYLOAD_FORMAT_INVALID,
      reason: 'The will payload is not valid UTF-8, although its Payload Format Indicator is 1',
    }
  }
  const { permissions } = identity!
  const allowed =
    prefix?.kind !== 'reserved' && (permissions.all || (await permissions.publish(will.topic, will.qos, will.retain)))
  if (allowed === null)
    return { reasonCode: REASON.SERVER_UNAVAILABLE, reason: 'Authorization is temporarily unavailable' }
  return allowed ? null : WILL_DENIED
}

interface Attempt {
  agreement: Agreement
  connect: Connect
  hasPresence: boolean
  startedMs: number
  rights: SessionAccess
  /** What `rights` allowed before the takeover. */
  access: Access
}

/**
 * Resumes, replaces or creates the client's stored session, if it needs one. `startedMs` is the monotonic time at which
 * this CONNECT began waiting for other nodes. The time that has passed since then is deducted from the timeouts.
 */
async function attachSession(
  deps: AttachDependencies,
  client: AttachingClient,
  attempt: Attempt,
): Promise<AttachOutcome | Refusal> {
  const { agreement, connect, hasPresence, startedMs } = attempt
  const key = { tenant: client.tenant, inbox: agreement.clientId as InboxId }
  const { identity, settings } = client.session
  if (!agreement.cleanStart && deps.deferredCleanStarts.isPending(key)) await deps.deferredCleanStarts.complete(key)
  const needed = hasPresence || needsStoredSession(agreement, connect) || (await hasSessionOrWill(deps, key, attempt))
  const discards = needed && attempt.access === 'replace'
  const access = discards ? await confirmAccess(deps, key, attempt) : attempt.access
  if (isRefusal(access)) return access
  const cleanStart = agreement.cleanStart || access === 'replace'
  if (client.session.state === 'closed') return CLIENT_LEFT
  if (!needed) return { owner: null, persistent: false, sessionPresent: false, subscriptions: [], refusedPacketIds: [] }
  const { persistentSessions, persistentSessionBytes } = client.quota.totals
  const isFull =
    agreement.expirySeconds > 0 && !(persistentSessions.hasCapacity() && persistentSessionBytes.hasCapacity())
  if (isFull && (await deps.inbox.head(key, HEAD_MS)) === null) {
    if (!persistentSessions.fits() || !persistentSessionBytes.fits()) return TOO_MANY
  }
  const request: AttachRequest = {
    tenant: key.tenant,
    inbox: key.inbox,
    connection: deps.nextConnectionId(),
    node: deps.node,
    cleanStart,
    expirySeconds: agreement.expirySeconds,
    will: connect.will === null ? null : toWill(deps, client, agreement, connect.will),
    client: { user: identity!.user, address: client.socket.remoteAddress, protocol: agreement.version },
    ownsClientId: identity!.ownsClientId === true,
    limits: sessionLimitsOf(deps, client, deps.router.limits.knownUpToMs(key.tenant)),
    suspend: (isSuspended) => client.suspend(isSuspended),
    // Called if this node's right to serve the session (its lease) expires. The client should then reconnect, to this
    // node or another.
    lost: () =>
      void client.disconnect(
        REASON.SERVER_SHUTTING_DOWN,
        'This node lost contact with the session store (its lease expired): reconnect',
      ),
  }
  if (hasPresence) request.presenceRetentionSeconds = settings!.presenceRetentionSeconds
  // Count the new persistent session against the tenant's quota now, because many clients may connect before the
  // session store reports the new count.
  const claimed = agreement.expirySeconds > 0 ? 1 : 0
  persistentSessions.claim(claimed)
  const closed = new AbortController()
  client.abortOnClose(closed)
  const waitedMs = deps.clock.monotonic() - startedMs
  const attached: Attached = await deps.inbox.attach({ left: closed.signal, waitedMs, ...request })
  client.abortOnClose(null)
  if (attached.sessionPresent || attached.ended !== null) persistentSessions.claim(-claimed)
  if (attached.ended !== null) {
    const detail = { reason: 'clean-start', subscriptions: attached.ended.subscriptions.length } as const
    deps.events.report('session.stopped', key.tenant, key.inbox, 0, detail)
    void deps.routes.removeEnded(key, attached.ended.incarnation, attached.ended.subscriptions)
  }
  // The response to a repeated attach no longer knows the previous user.
  const isInherited = attached.isInherited === true || (attached.sessionPresent && attempt.rights.isForeign)
  const isNewToUser = isInherited && settings!.sessionOwner === 'user'
  // A client that gets Session Present 0 may reuse any packet id.
  if (isNewToUser)
    await Promise.all(attached.received.map(({ packetId }) => deps.inbox.release(attached.owner, packetId)))
  return {
    owner: attached.owner,
    persistent: agreement.expirySeconds > 0 || attached.sessionPresent,
    sessionPresent: attached.sessionPresent && !isNewToUser,
    isInherited,
    refusedPacketIds: isNewToUser ? [] : refusedPacketIds(attached),
    hasPresence,
    willPending: attached.willPending === true,
    subscriptions: await keepAllowed(deps, client, attached, access),
  }
}

/** Decides again before a session is discarded, because it may have received messages during the takeover. */
async function confirmAccess(
  { inbox, log }: AttachDependencies,
  key: InboxKey,
  { rights, agreement: { cleanStart } }: Attempt,
): Promise<Access | Refusal> {
  const head = await inbox.head(key)
  const access = await rights.withSession(head)
  if (access === 'replace' && !cleanStart && head!.queuedMessages > 0) {
    log.warn(
      { tenant: key.tenant, clientId: key.inbox, messages: head!.queuedMessages },
      "Discarding another user's session: the ACL of the new user denies its subscriptions",
    )
  }
  return access
}

/**
 * Removes the resumed session's shared subscriptions that the ACL no longer allows, and returns the rest. If another user
 * has created the session since `access` was decided, none of its subscriptions is allowed.
 */
async function keepAllowed(
  deps: AttachDependencies,
  client: AttachingClient,
  { owner, subscriptions, isInherited }: Attached,
  access: Access,
): Promise<InboxSubscription[]> {
  const isUnchecked = isInherited && access !== 'inherit'
  const denied = isUnchecked ? subscriptions : deniedShares(client.session.identity!.permissions, subscriptions)
  if (denied.length === 0) return subscriptions
  const filters = denied.map(({ filter }) => filter)
  reportDenied(deps.events, { tenant: owner.tenant, clientId: owner.inbox, session: client.session }, denied)
  await deps.inbox.unsubscribe(owner, filters)
  void deps.routes.remove(owner, owner.incarnation, denied)
  return subscriptions.filter(({ filter }) => !filters.includes(filter))
}

/** Whether the session must be kept in the replicated session store, because it has an expiry interval or a will. */
function needsStoredSession({ expirySeconds }: Agreement, { will }: Connect): boolean {
  return expirySeconds > 0 || will !== null
}

/**
 * Looks up whether the client has a stored session or a pending will. If the store is unavailable, a client with Clean
 * Start is still accepted, and its old session is deleted later. Any other client is refused, because it would lose a
 * session that it has asked to resume.
 */
async function hasSessionOrWill(
  { inbox, clock, deferredCleanStarts }: AttachDependencies,
  key: InboxKey,
  { agreement: { cleanStart }, startedMs, rights }: Attempt,
): Promise<boolean> {
  let hasWill = false
  const willPending = () => {
    hasWill = true
  }
  const lookUp = async (deadlineMs: number) => (await inbox.head(key, deadlineMs, willPending)) !== null || hasWill
  if (!cleanStart) return lookUp(Math.max(HEAD_MS, startedMs + READY_MS - clock.monotonic()))
  try {
    return await lookUp(HEAD_MS).catch((error: unknown) => {
      if (inbox.isCutOff(key)) throw error
      return lookUp(CLEAN_START_MS - HEAD_MS)
    })
  } catch {
    deferredCleanStarts.add(key, async (head) => isRefusal(await rights.withSession(head)))
    return false
  }
}

function toWill(
  deps: AttachDependencies,
  client: AttachingClient,
  agreement: Agreement,
  will: NonNullable<Connect['will']>,
): Will {
  const message: Message = {
    topic: will.topic,
    payload: will.payload,
    qos: will.qos,
    retain: will.retain,
    properties: will.rawProperties,
    expirySeconds: will.properties.messageExpiryInterval ?? NO_EXPIRY,
    timestamp: deps.hlc.next(deps.clock.now()),
    publisher: agreement.clientId,
  }
  const delaySeconds = will.properties.willDelayInterval ?? 0
  const listener = deps.auth.storedListener?.(client.socket.listener, client.session.identity!)
  return listener ? { message, delaySeconds, listener } : { message, delaySeconds }
}
