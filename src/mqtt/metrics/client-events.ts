import { loginReader, type UserNameReader } from '../../auth/index.ts'
import { BrokerError } from '../../base/errors.ts'
import type { TenantId } from '../../domain/ids.ts'
import { MessageRefused } from '../../domain/refusals.ts'
import { type EventDetail, eventFailureReason } from '../../events/index.ts'
import type { LoginDiagnosis } from '../../plugin/contract.ts'
import { withoutToken } from '../../rpc/access/token-masking.ts'
import { type Connect, REASON, reasonName } from '../codec/index.ts'
import type { ClientInfo } from '../connection/client-info.ts'
import type { Dependencies } from '../dependencies.ts'
import type { Attachment, Effect, FilterOutcome } from '../session/effects.ts'
import { isTemporaryReason, subackReason } from '../session/refusals.ts'
import { disconnectEventReason, refusalEventReason } from './disconnect-reasons.ts'

type EventDependencies = Dependencies<'auth' | 'clock' | 'events' | 'flapping' | 'stopping' | 'traffic'>

/** What is known of a client whose login has failed. */
interface RefusedClient extends Pick<ClientInfo, 'tenant' | 'clientId' | 'version' | 'socket'> {
  readonly session: Pick<ClientInfo['session'], 'identity'> & {
    readonly connect: Pick<Connect, 'username' | 'properties'> | null
  }
}

interface PublishingClient extends Pick<ClientInfo, 'tenant' | 'clientId'> {
  readonly session: Pick<ClientInfo['session'], 'state'>
}

/** Emits the events about client connections to the event bus. All connections of a node share one instance. */
export class ClientEvents {
  readonly #deps: EventDependencies

  constructor(deps: EventDependencies) {
    this.#deps = deps
  }

  opened(client: ClientInfo, { sessionPresent }: Attachment): void {
    const { events } = this.#deps
    const { tenant, clientId, session } = client
    const { cleanStart, keepAliveSeconds, expirySeconds } = session.agreement!
    const type = sessionPresent ? 'session.resumed' : 'session.started'
    if (events.enabled(type)) events.report(type, tenant, clientId, 0, { expirySeconds })
    if (!events.enabled('client.connected')) return
    const detail = Object.assign(describe(client), { cleanStart, sessionPresent, keepAliveSeconds })
    events.report('client.connected', tenant, clientId, 0, detail)
  }

  authenticatedAgain(client: ClientInfo): void {
    const { events } = this.#deps
    const { tenant, clientId } = client
    if (!events.enabled('client.authenticated-again')) return
    events.report('client.authenticated-again', tenant, clientId, 0, describe(client))
  }

