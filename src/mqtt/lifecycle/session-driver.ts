import { currentLimits, NO_ENHANCED_AUTH, withSparkplugPermissions } from '../../auth/index.ts'
import type { Slot } from '../../base/collections/slot-list.ts'
import { BrokerError } from '../../base/errors.ts'
import { endIfInvariant } from '../../base/net/fault-boundary.ts'
import { isPromise } from '../../base/scheduling/is-promise.ts'
import { wallClock } from '../../base/time/clock.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { Message } from '../../domain/message.ts'
import type { InboxSubscription, SessionHandle } from '../../inbox/index.ts'
import type { AuthRequest, AuthResult, ExtendedAuthResult, TenantSettings } from '../../plugin/index.ts'
import { LoginWait } from '../../plugin/login-wait.ts'
import { NO_QUOTAS, type TenantQuotaUsage, type UserLimits, withUserLimits } from '../../tenant/index.ts'
import type { Departing, Ticket } from '../admission/index.ts'
import type { ClaimedConnection } from '../client-registry/index.ts'
import {
  type Connect,
  type DecodeError,
  encodeWithin,
  type Packet,
  type ProtocolVersion,
  REASON,
} from '../codec/index.ts'
import type { ClientInfo } from '../connection/client-info.ts'
import { Connection, type ConnectionDependencies, type SessionHandler } from '../connection/connection.ts'
import { describeForeignProtocol, type ForeignProtocol } from '../connection/foreign-protocol.ts'
import { pauseUntil } from '../connection/read-control.ts'
import type { Dependencies } from '../dependencies.ts'
import { Inbound, type InboundDependencies } from '../inbound/inbound.ts'
import { type ConnectionInfo, postponementMs, type Transport } from '../listener/index.ts'
import type { MemoryAccount } from '../memory/account.ts'
import type { Holder } from '../memory/shedding.ts'
import type { ClientEvents } from '../metrics/client-events.ts'
import type { TrafficCounters } from '../metrics/traffic-counters.ts'
import { ClientSender, type SenderDependencies } from '../outbound/client-sender.ts'
import type { Attachment, Effect, Input } from '../session/effects.ts'
import { renewedSettings } from '../session/negotiate.ts'
import { failureReason } from '../session/refusals.ts'
import { Session } from '../session/session.ts'
import { closeForLostSession } from '../subscriptions/persistent-subscriptions.ts'
import { type SubscriptionDependencies, SubscriptionHandler } from '../subscriptions/subscription-handler.ts'
import { Arrival, type ArrivalDependencies, type Arriving } from './arrival.ts'
import { type AttachDependencies, type AttachingClient, attach } from './attach.ts'
import { applyListener, imposedClientId, toAuthRequest } from './auth-request.ts'
import { ClosedPublisher, followEarlier, inputAfter, SETTLE_MS } from './closed-publisher.ts'
import { isForTenantState } from './exclusions.ts'
import type { LocalClients } from './local-clients.ts'
import { offlineReason } from './offline-reason.ts'
import type { QueueLimitUpdates } from './queue-limit-updates.ts'

export { SETTLE_MS } from './closed-publisher.ts'

const NO_SUBSCRIPTIONS: readonly InboxSubscription[] = []
/** The memory of a closed connection whose publishes outlast its session. No limit on connections counts it any more. */
const HANDED_OVER_BYTES = 16 * 1024
/** Up to this size, what remains of a CONNECT is part of the fixed cost of a connection. */
const ORDINARY_CONNECT_BYTES = 2_048

type Close = Extract<Effect, { type: 'close' }>

/**
 * The node-wide parts that {@link SessionDriver} needs. They include the dependencies of the per-connection components
 * that it creates.
 */
export type DriverDependencies = Dependencies<
  'assignClientId' | 'auth' | 'counters' | 'exclusions' | 'leavesWills' | 'listeners' | 'settings' | 'table' | 'traffic'
> &
  ArrivalDependencies &
  AttachDependencies &
  ConnectionDependencies &
  InboundDependencies &
  SenderDependencies &
  SubscriptionDependencies & {
    clientEvents: ClientEvents
    localClients: Pick<LocalClients, 'closed'>
    queueLimitUpdates: QueueLimitUpdates
  }

/**
 * Runs one client connection from accept to close. It feeds inputs to the MQTT session state machine and performs the
 * I/O that this requests, such as authentication and opening the stored session.
 *
 * The handlers for publishes, deliveries and subscriptions see this class only as a `Client`. They call its getters for
 * every packet.
 */
