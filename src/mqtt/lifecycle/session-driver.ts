import { wallClock } from '../../base/clock.ts'
import { BrokerError } from '../../base/errors.ts'
import type { Message, QoS } from '../../base/message.ts'
import type { InboxSubscription, SessionHandle } from '../../inbox/index.ts'
import type { AuthRequest, AuthResult, ExtendedAuthResult, SubscribeDecision } from '../../plugin/index.ts'
import type { ClaimedConnection } from '../client-registry/index.ts'
import {
  type Connect,
  type DecodeError,
  encodeWithin,
  PACKET,
  type Packet,
  type ProtocolVersion,
  REASON,
  type Subscribe,
} from '../codec/index.ts'
import type { Connection } from '../connection/connection.ts'
import { Qos2Inbound } from '../inbound/qos2-inbound.ts'
import { refusalStore } from '../inbound/refusal-store.ts'
import type { ConnectionInfo } from '../listener/index.ts'
import { ConnectionEvents } from '../metrics/client-events.ts'
import { RetainedStream } from '../outbound/retained-stream.ts'
import type { Published } from '../routing/publish-completion.ts'
import type { BrokerContext } from '../services.ts'
import type { Attachment, Effect, FilterOutcome, Input } from '../session/effects.ts'
import { Outbound } from '../session/outbound.ts'
import { failureReason, isTemporaryReason, RETRY_DELAY_MS } from '../session/refusals.ts'
import { enforceAclSince } from '../subscriptions/acl-revocation.ts'
import { PersistentSubscriptions } from '../subscriptions/persistent-subscriptions.ts'
import type { Subscriptions } from '../subscriptions/subscriptions.ts'
import { TransientSubscriptions } from '../subscriptions/transient-subscriptions.ts'
import { attach } from './attach.ts'
import { checkCertificateTenant, toAuthRequest } from './auth-request.ts'
import { detach } from './detach.ts'
import type { LocalClient } from './local-clients.ts'
import { connectWithinRate, subscribeWithinRate, unsubscribeWithinRate } from './tenant-admission.ts'

/**
 * Maximum time that a closed connection waits for its pending publishes before it releases the session to a newer one.
 */
const SETTLE_MS = 1000

const LOST_SESSION_REASONS = {
  'taken-over': REASON.SESSION_TAKEN_OVER,
  expired: REASON.ADMINISTRATIVE_ACTION,
  removed: REASON.ADMINISTRATIVE_ACTION,
  closed: REASON.SERVER_SHUTTING_DOWN,
} as const

/**
 * Drives the session state machine: feeds it inputs and performs its effects. Handles every packet except publishes and
 * their acknowledgements. Nothing here is on the hot path.
 */
export class SessionDriver implements LocalClient, ClaimedConnection {
  /** Handle of the stored session, or null if the session is not stored in the inbox service. */
  owner: SessionHandle | null = null
  /** True if the subscriptions and the queue are stored in the inbox service. */
  persistent = false
  /** Delay before the will is published after an abnormal disconnect, or null if there is no will. */
  willDelaySeconds: number | null = null
  /**
   * The will's fields that the ACL is checked against again at disconnect. Null if there is no will or the ACL is not
   * evaluated locally.
   */
  will: Pick<Message, 'topic' | 'qos' | 'retain'> | null = null
  token: ClaimedConnection['token'] = null
  readonly info: ConnectionInfo
  readonly #connection: Connection
  readonly #front: BrokerContext
  readonly events: ConnectionEvents
  /** Created on the first SUBSCRIBE. */
  #retained: RetainedStream | null = null
  #subscriptions: Subscriptions | null = null
  /** Created on the first QoS 2 publish of a persistent session. */
  #qos2: Qos2Inbound | null = null
  /** The subscriptions of the resumed session. */
  #resumed: readonly InboxSubscription[] = []
  #version: ProtocolVersion = 4
  /** The client id from CONNECT, or the one that the broker assigned. */
  #clientId = ''
  #exchange = {}
  #request: AuthRequest | null = null
  #waitsForAcks = false
  #openedAtMs = 0
  /** The pending attach call, or null once its outcome is handled. */
  #attaching: ReturnType<typeof attach> | null = null
  #released: Promise<void> | null = null
  #settled: (() => void) | null = null
  /** Called as the last step of closing, after the session is detached. */
  onGone: (() => void) | null = null

