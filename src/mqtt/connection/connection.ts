/**
 * One client connection. It splits the byte stream into packets, passes publishes to {@link Inbound} and
 * acknowledgements to {@link Outbound}, and hands all other packets to the session through {@link SessionDriver}.
 *
 * Hot path: the frame loop runs for every packet (bench: `pairs`).
 */
import type { TenantId } from '../../base/ids.ts'
import type { QoS } from '../../base/message.ts'
import type { Permissions, TenantSettings } from '../../plugin/index.ts'
import { NO_QUOTAS, type TenantQuotaUsage } from '../../tenant/index.ts'
import {
  ACK_BYTES_MAX,
  AckView,
  checkFirstByte,
  decodePacket,
  FRAME_MORE,
  FRAME_READY,
  FRAME_TOO_LARGE,
  FrameReader,
  type FrameStatus,
  isPingreq,
  PACKET,
  type ProtocolVersion,
  packetName,
  parseAck,
  REASON,
  writeAck,
  writePingresp,
} from '../codec/index.ts'
import { Inbound } from '../inbound/inbound.ts'
import { SessionDriver } from '../lifecycle/session-driver.ts'
import type { ConnectionInfo, Transport } from '../listener/index.ts'
import type { TrafficCounters } from '../metrics/traffic-counters.ts'
import { redeliverShared } from '../outbound/shared-redelivery.ts'
import type { Publication } from '../routing/publication.ts'
import type { LocalTarget, Subscriber } from '../routing/subscriber.ts'
import type { BrokerContext } from '../services.ts'
import type { DropReason, Outbound } from '../session/outbound.ts'
import { Session } from '../session/session.ts'
import { enforceAcl } from '../subscriptions/acl-revocation.ts'
import type { Subscribed } from '../subscriptions/subscriptions.ts'
import { ClientRateLimiter } from './rate-limiter.ts'
import { ThrottledWriter } from './throttled-writer.ts'
import { hadDisconnected } from './unread-disconnect.ts'
import { WriteBuffer } from './write-buffer.ts'

/** Packets parsed between two checks of the turn's time budget. */
const PACKETS_PER_CHECK = 64

/**
 * Maximum pending storage requests (filters, PUBRELs, unawaited writes) per client. Above it, reads pause, so one
 * client cannot fill the shared proposal queue.
 */
const REQUESTS_MAX = 1_000

/**
 * A client counts as slow when its unsent output reaches this fraction of the limit, because the next message may be
 * dropped.
 */
const SLOW_SHARE = 0.9

/** Error codes with which a transport closes itself because of what the client sent. */
const TRANSPORT_VIOLATION = /^(WS_ERR_|ERR_SSL_)/

const ackView = new AckView()

export class Connection implements Subscriber {
  version: ProtocolVersion = 4
  clientId = ''
  tenant = '' as TenantId
  /** The tenant's traffic counters. A placeholder until the tenant is known. */
  traffic: TrafficCounters
  use: TenantQuotaUsage = NO_QUOTAS.of(this.tenant)
  readonly output: WriteBuffer
  /** Bytes read since the connection was accepted. */
  readBytes = 0
  /**
   * Messages dropped for this client since it connected, for example because it was too slow or they were too large.
   */
  lostMessages = 0
  clientPacketBytesMax = Number.POSITIVE_INFINITY
  readonly outputBytesMax: number
  individual = false
  streaming = false
  readonly front: BrokerContext
  readonly session: Session
  readonly control: SessionDriver
  /** True once the client has published a message that may be forwarded to other nodes. */
  hasForwarded = false
  /** Set while the session is open. */
  outbound: Outbound | null = null
  /** Subscriptions removed by an ACL change. They are restored if the ACL allows them again. */
  revokedSubscriptions: readonly Subscribed[] = []
  /** Called once if the connection closes while its session is still being attached. */
  onLeft: (() => void) | null = null
  /** Set if the broker closes a connection that has a will while reads are paused. See {@link hadDisconnected}. */
  disconnected: Promise<boolean> | null = null
  readonly transport: Transport
  readonly #reader: FrameReader
  #inbound: Inbound | null = null
  #open = false
  /** Number of outstanding {@link block} calls. Reads are paused while it is above 0. */
  #blocks = 0
  #parsing = false
  #subscribing = 0
  #requests = 0
  #requestsWait = false
  /** Number of reasons to hold back the client's publishes: pending SUBSCRIBEs and an exceeded publish rate. */
  #holds = 0
  /** Null if the tenant has no per-client rate limit. */
  #rateLimiter: ClientRateLimiter | null = null
  #overRate = false
  #metered = false
  #throttledWriter: ThrottledWriter | null = null
  /** True once the first byte has arrived. */
  #hasInput = false
  #publishWaits = false
  #slow = false
  #transportClosed = false