export class SessionDriver implements SessionHandler, AttachingClient, Arriving, Departing, Holder {
  readonly socket: ConnectionInfo
  token: ClaimedConnection['token'] = null
  idleUntilMs = 0
  readonly #deps: DriverDependencies
  readonly #session: Session
  readonly #connection: Connection
  #inbound: Inbound | null = null
  #sender: ClientSender | null = null
  #subscriptionHandler: SubscriptionHandler | null = null
  #version: ProtocolVersion = 4
  #clientId = ''
  #clientPacketBytesMax = Number.POSITIVE_INFINITY
  #tenant = '' as TenantId
  #traffic: TrafficCounters
  #quota: TenantQuotaUsage = NO_QUOTAS.of(this.#tenant)
  #owner: SessionHandle | null = null
  #persistent = false
  #wasSuspended = false
  #hasPresence = false
  /** The user's limits that were last applied. */
  #limits: UserLimits | undefined = undefined
  #willDelaySeconds: number | null = null
  /**
   * The will's topic, QoS and retain flag, kept so that the ACL can be checked again at disconnect. Null if there is no
   * will or the ACL is not evaluated locally.
   */
  #will: Pick<Message, 'topic' | 'qos' | 'retain'> | null = null
  /**
   * The stored subscriptions of a resumed session. They are kept here from when they are loaded until the session
   * opens.
   */
  #resumed = NO_SUBSCRIPTIONS
  /** Identifies the enhanced authentication exchange in progress to the auth plugin. Null between exchanges. */
  #exchange: object | null = null
  #authRequest: AuthRequest | null = null
  #openedAtMs = 0
  /** The memory of the CONNECT packet, or of what remains of it. */
  #connectBytes = 0
  #ownBytes = 0
  /** The pending call that binds this connection to the client's session. Null once its outcome has been handled. */
  #attaching: ReturnType<typeof attach> | null = null
  #abortOnClose: AbortController | null = null
  #released: Promise<void> | null = null
  #releasedAtMs: number | null = null
  /** When the client's next connection first asked for the session. */
  #replacedAtMs: number | null = null
  #onReleased: (() => void) | null = null
  /** Set from the close of an open session until its publishes have finished. */
  #closed: ClosedPublisher | null = null
  /** The connection's place in admission control. Null once the client has arrived. */
  #arrival: Arrival | null
  /** Set while the input that closes the session waits for its turn: see {@link leave}. */
  #departure: (Slot<Departing> & { input: Input }) | null = null

  constructor(transport: Transport, socket: ConnectionInfo, deps: DriverDependencies, ticket: Ticket | null = null) {
    this.socket = socket
    this.#deps = deps
    this.#traffic = deps.traffic.unknownTenant
    this.#session = new Session(socket.acceptedAtMs, deps.limits)
    this.#session.postponeDeadline(postponementMs(socket.handshakeMs ?? 0))
    this.#connection = new Connection(transport, this, deps)
    this.#arrival = new Arrival(this, this.#connection, deps, ticket)
  }

  get tenant(): TenantId {
    return this.#tenant
  }

  get clientId(): string {
    return this.#clientId
  }

  get version(): ProtocolVersion {
    return this.#version
  }

  get session(): ClientInfo['session'] & { readonly lastInputAtMs: number } {
    return this.#session
  }

  get traffic(): TrafficCounters {
    return this.#traffic
  }

  get quota(): TenantQuotaUsage {
    return this.#quota
  }

  get owner(): SessionHandle | null {
    return this.#owner
  }

  get persistent(): boolean {
    return this.#persistent
  }

  /** Sends messages to the client. Null until the session is open. */
  get sender(): ClientSender | null {
    return this.#sender
  }

  /** Changes the client's subscriptions. Null until the session is open. */
  get subscriptionHandler(): SubscriptionHandler | null {
    return this.#subscriptionHandler
  }

  /** Delay before the will is published after an abnormal disconnect, or null if the client has no will. */
  get willDelaySeconds(): number | null {
    return this.#willDelaySeconds
  }

  /** Monotonic time at which the CONNECT was accepted, or 0 before that. */
  get openedAtMs(): number {
    return this.#openedAtMs
  }

  get hasForwarded(): boolean {
    return this.#inbound?.hasForwarded ?? false
  }

  get backpressure(): Connection['backpressure'] {
    return this.#connection.backpressure
  }

  get readBytes(): number {
    return this.#connection.readBytes
  }

  get writtenBytes(): number {
    return this.#connection.output.writtenBytes
  }

  get receivedMessages(): number {
    return this.#inbound?.receivedMessages ?? 0
  }

  get sentMessages(): number {
    return this.#connection.output.plainMessages + (this.#sender?.outbound.sentMessages ?? 0)
  }

  get lostMessages(): number {
    return this.#sender?.lostMessages ?? 0
  }

  /** Number of QoS 1 and 2 messages that were sent to the client and are not fully acknowledged. */
  get inFlight(): number {
    return this.#sender?.outbound.inFlight ?? 0
  }

  /** Whether this client reads the queue of `owner`, which is a client id or a shared filter. */
  consumes(owner: string): boolean {
    return owner === this.clientId || this.#subscriptionHandler?.subscriptions.has(owner) === true
  }

  get memory(): MemoryAccount {
    return this.#connection.memory
  }