  constructor(connection: Connection, info: ConnectionInfo) {
    this.#connection = connection
    this.#front = connection.front
    this.info = info
    this.events = new ConnectionEvents(connection, info)
  }

  /** Monotonic time at which the CONNECT was accepted, or 0 before that. */
  get openedAtMs(): number {
    return this.#openedAtMs
  }

  get hasForwarded(): boolean {
    return this.#connection.hasForwarded
  }

  // --- from the connection

  onPacket(packet: Packet): void {
    switch (packet.type) {
      case 'connect':
        if (this.#connection.session.state === 'new') this.#begin(packet)
        return this.step({ type: 'connect', packet })
      case 'subscribe':
        return this.#authorizeSubscribe(packet)
      case 'unsubscribe':
      case 'disconnect':
      case 'auth':
      case 'pingreq':
        if (this.#connection.session.state === 'new') break
        return this.step({ type: packet.type, packet } as Input)
      default:
    }
    // [MQTT-3.1.0-1]: the first packet must be CONNECT. The remaining packet types are sent only by servers.
    this.step({
      type: 'end',
      reasonCode: REASON.PROTOCOL_ERROR,
      reason: `Unexpected ${packet.type.toUpperCase()} packet`,
    })
  }

  /**
   * Records what applies as soon as CONNECT arrives, before negotiation: protocol version, maximum packet size and
   * client id.
   */
  #begin(packet: Connect): void {
    this.#version = packet.version
    this.#connection.version = packet.version
    this.#connection.clientPacketBytesMax = packet.properties.maximumPacketSize ?? Number.POSITIVE_INFINITY
    this.#clientId = packet.clientId === '' ? this.#front.assignClientId() : packet.clientId
  }

  decodeFailed(error: DecodeError): void {
    this.#front.counters.malformed++
    if (this.#connection.session.state !== 'new' || error.connackVersion === 0) {
      return this.step({ type: 'end', reasonCode: error.reasonCode, reason: error.message })
    }
    this.#version = error.connackVersion
    this.step({ type: 'refused', reasonCode: error.reasonCode, reason: error.message })
  }

  /** Feeds one input to the session and performs the resulting effects. */
  step(input: Input): void {
    const { session } = this.#connection
    const effects = session.step(input, this.#front.clock.monotonic())
    // The session may have another owner by now, so only the DISCONNECT is sent.
    if (session.state === 'closed') this.#connection.output.discardSuspended()
    for (const effect of effects) {
      if (effect.type !== 'send') this.#perform(effect)
      else if (!this.#send(effect.packet) && session.state !== 'closed') {
        return this.step({ type: 'unsendable', packet: effect.packet.type }) // the remaining effects depend on this packet
      }
    }
  }

  drained(): void {
    this.#retained?.wake()
  }

  /** Called after the outcome of a publish was written. May resume reads or complete a pending close. */
  onAckWritten(): void {
    if (this.#waitsForAcks && this.#connection.inbound.mayResumeReads) {
      this.#waitsForAcks = false
      this.#connection.unblock()
    }
    if (this.#settled !== null && this.#connection.pendingPublishes === 0) this.#settled()
  }

  /** Pauses reads until enough of the client's pending publishes are acknowledged. */
  pauseForAcks(): void {
    if (this.#waitsForAcks) return
    this.#waitsForAcks = true
    this.#connection.block()
  }

  /**
   * Closes the connection because a resumed subscription has no route. Staying connected would silently miss messages.
   */
  resumeFailed(error: unknown): void {
    this.#front.log.warn(
      { err: error, tenant: this.#connection.tenant },
      'Could not restore the route of a resumed subscription',
    )
    this.step({ type: 'end', reasonCode: REASON.SERVER_UNAVAILABLE, reason: 'A subscription could not be resumed' })
  }

  get connection(): Connection {
    return this.#connection
  }

  /** Null until the session is open. */
  get subscriptions(): Subscriptions | null {
    return this.#subscriptions
  }

  get retained(): RetainedStream | null {
    return this.#retained
  }

  /** Announces a pending SUBSCRIBE to the retained stream. The caller must call `settled` on the result afterwards. */
  expectRetained(): RetainedStream {
    this.#retained ??= new RetainedStream(this.#connection)
    this.#retained.expect()
    return this.#retained
  }

  mayReceive(topic: string): boolean {
    const { permissions } = this.#connection.session.identity!
    return permissions.all || permissions.receive(topic)
  }

  /** Handles a QoS 2 publish from a persistent session. */
  receiveQos2(packetId: number, message: Message, dup: boolean): void {
    this.#qos2 ??= new Qos2Inbound(this.#connection)
    this.#qos2.receive(this.owner!, packetId, message, dup)
  }

  /** Called when a negative PUBREC is about to be sent for this packet id. */
  refusedQos2(packetId: number): void {
    this.#qos2?.refusalSent(this.owner!, packetId)
  }

  releaseQos2(packetId: number): void {
    const connection = this.#connection
    connection.requestBegan(1)
    this.#front.inbox.release(this.owner!, packetId).then(
      (known) => {
        const reason = known ? REASON.SUCCESS : REASON.PACKET_IDENTIFIER_NOT_FOUND
        if (connection.session.state === 'open') connection.writeAck(PACKET.PUBCOMP, packetId, reason)
        connection.requestEnded(1)
      },
      (error: Error) => this.#closeOnError(error),
    )
  }

  /**
   * Routes a publish that left the hot path: it waited for its permission or the match lease, or follows a refused publish.
   * @param hasLease the match lease was valid just now
   */
  publishLate(message: Message, packetId: number, dup: boolean, hasLease: boolean): void {
    const stored = message.qos > 0 ? this.#connection.inbound.storeRefusals(message.topic) : null
    if (stored === null) return this.#routeLate(message, packetId, dup, hasLease)
    this.#blockFor(stored, () => {
      if (this.#connection.session.state === 'open') this.#routeLate(message, packetId, dup, false)
    })
  }

  #routeLate(message: Message, packetId: number, dup: boolean, hasLease: boolean): void {
    if (message.qos === 2 && this.persistent) return this.receiveQos2(packetId, message, dup)
    const { topic, payload } = message
    if (message.qos === 0)
      return this.#publish(message, 0, this.#connection.inbound.publishEventCallback(topic, payload.length))
    const type = message.qos === 1 ? PACKET.PUBACK : PACKET.PUBREC
    if (message.qos === 2) {
      if (this.#connection.inbound.received.has(packetId))
        return this.#connection.inbound.expectAck(type, packetId, topic, payload.length)(null, 1)
      this.#connection.inbound.received.add(packetId)
    }
    const settle = this.#connection.inbound.expectAck(type, packetId, topic, payload.length)
    if (hasLease) return this.#publish(message, packetId, settle)
    this.#front.router.awaitMatchLease(this.#connection.tenant, message, (error) => {
      if (error === null) this.#publish(message, packetId, settle)
      else settle(error, 0)
    })
  }

