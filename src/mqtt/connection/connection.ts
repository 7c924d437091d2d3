/**
 * Manages the byte stream of one client: framing, flow control and the write buffer. It knows nothing of sessions or
 * routing. Each packet goes to one of three handlers: for incoming publishes, for acknowledgements of deliveries, and
 * for everything else.
 *
 * Hot path: the frame loop runs for every packet (bench: `pairs`).
 */

import { containBug } from '../../base/net/fault-boundary.ts'
import type { Step } from '../../base/scheduling/scheduler.ts'
import { crossed, exceeds, thresholds } from '../../domain/thresholds.ts'
import type { DecodeError, Packet } from '../codec/index.ts'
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
  packetName,
  parseAck,
  REASON,
  writeAck,
  writePingresp,
} from '../codec/index.ts'
import type { Dependencies } from '../dependencies.ts'
import type { ClientQueue, QueueLink } from '../inbound/client-queue.ts'
import type { Transport } from '../listener/index.ts'
import { MemoryAccount } from '../memory/account.ts'
import { decodedBytes, REQUEST_BYTES } from '../memory/input-memory.ts'
import { Backpressure, type BackpressureControl, type BackpressureReason, type HoldScope } from './backpressure.ts'
import type { Client } from './client-info.ts'
import { ClosedInput, type InputParser } from './closed-input.ts'
import { endInSlices } from './end-in-slices.ts'
import { type ForeignProtocol, foreignProtocolOf } from './foreign-protocol.ts'
import { LargePackets, type Stoppable } from './large-packets.ts'
import { ClientRateLimiter } from './rate-limiter.ts'
import { ReadAhead } from './read-ahead.ts'
import type { ReadControl, RequestLimit } from './read-control.ts'
import { ThrottledWriter } from './throttled-writer.ts'
import { WriteBuffer } from './write-buffer.ts'

/**
 * A client counts as a slow consumer when its unsent output reaches this fraction of its limit, because the next
 * message for it may be dropped.
 */
const SLOW_SHARE = 0.9

/** Error codes with which a transport closes itself because of what the client sent. */
const TRANSPORT_VIOLATION = /^(WS_ERR_|ERR_SSL_)/

/** What a paused connection reads ahead: the first while the process has memory to spare, and otherwise the second. */
export const READ_AHEAD_BYTES_MAX = 512 * 1024
const READ_AHEAD_BYTES_MIN = 16 * 1024

const ackView = new AckView()

export type ConnectionDependencies = Dependencies<
  | 'clock'
  | 'counters'
  | 'defer'
  | 'events'
  | 'flushQueue'
  | 'inbox'
  | 'limits'
  | 'log'
  | 'memory'
  | 'router'
  | 'scheduler'
>

/**
 * Handles a connection's lifecycle events and its other packets: all except PUBLISH and the acknowledgements of a
 * PUBLISH.
 */
export interface SessionHandler extends Client {
  /** True if admission control has already scheduled this new connection. */
  readonly isAdmitted: boolean
  /** Null if the client has no will. */
  readonly willDelaySeconds: number | null
  /** Charges a decoded CONNECT, before {@link onPacket}. */
  chargeConnect(bytes: number): void
  onPacket(packet: Packet): void
  onDecodeError(error: DecodeError): void
  onForeignProtocol(protocol: ForeignProtocol): void
  /** Restarts the keep-alive interval: bytes have arrived from the client, or reads have resumed after a pause. */
  onActivity(nowMs: number): void
  /** Called when the socket has closed. `violation` says what was wrong if the client's data caused that. */
  onTransportClosed(violation?: string): void
}

/** Handles the PUBLISH and PUBREL packets that a client sends. */
export interface PublishHandler {
  readonly queue: ClientQueue | null
  /** The memory of its topic aliases, packet ids and refusals, beyond what any connection may have. */
  readonly stateBytes: number
  ensureQueue(): ClientQueue
  onPublish(reader: FrameReader): void
  onPubrel(packetId: number): boolean
  /** Delivers the QoS 0 publishes that were batched so far. Called after each read and before any other packet. */
  endRun(): void
}

/** Handles the events that let the broker send more messages to a client: acknowledgements, and a drained socket. */
export interface DeliveryHandler {
  /** Handles a PUBACK, PUBREC or PUBCOMP from the client. `ack` is valid only during the call. */
  onAck(ack: AckView): void
  /** Called when the socket has sent buffered bytes, so that more output may fit. */
  onDrained(): void
  /** The number of deliveries that await an acknowledgement. */
  readonly inFlight: number
}