  /** The memory that this client holds, without its subscriptions. It includes the messages that others keep too. */
  get heldBytes(): number {
    return this.#connection.memory.bytes + this.#connection.output.memory.bytes
  }

  chargeConnect(bytes: number): void {
    this.#connectBytes = bytes
    this.#chargeOwn()
  }

  /** Charges what the driver itself keeps. */
  #chargeOwn(): void {
    const bytes =
      this.#connectBytes + (this.#sender?.outbound.idBytes ?? 0) + (this.#hasLastingBacklog ? HANDED_OVER_BYTES : 0)
    if (bytes !== this.#ownBytes) this.memory.charge(bytes - this.#ownBytes)
    this.#ownBytes = bytes
  }

  /** The texts of its CONNECT that an open session keeps, unless they have an ordinary size. */
  get #lastingConnectBytes(): number {
    const { connect, identity } = this.#session
    const texts = [this.#will?.topic, identity!.user, connect!.properties.authenticationMethod]
    const bytes =
      this.#authRequest === null ? texts.reduce((sum, text) => sum + (text?.length ?? 0), 0) : this.#connectBytes
    return bytes > ORDINARY_CONNECT_BYTES ? bytes : 0
  }

  shed(): void {
    const reason = 'The server is low on memory and is disconnecting the clients that hold most'
    this.step({ type: 'end', reasonCode: REASON.QUOTA_EXCEEDED, reason })
    this.discardPublishes()
  }