  /** Reports a connection that ended before its CONNECT was accepted. */
  refused(
    client: RefusedClient,
    effect: Pick<Extract<Effect, { type: 'close' }>, 'reasonCode' | 'reason' | 'initiator'>,
    diagnosis?: LoginDiagnosis,
  ): void {
    const { events } = this.#deps
    const { tenant, clientId, session } = client
    const { reasonCode, initiator } = effect
    const readName = loginReader(this.#deps.auth.tenantFromUser)
    const eventReason = initiator === 'broker' ? brokerReason(refusalEventReason(reasonCode)) : 'connection-lost'
    if (eventReason === 'bad-credentials' || eventReason === 'not-authorized')
      this.#deps.traffic.authFailed(claimedTenant(client, readName))
    if (typeof diagnosis?.login === 'string') {
      const detail = { address: client.socket.remoteAddress, login: diagnosis.login }
      events.report('login.tenant-missing', '' as TenantId, clientId, reasonCode, detail)
    }
    if (!events.enabled('client.refused')) return
    const method = session.connect?.properties.authenticationMethod
    const aborted = method !== undefined && session.identity === null && initiator === 'network'
    events.report('client.refused', tenant, clientId, reasonCode, {
      address: client.socket.remoteAddress,
      listener: client.socket.listener,
      protocol: client.version,
      ...login(client, readName),
      reason: aborted ? 'auth-aborted' : eventReason,
      initiator,
      message:
        withReasonName(effect.reason, reasonCode) +
        (typeof diagnosis?.cause === 'string' ? `: ${diagnosis.cause}` : ''),
    })
  }

  /**
   * Emits the event for the end of an accepted connection, and counts it towards the detection of clients that
   * reconnect too often.
   */
  ended(client: ClientInfo, effect: Extract<Effect, { type: 'close' }>, openedAtMs: number): void {
    const { events } = this.#deps
    const { tenant, clientId } = client
    const { reasonCode, initiator } = effect
    // Disconnects caused by the broker do not count towards the limit on reconnects (flapping), so that the broker's
    // faults never get clients banned. That includes "quota exceeded", because overload and a full disk are also
    // reported with that reason.
    const isFault = isTemporaryReason(reasonCode) || reasonCode === REASON.QUOTA_EXCEEDED
    const causedByBroker = reasonCode === REASON.USE_ANOTHER_SERVER || isFault || this.#deps.stopping()
    const abrupt = reasonCode !== REASON.SUCCESS && !causedByBroker
    if (abrupt && this.#deps.flapping.disconnected(tenant, clientId, this.#deps.clock.monotonic())) {
      events.report('client.banned', tenant, clientId, REASON.BANNED, { reason: 'flapping' })
    }
    if (events.enabled('client.disconnected')) {
      const { address, listener, protocol, user } = describe(client)
      events.report('client.disconnected', tenant, clientId, reasonCode, {
        address,
        listener,
        protocol,
        user,
        reason:
          initiator === 'broker' ? brokerReason(disconnectEventReason(reasonCode)) : REASON_BY_INITIATOR[initiator],
        initiator,
        message: withReasonName(effect.reason, reasonCode),
        connectedMs: Math.round(this.#deps.clock.monotonic() - openedAtMs),
      })
    }
    // Emit `session.stopped` only for a clean session. For a persistent session, the session store emits that event
    // when the session ends.
    if (client.owner === null && events.enabled('session.stopped')) {
      events.report('session.stopped', tenant, clientId, 0, { reason: 'disconnected' })
    }
  }

  subscribed(client: ClientInfo, outcomes: readonly FilterOutcome[]): void {
    const { events } = this.#deps
    const { tenant, clientId } = client
    for (const { request, refusal } of outcomes) {
      const { filter, options } = request
      const detail = { filter, qos: options.qos }
      if (refusal === 0) {
        if (events.enabled('subscribe.acknowledged'))
          events.report('subscribe.acknowledged', tenant, clientId, 0, detail)
      } else if (refusal === REASON.NOT_AUTHORIZED) {
        events.report('subscribe.denied', tenant, clientId, refusal, { ...detail, user: client.session.identity!.user })
      } else {
        const reasonCode = subackReason(refusal, 5) ?? refusal
        events.report('subscribe.failed', tenant, clientId, reasonCode, {
          ...detail,
          reason: refusal === REASON.QOS_NOT_SUPPORTED ? 'unsupported' : subscribeFailureReason(reasonCode),
        })
      }
    }
  }

  unsubscribed(client: ClientInfo, filters: readonly string[]): void {
    const { events } = this.#deps
    const { tenant, clientId } = client
    if (!events.enabled('unsubscribe.acknowledged')) return
    for (const filter of filters) events.report('unsubscribe.acknowledged', tenant, clientId, 0, { filter })
  }

  /**
   * Emits the event for the outcome of a publish. Called only if the publish failed or if per-message events have a
   * listener.
   */
  published(
    client: PublishingClient,
    { topic, qos, bytes }: PublishedMessage,
    error: Error | null,
    receivers: number,
  ): void {
    const { events } = this.#deps
    const { tenant, clientId, session } = client
    // A rule's refusal is no failure of the broker, and the router has reported it.
    if (error instanceof MessageRefused) return
    if (error !== null) {
      const reasonCode = error instanceof BrokerError ? error.reasonCode : REASON.UNSPECIFIED_ERROR
      const detail = { reason: eventFailureReason(error), topic, qos, message: error.message }
      return events.report('publish.failed', tenant, clientId, reasonCode, detail)
    }
    events.report('publish.routed', tenant, clientId, 0, { topic, qos, bytes, receivers })
    if (qos === 0) return
    const type = session.state === 'closed' ? 'publish.acknowledgement-lost' : 'publish.acknowledged'
    events.report(type, tenant, clientId, 0, { topic, qos, bytes, receivers })
  }
}

function claimedTenant(client: RefusedClient, readName: UserNameReader): string {
  const { identity, connect } = client.session
  const { certificateTenant, rejectedCertificate } = client.socket
  return (
    identity?.tenant ??
    certificateTenant ??
    rejectedCertificate?.tenant ??
    readName(withoutToken(connect?.username ?? '')).tenant
  )
}

/** The user and tenant that a refused client presented. They are unverified if authentication did not succeed. */
function login(client: RefusedClient, readName: UserNameReader): { user?: string; claimedTenant?: string } {
  const { identity, connect } = client.session
  if (identity !== null) return { user: identity.user, claimedTenant: identity.tenant }
  if (connect === null) return {}
  const { username } = connect
  const certificate = client.socket.certificate ?? client.socket.rejectedCertificate
  const user = username === null ? certificate?.commonName : readName(withoutToken(username)).user
  return { user: user ?? '', claimedTenant: claimedTenant(client, readName) }
}

function describe({ socket, version, session }: ClientInfo) {
  return { address: socket.remoteAddress, listener: socket.listener, protocol: version, user: session.identity!.user }
}

export interface PublishedMessage {
  topic: string
  qos: number
  /** The size of the message's payload in bytes. */
  bytes: number
}

/**
 * The reason reported in a disconnect event when the client or the network ended the connection. It does not depend on
 * the reason code in the client's DISCONNECT.
 */
const REASON_BY_INITIATOR = { client: 'by-client', network: 'connection-lost' } as const

/**
 * Returns the reason for a disconnect event when the broker closed the connection. `connection-lost` (0x80) becomes
 * `internal`, because from the broker that code means an internal error.
 */
function brokerReason<Reason extends string>(reason: Reason): Reason | 'internal' {
  return reason === 'connection-lost' ? 'internal' : reason
}

/** Appends the name of an MQTT reason code to the text that explains it, unless the two are the same. */
function withReasonName(reason: string, reasonCode: number): string {
  const name = reasonName(reasonCode)
  return reason === name ? reason : `${reason} (${name})`
}

function subscribeFailureReason(refusal: number): EventDetail<'subscribe.failed'>['reason'] {
  switch (refusal) {
    case REASON.TOPIC_FILTER_INVALID:
      return 'filter-invalid'
    case REASON.SHARED_SUBSCRIPTIONS_NOT_SUPPORTED:
    case REASON.SUBSCRIPTION_IDENTIFIERS_NOT_SUPPORTED:
    case REASON.WILDCARD_SUBSCRIPTIONS_NOT_SUPPORTED:
      return 'unsupported'
    case REASON.QUOTA_EXCEEDED:
      return 'quota'
    case REASON.IMPLEMENTATION_SPECIFIC_ERROR:
      return 'unavailable'
    default:
      return isTemporaryReason(refusal) ? 'unavailable' : 'internal'
  }
}