  constructor(front: BrokerContext, transport: Transport, info: ConnectionInfo) {
    this.front = front
    this.transport = transport
    this.traffic = front.traffic.unknownTenant
    this.output = new WriteBuffer(transport, front.flush, this.traffic)
    this.outputBytesMax = front.limits.outputBytesMax
    this.session = new Session(info.acceptedAtMs, front.limits)
    this.#reader = new FrameReader(front.limits.packetBytesMax)
    this.control = new SessionDriver(this, info)
    // Use `bind`, not `x.y = () => {}`: V8 allocates such a closure in the old generation, where it would keep this
    // connection alive for minutes.
    transport.onData = this.#onData.bind(this)
    transport.onDrain = this.drained.bind(this)
    transport.onClose = this.#onClose.bind(this)
  }

  /** Bytes buffered for this client: unprocessed input and unsent output. */
  get heldBytes(): number {
    return this.#reader.bufferedBytes + this.output.waitingBytes + (this.outbound?.queuedBytes ?? 0)
  }

  /**
   * Monotonic time at which the session needs its next tick. Keep-alive is not enforced while reads are paused, because
   * the client's packets cannot be seen, and it restarts when they resume.
   */
  get deadlineMs(): number {
    return this.#open && this.#blocks > 0 ? this.session.identityUntilMs : this.session.deadlineMs
  }

  /** Called when the session has opened. Messages may flow from here on. */
  opened(outbound: Outbound): void {
    const agreement = this.session.agreement!
    this.traffic.connects++
    this.traffic.connections++
    this.version = agreement.version
    this.outbound = outbound
    this.clientPacketBytesMax = agreement.clientPacketBytesMax
    this.individual = agreement.clientTopicAliasMax > 0
    this.#reader.setPacketBytesMax(agreement.packetBytesMax)
    this.#inbound = new Inbound(this)
    this.#open = true
    this.#setRates()
  }