/**
 *     connecting <-> watching -> open -> routing -> finished
 *
 * `watching` is `connecting`, but the socket is read during pauses. `routing` lasts from the close of the session until
 * the publishes that were read have left the queue. A connection that closes without a session is `finished` immediately.
 */
type State = 'connecting' | 'watching' | 'open' | 'routing' | 'finished'

/** What ends an open session, once the requests before it have been handled. */
interface Ending {
  /** A `withdrawal` is a DISCONNECT that discards the will. A `violation` also waits for the queued publishes. */
  cause: 'withdrawal' | 'departure' | 'violation'
  end(): void
}

export class Connection
  implements ReadControl, BackpressureControl, RequestLimit, QueueLink, InputParser, Step, Stoppable
{
  readonly output: WriteBuffer
  /** The account of the client's input, until it has taken effect. */
  readonly memory: MemoryAccount
  /** Allocated by a hold, and dropped by the periodic check after the last release. */
  backpressure: Backpressure | null = null
  /** Set when an open session closes. */
  closedInput: ClosedInput | null = null
  readonly #transport: Transport
  readonly #reader: FrameReader
  readonly #client: SessionHandler
  readonly #deps: ConnectionDependencies
  #inbound: PublishHandler | null = null
  #deliveries: DeliveryHandler | null = null
  #readBytes = 0
  #state: State = 'connecting'
  /** `closing` means that the client's close was read ahead. It is reported once the input before it has been handled. */
  #socket: 'open' | 'closing' | 'closed' = 'open'
  /** Number of outstanding requests to pause reading from the client, or Infinity once all further input is irrelevant. */
  #pauses = 0
  /** Those among them that keep packets in order, which end with the session. */
  #orderPauses = 0
  /** Number of consecutive periodic checks that found reads paused, up to `thresholds.readAheadAfterChecks`. */
  #pausedChecks = 0
  #parsing = false
  /** The input that was read during a long pause, or was unhandled at the close. It precedes that of `#reader`. */
  #ahead: ReadAhead | null = null
  #ending: Ending | null = null
  #pendingRequests = 0
  #requestBytes = 0
  #large: LargePackets | null = null
  /** What {@link #chargeInput} has charged for unhandled input, and for the state of the publish handler. */
  #inputBytes = 0
  #stateBytes = 0
  /** Enforces the tenant's per-client limits on publishes and bytes read. Null if neither limit is set. */
  #rateLimiter: ClientRateLimiter | null = null
  #throttledWriter: ThrottledWriter | null = null
  /** The output that TLS has yet to get, from {@link flushAll} until {@link end}. */
  #unwritten: Buffer[] | null = null
  /** True from a `client.slow` event until the output has drained. */
  #slow = false

  constructor(transport: Transport, client: SessionHandler, deps: ConnectionDependencies) {
    this.#transport = transport
    this.#client = client
    this.#deps = deps
    this.memory = new MemoryAccount(deps.memory, 'input')
    const outputMemory = new MemoryAccount(deps.memory, 'output')
    this.output = new WriteBuffer(transport, deps.flushQueue, client.traffic, outputMemory)
    this.output.isEncrypted = client.socket.type === 'tls' || client.socket.type === 'wss'
    this.#reader = new FrameReader(deps.limits.packetBytesMax)
    // Use `bind`, not arrow functions. V8 allocates an arrow function that is assigned to a property in the old
    // generation, where it would keep a closed connection in memory for minutes.
    transport.onData = this.#onData.bind(this)
    transport.onDrain = this.#drained.bind(this)
    transport.onClose = this.#onClose.bind(this)
  }

  get tenant(): string {
    return this.#client.tenant
  }

  get #open(): boolean {
    return this.#state === 'open'
  }

  get takesPublishes(): boolean {
    return this.#state === 'open' || this.#state === 'routing'
  }

  get isInputOver(): boolean {
    return this.#pauses === Number.POSITIVE_INFINITY
  }

  get waitsForRate(): boolean {
    return this.backpressure?.hasRate === true
  }

  /** Bytes read from the client since the connection was accepted. */
  get readBytes(): number {
    return this.#readBytes
  }

  /** Charges the input that is not handled yet. Called after each read, and periodically. */
  #chargeInput(): void {
    const nextInputBytes = this.#pauses > 0 && this.#open ? (this.#transport.nextInputBytes ?? 0) : 0
    const readerBytes = Math.max(this.#reader.bufferedBytes, this.#large?.reservedBytes ?? 0, nextInputBytes)
    const inputBytes = readerBytes + (this.#ahead?.bytes ?? 0)
    const stateBytes = this.#inbound?.stateBytes ?? 0
    if (inputBytes !== this.#inputBytes || stateBytes !== this.#stateBytes)
      this.memory.charge(stateBytes - this.#stateBytes, inputBytes - this.#inputBytes)
    this.#inputBytes = inputBytes
    this.#stateBytes = stateBytes
  }

  stopForMemory(): () => void {
    if (!this.takesPublishes) {
      this.pause()
      return this.resume.bind(this)
    }
    this.hold('memory')
    return () => this.release('memory')
  }

  /** Called when the client's session has opened. From now on, publishes and acknowledgements go to these handlers. */
  opened(inbound: PublishHandler, deliveries: DeliveryHandler): void {
    this.#reader.setPacketBytesMax(this.#client.session.agreement!.packetBytesMax)
    this.#transport.boundary?.lift()
    this.#inbound = inbound
    this.#deliveries = deliveries
    this.#stopWatching()
    this.#state = 'open'
    this.applyRateLimits()
  }

  /** Closes the connection after an exception. If it has had a session, shared state may be half changed, so this throws. */
  contain(error: unknown): void {
    if (this.#inbound !== null) throw error
    const { listener, remoteAddress: address } = this.#client.socket
    containBug(this.#deps.log, { listener, address }, error)
    this.dropInput()
    this.#transport.destroy()
  }

  #drained(): void {
    this.output.drained()
    this.#deliveries?.onDrained()
  }

  /**
   * Checks how much output is still unsent. This must be polled, because a transport may drain without an event. Emits
   * `client.slow` when the unsent output nears its limit, and not again until it has fully drained.
   */
  checkOutput(): void {
    if (this.backpressure?.isHeld === false) this.backpressure = null
    this.#chargeInput()
    if (this.output.unsentBytes > 0) this.#drained()
    const { unsentBytes } = this.output
    if (unsentBytes === 0) this.#slow = false
    else if (!this.#slow && unsentBytes >= this.#deps.limits.outputBytesMax * SLOW_SHARE) {
      this.#slow = true
      this.#deps.events.report('client.slow', this.#client.tenant, this.#client.clientId, 0, { unsentBytes })
    }
  }

  /**
   * Answers the pings of a client whose reads have been paused for long, so that it does not take a slow broker for a
   * dead one. Reading ahead for them also finds the end of its input. Called periodically.
   */
  checkInput(): void {
    if (this.#pauses === 0) this.#pausedChecks = 0
    else if (this.#pausedChecks < thresholds.readAheadAfterChecks) this.#pausedChecks++
    if (this.#readsAhead) {
      crossed('readAheadAfterChecks')
      this.#deps.inbox.lease.check(this.#deps.clock.monotonic())
      if (this.#open) this.#readAhead()
    }
    this.#endForWill()
  }

  get #readsAhead(): boolean {
    const isBehind = this.#pausedChecks >= thresholds.readAheadAfterChecks
    return isBehind && this.#open && this.#socket === 'open' && !this.isInputOver
  }

  /**
   * Reading ahead ends at a DISCONNECT. The client's close would follow it and close the socket, which must stay open
   * until the will's removal is stored.
   */
  #readAhead(): void {
    const { output } = this
    const { inbox } = this.#deps
    const ahead = this.#ensureAhead()
    ahead.take(this.#reader)
    this.#chargeInput()
    const mayWrite = output.writtenBytes > 0 && output.unsentBytes === 0
    if (ahead.pings > 0 && mayWrite && (!output.suspended || inbox.lease.answersPings))
      output.writeAhead(this.#pingResponses(ahead))
    const bytes = ahead.bytes + 2 * ahead.pings + this.#reader.bufferedBytes
    ahead.wantsMore = !ahead.hasEnded && bytes < Math.min(this.#readAheadBytesMax, this.memory.shareBytes)
    if (ahead.wantsMore) return this.#transport.resume()
    this.#transport.pause()
    if (!ahead.hasEnded && this.#holdsWillForRate) this.#transport.probe?.()
  }

  get #holdsWillForRate(): boolean {
    return this.waitsForRate && this.#client.willDelaySeconds !== null
  }

  get #readAheadBytesMax(): number {
    const { counters, limits } = this.#deps
    const hasMemory = counters.readAheadBytes < limits.readAheadBytesMax && this.#client.quota.mayReadAhead
    return hasMemory ? READ_AHEAD_BYTES_MAX : READ_AHEAD_BYTES_MIN
  }

  #ensureAhead(): ReadAhead {
    this.#ahead ??= new ReadAhead(this.#client.version, [this.#deps.counters, this.#client.quota])
    return this.#ahead
  }

  #pingResponses(ahead: ReadAhead): Buffer {
    const responses = Buffer.allocUnsafe(2 * ahead.pings)
    ahead.pings = 0
    ahead.isAnswered = true
    for (let at = 0; at < responses.length; at = writePingresp(responses, at))
      this.#deps.events.report('client.pinged', this.#client.tenant, this.#client.clientId, 0, {})
    return responses
  }

  /** Writes all buffered output to the socket, ignoring the rate limit. This is the first step of closing. */
  flushAll(): void {
    this.#throttledWriter?.release()
    this.output.sink = this.#transport
    this.#unwritten = this.output.handOver()
  }

  /**
   * Stops reading from the socket. A close by the client then goes unnoticed, so the socket stays open until {@link
   * end} is called.
   */
  linger(): void {
    this.#transport.pause()
  }

  /** Closes the socket once its pending writes are done. */
  end(): void {
    if (this.#unwritten === null) this.#transport.end()
    else endInSlices(this.#transport, this.#unwritten, this.#deps.clock)
    this.#unwritten = null
  }

  /**
   * Collects the input that the closing connection has not handled: what is buffered, and what the socket still has. Call
   * it between {@link end} and {@link closed}.
   * @param keepsPublishes true if the publishes in it are still routed
   * @param hasWill true to search it for a DISCONNECT, which must still discard the will [MQTT-3.14.4-3]
   */
  readRest(keepsPublishes: boolean, hasWill: boolean): void {
    const isUnhandled = this.#pauses > 0 || this.#parsing
    const isWanted = keepsPublishes ? isUnhandled || hasWill : hasWill && !this.#parsing
    const ahead = this.#open && !this.isInputOver && isWanted ? this.#ensureAhead() : null
    if (ahead === null || !keepsPublishes) this.dropInput()
    if (!this.#open) return
    this.closedInput = new ClosedInput(this, this.#client, this.#inbound!, this.#deps, ahead)
    if (ahead === null) return
    ahead.take(this.#reader)
    ahead.bytesMax = Math.min(ahead.bytesMax, this.#readAheadBytesMax)
    this.closedInput.read(this.#socket === 'open' ? this.#transport : null, this.paused)
  }

  takeRest(ahead: ReadAhead, chunk: Buffer): void {
    this.#readBytes += chunk.length
    this.#client.traffic.read(chunk.length)
    ahead.uncharged += chunk.length
    this.#reader.push(chunk)
    ahead.take(this.#reader)
    this.#chargeInput()
  }

  /**
   * Marks the connection as closed. No output is written after this, and of the input only publishes are handled.
   * Resolves when those have left the queue. Returns null if there are none.
   */
  closed(): Promise<void> | null {
    this.#state = this.#open ? 'routing' : 'finished'
    this.#ending = null
    this.backpressure?.close()
    this.#pauses -= this.#orderPauses
    this.#orderPauses = 0
    this.output.close()
    if (this.#ahead === null) this.dropInput()
    // The requests of a closed session may never end. The rest of its input is bounded, and still meets the tenant's limit.
    if (this.backpressure?.has('client-writes')) this.release('client-writes')
    this.parseRest()
    return this.takesPublishes ? this.closedInput!.whenRouted() : null
  }

  /** True while the closed connection has publishes left, in its input or in its queue. */
  get isFinishing(): boolean {
    return this.#state === 'routing' && this.closedInput!.hasPublishes
  }

  /** Ignores all input that has not been handled yet. */
  dropInput(): void {
    this.#ahead?.discard()
    this.#ahead = null
    this.#large = null
    this.#pauses = Number.POSITIVE_INFINITY
    this.#finishIfDone()
  }

  parseRest(): void {
    if (this.#pauses === 0 && !this.#parsing) this.#parse()
    else this.#finishIfDone()
  }

  #finishIfDone(): void {
    if (this.#state !== 'routing' || this.#ahead !== null || this.#inbound!.queue?.isEmpty === false) return
    this.#state = 'finished'
    this.#client.quota.release(this)
    this.backpressure = null
    this.closedInput!.routed()
  }

  /** Ends the session now, or when the requests before that have been handled. */
  #endInOrder(ending: Ending): void {
    this.#ending = ending
    this.queueAdvanced()
  }

  /** Ends the session because the socket has closed, unless a packet has done that. */
  #endAtClose(): void {
    this.#socket = 'closed'
    this.#endInOrder(this.#ending ?? { cause: 'departure', end: () => this.#client.onTransportClosed() })
  }

  queueAdvanced(): void {
    if (!this.#open) return this.#finishIfDone()
    if (this.#ending === null) return
    const queue = this.#inbound!.queue
    if (this.#ending.cause === 'violation' && this.#socket === 'open' && queue?.entries.isEmpty === false) return
    if (queue === null || !(queue.needsSession || (this.keepsOrder && queue.barrier.isPending()))) this.endNow()
  }

  /** Applies the DISCONNECT or the close that waits, without the requests before it. */
  endNow(): void {
    const ending = this.#ending
    this.#ending = null
    ending?.end()
  }

  /** A rate delays no will, so the end of the input is applied immediately if it is behind publishes that wait for one. */
  #endForWill(): void {
    if (!this.#open || !this.#holdsWillForRate) return
    const ahead = this.#ahead
    if (this.#ending?.cause === 'withdrawal' || ahead?.isDisconnected) return
    if (this.#ending !== null) this.endNow()
    else if (ahead?.disconnect) this.#client.onPacket(ahead.disconnect)
    else if (this.#socket === 'closing') this.#client.onTransportClosed()
  }

  hold(reason: BackpressureReason, queue?: string, scope: HoldScope = 'reads'): void {
    if (!this.takesPublishes) return
    this.backpressure ??= new Backpressure(
      { pause: this.stopInput.bind(this), resume: this.continueInput.bind(this) },
      this.#deps.counters.backpressure,
    )
    if (!this.#open) this.backpressure.close()
    this.backpressure.hold(reason, queue, scope)
    this.closedInput?.held()
  }

  release(reason: BackpressureReason, scope: HoldScope = 'reads'): void {
    this.backpressure?.release(reason, scope)
  }

  pause(): void {
    if (this.#client.session.state === 'closed') return
    this.#orderPauses++
    this.stopInput()
  }

  get keepsOrder(): boolean {
    return this.#orderPauses > 0
  }

  stopInput(): void {
    if (this.#pauses++ > 0 || this.#client.session.state === 'closed') return
    if (this.#state !== 'watching' && !(this.#ahead?.wantsMore !== false && this.#readsAhead)) this.#transport.pause()
    this.output.endIdle()
  }

  /**
   * Keeps reading the socket during pauses, so that no work is started for a client that has given up. This ends with
   * the CONNACK, or when the client sends more than its CONNECT, because those packets must be handled in any case.
   */
  watchForClose(): void {
    if (this.#state !== 'connecting' || this.#reader.pending()) return
    this.#state = 'watching'
    this.#transport.resume()
  }

  #stopWatching(): void {
    if (this.#state !== 'watching') return
    this.#state = 'connecting'
    if (this.paused) this.#transport.pause()
  }

  /** Whether a request of the client waits for storage, or its input waits for the broker. */
  get hasPendingRequests(): boolean {
    return this.#pendingRequests > 0 || this.paused
  }

  resume(): void {
    if (this.#client.session.state === 'closed') return
    if (--this.#orderPauses === 0) this.#inbound?.queue?.wake()
    this.continueInput()
  }

  continueInput(): void {
    if (--this.#pauses > 0) return
    if (this.#client.session.state !== 'closed') {
      this.noteActivity()
      if (this.#socket === 'open') this.#transport.resume()
    } else if (this.#open) return
    try {
      if (!this.#parsing) this.#parse()
    } catch (error) {
      this.contain(error)
    }
  }

  noteActivity(): void {
    this.#client.onActivity(this.#deps.clock.monotonic())
  }

  /**
   * Pauses reads until a later event loop turn if this turn's parsing time is used up. Called for expensive packets,
   * which can cost as much as thousands of normal ones.
   */
  yieldIfExhausted(): void {
    if (this.#pauses === 0 && this.#deps.scheduler.exhausted()) this.#yield()
  }

  #yield(): void {
    const { counters, scheduler } = this.#deps
    counters.turnDeferrals++
    if (this.#client.session.state === 'closed') {
      this.stopInput()
      return scheduler.add('live', { tenant: this.tenant, resume: this.continueInput.bind(this) })
    }
    this.pause()
    scheduler.add(this.#open ? 'live' : 'arrival', this)
  }

  /** Identifies the request that began last to {@link subscribeEnded}. */
  get subscribeTicket(): number {
    return this.#inbound!.queue?.barrier.begunTicket ?? 0
  }

  subscribeEnded(ticket: number, filters: number, bytes: number): void {
    const { queue } = this.#inbound!
    queue?.barrier.changeEnded(ticket)
    queue?.wake()
    this.requestEnded(filters, bytes)
  }

  requestBegan(size: number, bytes = size * REQUEST_BYTES): void {
    this.#pendingRequests += size
    this.#requestBytes += bytes
    this.memory.charge(bytes)
    const isAtLimit = this.#pendingRequests >= thresholds.clientRequestsMax
    if (!isAtLimit && this.#requestBytes <= this.memory.shareBytes) return
    if (!this.#open || this.backpressure?.has('client-writes')) return
    if (isAtLimit) crossed('clientRequestsMax')
    this.hold('client-writes')
  }

  requestEnded(size: number, bytes = size * REQUEST_BYTES): void {
    this.#pendingRequests -= size
    this.#requestBytes -= bytes
    this.memory.charge(-bytes)
    if (!this.backpressure?.has('client-writes') || this.#requestBytes > this.memory.shareBytes / 2) return
    if (this.#pendingRequests <= thresholds.clientRequestsMax / 2) this.release('client-writes')
  }

  /** True while the broker has paused reading from the client. */
  get paused(): boolean {
    return this.#pauses > 0
  }

  /** True while the client's packets are unread or wait in its queue. The keep-alive timeout does not apply then. */
  get isBehind(): boolean {
    return this.#pauses > 0 || this.#inbound?.queue?.entries.isEmpty === false
  }

  #onData(chunk: Buffer): void {
    // Bytes that are read ahead count against the client's rate once they are handled.
    const isCharged = this.#rateLimiter !== null && this.#ahead === null
    if (this.#rateLimiter !== null && this.#ahead !== null) this.#ahead.uncharged += chunk.length
    try {
      this.#receive(chunk)
      if (isCharged) this.#rateLimiter?.read(chunk.length)
    } catch (error) {
      this.contain(error)
    }
  }

  #receive(chunk: Buffer): void {
    this.#transport.readsLittle = this.memory.budget.isShort
    this.#readBytes += chunk.length
    this.#client.traffic.read(chunk.length)
    const nowMs = this.#deps.clock.monotonic()
    this.#client.onActivity(nowMs)
    const { lease } = this.#deps.inbox
    // This node's right to serve persistent sessions (its lease) is time-limited, and may have expired while the
    // process was stalled. If so, close those sessions' connections before handling any input.
    if (nowMs >= lease.untilMs) lease.check(nowMs)
    if (this.#readBytes === chunk.length && !this.#mayBeConnect(chunk)) return
    this.#reader.push(chunk)
    this.#stopWatching()
    if (this.#pauses > 0) {
      if (this.#readsAhead) return this.#readAhead()
      if (this.#open) this.#transport.pause()
      return this.#retainInput()
    }
    const { scheduler } = this.#deps
    scheduler.begin()
    scheduler.inputAtMs = nowMs
    // Postpone parsing if the event loop is too busy. CONNECTs are scheduled separately from other packets, because
    // they come in bursts and each costs as much as dozens of messages.
    const isAcknowledging = this.#isAcknowledging(chunk)
    const isCongested = scheduler.congested && !isAcknowledging
    if (this.#open ? isCongested : !this.#client.isAdmitted && scheduler.mustDeferArrival(nowMs)) {
      this.#yield()
      return this.#retainInput()
    }
    this.#parse(!isAcknowledging)
    this.#deps.flushQueue.readEnded()
  }

  #retainInput(): void {
    this.#reader.retain()
    this.#chargeInput()
  }

  /**
   * Whether the input is only plain acknowledgements, and no more than the deliveries in flight can have. Those do not wait
   * behind the publishers, because their consumer gets nothing until they are read. Neither does a lone PINGREQ, whose client
   * would take the wait for a dead broker.
   */
  #isAcknowledging(chunk: Buffer): boolean {
    for (let at = 0; at < chunk.length; at += 2 + chunk[at + 1]!) {
      const type = chunk[at]! >> 4
      if (type === PACKET.PINGREQ && chunk.length === 2) break
      if (type !== PACKET.PUBACK && type !== PACKET.PUBREC && type !== PACKET.PUBCOMP) return false
    }
    const countMax = Math.max(thresholds.packetsPerCheck, this.#deliveries?.inFlight ?? 0)
    return chunk.length <= 4 * countMax && chunk.length === this.#reader.bufferedBytes
  }

  #onClose(error: NodeJS.ErrnoException | null): void {
    this.#socket = 'closed'
    this.output.isLost = true
    const code = String(error?.code)
    if (TRANSPORT_VIOLATION.test(code))
      return this.#client.onTransportClosed(`The client sent invalid WebSocket or TLS data: ${code}`)
    if (!this.#open) this.#client.onTransportClosed()
    else if (this.#ahead !== null && error === null) this.#socket = 'closing'
    else this.#endAtClose()
    this.#endForWill()
  }

  /**
   * Checks that the first byte from a client can start a CONNECT packet. A peer that speaks another protocol, such as
   * HTTP, is rejected without waiting for a complete packet.
   */
  #mayBeConnect(chunk: Buffer): boolean {
    if (chunk.length === 0 || chunk[0] === PACKET.CONNECT << 4) return true
    const protocol = foreignProtocolOf(chunk)
    if (protocol !== null) this.#client.onForeignProtocol(protocol)
    else if (chunk[0]! >> 4 === PACKET.CONNECT) return true
    else this.#client.fail(REASON.PROTOCOL_ERROR, 'The first packet must be CONNECT') // [MQTT-3.1.0-1]
    return false
  }

  #parse(mayYield = true): void {
    const { scheduler } = this.#deps
    scheduler.begin()
    this.#parsing = true
    let count = 0
    let nonPublishes = 0
    let charged = 0
    let nextCheck = this.#chargeRate(0)
    for (;;) {
      if (this.#pauses > 0) break
      const reader = this.#ahead === null ? this.#nextFrame() : this.#nextFrameAhead(this.#ahead)
      if (reader === null) break
      this.#large?.arrived()
      if (reader.first >> 4 === PACKET.PUBLISH && this.takesPublishes) {
        if ((this.#rateLimiter?.isSpent || this.#client.quota.slowed) && this.#mustWait(reader)) break
        this.#inbound!.onPublish(reader)
      } else {
        this.#onOther(reader)
        nonPublishes++
      }
      if (++count < nextCheck) continue
      if (count >= thresholds.packetsPerCheck) crossed('packetsPerCheck')
      if (mayYield && scheduler.exhausted() && (reader.pending() || this.#ahead !== null)) this.#yield()
      nextCheck = count + this.#chargeRate(count - nonPublishes - charged)
      charged = count - nonPublishes
    }
    this.#chargeRate(count - nonPublishes - charged)
    this.#parsing = false
    this.#inbound?.endRun()
    if (this.#pauses > 0) this.#reader.retain()
    else if (LargePackets.isArriving(this.#reader))
      (this.#large ??= new LargePackets(this.memory, this)).admit(this.#reader)
    this.#chargeInput()
    this.#deps.flushQueue.flushIfFull()
    if (this.#socket === 'closing' && !this.paused && this.#open) this.#endAtClose()
  }

  /** Returns the reader whose current frame is to be handled next, or null if there is none. */
  #nextFrame(): FrameReader | null {
    const status = this.#reader.next()
    if (status === FRAME_READY) return this.#reader
    this.#checkUnfinished(status)
    return null
  }

  /** Replaces {@link #nextFrame} while input has been read ahead. */
  #nextFrameAhead(ahead: ReadAhead): FrameReader | null {
    const reader = ahead.next()
    if (ahead.uncharged > 0) this.#rateLimiter?.read(ahead.takeCharge())
    if (reader !== null || this.closedInput?.isReading) return reader
    if (!this.#open) {
      this.dropInput()
      return null
    }
    this.#ahead = null
    const responses = this.#pingResponses(ahead)
    if (responses.length > 0) this.output.append(responses, 0, responses.length)
    return this.#nextFrame()
  }

  /**
   * Counts `publishes` against the client's publish rate limit. Returns how many more packets may be parsed before the
   * limit must be checked again.
   */
  #chargeRate(publishes: number): number {
    if (this.#rateLimiter === null) return thresholds.packetsPerCheck
    return Math.max(1, Math.min(thresholds.packetsPerCheck, this.#rateLimiter.published(publishes)))
  }

  /** Returns true if the client's next PUBLISH must wait, because the client or its tenant is over a rate limit. */
  #mustWait(reader: FrameReader): boolean {
    const limiter = this.#rateLimiter
    if (limiter?.isSpent && limiter.published(0) < 1) {
      if (limiter.exceeded()) return true
    } else if (this.#client.quota.slowed) {
      this.hold('tenant-rate')
      this.#client.quota.hold(this)
    } else return false
    reader.unread()
    return true
  }

  /**
   * Applies the tenant's per-client rate limits. Limiters are installed only for the limits that are set, so an unlimited client pays nothing per packet, read or
   * write.
   */
  applyRateLimits(): void {
    const transport = this.#transport
    const settings = this.#client.session.settings!
    const { publishesPerSecondMax, readBytesPerSecondMax, writtenBytesPerSecondMax } = settings
    this.#rateLimiter =
      publishesPerSecondMax + readBytesPerSecondMax === 0
        ? null
        : new ClientRateLimiter(this.#client, this, this.#deps, settings)
    if (!this.#open) return
    if (writtenBytesPerSecondMax === 0 && this.#throttledWriter === null) return
    this.#throttledWriter?.release()
    this.#throttledWriter =
      writtenBytesPerSecondMax === 0
        ? null
        : new ThrottledWriter(transport, writtenBytesPerSecondMax, this.#deps.clock, () => this.#drained())
    this.output.sink = this.#throttledWriter ?? transport
  }

  #onOther(reader: FrameReader): void {
    this.#inbound?.endRun()
    const type = reader.first >> 4
    if (this.#open) {
      if (type >= PACKET.PUBACK && type <= PACKET.PUBCOMP) return this.#onAck(reader)
      // A PINGREQ with an overlong length encoding goes to the decoder, which rejects it [MQTT-1.5.5-1].
      if (reader.body - reader.start === 2 && isPingreq(reader.first, reader.body, reader.end)) {
        this.#deps.events.report('client.pinged', this.#client.tenant, this.#client.clientId, 0, {})
        const at = this.output.reserve(2)
        writePingresp(this.output.buffer!, at)
        // An idle fleet's pings would otherwise each hold a slab until the turn ends.
        if (this.output.pendingBytes === 2 && !reader.pending()) this.output.flush()
        return
      }
    }
    if (this.#state !== 'routing') this.#onDecoded(reader)
  }

  /** This is a separate function, so that an acknowledgement allocates no closure context. */
  #onDecoded(reader: FrameReader): void {
    const { buffer, first, start, body, end } = reader
    const isLarge = exceeds('largePacketBytes', end - start)
    if (isLarge && (this.#large ??= new LargePackets(this.memory, this)).delaysDecoding(end - start))
      return reader.unread()
    const packet = decodePacket(buffer, first, body, end, this.#client.version, 'from-client')
    if (packet.type === 'error') return this.endAtViolation(() => this.#client.onDecodeError(packet))
    if (packet.type === 'connect') this.#client.chargeConnect(decodedBytes(packet, end - start))
    if (packet.type === 'disconnect') {
      const cause = packet.reasonCode === REASON.SUCCESS ? 'withdrawal' : 'departure'
      this.#endInput({ cause, end: () => this.#client.onPacket(packet) })
      return this.#deps.scheduler.checkOverrun()
    }
    if (!this.#open || (packet.type !== 'subscribe' && packet.type !== 'unsubscribe')) this.#client.onPacket(packet)
    else if (!this.#inbound!.ensureQueue().pushChange(packet, end - start, () => this.#client.onPacket(packet)))
      reader.unread()
  }

  /**
   * Drops the rest of the input, and calls `end` when the publishes before it have left the queue. A client that got
   * none of their acknowledgements would repeat them all, with the same violation.
   */
  endAtViolation(end: () => void): void {
    this.#endInput({ cause: 'violation', end })
  }

  /** Handles the packet or the error that ends the client's input. */
  #endInput(ending: Ending): void {
    this.dropInput()
    if (!this.#open) return ending.end()
    this.#endInOrder(ending)
    if (this.#ending !== null) this.#transport.pause()
  }

  #onAck(reader: FrameReader): void {
    const failure = parseAck(ackView, reader.buffer, reader.first, reader.body, reader.end, this.#client.version)
    if (failure !== 0) return this.#client.fail(failure, 'Malformed acknowledgement packet')
    if (ackView.type !== PACKET.PUBREL) this.#deliveries!.onAck(ackView)
    else if (!this.#inbound!.onPubrel(ackView.packetId)) reader.unread()
  }

  writeAck(type: number, packetId: number, reasonCode: number): void {
    const at = this.output.reserve(ACK_BYTES_MAX)
    const end = writeAck(this.output.buffer!, at, type, packetId, reasonCode, this.#client.version)
    this.output.shrink(at + ACK_BYTES_MAX - end)
  }

  /**
   * Checks the fixed header of an MQTT packet that is incomplete or that the parser rejected. An invalid first byte is
   * reported in preference to an invalid length.
   */
  #checkUnfinished(status: FrameStatus): void {
    const reader = this.#reader
    const first = status === FRAME_MORE ? reader.incompleteFirst : reader.first
    if (first < 0) return
    const invalid = checkFirstByte(first, this.#client.version, 'from-client')
    if (invalid !== null) return this.#client.fail(invalid.reasonCode, invalid.message)
    if (status === FRAME_MORE) return
    if (status !== FRAME_TOO_LARGE)
      return this.#client.fail(REASON.MALFORMED_PACKET, 'The remaining length is malformed')
    const packet = `${packetName(first >> 4)} of ${reader.announcedBytes} bytes`
    this.#client.fail(
      REASON.PACKET_TOO_LARGE,
      `${packet} exceeds the limit of ${reader.packetBytesMax} bytes (packetBytesMax)`,
    )
  }
}
