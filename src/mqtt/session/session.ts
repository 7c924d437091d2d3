import { unreachable } from '../../base/assert.ts'
import type { Identity, TenantSettings } from '../../plugin/index.ts'
import {
  type Auth,
  type Connack,
  type Connect,
  connackReturnCode,
  type Disconnect,
  type Packet,
  REASON,
} from '../codec/index.ts'
import type { Attachment, Effect, FilterOutcome, Initiator, Input, Refusal } from './effects.ts'
import { type Agreement, allowedExpiry, connack, keepAliveTimeoutMs, negotiate } from './negotiate.ts'
import { boundedReason, connackReason, disconnectReason, isSendable, isSendableData } from './reason-strings.ts'
import { subackReason } from './refusals.ts'
import { checkSubscribe, getsRetained } from './subscriptions.ts'

/** Node-wide session limits. A tenant's settings may be stricter. */
export interface SessionLimits {
  connectTimeoutMs: number
  /** Largest packet that the broker accepts from the client. */
  packetBytesMax: number
}

export type SessionState = 'new' | 'authenticating' | 'attaching' | 'open' | 'closed'

/**
 * A pure state machine for the lifecycle of one MQTT connection: CONNECT, authentication, opening the session,
 * subscriptions, keep-alive and close. It reads no clock and does no I/O. The caller passes in each input with the
 * current time, and performs the returned effects in order. Publishes and their acknowledgements are handled elsewhere.
 *
 * Source: MQTT 5.0 chapters 3 and 4; MQTT 3.1.1 where the two differ.
 */
export class Session {
  state: SessionState = 'new'
  /** The parameters negotiated from the client's CONNECT. Null until the client is authenticated. */
  agreement: Agreement | null = null
  identity: Identity | null = null
  settings: TenantSettings | null = null
  /**
   * The monotonic time of the last input from the client. It is updated by the code that reads the socket, not by this
   * state machine.
   */
  lastInputAtMs: number
  /**
   * When the credentials of {@link identity} expire. A client that has not re-authenticated by then is disconnected.
   */
  identityUntilMs = Number.POSITIVE_INFINITY
  /** The CONNECT packet, once it has arrived. */
  connect: Connect | null = null
  #authenticationData: Uint8Array | null = null
  #effects: Effect[] = []
  #reauthenticating = false
  #expirySeconds: number | null = null
  #discardWill = false
  #connectDeadlineMs: number
  readonly #packetBytesMax: number

  constructor(nowMs: number, limits: SessionLimits) {
    this.lastInputAtMs = nowMs
    this.#connectDeadlineMs = nowMs + limits.connectTimeoutMs
    this.#packetBytesMax = limits.packetBytesMax
  }

  /**
   * Applies one input to the session state machine. Returns the actions, such as sending a packet, that the caller must
   * perform.
   */
  step(input: Input, nowMs: number): Effect[] {
    if (this.state !== 'closed') this.#apply(input, nowMs)
    const effects = this.#effects
    this.#effects = []
    return effects
  }

  /** Monotonic time at which the session must next be checked for a timeout. Infinity means never. */
  get deadlineMs(): number {
    if (this.state === 'closed') return Number.POSITIVE_INFINITY
    // While the broker is opening the client's stored session, any delay is the broker's, so the client is not timed
    // out.
    if (this.state === 'attaching') return Number.POSITIVE_INFINITY
    if (this.state !== 'open') return this.#connectDeadlineMs
    return Math.min(this.#keepAliveDeadlineMs, this.identityUntilMs)
  }

  /** Extends the time that the client has to authenticate, because it has waited for the broker. */
  postponeDeadline(ms: number): void {
    this.#connectDeadlineMs += ms
  }

  get #keepAliveDeadlineMs(): number {
    return this.lastInputAtMs + keepAliveTimeoutMs(this.agreement!.keepAliveSeconds)
  }

