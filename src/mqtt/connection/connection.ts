/**
 * One client's connection: cuts bytes into packets, sends messages on their way, gives everything else to the session.
 *
 * Hot path: the frame loop runs for every packet; publishes go to {@link Intake}, control packets the slow way through
 * {@link Control} (bench: `pairs`).
 */
import type { TenantId } from '../../base/ids.ts'
import type { QoS } from '../../base/message.ts'
import { NO_QUOTAS, type Permissions, type TenantSettings, type TenantUse } from '../../plugin/index.ts'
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
import type { ConnectionInfo, Transport } from '../listener/index.ts'
import type { Publication } from '../routing/publication.ts'
import type { LocalTarget, Subscriber } from '../routing/subscriber.ts'
import type { DropReason, Outbound } from '../session/outbound.ts'
import { Session } from '../session/session.ts'
import { Control } from './control.ts'
import type { FrontEnd } from './front-end.ts'
import { hadDisconnected } from './goodbye.ts'
import { Intake } from './intake.ts'
import { Output } from './output.ts'
import { Pace } from './pace.ts'
import { PacedSink } from './paced-sink.ts'
import { passOn } from './pass-on.ts'
import type { Subscribed } from './subscriptions.ts'
import type { Traffic } from './traffic.ts'
import { withdraw } from './withdrawals.ts'

/** Packets between two looks at the clock. */
const PACKETS_PER_LOOK = 64

/** Filters, PUBRELs and unawaited writes under way for a client, from which on it is read later: all share what takes them. */
const REQUESTS_MAX = 1_000

/** Of the bytes that may wait for a client: what comes next may not find room. */
const SLOW_SHARE = 0.9

/** Error codes with which a transport closes itself because of what the client sent. */
const TRANSPORT_VIOLATION = /^(WS_ERR_|ERR_SSL_)/

const ackView = new AckView()

export class Connection implements Subscriber {
  version: ProtocolVersion = 4
  clientId = ''
  tenant = '' as TenantId
  /** Of its tenant, once that is known. */
  traffic: Traffic
  use: TenantUse = NO_QUOTAS.of(this.tenant)
  readonly output: Output
  /** Since it came, as are {@link lostMessages}. */
  readBytes = 0
  /** Given up for this client, because it was too slow or they did not fit. */
  lostMessages = 0
  clientPacketBytesMax = Number.POSITIVE_INFINITY
  readonly outputBytesMax: number
  individual = false
  streaming = false
  readonly front: FrontEnd
  readonly session: Session
  readonly control: Control
  /** It has published something that other nodes may get. */
  publishedFar = false
  /** Set while the session is open. */
  outbound: Outbound | null = null
  /** Subscriptions that the rules have taken away, and may give back. */
  withdrawn: readonly Subscribed[] = []
  /** Called once where it ends before it has its session. */
  onLeft: (() => void) | null = null
  /** Set where it ends unread, with a will: see {@link hadDisconnected}. */
  disconnected: Promise<boolean> | null = null
  readonly transport: Transport
  readonly #reader: FrameReader
  #intake: Intake | null = null
  #open = false
  /** Reasons not to read on: an answer is awaited, or the turn is over. */
  #blocks = 0
  #parsing = false
  #subscribing = 0
  #requests = 0
  #requestsWait = false
  /** Reasons for the client's publishes to wait: SUBSCRIBEs under way, and its rate. */
  #holds = 0
  /** Null: the tenant sets no rate. */
  #pace: Pace | null = null
  #tooFast = false
  #metered = false
  #pacedSink: PacedSink | null = null
  /** True once the first byte came. */
  #spoken = false
  #publishWaits = false
  #slow = false
  #isCut = false

  constructor(front: FrontEnd, transport: Transport, info: ConnectionInfo) {
    this.front = front
    this.transport = transport
    this.traffic = front.traffic.nobody
    this.output = new Output(transport, front.flush, this.traffic)
    this.outputBytesMax = front.limits.outputBytesMax
    this.session = new Session(info.acceptedAtMs, front.limits)
    this.#reader = new FrameReader(front.limits.packetBytesMax)
    this.control = new Control(this, info)
    // Not `x.y = () => {}`: V8 makes such a function among the old objects, and it would keep this one alive for minutes.
    transport.onData = this.#onData.bind(this)
    transport.onDrain = this.drained.bind(this)
    transport.onClose = this.#onClose.bind(this)
  }