  /** Puts a retained message of QoS 1 or 2 into the session's own queue, which gives it its packet id. */
  queueRetained(
    message: Message,
    qos: QoS,
    subscriptionIds: readonly number[],
    done: (error: Error | null, stored: boolean) => void,
  ): void {
    const { tenant, inbox, incarnation } = this.owner!
    const target = { inbox, incarnation, qos, retain: true, standing: true, subscriptionIds }
    this.#front.inbox.insert(tenant, { message, targets: [target], dedup: null }, (error, results) =>
      done(error, results?.[0] === 'ok'),
    )
  }

  // --- from the registry and the node

  /** Closes the connection because a newer one has the same client id [MQTT-3.1.4-3]. */
  takeOver(): Promise<void> {
    this.#front.counters.takeovers++
    return this.leave(REASON.SESSION_TAKEN_OVER, 'Session taken over by another connection with the same client id')
  }

  /** Closes the connection. Resolves once its session is detached. */
  leave(reasonCode: number, reason: string, serverReference?: string): Promise<void> {
    const input = { type: 'end', reasonCode, reason } as const
    this.step(serverReference === undefined ? input : { ...input, serverReference })
    return this.#released ?? Promise.resolve()
  }

  // --- effects

  #perform(effect: Exclude<Effect, { type: 'send' }>): void {
    switch (effect.type) {
      case 'authenticate':
        return this.#authenticate(effect.packet)
      case 'authenticate-extended':
        return this.#authenticateExtended(effect)
      case 'attach':
        return connectWithinRate(this.#connection, this.#attach.bind(this, effect, this.#front.auth.generation))
      case 'open':
        return this.#open(effect.attachment)
      case 'subscribe':
        return this.#subscribe(effect)
      case 'unsubscribe':
        return this.#await(unsubscribeWithinRate(this.#connection, this.#subscriptions!, effect.filters), (existed) => {
          this.step({ type: 'unsubscribed', packetId: effect.packetId, existed })
          this.events.unsubscribed(effect.filters.filter((_, i) => existed[i]))
        })
      case 'retained':
        return this.#retained!.add(effect.filter, effect.options)
      case 'reauthenticated':
        this.events.authenticatedAgain(this.#version, effect.identity)
        return this.#connection.permissionsChanged(effect.identity.permissions)
      case 'close':
        return this.#close(effect)
    }
  }

  #subscribe({ packetId, filters }: Extract<Effect, { type: 'subscribe' }>): void {
    const { auth, clock } = this.#front
    const { generation } = auth
    const retryAtMs = clock.monotonic() + RETRY_DELAY_MS
    const finish = (outcomes: readonly FilterOutcome[]) => {
      this.step({ type: 'subscribed', packetId, outcomes })
      this.events.subscribed(outcomes)
      this.#retained?.settled()
      this.#connection.subscribeEnded(outcomes.length)
      enforceAclSince(generation, this.#connection)
    }
    this.#await(subscribeWithinRate(this.#connection, this.#subscriptions!, filters), (outcomes) => {
      const delayMs = outcomes.some(({ refusal }) => isTemporaryReason(refusal)) ? retryAtMs - clock.monotonic() : 0
      if (delayMs > 0) clock.after(delayMs, () => finish(outcomes))
      else finish(outcomes)
    })
  }

  /** Encodes and buffers a packet. Returns false if it exceeds the client's maximum packet size. */
  #send(packet: Packet): boolean {
    const { output, clientPacketBytesMax } = this.#connection
    const bytes = encodeWithin(packet, this.#version, clientPacketBytesMax)
    if (bytes !== null) output.append(bytes, 0, bytes.length)
    return bytes !== null
  }

  #authenticate(packet: Connect): void {
    const answer = this.#front.auth.authenticate(toAuthRequest(packet, this.#clientId, this.info))
    const done = (result: AuthResult) =>
      this.#authenticated(result.result === 'accepted' ? { ...result, data: null } : result)
    if (answer instanceof Promise) this.#blockFor(answer, done)
    else done(answer)
  }

  #authenticateExtended(effect: Extract<Effect, { type: 'authenticate-extended' }>): void {
    const { session } = this.#connection
    const connect = (this.#request ??= toAuthRequest(session.connect!, this.#clientId, this.info))
    const { method, data, reauthentication } = effect
    const authenticate = this.#front.auth.authenticateExtended
    if (authenticate === undefined) {
      const reason = 'Enhanced authentication is not enabled'
      return this.#authenticated({ result: 'refused', reasonCode: REASON.BAD_AUTHENTICATION_METHOD, reason })
    }
    const request = { ...connect, method, data, reauthentication, exchange: this.#exchange }
    this.#blockFor(authenticate(request), (result) => this.#authenticated(result))
  }

  #authenticated(answer: ExtendedAuthResult): void {
    const result = checkCertificateTenant(answer, this.info)
    if (result.result !== 'continue') this.#exchange = {}
    const assignedClientId = this.#clientId
    if (result.result !== 'accepted') {
      return this.step({ type: 'authenticated', result, settings: null, assignedClientId })
    }
    const { clock } = this.#front
    const settings = this.#front.settings.of(result.identity.tenant)
    const { expiresAtMs = null } = result.identity
    const untilMs =
      expiresAtMs === null ? Number.POSITIVE_INFINITY : clock.monotonic() + expiresAtMs - wallClock(clock).now()
    this.step({ type: 'authenticated', result, settings, assignedClientId, untilMs })
  }

  /** @param generation the version of the ACL rules at the time the client authenticated */
  #attach({ agreement, packet }: Extract<Effect, { type: 'attach' }>, generation: number): void {
    const connection = this.#connection
    const { will } = packet
    this.willDelaySeconds = will && Math.min(will.properties.willDelayInterval ?? 0, agreement.expirySeconds)
    if (will !== null && connection.session.identity!.permissions.atHand === true) {
      this.will = { topic: will.topic, qos: will.qos, retain: will.retain }
    }
    const attaching = attach(this.#front, connection, this, agreement, packet)
    this.#attaching = attaching
    this.#blockFor(attaching, (outcome) => {
      if (connection.session.state === 'closed') return
      this.#attaching = null
      if ('reasonCode' in outcome) return this.step({ type: 'refused', ...outcome })
      this.owner = outcome.owner
      this.#resumed = outcome.subscriptions
      this.step({ type: 'attached', attachment: outcome })
      this.#inheritRefusals(outcome.refusedPacketIds)
      enforceAclSince(generation, connection)
    })
  }

  #inheritRefusals(packetIds: readonly number[]): void {
    const connection = this.#connection
    if (packetIds.length === 0 || connection.session.state !== 'open') return
    if (connection.version === 5) return connection.inbound.refusals.inherit(packetIds)
    // The client has switched to MQTT 3.x, which has no negative acknowledgement.
    const store = refusalStore(this.#front.inbox, this.owner!)
    for (const packetId of packetIds) store.remove(packetId).catch((error: unknown) => this.#closeOnError(error))
  }

  #open(attachment: Attachment): void {
    const connection = this.#connection
    const { front, session } = connection
    const agreement = session.agreement!
    this.persistent = attachment.persistent
    this.#openedAtMs = front.clock.monotonic()
    const outbound = new Outbound({
      version: agreement.version,
      clientReceiveMaximum: agreement.clientReceiveMaximum,
      clientPacketBytesMax: agreement.clientPacketBytesMax,
      clientTopicAliasMax: agreement.clientTopicAliasMax,
      persistent: attachment.persistent,
      resumed: attachment.sessionPresent,
      waitingBytesMax: connection.outputBytesMax,
      queueBytesMax: session.settings!.queueBytesMax,
      target: connection.output,
      traffic: connection.traffic,
      nowMs: () => front.clock.now(),
      dropped: (count, reason, topic, qos) => connection.dropped(count, reason, topic, qos),
      watch: front.events,
      sent: (packet) => front.events.report('deliver.sent', connection.tenant, connection.clientId, 0, packet),
    })
    outbound.onRoom = this.drained.bind(this)
    connection.opened(outbound)
    this.#subscriptions = attachment.persistent
      ? new PersistentSubscriptions(connection, attachment.owner!, this.#resumed, (reason) => this.#lostSession(reason))
      : new TransientSubscriptions(connection)
    this.events.opened(this.#version, attachment)
  }

  #close(effect: Extract<Effect, { type: 'close' }>): void {
    const connection = this.#connection
    const { front } = connection
    connection.finish(this.#withdrawsWill(effect))
    if (effect.reasonCode === REASON.KEEP_ALIVE_TIMEOUT) front.counters.keepAliveTimeouts++
    if (this.#openedAtMs > 0) this.events.ended(this.#version, effect, this.#openedAtMs)
    else this.events.refused(this.#version, this.#clientId, effect)
    this.#retained?.stop()
    if (this.#openedAtMs > 0) front.counters.disconnected(effect.reasonCode)
    else front.counters.refused(effect.reasonCode)
    this.#subscriptions?.close()
    this.#qos2?.close()
    const unanswered = connection.pendingPublishes
    connection.closed()
    this.#released = this.#releaseSession(effect, unanswered)
  }

  /** After such a DISCONNECT the socket stays open until the detach is done, so that its close confirms the withdrawal. */
  #withdrawsWill({ detach }: Extract<Effect, { type: 'close' }>): boolean {
    return detach.discardWill && this.willDelaySeconds !== null
  }

  async #releaseSession(effect: Extract<Effect, { type: 'close' }>, unanswered: number): Promise<void> {
    const { tenant, clientId, session } = this.#connection
    if (this.#attaching !== null) {
      // The client disconnected while its session was being attached. Wait for the attachment, then detach.
      this.#front.clients?.abandon(this)
      const outcome = await this.#attaching
      this.#front.clients?.release(this) // never accepted, so the client's next CONNECT need not wait for it
      if (!('reasonCode' in outcome)) this.owner = outcome.owner
    }
    if (unanswered > 0) await this.#settle()
    if (this.owner !== null) await detach(this.#connection, this.owner, effect)
    if (this.#withdrawsWill(effect)) this.#connection.transport.end()
    if (session.agreement !== null) this.#front.registry.release(tenant, clientId, this)
    this.#front.clients?.release(this)
    this.onGone?.()
  }

  /** Waits for the outcome of the publishes already read, before another connection may use the session. */
  #settle(): Promise<void> {
    return new Promise((resolve) => {
      const cancel = this.#front.clock.after(SETTLE_MS, resolve)
      this.#settled = () => {
        cancel()
        resolve()
      }
    })
  }

  // --- helpers

  #authorizeSubscribe(packet: Subscribe): void {
    const { session } = this.#connection
    if (session.state !== 'open') return this.step({ type: 'subscribe', packet, allowed: [] })
    this.expectRetained()
    this.#connection.subscribeBegan(packet.subscriptions.length)
    const permissions = session.identity!.permissions
    if (permissions.all) {
      return this.step({ type: 'subscribe', packet, allowed: packet.subscriptions.map(() => true) })
    }
    const { filtersPerSubscribeMax: max } = session.settings!
    // Filters over the per-packet limit are refused without authorization, because each check may be a webhook call.
    const answers = packet.subscriptions.map(({ filter, qos }, i) => i < max && permissions.subscribe(filter, qos))
    if (!answers.some((answer) => answer instanceof Promise)) {
      return this.step({ type: 'subscribe', packet, allowed: answers as SubscribeDecision[] })
    }
    this.#blockFor(Promise.all(answers), (allowed) => this.step({ type: 'subscribe', packet, allowed }))
  }

  #publish(message: Message, packetId: number, done: Published): void {
    const { inbound, tenant } = this.#connection
    const error = message.qos > 0 ? inbound.refusalFor(packetId, message.topic, inbound.nextPosition) : null
    if (error !== null) return done(error, 0)
    this.#connection.hasForwarded = true
    this.#front.router.publishKept(tenant, message, null, done, this.#connection)
  }

  /** Pauses reads until the promise resolves. */
  #blockFor<Value>(answer: Promise<Value>, then: (value: Value) => void): void {
    this.#connection.block()
    this.#await(answer, (value) => {
      then(value)
      this.#connection.unblock()
    })
  }

  #await<Value>(answer: Promise<Value>, then: (value: Value) => void): void {
    answer.then(then).catch((error: unknown) => this.#closeOnError(error))
  }

  /** Closes the connection after a failed request or an unexpected error. Other connections are not affected. */
  #closeOnError(error: unknown): void {
    const { tenant } = this.#connection
    if (error instanceof BrokerError) {
      if (error.code === 'CONFLICT') return this.#lostSession('taken-over')
      this.#front.log.warn({ err: error, tenant }, 'Closing connection: session store unavailable')
      return this.step({
        type: 'end',
        reasonCode: failureReason(error),
        reason: 'The session store is temporarily unavailable',
      })
    }
    this.#front.log.error({ err: error, tenant }, 'Closing connection: internal error')
    this.step({ type: 'end', reasonCode: REASON.IMPLEMENTATION_SPECIFIC_ERROR, reason: 'Internal error' })
  }

  #lostSession(reason: keyof typeof LOST_SESSION_REASONS): void {
    this.step({ type: 'end', reasonCode: LOST_SESSION_REASONS[reason], reason: `The session is ${reason}` })
  }
}
