import { splitUserName } from '../../auth/index.ts'
import { BrokerError } from '../../base/errors.ts'
import { type EventDetail, eventFailureReason } from '../../events/index.ts'
import type { Identity } from '../../plugin/index.ts'
import { type ProtocolVersion, REASON, reasonName } from '../codec/index.ts'
import type { Connection } from '../connection/connection.ts'
import type { ConnectionInfo } from '../listener/index.ts'
import type { Attachment, Effect, FilterOutcome } from '../session/effects.ts'
import { isTemporaryReason } from '../session/refusals.ts'
import { disconnectEventReason, refusalEventReason } from './disconnect-reasons.ts'

/** Emits the events of one connection to the event bus. */
export class ConnectionEvents {
  readonly #connection: Connection
  readonly #info: ConnectionInfo

  constructor(connection: Connection, info: ConnectionInfo) {
    this.#connection = connection
    this.#info = info
  }

  opened(version: ProtocolVersion, { sessionPresent }: Attachment): void {
    const { front, tenant, clientId, session } = this.#connection
    const { cleanStart, keepAliveSeconds, expirySeconds } = session.agreement!
    const type = sessionPresent ? 'session.resumed' : 'session.started'
    if (front.events.enabled(type)) front.events.report(type, tenant, clientId, 0, { expirySeconds })
    if (!front.events.enabled('client.connected')) return
    const detail = { ...this.#describe(session.identity!, version), cleanStart, sessionPresent, keepAliveSeconds }
    front.events.report('client.connected', tenant, clientId, 0, detail)
  }

  authenticatedAgain(version: ProtocolVersion, identity: Identity): void {
    const { front, tenant, clientId } = this.#connection
    if (!front.events.enabled('client.authenticated-again')) return
    front.events.report('client.authenticated-again', tenant, clientId, 0, this.#describe(identity, version))
  }

  /** Reports a connection that ended before its CONNECT was accepted. */
  refused(version: ProtocolVersion, clientId: string, effect: Extract<Effect, { type: 'close' }>): void {
    const { tenant, session, front } = this.#connection
    const { reasonCode, initiator } = effect
    const eventReason = initiator === 'broker' ? brokerReason(refusalEventReason(reasonCode)) : 'connection-lost'
    if (eventReason === 'bad-credentials' || eventReason === 'not-authorized')
      front.traffic.authFailed(this.#claimedTenant())
    if (!front.events.enabled('client.refused')) return
    const method = session.connect?.properties.authenticationMethod
    const aborted = method !== undefined && session.identity === null && initiator === 'network'
    front.events.report('client.refused', tenant, clientId, reasonCode, {
      ...this.#endpoint(version),
      ...this.#login(),
      reason: aborted ? 'auth-aborted' : eventReason,
      initiator,
      message: withReasonName(effect.reason, reasonCode),
    })
  }

  /** Reports the end of an accepted connection, and counts it towards flapping detection. */
  ended(version: ProtocolVersion, effect: Extract<Effect, { type: 'close' }>, openedAtMs: number): void {
    const { tenant, clientId, session, front, control } = this.#connection
    const { reasonCode, initiator } = effect
    // A fault of the broker must not get its clients banned. Overload and a full disk are reported as an exceeded quota.
    const isFault = isTemporaryReason(reasonCode) || reasonCode === REASON.QUOTA_EXCEEDED
    const ours = reasonCode === REASON.USE_ANOTHER_SERVER || isFault || front.stopping()
    const abrupt = reasonCode !== REASON.SUCCESS && !ours
    if (abrupt && front.flapping.disconnected(tenant, clientId, front.clock.monotonic())) {
      front.events.report('client.banned', tenant, clientId, REASON.BANNED, { reason: 'flapping' })
    }
    if (front.events.enabled('client.disconnected')) {
      front.events.report('client.disconnected', tenant, clientId, reasonCode, {
        ...this.#describe(session.identity!, version),
        reason:
          initiator === 'broker' ? brokerReason(disconnectEventReason(reasonCode)) : REASON_BY_INITIATOR[initiator],
        initiator,
        message: withReasonName(effect.reason, reasonCode),
        connectedMs: Math.round(front.clock.monotonic() - openedAtMs),
      })
    }
    // For a stored session, the inbox service emits `session.stopped` when the session ends.
    if (control.owner === null && front.events.enabled('session.stopped')) {
      front.events.report('session.stopped', tenant, clientId, 0, { reason: 'disconnected' })
    }
  }

  subscribed(outcomes: readonly FilterOutcome[]): void {
    const { front, tenant, clientId } = this.#connection
    const { events } = front
    for (const { request, refusal } of outcomes) {
      const { filter, options } = request
      const detail = { filter, qos: options.qos }
      if (refusal === 0) {
        if (events.enabled('subscribe.acknowledged'))
          events.report('subscribe.acknowledged', tenant, clientId, 0, detail)
      } else if (refusal === REASON.NOT_AUTHORIZED) {
        events.report('subscribe.denied', tenant, clientId, refusal, detail)
      } else {
        const reasonCode = refusal === REASON.MESSAGE_RATE_TOO_HIGH ? REASON.QUOTA_EXCEEDED : refusal
        events.report('subscribe.failed', tenant, clientId, reasonCode, {
          ...detail,
          reason: subscribeFailureReason(reasonCode),
        })
      }
    }
  }

  unsubscribed(filters: readonly string[]): void {
    const { front, tenant, clientId } = this.#connection
    if (!front.events.enabled('unsubscribe.acknowledged')) return
    for (const filter of filters) front.events.report('unsubscribe.acknowledged', tenant, clientId, 0, { filter })
  }

  /** Reports the outcome of a publish. Called only if it failed or if per-message events have a listener. */
  published({ topic, qos, bytes }: PublishedMessage, error: Error | null, receivers: number): void {
    const { front, tenant, clientId, session } = this.#connection
    const { events } = front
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

  #claimedTenant(): string {
    const { identity, connect } = this.#connection.session
    return (
      identity?.tenant ?? this.#info.certificateTenant ?? splitUserName(withoutToken(connect?.username ?? '')).tenant
    )
  }

  /** The user and tenant that a refused client presented. They are unverified if authentication did not succeed. */
  #login(): { user?: string; claimedTenant?: string } {
    const { identity, connect } = this.#connection.session
    if (identity !== null) return { user: identity.user, claimedTenant: identity.tenant }
    if (connect === null) return {}
    const { username } = connect
    const user = username === null ? this.#info.certificate?.commonName : splitUserName(withoutToken(username)).user
    return { user: user ?? '', claimedTenant: this.#claimedTenant() }
  }

  #describe(identity: Identity, protocol: ProtocolVersion) {
    return { ...this.#endpoint(protocol), user: identity.user }
  }

  #endpoint(protocol: ProtocolVersion) {
    const { remoteAddress, listener } = this.#info
    return { address: remoteAddress, listener, protocol }
  }
}

export interface PublishedMessage {
  topic: string
  qos: number
  /** Payload size. */
  bytes: number
}

/** The reason code of a client's own DISCONNECT says nothing about what the broker did. */
const REASON_BY_INITIATOR = { client: 'by-client', network: 'connection-lost' } as const

/** Code 0x80 stands for a lost connection, unless the broker itself closed with it. */
function brokerReason<Reason extends string>(reason: Reason): Reason | 'internal' {
  return reason === 'connection-lost' ? 'internal' : reason
}

/** Clients may send a JWT as their user name (`tokenFrom: username`). It is a credential and must not reach a log or a sink. */
function withoutToken(username: string): string {
  return /(?<![\w-])e[wy][\w-]{14,}\.[\w-]+\./.test(username) ? '[token]' : username
}

/** Appends the name of the reason code to the reason text, unless the two are the same. */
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