  #apply(input: Input, nowMs: number): void {
    switch (input.type) {
      case 'connect':
        return this.#onConnect(input.packet)
      case 'authenticated':
        return this.#onAuthenticated(input)
      case 'attached':
        return this.#onAttached(input.attachment, nowMs)
      case 'refused':
        return this.#refuse(input)
      case 'subscribe':
      case 'unsubscribe':
      case 'pingreq':
        return this.state === 'open' ? this.#onRequest(input) : this.#unexpected(input.type)
      case 'subscribed':
        return this.#onSubscribed(input.packetId, input.outcomes)
      case 'unsubscribed':
        return this.#onUnsubscribed(input.packetId, input.existed)
      case 'auth':
        return this.#onAuth(input.packet)
      case 'disconnect':
        return this.#onDisconnect(input.packet)
      case 'end':
        return this.#end(input.reasonCode, input.reason, input.serverReference)
      case 'unsendable':
        return this.#onUnsendable(input.packet)
      case 'closed':
        if (input.violation !== undefined) return this.#close(REASON.PROTOCOL_ERROR, input.violation)
        return this.#close(REASON.UNSPECIFIED_ERROR, 'The connection was lost', 'network')
      case 'tick':
        return this.#onTick(nowMs)
      default:
        unreachable(input)
    }
  }

  /** Handles SUBSCRIBE, UNSUBSCRIBE and PINGREQ in an open session. */
  #onRequest(input: Extract<Input, { type: 'subscribe' | 'unsubscribe' | 'pingreq' }>): void {
    if (input.type === 'pingreq') return this.#emit({ type: 'send', packet: { type: 'pingresp' } })
    const { packetId } = input.packet
    if (input.type === 'unsubscribe') {
      return this.#emit({ type: 'unsubscribe', packetId, filters: input.packet.filters })
    }
    const filters = checkSubscribe(input.packet, input.allowed, this.agreement!, this.settings!)
    this.#emit({ type: 'subscribe', packetId, filters })
  }

  /**
   * Rejects a packet that arrives before CONNACK [MQTT-3.2.0-1]. During authentication the client may send only AUTH.
   */
  #unexpected(type: string): void {
    this.#end(REASON.PROTOCOL_ERROR, `Unexpected ${type.toUpperCase()} packet`)
  }

  #onConnect(packet: Connect): void {
    // A second CONNECT on the same connection is a protocol error [MQTT-3.1.0-2].
    if (this.state !== 'new') return this.#end(REASON.PROTOCOL_ERROR, 'CONNECT was sent twice')
    this.state = 'authenticating'
    this.connect = packet
    const method = packet.properties.authenticationMethod
    if (method === undefined) return this.#emit({ type: 'authenticate', packet })
    const data = packet.properties.authenticationData ?? null
    this.#emit({ type: 'authenticate-extended', method, data, reauthentication: false })
  }

  #onAuthenticated(input: Extract<Input, { type: 'authenticated' }>): void {
    const result = input.result
    if (result.result !== 'refused' && !isSendableData(result.data)) {
      return this.#end(REASON.IMPLEMENTATION_SPECIFIC_ERROR, 'The authentication data exceeds 65,535 bytes')
    }
    if (this.#reauthenticating) return this.#onReauthenticated(input)
    if (this.state !== 'authenticating') return
    if (result.result === 'refused') return this.#refuse({ reasonCode: result.reasonCode, reason: result.reason })
    if (result.result === 'continue') return this.#sendAuth(REASON.CONTINUE_AUTHENTICATION, result.data)
    const connect = this.connect!
    const host = { assignedClientId: input.assignedClientId, packetBytesMax: this.#packetBytesMax }
    const negotiation = negotiate(connect, input.settings!, host)
    if (negotiation.result === 'refused') return this.#refuse(negotiation)
    this.identity = result.identity
    this.identityUntilMs = input.untilMs ?? Number.POSITIVE_INFINITY
    this.settings = input.settings!
    this.agreement = negotiation.agreement
    this.#authenticationData = result.data
    this.state = 'attaching'
    this.#emit({ type: 'attach', agreement: negotiation.agreement, packet: connect })
  }

  #onAttached(attachment: Attachment, nowMs: number): void {
    if (this.state !== 'attaching') return
    this.state = 'open'
    this.lastInputAtMs = nowMs
    const information = this.identity!.responseInformation ?? null
    const packet = connack(this.connect!, this.agreement!, this.settings!, {
      sessionPresent: attachment.sessionPresent,
      responseInformation: information !== null && isSendable(information) ? information : null,
      authenticationData: this.#authenticationData,
    })
    this.#emit({ type: 'send', packet })
    this.#emit({ type: 'open', attachment })
    this.connect = stripConnect(this.connect!)
    this.#authenticationData = null
  }

  #onSubscribed(packetId: number, outcomes: readonly FilterOutcome[]): void {
    if (this.state !== 'open') return
    // A subscription made by an operator has no packet id and gets no SUBACK.
    if (packetId > 0) {
      const reasonCodes: number[] = []
      for (const { request, refusal, reason = 'Cannot subscribe now' } of outcomes) {
        const code = refusal === 0 ? request.options.qos : subackReason(refusal, this.agreement!.version)
        if (code === null) return this.#end(refusal, `${reason}: reconnect and try again`)
        reasonCodes.push(code)
      }
      const reasons = outcomes.flatMap(({ request, reason }) => reason ?? request.reason ?? [])
      const explains = reasons.length > 0 && this.connect!.properties.requestProblemInformation !== false // [MQTT-3.1.2-29]
      const properties = explains ? { reasonString: boundedReason([...new Set(reasons)].join('; ')) } : {}
      this.#emit({ type: 'send', packet: { type: 'suback', packetId, reasonCodes, properties } })
    }
    for (const { request, refusal, fresh, matchesNoRetained } of outcomes) {
      if (refusal !== 0 || matchesNoRetained || !getsRetained(request, fresh)) continue
      this.#emit({ type: 'retained', filter: request.filter, options: request.options })
    }
  }

  #onUnsubscribed(packetId: number, existed: readonly (boolean | 'denied')[]): void {
    if (this.state !== 'open') return
    const five = this.agreement!.version === 5
    const reasonCodes = (five ? existed : []).map((known) => {
      if (known === 'denied') return REASON.NOT_AUTHORIZED
      return known ? REASON.SUCCESS : REASON.NO_SUBSCRIPTION_EXISTED
    })
    this.#emit({ type: 'send', packet: { type: 'unsuback', packetId, reasonCodes, properties: {} } })
  }

  #onAuth(packet: Auth): void {
    const method = this.connect?.properties.authenticationMethod
    // AUTH must use the authentication method of the CONNECT [MQTT-4.12.0-6], [MQTT-4.12.1-1].
    if (method === undefined || packet.properties.authenticationMethod !== method) {
      return this.#end(REASON.PROTOCOL_ERROR, 'The authentication method in AUTH differs from that in CONNECT')
    }
    const data = packet.properties.authenticationData ?? null
    if (this.state === 'open' && packet.reasonCode === REASON.REAUTHENTICATE && !this.#reauthenticating) {
      this.#reauthenticating = true
    } else if (
      packet.reasonCode !== REASON.CONTINUE_AUTHENTICATION ||
      (this.state === 'open') !== this.#reauthenticating
    ) {
      return this.#end(REASON.PROTOCOL_ERROR, 'Unexpected AUTH packet')
    }
    this.#emit({ type: 'authenticate-extended', method, data, reauthentication: this.#reauthenticating })
  }

  #onReauthenticated(input: Extract<Input, { type: 'authenticated' }>): void {
    const result = input.result
    if (result.result === 'continue') return this.#sendAuth(REASON.CONTINUE_AUTHENTICATION, result.data)
    this.#reauthenticating = false
    if (result.result === 'refused') return this.#end(result.reasonCode, result.reason)
    if (result.identity.tenant !== this.identity!.tenant) {
      return this.#end(REASON.NOT_AUTHORIZED, 'Re-authentication may not change the tenant')
    }
    this.identity = result.identity
    this.identityUntilMs = input.untilMs ?? Number.POSITIVE_INFINITY
    this.#emit({ type: 'reauthenticated', identity: result.identity })
    this.#sendAuth(REASON.SUCCESS, result.data)
  }

  #sendAuth(reasonCode: number, data: Uint8Array | null): void {
    const properties: Auth['properties'] = { authenticationMethod: this.connect!.properties.authenticationMethod! }
    if (data !== null) properties.authenticationData = Buffer.from(data)
    this.#emit({ type: 'send', packet: { type: 'auth', reasonCode, properties } })
  }

  #onDisconnect(packet: Disconnect): void {
    const expiry = packet.properties.sessionExpiryInterval
    if (expiry !== undefined && this.state === 'open') {
      if ((this.connect!.properties.sessionExpiryInterval ?? 0) === 0 && expiry !== 0) {
        return this.#end(REASON.PROTOCOL_ERROR, 'DISCONNECT cannot set a session expiry if it was 0 in CONNECT')
      }
      // If the tenant's settings forced the Session Expiry Interval to 0, DISCONNECT cannot raise it.
      this.#expirySeconds = this.agreement!.expirySeconds === 0 ? 0 : allowedExpiry(expiry, this.settings!)
    }
    // The will is discarded only if the client's DISCONNECT has reason code 0, normal disconnection [MQTT-3.14.4-3].
    this.#discardWill = packet.reasonCode === REASON.SUCCESS
    this.#close(packet.reasonCode, 'The client disconnected', 'client')
  }

  /**
   * Handles a control packet that cannot be sent because it exceeds the client's Maximum Packet Size. Closes the
   * connection, because the client would otherwise wait forever for that packet.
   */
  #onUnsendable(type: Packet['type']): void {
    const reason = `The ${type.toUpperCase()} is larger than the client's maximum packet size`
    // Before a CONNACK nothing else may be sent [MQTT-3.2.0-1].
    if (type === 'connack') this.#close(REASON.PACKET_TOO_LARGE, reason)
    else this.#end(REASON.PACKET_TOO_LARGE, reason)
  }

  #onTick(nowMs: number): void {
    if (nowMs < this.deadlineMs) return
    if (this.state === 'open') {
      const over = nowMs >= this.identityUntilMs
      if (over) return this.#end(REASON.MAXIMUM_CONNECT_TIME, "The client's credentials have expired")
      const { keepAliveSeconds } = this.agreement!
      return this.#end(REASON.KEEP_ALIVE_TIMEOUT, `No packet within 1.5 times the keep alive of ${keepAliveSeconds} s`)
    }
    this.#close(REASON.KEEP_ALIVE_TIMEOUT, 'Timed out waiting for CONNECT or authentication')
  }

  /**
   * Closes the connection with a reason: in a CONNACK if none was sent yet, and otherwise in a DISCONNECT (MQTT 5
   * only).
   */
  #end(reasonCode: number, reason: string, serverReference?: string): void {
    if (this.state === 'new') return this.#close(reasonCode, reason)
    if (this.state !== 'open') {
      return this.#refuse({ reasonCode, reason, ...(serverReference === undefined ? {} : { serverReference }) })
    }
    if (this.agreement!.version === 5) {
      const properties: Disconnect['properties'] = { reasonString: boundedReason(reason) }
      if (serverReference !== undefined && isSendable(serverReference)) properties.serverReference = serverReference
      this.#emit({ type: 'send', packet: { type: 'disconnect', reasonCode: disconnectReason(reasonCode), properties } })
    }
    this.#close(reasonCode, reason)
  }

  #refuse({ reasonCode, reason, serverReference, temporary = false }: Refusal): void {
    const code = connackReason(reasonCode)
    const old = this.connect !== null && this.connect.version < 5
    if (old && (temporary || connackReturnCode(code) === null)) return this.#close(reasonCode, reason)
    const properties: Connack['properties'] = { reasonString: boundedReason(reason) }
    if (serverReference !== undefined && isSendable(serverReference)) properties.serverReference = serverReference
    this.#emit({ type: 'send', packet: { type: 'connack', sessionPresent: false, reasonCode: code, properties } })
    this.#close(reasonCode, reason)
  }

  #close(reasonCode: number, reason: string, initiator: Initiator = 'broker'): void {
    this.state = 'closed'
    const detach = { expirySeconds: this.#expirySeconds, discardWill: this.#discardWill }
    this.#emit({ type: 'close', reasonCode, reason: boundedReason(reason), initiator, detach })
  }

  #emit(effect: Effect): void {
    this.#effects.push(effect)
  }
}

/**
 * Strips a CONNECT packet down to the fields that an open session needs. Keeping the other fields, such as the will and
 * the password, could hold a megabyte per connection outside every memory limit.
 */
function stripConnect(connect: Connect): Connect {
  const { userProperties: _, authenticationData: __, ...properties } = connect.properties
  return { ...connect, username: null, password: null, will: null, properties }
}