  /** True if backpressure holds its publishes long after its release. In a storm of takeovers, many wait briefly. */
  get #hasLastingBacklog(): boolean {
    const sinceMs = this.#releasedAtMs
    if (sinceMs === null || this.backpressure?.isHeld !== true) return false
    return this.#deps.clock.monotonic() - sinceMs >= SETTLE_MS
  }

  /**
   * Monotonic time at which the session needs its next tick. Keep-alive is not enforced while reads are paused, because
   * the client's packets cannot be seen, and it restarts when they resume.
   */
  get deadlineMs(): number {
    const session = this.#session
    if (this.#arrival?.isWaiting === true || this.#departure !== null) return Number.POSITIVE_INFINITY
    return session.state === 'open' && this.#connection.isBehind ? session.identityUntilMs : session.deadlineMs
  }

  markIdle(): void {
    const { output } = this.#connection
    // A paused connection stays in the sweep, which answers its pings.
    if (output.queued || this.#connection.isBehind) return
    this.idleUntilMs = this.deadlineMs
    output.idleClient = this
  }

  onActivity(nowMs: number): void {
    this.idleUntilMs = 0
    this.#session.lastInputAtMs = nowMs
  }

  onTransportClosed(violation?: string): void {
    this.leave(violation === undefined ? { type: 'closed' } : { type: 'closed', violation })
  }

  /** Called when {@link deadlineMs} has passed. */
  onDeadline(): void {
    this.leave({ type: 'tick' })
  }

  /** Applies an input that closes the session. For an open session, admission control decides when. */
  leave(input: Input): void {
    if (this.#session.state !== 'open') return this.step(input)
    if (this.#departure !== null) {
      if (this.#departure.input.type !== 'closed') this.#departure.input = input
      return
    }
    this.#departure = { item: this, input }
    this.#deps.admission.depart(this.#departure)
  }

  depart(): Promise<void> {
    const departure = this.#departure!
    departure.item = this.#departure = null
    this.step(departure.input)
    // A queue that takes long must not hold up other departures.
    return (this.isFinishing ? null : this.#released) ?? Promise.resolve()
  }

  /** True while the connection has closed, and publishes that it had read still wait. */
  get isFinishing(): boolean {
    return this.#session.state === 'closed' && this.#connection.isFinishing
  }

  /** After {@link disconnect} has resolved: resolves when the publishes that outlast the session have finished. */
  get finished(): Promise<void> {
    return this.#closed?.finished ?? Promise.resolve()
  }

  /** Drops the publishes that the closed connection has not routed yet. */
  discardPublishes(): void {
    this.#connection.dropInput()
    this.#inbound?.discard()
  }

  get hasPendingRequests(): boolean {
    return this.#connection.hasPendingRequests || this.#inbound?.hasPendingPublishes === true
  }

  get isAdmitted(): boolean {
    return this.#arrival?.hasTicket === true
  }

  onArrived(): void {
    this.#arrival = null
  }

  postponeDeadline(ms: number): void {
    this.idleUntilMs = 0
    this.#session.postponeDeadline(ms)
  }

  onPacket(packet: Packet): void {
    switch (packet.type) {
      case 'connect':
        if (this.#session.state === 'new') this.#begin(packet)
        return this.step({ type: 'connect', packet })
      case 'subscribe':
        if (this.#session.state === 'open') return this.#subscriptionHandler!.authorize(packet)
        return this.step({ type: 'subscribe', packet, allowed: [] })
      case 'unsubscribe':
      case 'disconnect':
      case 'auth':
      case 'pingreq':
        if (this.#session.state === 'new') break
        return this.step({ type: packet.type, packet } as Input)
      default:
    }
    // Any other packet is a protocol error: either it came before CONNECT [MQTT-3.1.0-1], or only servers send its
    // type.
    this.step({
      type: 'end',
      reasonCode: REASON.PROTOCOL_ERROR,
      reason: `Unexpected ${packet.type.toUpperCase()} packet`,
    })
  }

  /** Records the protocol version, maximum packet size and client id as soon as CONNECT arrives, because a refusal already needs them. */
  #begin(packet: Connect): void {
    this.#version = packet.version
    this.#clientPacketBytesMax = packet.properties.maximumPacketSize ?? Number.POSITIVE_INFINITY
    const imposed = imposedClientId(this.socket, this.#deps.auth, () => toAuthRequest(packet, '', this.socket))
    // An MQTT 5 client that sends no id must get it in the CONNACK [MQTT-3.2.2-16], so its id counts as assigned.
    if (imposed !== undefined && (packet.clientId !== '' || packet.version !== 5)) packet.clientId = imposed
    this.#clientId = packet.clientId === '' ? (imposed ?? this.#deps.assignClientId()) : packet.clientId
  }

  onForeignProtocol(protocol: ForeignProtocol): void {
    // A TLS record begins like a CONNECT.
    const reasonCode = protocol === 'TLS' ? REASON.MALFORMED_PACKET : REASON.PROTOCOL_ERROR
    this.fail(reasonCode, describeForeignProtocol(protocol, this.#deps.listeners()))
  }

  onDecodeError(error: DecodeError): void {
    this.#deps.counters.malformed++
    if (this.#session.state !== 'new' || error.connackVersion === 0) {
      return this.step({ type: 'end', reasonCode: error.reasonCode, reason: error.message })
    }
    this.#version = error.connackVersion
    this.step({ type: 'refused', reasonCode: error.reasonCode, reason: error.message })
  }

  /** Feeds one input to the session and performs the resulting effects. */
  step(input: Input): void {
    try {
      this.#step(input)
    } catch (error) {
      this.#connection.contain(error)
    }
  }

  #step(input: Input): void {
    // A takeover or a kick does not wait for the turn of a lost connection, and does not change why it ended.
    if (input.type === 'end' || input.type === 'tick') this.#connection.endNow()
    if (this.#departure !== null && input.type === 'end') void this.depart()
    const session = this.#session
    this.idleUntilMs = 0
    const effects = session.step(input, this.#deps.clock.monotonic())
    // Packets for a client are held back while this node cannot confirm that it still owns the client's session. On
    // close, drop them and send only the DISCONNECT, because another connection may own the session by now.
    if (session.state === 'closed' && this.#connection.output.suspended) {
      this.#connection.output.discardSuspended()
      this.#wasSuspended = true
    }
    for (const effect of effects) {
      if (effect.type !== 'send') this.#perform(effect)
      else if (!this.#send(effect.packet) && session.state !== 'closed') {
        return this.step({ type: 'unsendable', packet: effect.packet.type }) // The packet exceeds the client's maximum packet size. The session's remaining effects assume that it was sent, so they are skipped.
      }
    }
  }

  /** Sets the callback that runs when the connection has closed, no longer owns the session and has routed its publishes. */
  whenReleased(callback: () => void): void {
    this.#onReleased = callback
  }

  abortOnClose(controller: AbortController | null): void {
    this.#abortOnClose = controller
  }

  suspend(isSuspended: boolean): void {
    this.#connection.output.suspend(isSuspended)
    if (isSuspended) return this.#connection.pause()
    this.#connection.resume()
    this.#sender?.onDrained()
  }

  checkOutput(): void {
    this.#connection.checkOutput()
    this.#connection.checkInput()
    this.#inbound?.checkLimits()
    this.#chargeOwn()
  }

  enforceAcl(): void {
    if (this.isFinishing && this.#session.identity!.permissions.revoked === true) return this.discardPublishes()
    this.#subscriptionHandler?.enforceAcl()
    this.#renewLimits()
  }

  /** Applies the limits of the client's user, if they have changed. */
  #renewLimits(): void {
    const { state, identity, settings: before } = this.#session
    if (state !== 'open') return
    const { settings, userConnections } = this.#deps
    const limits = currentLimits(identity!)
    if (limits === this.#limits) return
    this.#limits = limits
    if (limits?.connectionsMax !== undefined) userConnections.add(this, identity!.user)
    const ofTenant = renewedSettings(before!, settings.of(this.#tenant))
    if (withUserLimits(ofTenant, limits) !== before) this.renewSettings(ofTenant)
  }

  /**
   * Closes the connection if the client is now excluded. A client that is still authenticating is skipped, because it is
   * checked when authentication completes.
   */
  enforceExclusions(): void {
    const { state, identity } = this.#session
    if (identity === null || (state === 'closed' && !this.isFinishing)) return
    const refusal = this.#deps.exclusions.check(this, identity)
    if (refusal === null) return
    if (state !== 'closed') this.step({ type: state === 'open' ? 'end' : 'refused', ...refusal })
    // The close may have had another reason, such as a violation that was waiting for these publishes.
    if (state === 'open' || state === 'closed') this.#discardIfExpelled(refusal.reasonCode)
  }

  #discardIfExpelled(reasonCode: number): void {
    if (inputAfter({ initiator: 'broker', reasonCode }) === 'expelled') this.discardPublishes()
  }

  /** Applies changed tenant settings to this client. */
  renewSettings(settings: TenantSettings): void {
    const before = this.#session.identity!
    const previous = this.#session.settings!
    this.#session.settings = withUserLimits(settings, this.#limits)
    this.#session.identity = withSparkplugPermissions(before, settings.sparkplugAware)
    if (this.#connection.takesPublishes) this.#connection.applyRateLimits()
    if (this.#session.state !== 'open') return
    this.#deps.queueLimitUpdates.check(this, previous)
    this.#subscriptionHandler!.subscriptions.settingsChanged?.()
    if (this.#session.identity !== before) this.#subscriptionHandler!.permissionsReplaced()
  }

  /** Closes the connection because a newer one has the same client id [MQTT-3.1.4-3]. */
  takeOver(): Promise<void> {
    this.#deps.counters.takeovers++
    const reason = 'Session taken over by another connection with the same client id'
    return this.disconnect(REASON.SESSION_TAKEN_OVER, reason)
  }

  disconnect(reasonCode: number, reason: string, serverReference?: string): Promise<void> {
    if (reasonCode === REASON.SESSION_TAKEN_OVER) this.#replacedAtMs ??= this.#deps.clock.monotonic()
    const input = { type: 'end', reasonCode, reason } as const
    this.step(serverReference === undefined ? input : { serverReference, ...input })
    this.#discardIfExpelled(reasonCode)
    if (reasonCode === REASON.SESSION_TAKEN_OVER) this.#connection.closedInput?.replaced()
    if (this.#deps.stopping()) this.#connection.closedInput?.awaited()
    this.#closed?.hurry()
    return this.#released ?? Promise.resolve()
  }

  fail(reasonCode: number, reason: string): void {
    this.#inbound?.endRun()
    this.#deps.counters.malformed++
    this.#connection.endAtViolation(() => this.step({ type: 'end', reasonCode, reason }))
  }

  closeOnError(error: unknown): void {
    const tenant = this.#tenant
    if (error instanceof BrokerError) {
      if (error.code === 'CONFLICT') return closeForLostSession(this, 'taken-over')
      this.#deps.log.warn({ err: error, tenant }, 'Closing connection: session store unavailable')
      return this.step({
        type: 'end',
        reasonCode: failureReason(error),
        reason: 'The session store is temporarily unavailable',
      })
    }
    endIfInvariant(error)
    this.#deps.log.error({ err: error, tenant }, 'Closing connection: internal error')
    this.step({ type: 'end', reasonCode: REASON.IMPLEMENTATION_SPECIFIC_ERROR, reason: 'Internal error' })
  }

  #perform(effect: Exclude<Effect, { type: 'send' }>): void {
    switch (effect.type) {
      case 'authenticate':
        return this.#arrival!.beforeLogin(effect.packet.username, this.#authenticate.bind(this, effect.packet))
      case 'authenticate-extended':
        if (effect.reauthentication || this.#exchange !== null) return this.#authenticateExtended(effect)
        return this.#arrival!.beforeLogin(
          this.#session.connect!.username,
          this.#authenticateExtended.bind(this, effect),
        )
      case 'attach':
        this.#joinTenant()
        return this.#arrival!.afterLogin(
          effect.packet.username,
          this.#attach.bind(this, effect, this.#deps.auth.generation),
        )
      case 'open':
        return this.#open(effect.attachment)
      case 'subscribe':
        return this.#subscriptionHandler!.subscribe(effect.packetId, effect.filters)
      case 'unsubscribe':
        return this.#subscriptionHandler!.unsubscribe(effect.packetId, effect.filters)
      case 'retained':
        return this.#sender!.retained!.add(effect.filter, effect.options)
      case 'reauthenticated':
        this.#deps.clientEvents.authenticatedAgain(this)
        this.#renewLimits()
        this.#inbound!.permissionsChanged(effect.identity.permissions)
        return this.#subscriptionHandler!.permissionsReplaced()
      case 'close':
        return this.#close(effect)
    }
  }

  /** Encodes and buffers a packet. Returns false if it exceeds the client's maximum packet size. */
  #send(packet: Packet): boolean {
    const { output } = this.#connection
    const bytes = encodeWithin(packet, this.#version, this.#clientPacketBytesMax)
    if (bytes !== null) output.append(bytes, 0, bytes.length)
    return bytes !== null
  }

  #authenticate(packet: Connect): void {
    // Cluster-wide bans are checked first, so that a banned client costs no password hash or webhook call.
    // So is a barrier for all tenants, because a client whose user is not restored yet must not get a permanent refusal.
    const { exclusions } = this.#deps
    const refusal = exclusions.check(this, null) ?? exclusions.barred(null)
    if (refusal !== null) return this.#authenticated({ result: 'refused', ...refusal })
    const wait = new LoginWait()
    const response = this.#deps.auth.authenticate(toAuthRequest(packet, this.#clientId, this.socket), wait)
    const done = (result: AuthResult) =>
      this.#authenticated(
        result.result === 'accepted' ? { result: 'accepted', identity: result.identity, data: null } : result,
      )
    if (!isPromise(response)) return done(response)
    pauseUntil(this.#connection, this, response, (result) => {
      loginEnded()
      if (this.#session.state !== 'closed') return done(result)
      // A guesser must not stay out of the log by closing its connection before the refusal.
      if (wait.hasBegun && result.result === 'refused' && result.reasonCode !== REASON.SERVER_BUSY) {
        this.#reportRefusal(
          { reasonCode: result.reasonCode, reason: result.reason, initiator: 'broker' },
          result.diagnosis,
        )
      }
    })
    const loginEnded = this.#arrival!.duringLogin(wait)
  }

  #authenticateExtended(effect: Extract<Effect, { type: 'authenticate-extended' }>): void {
    const session = this.#session
    const connect = (this.#authRequest ??= toAuthRequest(session.connect!, this.#clientId, this.socket))
    const { method, data, reauthentication } = effect
    const { auth } = this.#deps
    if (auth.authenticateExtended === undefined) return this.#authenticated(NO_ENHANCED_AUTH)
    const exchange = (this.#exchange ??= {})
    const request = { ...connect, method, data, reauthentication, exchange }
    const wait = new LoginWait()
    pauseUntil(this.#connection, this, auth.authenticateExtended(request, wait), (result) => {
      loginEnded?.()
      this.#authenticated(result)
    })
    const loginEnded = reauthentication ? null : this.#arrival?.duringLogin(wait)
  }

  #authenticated(response: ExtendedAuthResult): void {
    const result = applyListener(response, this.socket, this.#clientId)
    if (result.result !== 'continue') this.#exchange = null
    if (response.result === 'refused' && this.#arrival !== null) this.#arrival.diagnosis = response.diagnosis
    if (result.result !== 'accepted') {
      return this.step({ type: 'authenticated', result, settings: null, assignedClientId: this.#clientId })
    }
    const loading = this.#deps.exclusions.loading()
    if (loading === null) this.#admit(result)
    else pauseUntil(this.#connection, this, loading, () => this.#admit(result))
  }

  /**
   * Called when the auth plugin has accepted a client. Refuses the client if it is banned or its certificate is
   * revoked, and otherwise passes its identity to the session.
   */
  #admit(result: Extract<ExtendedAuthResult, { result: 'accepted' }>): void {
    const { clock, exclusions } = this.#deps
    const isNew = this.#session.identity === null
    const refusal =
      exclusions.admit(this, result.identity) ?? (isNew ? exclusions.barred(result.identity.tenant) : null)
    if (refusal !== null) return this.#authenticated({ result: 'refused', ...refusal })
    const assignedClientId = this.#clientId
    if (isNew) this.#limits = currentLimits(result.identity)
    const settings = withUserLimits(this.#deps.settings.of(result.identity.tenant), this.#limits)
    const { expiresAtMs = null } = result.identity
    const untilMs =
      expiresAtMs === null ? Number.POSITIVE_INFINITY : clock.monotonic() + expiresAtMs - wallClock(clock).now()
    const identity = withSparkplugPermissions(result.identity, settings.sparkplugAware)
    this.step({ type: 'authenticated', result: { ...result, identity }, settings, assignedClientId, untilMs })
  }

  /** From here on, the client's traffic counts towards the metrics and quotas of the tenant that it authenticated for. */
  #joinTenant(): void {
    this.#tenant = this.#session.identity!.tenant
    this.#traffic = this.#connection.output.traffic = this.#deps.traffic.of(this.#tenant)
    this.#quota = this.#deps.table.quotas.of(this.#tenant)
    this.#connection.memory.moveTo(this.#tenant)
    this.#connection.output.memory.moveTo(this.#tenant)
  }

  /**
   * Creates or resumes the session of an authenticated client, and passes the outcome to the session state machine. No
   * packets are read from the client meanwhile.
   * @param generation the version of the ACL rules at the time the client authenticated
   */
  #attach({ agreement, packet }: Extract<Effect, { type: 'attach' }>, generation: number): void {
    const { will } = packet
    this.#willDelaySeconds = will && Math.min(will.properties.willDelayInterval ?? 0, agreement.expirySeconds)
    if (will !== null && this.#session.identity!.permissions.atHand === true) {
      this.#will = { topic: will.topic, qos: will.qos, retain: will.retain }
    }
    const settings = this.#session.settings!
    const attaching = attach(this.#deps, this, agreement, packet)
    this.#attaching = attaching
    pauseUntil(this.#connection, this, attaching, (outcome) => {
      if (this.#session.state === 'closed') return
      this.#attaching = null
      if ('reasonCode' in outcome) return this.step({ type: 'refused', ...outcome })
      this.#owner = outcome.owner
      this.#hasPresence = outcome.hasPresence === true
      this.#resumed = outcome.subscriptions
      this.step({ type: 'attached', attachment: outcome })
      if (this.#inbound !== null) followEarlier(this.#deps, this, this.#connection, this.#inbound, outcome)
      this.#inbound?.inheritRefusals(outcome.refusedPacketIds)
      this.#subscriptionHandler?.enforceAclSince(generation)
      // The limits may have changed while the session was being opened.
      this.#deps.queueLimitUpdates.check(this, settings)
      this.#renewLimits()
    })
  }

  #open(attachment: Attachment): void {
    const connection = this.#connection
    const deps = this.#deps
    this.#persistent = attachment.persistent
    this.#openedAtMs = deps.clock.monotonic()
    this.#clientPacketBytesMax = this.#session.agreement!.clientPacketBytesMax
    this.#traffic.connected()
    deps.traffic.meter.addConnections(this.#tenant, 1)
    const isResumed = attachment.sessionPresent || attachment.isInherited === true
    this.#sender = new ClientSender(this, connection.output, connection, deps, isResumed)
    this.#inbound = new Inbound(this, connection, deps)
    connection.opened(this.#inbound, this.#sender)
    this.#subscriptionHandler = new SubscriptionHandler(this, connection, this.#sender, deps, this.#resumed)
    this.#resumed = NO_SUBSCRIPTIONS
    this.chargeConnect(this.#lastingConnectBytes)
    deps.clientEvents.opened(this, attachment)
    this.#arrival!.opened()
  }

  #close(effect: Close): void {
    const connection = this.#connection
    const inbound = this.#inbound
    // Another connection may own a suspended session by now, and its will may have been published.
    const input = this.#wasSuspended ? 'expelled' : inputAfter(effect)
    // A client that has said DISCONNECT sees the close when all that it has sent has taken effect.
    const lingers = this.#discardsWill(effect) || (effect.initiator === 'client' && inbound?.queue?.isEmpty === false)
    connection.flushAll()
    if (lingers) connection.linger()
    else connection.end()
    connection.readRest(input === 'routed', this.#willDelaySeconds !== null)
    try {
      if (this.#arrival?.isWaiting !== true) this.#reportClose(effect)
    } catch (error) {
      // The steps below must still release the connection.
      connection.contain(error)
    }
    this.#arrival?.end()
    if (this.#departure !== null) this.#departure.item = null
    this.#sender?.closing(effect)
    const subscriptions = this.#subscriptionHandler?.subscriptions
    subscriptions?.close()
    inbound?.queue?.close(subscriptions!.settled())
    if (input === 'expelled') inbound?.discard()
    const routed = connection.closed()
    void routed?.then(this.#deps.localClients.closed.add(this))
    this.#abortOnClose?.abort()
    this.#sender?.closed()
    if (inbound !== null) this.#closed = new ClosedPublisher(this.#deps, this, inbound, connection.closedInput!, routed)
    this.#released = this.#releaseSession(effect, lingers)
  }

  /**
   * True if the client has a will and its DISCONNECT discards it. In that case the socket is closed only after the
   * stored session has been updated, so that a client that sees the close can be sure that its will is gone.
   */
  #discardsWill({ detach }: Close): boolean {
    return detach.discardWill && this.#willDelaySeconds !== null
  }

  #reportRefusal(
    refusal: Pick<Close, 'reasonCode' | 'reason' | 'initiator'>,
    diagnosis = this.#arrival?.diagnosis,
  ): void {
    const { counters, clientEvents } = this.#deps
    if (refusal.reasonCode === REASON.BAD_USER_NAME_OR_PASSWORD || refusal.reasonCode === REASON.NOT_AUTHORIZED) {
      this.#arrival?.loginFailed()
    }
    clientEvents.refused(this, refusal, diagnosis)
    if (isForTenantState(refusal)) counters.refusedSuspended++
    else counters.refused(refusal.reasonCode)
  }

  #reportClose(effect: Close): void {
    const { counters, clientEvents } = this.#deps
    if (effect.reasonCode === REASON.KEEP_ALIVE_TIMEOUT) counters.keepAliveTimeouts++
    // A load balancer's health check sends at most a PROXY header. A peer that leaves after a TLS or WebSocket handshake
    // is reported, because a device that rejects the server's certificate does the same.
    const hasHandshake = this.socket.type !== 'tcp' && this.socket.type !== 'unix'
    if (this.readBytes === 0 && !hasHandshake && effect.initiator === 'network') return
    if (this.#sender === null) return this.#reportRefusal(effect)
    clientEvents.ended(this, effect, this.#openedAtMs)
    counters.disconnected(effect.reasonCode)
    this.#traffic.disconnected()
    this.#deps.traffic.meter.addConnections(this.#tenant, -1)
  }

  async #releaseSession(effect: Close, lingers: boolean): Promise<void> {
    const { clients, clock, localClients } = this.#deps
    const closedAtMs = clock.monotonic()
    if (this.#attaching !== null) {
      // The client disconnected while its connection was still being bound to its session. Wait for that to finish, so
      // that the session can be released below.
      clients.abandon(this)
      const outcome = await this.#attaching
      clients.release(this) // This connection's CONNECT was never accepted, so the client's next connection need not wait for it to close.
      if (!('reasonCode' in outcome)) this.#owner = outcome.owner
    }
    this.#deps.userConnections.release(this)
    const released = this.#closed?.beforeRelease(effect.initiator, this.#willDueInMs(effect))
    if (released) await released
    if (this.#owner !== null) await this.#detach(this.#owner, effect, closedAtMs)
    if (lingers) this.#connection.end()
    if (this.#session.agreement !== null) localClients.release(this.#tenant, this.#clientId, this)
    clients.release(this)
    this.#releasedAtMs = clock.monotonic()
    if (this.#closed?.finished) void this.#closed.finished.then(() => this.#end())
    else this.#end()
  }

  /** Returns the time from the close until the will is due, or null if there is no will to publish. */
  #willDueInMs({ detach, reasonCode }: Close): number | null {
    if (this.#willDelaySeconds === null || detach.discardWill || this.#isExpectedBack(reasonCode)) return null
    return Math.min(this.#willDelaySeconds, detach.expirySeconds ?? Number.POSITIVE_INFINITY) * 1_000
  }

  #end(): void {
    this.memory.close()
    this.#onReleased?.()
  }

  /**
   * Marks the stored session of a closed connection as offline, and decides whether its will is discarded. Never
   * rejects.
   */
  async #detach(owner: SessionHandle, effect: Close, closedAtMs: number): Promise<void> {
    const { clock, inbox, log } = this.#deps
    const { expirySeconds, discardWill } = effect.detach
    await this.#subscriptionHandler?.subscriptions.settled()
    const discardedByClient = discardWill || (await this.#connection.closedInput?.restRead) === true
    // A client without a CONNACK was never connected, so it has no will [MQTT-3.1.2-7].
    const hasNoWill = discardedByClient || this.#sender === null
    try {
      const discards = hasNoWill || this.#isExpectedBack(effect.reasonCode) || this.#isWillDenied()
      if (!discards && this.#willDelaySeconds !== null && this.#deps.leavesWills()) return
      // The time in which a new connection waits for the session does not count towards the Will Delay Interval.
      const awayMs = Math.max(0, (this.#replacedAtMs ?? clock.monotonic()) - closedAtMs)
      await inbox.detach({
        owner,
        expirySeconds,
        discardWill: discards,
        sentUpTo: this.#sender?.outbound.sentUpTo ?? 0,
        liveSentUpTo: this.#sender?.outbound.liveSentUpTo ?? 0,
        ageMs: discards || !this.#willDelaySeconds ? 0 : Math.floor(awayMs),
        ...(this.#hasPresence && { reason: offlineReason(effect, this.#deps.stopping()) }),
      })
    } catch (error) {
      if (error instanceof BrokerError && error.code === 'CONFLICT') return // Another connection has taken over the session, so there is nothing to mark offline.
      log.warn(
        { err: error, tenant: owner.tenant, inbox: owner.inbox },
        'Cannot mark a persistent session as offline after its client disconnected',
      )
    }
  }

  /** True if the broker closed the connection for a shutdown or redirect, and the tenant has `willOnShutdown` off. */
  #isExpectedBack(reasonCode: number): boolean {
    const isShutdown = reasonCode === REASON.SERVER_SHUTTING_DOWN && this.#deps.stopping()
    return (isShutdown || reasonCode === REASON.USE_ANOTHER_SERVER) && this.#session.settings?.willOnShutdown === false
  }

  /** Checks the will again, because permissions, bans and CRLs may have changed since CONNECT. Reports an ACL denial. */
  #isWillDenied(): boolean {
    if (this.#willDelaySeconds !== null && this.#deps.exclusions.checkClient(this, this.#session.identity)) return true
    if (this.#will === null) return false
    const { permissions, user } = this.#session.identity!
    const { topic, qos, retain } = this.#will
    const isAllowed = permissions.all || permissions.publish(topic, qos, retain) !== false
    if (isAllowed && permissions.revoked !== true) return false
    const { events } = this.#deps
    events.report('publish.denied', this.#tenant, this.#clientId, REASON.NOT_AUTHORIZED, { topic, qos, user })
    events.drop('not-authorized', this.#tenant, this.#clientId, topic, qos)
    return true
  }
}