  /** Applies changed tenant settings. */
  renewSettings(settings: TenantSettings): void {
    this.session.settings = settings
    if (!this.#open) return
    this.#setRates()
    this.control.subscriptions?.settingsChanged?.()
  }

  /** The handler for incoming publishes. Only valid once the session is open. */
  get inbound(): Inbound {
    return this.#inbound!
  }

  /** Applies the client's new permissions after re-authentication. */
  permissionsChanged(permissions: Permissions): void {
    this.inbound.permissionsChanged(permissions)
    enforceAcl(this)
  }

  /** Number of incoming publishes whose outcome is not known yet. */
  get pendingPublishes(): number {
    return this.#inbound?.pendingPublishes ?? 0
  }

  /**
   * Called when the transport has sent buffered bytes. Also called periodically, because a transport may drain without
   * an event.
   */
  drained(): void {
    this.output.drained()
    this.control.drained()
  }

  /**
   * Emits `client.slow` when unsent output nears its limit. It is not emitted again until the output has fully drained.
   */
  noteUnsent(): void {
    const { unsentBytes } = this.output
    if (unsentBytes === 0) this.#slow = false
    else if (!this.#slow && unsentBytes >= this.outputBytesMax * SLOW_SHARE) {
      this.#slow = true
      this.front.events.report('client.slow', this.tenant, this.clientId, 0, { unsentBytes })
    }
  }

  /** Marks the connection as closed. No packet is handled after this. */
  closed(): void {
    if (this.#open) {
      this.traffic.connections--
      this.traffic.disconnects++
    }
    this.#open = false
    this.use.release(this)
    this.#blocks = 1
    this.output.close()
    this.onLeft?.()
    const unfinished = this.outbound?.unfinished() ?? []
    if (unfinished.length > 0) this.front.defer(() => redeliverShared(this, unfinished))
  }

  /** Flushes the output and closes the transport. With `keepOpen` the caller closes it later. */
  finish(keepOpen: boolean): void {
    this.output.flushAll()
    this.#throttledWriter?.release()
    // Pausing also delays the close that would follow the client's own.
    if (keepOpen) return this.transport.pause()
    this.transport.end()
    if (!this.#open || this.#parsing || this.control.willDelaySeconds === null) return
    const input = this.#transportClosed ? 'ended' : this.#blocks > 0 ? 'paused' : 'flowing'
    this.disconnected = hadDisconnected(this, this.#reader, input)
  }

  /** Pauses reads until the matching {@link unblock}. Calls nest. */
  block(): void {
    if (this.#blocks++ === 0) this.transport.pause()
  }

  unblock(): void {
    if (this.session.state === 'closed' || --this.#blocks > 0) return
    this.session.lastInputAtMs = this.front.clock.monotonic()
    this.transport.resume()
    if (!this.#parsing) this.#parse()
  }

  /**
   * Registers a pending SUBSCRIBE. The client's own publishes wait for it, so that they match the new subscriptions.
   */
  subscribeBegan(filters: number): void {
    this.#subscribing++
    this.#holds++
    this.requestBegan(filters)
  }

  subscribeEnded(filters: number): void {
    this.#subscribing--
    this.#holds--
    this.requestEnded(filters)
    if (this.#subscribing > 0 || !this.#publishWaits) return
    this.#publishWaits = false
    this.unblock()
  }

  requestBegan(size: number): void {
    this.#requests += size
    if (this.#requests < REQUESTS_MAX || this.#requestsWait) return
    this.#requestsWait = true
    this.block()
  }

  requestEnded(size: number): void {
    this.#requests -= size
    if (!this.#requestsWait || this.#requests > REQUESTS_MAX / 2) return
    this.#requestsWait = false
    this.unblock()
  }

  /** True while the broker has paused reads, so the client must not be blamed for being silent. */
  get blocked(): boolean {
    return this.#blocks > 0
  }

  get isConnecting(): boolean {
    return !this.#open
  }

  /** Called by the read scheduler when this connection may parse again. */
  resume(): void {
    this.unblock()
  }

  // --- subscriber

  deliver(message: Publication, target: LocalTarget): void {
    if (this.streaming) this.noteLive(message.topic, message.timestamp)
    this.outbound?.deliver(message, target)
  }

  noteLive(topic: string, timestamp: number): void {
    this.control.retained?.noteLive(topic, timestamp)
  }

  dropped(count: number, reason: DropReason | 'quota', topic: string, qos: number): void {
    this.lostMessages += count
    this.front.counters.dropped[reason] += count
    this.front.events.drop(reason, this.tenant, this.clientId, topic, qos as QoS, count)
  }

  credit(): number {
    if (this.outbound === null || this.output.waitingBytes > this.outputBytesMax / 2) return 0
    return this.outbound.room
  }

  // --- input

  #onData(chunk: Buffer): void {
    this.readBytes += chunk.length
    this.traffic.bytesRead += chunk.length
    const nowMs = this.front.clock.monotonic()
    this.session.lastInputAtMs = nowMs
    const { lease } = this.front.inbox
    // The process may have stalled past its lease. Close the connections that depend on the lease before handling
    // input.
    if (nowMs >= lease.untilMs) lease.check(nowMs)
    if (!this.#hasInput && !this.#mayBeConnect(chunk)) return
    this.#reader.push(chunk)
    if (this.#blocks > 0) return this.#reader.retain()
    const { turn } = this.front
    turn.begin()
    // A CONNECT costs as much as dozens of messages and CONNECTs come in bursts, so they are scheduled separately.
    if (this.#open ? turn.congested : turn.crowded(nowMs)) {
      this.#reader.retain()
      this.block()
      return turn.later(this)
    }
    this.#parse()
    this.front.flush.readEnded()
  }

  #onClose(error: NodeJS.ErrnoException | null): void {
    this.#transportClosed = true
    const code = String(error?.code)
    if (!TRANSPORT_VIOLATION.test(code)) return this.control.step({ type: 'closed' })
    this.control.step({ type: 'closed', violation: `The client sent invalid WebSocket or TLS data: ${code}` })
  }

  /**
   * Checks the first byte. A peer that speaks another protocol, such as HTTP, is rejected without waiting for a
   * complete packet.
   */
  #mayBeConnect(chunk: Buffer): boolean {
    this.#hasInput = true
    if (chunk.length === 0 || chunk[0]! >> 4 === PACKET.CONNECT) return true
    this.fail(REASON.PROTOCOL_ERROR, 'The first packet must be CONNECT') // [MQTT-3.1.0-1]
    return false
  }

  #parse(): void {
    const reader = this.#reader
    const turn = this.front.turn
    turn.begin()
    this.#parsing = true
    let count = 0
    let others = 0
    let noted = 0
    let nextCheck = this.#chargeRate(0)
    for (;;) {
      if (this.#blocks > 0) break
      const status = reader.next()
      if (status !== FRAME_READY) {
        this.#checkUnfinished(status)
        break
      }
      if (reader.first >> 4 === PACKET.PUBLISH && this.#open) {
        if ((this.#holds > 0 || this.use.slowed) && this.#mustWait(reader)) break
        this.#inbound!.onPublish(reader)
      } else {
        this.#onOther(reader)
        others++
      }
      if (++count < nextCheck) continue
      if (turn.exhausted() && reader.pending()) {
        this.block()
        turn.later(this)
      }
      nextCheck = count + this.#chargeRate(count - others - noted)
      noted = count - others
    }
    this.#chargeRate(count - others - noted)
    this.#parsing = false
    this.#inbound?.endRun()
    if (this.#blocks > 0) reader.retain()
    this.front.flush.relieve()
  }

  /** Charges `publishes` to the rate limit. Returns how many packets may be parsed before the next check. */
  #chargeRate(publishes: number): number {
    if (this.#rateLimiter === null) return PACKETS_PER_CHECK
    const left = this.#rateLimiter.published(publishes)
    if (left >= 1) return Math.min(PACKETS_PER_CHECK, left)
    if (!this.#overRate) this.#holds++
    this.#overRate = true
    return 1
  }

  /** Returns true if parsing must stop at the current PUBLISH, because of a pending SUBSCRIBE or a rate limit. */
  #mustWait(reader: FrameReader): boolean {
    if (this.#overRate && (this.#rateLimiter === null || this.#rateLimiter.published(0) >= 1)) {
      this.#overRate = false
      this.#holds--
    }
    if (this.#subscribing > 0) {
      this.#publishWaits = true
      this.block()
    } else if (this.#overRate) {
      if (this.#rateLimiter!.exceeded()) return true
    } else if (this.use.slowed) {
      this.block()
      this.use.hold(this)
    } else return false
    reader.unread()
    return true
  }

  /**
   * Installs rate limiters only for the limits that are set, so an unlimited client pays nothing per packet, read or
   * write.
   */
  #setRates(): void {
    const { transport, output, front } = this
    const settings = this.session.settings!
    const { publishesPerSecondMax, readBytesPerSecondMax, writtenBytesPerSecondMax } = settings
    this.#rateLimiter =
      publishesPerSecondMax + readBytesPerSecondMax === 0 ? null : new ClientRateLimiter(this, settings)
    this.#meterInput(readBytesPerSecondMax > 0)
    if (writtenBytesPerSecondMax === 0 && this.#throttledWriter === null) return
    this.#throttledWriter?.release()
    this.#throttledWriter =
      writtenBytesPerSecondMax === 0
        ? null
        : new ThrottledWriter(transport, writtenBytesPerSecondMax, front.clock, () => this.drained())
    output.sink = this.#throttledWriter ?? transport
  }

  #meterInput(metered: boolean): void {
    if (metered === this.#metered) return
    this.#metered = metered
    const takeMetered = (chunk: Buffer) => {
      this.#onData(chunk)
      this.#rateLimiter?.read(chunk.length)
    }
    this.transport.onData = metered ? takeMetered : this.#onData.bind(this)
  }

  #onOther(reader: FrameReader): void {
    this.#inbound?.endRun()
    const type = reader.first >> 4
    if (this.#open) {
      if (type >= PACKET.PUBACK && type <= PACKET.PUBCOMP) return this.#onAck(reader)
      // A PINGREQ with an overlong length encoding goes to the decoder, which rejects it [MQTT-1.5.5-1].
      if (reader.body - reader.start === 2 && isPingreq(reader.first, reader.body, reader.end)) {
        this.front.events.report('client.pinged', this.tenant, this.clientId, 0, {})
        const at = this.output.reserve(2)
        writePingresp(this.output.buffer!, at)
        return
      }
    }
    const { buffer, first, body, end } = reader
    const packet = decodePacket(buffer, first, body, end, this.version, 'from-client')
    if (packet.type === 'error') return this.control.decodeFailed(packet)
    this.control.onPacket(packet)
  }

  #onAck(reader: FrameReader): void {
    const failure = parseAck(ackView, reader.buffer, reader.first, reader.body, reader.end, this.version)
    if (failure !== 0) return this.fail(failure, 'Malformed acknowledgement packet')
    const { type, packetId } = ackView
    const failed = ackView.reasonCode >= 0x80
    const outbound = this.outbound!
    const expected = type === PACKET.PUBREL ? 0 : outbound.expectedInstead(type, packetId)
    if (expected !== 0) {
      const reason = `${packetName(type)} for packet id ${packetId}, which awaits ${packetName(expected)}`
      return this.fail(REASON.PROTOCOL_ERROR, reason)
    }
    if (this.front.events.messages || failed) this.#reportAck()
    if (type === PACKET.PUBACK) outbound.onPuback(packetId)
    else if (type === PACKET.PUBCOMP) outbound.onPubcomp(packetId)
    else if (type === PACKET.PUBREC) {
      // [MQTT-4.3.3-4]: an unknown PUBREC still gets a PUBREL, so that the client can finish the exchange.
      const unknown = !outbound.onPubrec(packetId, failed) && !failed
      if (unknown) this.writeAck(PACKET.PUBREL, packetId, REASON.PACKET_IDENTIFIER_NOT_FOUND)
    } else if (this.control.persistent) {
      this.#inbound!.released(packetId)
      this.control.releaseQos2(packetId)
    } else {
      const known = this.#inbound!.released(packetId)
      this.writeAck(PACKET.PUBCOMP, packetId, known ? 0 : REASON.PACKET_IDENTIFIER_NOT_FOUND)
    }
  }

  #reportAck(): void {
    const { type, packetId, reasonCode } = ackView
    if (type === PACKET.PUBREL) return
    const received = type === PACKET.PUBREC ? 'deliver.received' : 'deliver.acknowledged'
    const eventType = reasonCode >= 0x80 ? 'deliver.refused' : received
    this.front.events.report(eventType, this.tenant, this.clientId, reasonCode, { packetId })
  }

  /** Writes the PUBACK or PUBREC for a publish. Called in publish order. */
  writePublishAck(type: number, packetId: number, reasonCode: number): void {
    if (this.session.state === 'closed') return this.control.onAckWritten()
    if (this.version < 5 && reasonCode >= 0x80 && reasonCode !== REASON.NOT_AUTHORIZED) {
      // MQTT 3.x has no negative acknowledgement. Close instead, so that the client retransmits after it reconnects.
      const cause = reasonCode === REASON.IMPLEMENTATION_SPECIFIC_ERROR ? REASON.SERVER_UNAVAILABLE : reasonCode
      return this.control.step({
        type: 'end',
        reasonCode: cause,
        reason: 'A publish failed, and MQTT 3.x has no negative acknowledgement',
      })
    }
    this.writeAck(type, packetId, reasonCode)
    this.control.onAckWritten()
  }

  writeAck(type: number, packetId: number, reasonCode: number): void {
    const at = this.output.reserve(ACK_BYTES_MAX)
    const end = writeAck(this.output.buffer!, at, type, packetId, reasonCode, this.version)
    this.output.shrink(at + ACK_BYTES_MAX - end)
  }

  /**
   * Checks a frame that is incomplete or that the reader rejected. An invalid first byte takes precedence over an
   * invalid length.
   */
  #checkUnfinished(status: FrameStatus): void {
    const reader = this.#reader
    const first = status === FRAME_MORE ? reader.incompleteFirst : reader.first
    if (first < 0) return
    const invalid = checkFirstByte(first, this.version, 'from-client')
    if (invalid !== null) return this.fail(invalid.reasonCode, invalid.message)
    if (status === FRAME_MORE) return
    if (status !== FRAME_TOO_LARGE) return this.fail(REASON.MALFORMED_PACKET, 'The remaining length is malformed')
    const packet = `${packetName(first >> 4)} of ${reader.announcedBytes} bytes`
    this.fail(REASON.PACKET_TOO_LARGE, `${packet} exceeds the limit of ${reader.packetBytesMax} bytes (packetBytesMax)`)
  }

  /** Closes the connection because the client violated the protocol or a limit. */
  fail(reasonCode: number, reason: string): void {
    this.#inbound?.endRun()
    this.front.counters.malformed++
    this.control.step({ type: 'end', reasonCode, reason })
  }
}