  /** Bytes of memory held for this client: input not handled yet, output not sent yet. */
  get heldBytes(): number {
    return this.#reader.bufferedBytes + this.output.waitingBytes + (this.outbound?.queuedBytes ?? 0)
  }

  /**
   * When the session must hear of the time, on the monotonic clock. What a client sends while it is not read cannot be
   * heard: keep-alive then starts anew.
   */
  get deadlineMs(): number {
    return this.#open && this.#blocks > 0 ? this.session.identityUntilMs : this.session.deadlineMs
  }

  /** The session is open: messages may flow. */
  opened(outbound: Outbound): void {
    const agreement = this.session.agreement!
    this.traffic.connects++
    this.traffic.connections++
    this.version = agreement.version
    this.outbound = outbound
    this.clientPacketBytesMax = agreement.clientPacketBytesMax
    this.individual = agreement.clientTopicAliasMax > 0
    this.#reader.setPacketBytesMax(agreement.packetBytesMax)
    this.#intake = new Intake(this)
    this.#open = true
    this.#setRates()
  }

  /** The tenant's settings have changed. */
  renewSettings(settings: TenantSettings): void {
    this.session.settings = settings
    if (!this.#open) return
    this.#setRates()
    this.control.subscriptions?.settingsChanged?.()
  }

  /** Publishes of an open session. */
  get intake(): Intake {
    return this.#intake!
  }

  /** The client has shown anew who it is. */
  permissionsChanged(permissions: Permissions): void {
    this.intake.permissionsChanged(permissions)
    withdraw(this)
  }

  /** Publishes that are not answered yet. */
  get unanswered(): number {
    return this.#intake?.unanswered ?? 0
  }

  /** The transport took bytes. It may do so without a word, so this is called now and then as well. */
  drained(): void {
    this.output.drained()
    this.control.drained()
  }

  /** Tells once when the client has let its bound of bytes be reached, and again only after it took everything. */
  noteUnsent(): void {
    const { unsentBytes } = this.output
    if (unsentBytes === 0) this.#slow = false
    else if (!this.#slow && unsentBytes >= this.outputBytesMax * SLOW_SHARE) {
      this.#slow = true
      this.front.events.report('client.slow', this.tenant, this.clientId, 0, { unsentBytes })
    }
  }

  /** No packet is handled from here on. */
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
    if (unfinished.length > 0) this.front.defer(() => passOn(this, unfinished))
  }

  /** Sends what was written so far, and ends the transport. With `keepOpen` the caller ends it later. */
  finish(keepOpen: boolean): void {
    this.output.flushAll()
    this.#pacedSink?.release()
    // Pausing also delays the close that would follow the client's own.
    if (keepOpen) return this.transport.pause()
    this.transport.end()
    if (!this.#open || this.#parsing || this.control.willDelaySeconds === null) return
    const input = this.#isCut ? 'ended' : this.#blocks > 0 ? 'paused' : 'flowing'
    this.disconnected = hadDisconnected(this, this.#reader, input)
  }

  /** Stops reading until {@link unblock}: an answer must come first. */
  block(): void {
    if (this.#blocks++ === 0) this.transport.pause()
  }

  unblock(): void {
    if (this.session.state === 'closed' || --this.#blocks > 0) return
    this.session.heardAtMs = this.front.clock.monotonic()
    this.transport.resume()
    if (!this.#parsing) this.#parse()
  }

  /** A SUBSCRIBE is under way: the client's own publishes wait for it, so that they find its subscriptions. */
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

  /** True while nothing is read: its silence is ours. */
  get blocked(): boolean {
    return this.#blocks > 0
  }

  get opens(): boolean {
    return !this.#open
  }

  /** The turn gives time again. */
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
    this.session.heardAtMs = nowMs
    const { lease } = this.front.inbox
    // This process may have stood still: whoever must not act any more is closed first.
    if (nowMs >= lease.untilMs) lease.look(nowMs)
    if (!this.#spoken && !this.#mayBeConnect(chunk)) return
    this.#reader.push(chunk)
    if (this.#blocks > 0) return this.#reader.retain()
    const { turn } = this.front
    turn.begin()
    // A CONNECT costs as much as dozens of messages, and they come in storms.
    if (this.#open ? turn.congested : turn.crowded(nowMs)) {
      this.#reader.retain()
      this.block()
      return turn.later(this)
    }
    this.#parse()
    this.front.flush.readEnded()
  }

  #onClose(error: NodeJS.ErrnoException | null): void {
    this.#isCut = true
    const code = String(error?.code)
    if (!TRANSPORT_VIOLATION.test(code)) return this.control.end({ type: 'closed' })
    this.control.end({ type: 'closed', violation: `The client sent invalid WebSocket or TLS data: ${code}` })
  }

  /** Whoever does not begin with a CONNECT speaks something else, such as HTTP, and waits for no packet to end. */
  #mayBeConnect(chunk: Buffer): boolean {
    this.#spoken = true
    if (chunk.length === 0 || chunk[0]! >> 4 === PACKET.CONNECT) return true
    this.fail(REASON.PROTOCOL_ERROR, 'The first packet is no CONNECT') // [MQTT-3.1.0-1]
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
    let look = this.#glance(0)
    for (;;) {
      if (this.#blocks > 0) break
      const status = reader.next()
      if (status !== FRAME_READY) {
        this.#checkUnfinished(status)
        break
      }
      if (reader.first >> 4 === PACKET.PUBLISH && this.#open) {
        if ((this.#holds > 0 || this.use.slowed) && this.#mustWait(reader)) break
        this.#intake!.onPublish(reader)
      } else {
        this.#onOther(reader)
        others++
      }
      if (++count < look) continue
      if (turn.exhausted() && reader.pending()) {
        this.block()
        turn.later(this)
      }
      look = count + this.#glance(count - others - noted)
      noted = count - others
    }
    this.#glance(count - others - noted)
    this.#parsing = false
    this.#intake?.endRun()
    if (this.#blocks > 0) reader.retain()
    this.front.flush.relieve()
  }

  /** Notes how many publishes were handled; returns the packets until the next look at the clock. */
  #glance(publishes: number): number {
    if (this.#pace === null) return PACKETS_PER_LOOK
    const left = this.#pace.published(publishes)
    if (left >= 1) return Math.min(PACKETS_PER_LOOK, left)
    if (!this.#tooFast) this.#holds++
    this.#tooFast = true
    return 1
  }

  /** True where the PUBLISH at hand is not for now, nor all that is behind it. */
  #mustWait(reader: FrameReader): boolean {
    if (this.#tooFast && (this.#pace === null || this.#pace.published(0) >= 1)) {
      this.#tooFast = false
      this.#holds--
    }
    if (this.#subscribing > 0) {
      this.#publishWaits = true
      this.block()
    } else if (this.#tooFast) {
      if (this.#pace!.exceeded()) return true
    } else if (this.use.slowed) {
      this.block()
      this.use.hold(this)
    } else return false
    reader.unread()
    return true
  }

  /** What is not limited costs nothing: neither a look at each packet nor one at each read or write. */
  #setRates(): void {
    const { transport, output, front } = this
    const settings = this.session.settings!
    const { publishesPerSecondMax, readBytesPerSecondMax, writtenBytesPerSecondMax } = settings
    this.#pace = publishesPerSecondMax + readBytesPerSecondMax === 0 ? null : new Pace(this, settings)
    this.#meterInput(readBytesPerSecondMax > 0)
    if (writtenBytesPerSecondMax === 0 && this.#pacedSink === null) return
    this.#pacedSink?.release()
    this.#pacedSink =
      writtenBytesPerSecondMax === 0
        ? null
        : new PacedSink(transport, writtenBytesPerSecondMax, front.clock, () => this.drained())
    output.sink = this.#pacedSink ?? transport
  }

  #meterInput(metered: boolean): void {
    if (metered === this.#metered) return
    this.#metered = metered
    const takeMetered = (chunk: Buffer) => {
      this.#onData(chunk)
      this.#pace?.read(chunk.length)
    }
    this.transport.onData = metered ? takeMetered : this.#onData.bind(this)
  }

  #onOther(reader: FrameReader): void {
    this.#intake?.endRun()
    const type = reader.first >> 4
    if (this.#open) {
      if (type >= PACKET.PUBACK && type <= PACKET.PUBCOMP) return this.#onAck(reader)
      // A length in more bytes than needed is for the decoder to refuse [MQTT-1.5.5-1].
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
    if (failure !== 0) return this.fail(failure, 'An acknowledgement is malformed')
    const { type, packetId } = ackView
    const failed = ackView.reasonCode >= 0x80
    const outbound = this.outbound!
    const expected = type === PACKET.PUBREL ? 0 : outbound.expectedInstead(type, packetId)
    if (expected !== 0) {
      const reason = `${packetName(type)} for packet id ${packetId}, which awaits ${packetName(expected)}`
      return this.fail(REASON.PROTOCOL_ERROR, reason)
    }
    if (this.front.events.messages || failed) this.#tellAck()
    if (type === PACKET.PUBACK) outbound.onPuback(packetId)
    else if (type === PACKET.PUBCOMP) outbound.onPubcomp(packetId)
    else if (type === PACKET.PUBREC) {
      // [MQTT-4.3.3-4]: an unknown PUBREC is answered, so that the exchange ends at the client too.
      const unknown = !outbound.onPubrec(packetId, failed) && !failed
      if (unknown) this.writeAck(PACKET.PUBREL, packetId, REASON.PACKET_IDENTIFIER_NOT_FOUND)
    } else if (this.control.persistent) {
      this.#intake!.released(packetId)
      this.control.releaseQos2(packetId)
    } else {
      const known = this.#intake!.released(packetId)
      this.writeAck(PACKET.PUBCOMP, packetId, known ? 0 : REASON.PACKET_IDENTIFIER_NOT_FOUND)
    }
  }

  #tellAck(): void {
    const { type, packetId, reasonCode } = ackView
    if (type === PACKET.PUBREL) return
    const received = type === PACKET.PUBREC ? 'deliver.received' : 'deliver.acknowledged'
    const word = reasonCode >= 0x80 ? 'deliver.refused' : received
    this.front.events.report(word, this.tenant, this.clientId, reasonCode, { packetId })
  }

  /** The answer to a publish, in its turn. */
  writeAnswer(type: number, packetId: number, reasonCode: number): void {
    if (this.session.state === 'closed') return this.control.answered()
    if (this.version < 5 && reasonCode >= 0x80 && reasonCode !== REASON.NOT_AUTHORIZED) {
      // 3.x cannot say no: without its answer the client sends again after it has connected again.
      const cause = reasonCode === REASON.IMPLEMENTATION_SPECIFIC_ERROR ? REASON.SERVER_UNAVAILABLE : reasonCode
      return this.control.end({ type: 'end', reasonCode: cause, reason: 'A publish was not accepted' })
    }
    this.writeAck(type, packetId, reasonCode)
    this.control.answered()
  }

  writeAck(type: number, packetId: number, reasonCode: number): void {
    const at = this.output.reserve(ACK_BYTES_MAX)
    const end = writeAck(this.output.buffer!, at, type, packetId, reasonCode, this.version)
    this.output.shrink(at + ACK_BYTES_MAX - end)
  }

  /** Judges a frame that is incomplete or that the reader rejected. An invalid first byte takes precedence over its length. */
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

  /** The client broke a rule. */
  fail(reasonCode: number, reason: string): void {
    this.#intake?.endRun()
    this.front.counters.malformed++
    this.control.end({ type: 'end', reasonCode, reason })
  }
}
