import { IdSet } from '../../base/collections/id-set.ts'
import { BrokerError } from '../../base/errors.ts'
import { MessageRefused, QueueFull } from '../../domain/refusals.ts'
import { reaches } from '../../domain/thresholds.ts'
import { LINGER_MS } from '../../kv/client/client.ts'
import { encodeWithin, type FrameReader, PACKET, REASON } from '../codec/index.ts'
import type { BackpressureControl } from '../connection/backpressure.ts'
import type { Client } from '../connection/client-info.ts'
import type { ReadControl, RequestLimit } from '../connection/read-control.ts'
import type { WriteBuffer } from '../connection/write-buffer.ts'
import type { Dependencies } from '../dependencies.ts'
import type { MemoryAccount } from '../memory/account.ts'
import { PUBLISH_BYTES, pendingContentBytes } from '../memory/input-memory.ts'
import type { ClientEvents } from '../metrics/client-events.ts'
import type { Published } from '../routing/publish-completion.ts'
import { Wait } from '../routing/waiting/wait.ts'
import { AckOrder } from '../session/ack-order.ts'
import { boundedReason, publishReason } from '../session/reason-strings.ts'
import { view } from './packet-loader.ts'
import type { Qos2Inbound } from './qos2-inbound.ts'
import { refusalStore } from './refusal-store.ts'
import { RefusedPublishes } from './refused-publishes.ts'

/** Writes a PUBACK, PUBREC, PUBREL or PUBCOMP to a client. */
export interface AckWriter {
  writeAck(type: number, packetId: number, reasonCode: number): void
}

/**
 * A node is backlogged when the unacknowledged publishes of all its clients exceed this multiple of the byte limit for
 * one client. It then lowers that limit for every client.
 */
const NODE_BACKLOG_FACTOR = 4

/**
 * An MQTT 3.x client that a full queue refuses is disconnected after `CLOSE_DELAY_MS`, or after up to `CLOSE_DELAYS_MAX`
 * times that while it has unacknowledged deliveries. It may be the queue's own consumer. It retransmits first on every
 * connection, so an immediate close would never let it drain the queue.
 */
const CLOSE_DELAY_MS = 500
const CLOSE_DELAYS_MAX = 10

/**
 * The longest pause of a burst that has reached `thresholds.burstPublishes`. A burst begins after `BURST_GAP_MS`
 * without an outcome.
 */
const BURST_WAIT_MS = 1_000
const BURST_GAP_MS = 1_000

export type AckDependencies = Dependencies<'clock' | 'counters' | 'events' | 'inbox' | 'limits' | 'router'> & {
  clientEvents: Pick<ClientEvents, 'published'>
}

/** The part of a connection that acknowledgements need: flow control, and its output. */
export interface AckLink extends ReadControl, BackpressureControl, RequestLimit, AckWriter {
  readonly output: Pick<WriteBuffer, 'append'>
  readonly memory: MemoryAccount
}

/** The memory of a QoS 2 packet id in a set. Up to the default Receive Maximum, they are part of a connection's fixed cost. */
const ID_BYTES = 30
const ORDINARY_ID_BYTES = 2 * 128 * ID_BYTES

/** A publish is sporadic if its client has paused for this many ms before it. Lingering adds a tenth of that at most. */
const SPORADIC_MS = 10 * LINGER_MS

/**
 * A client that publishes. `lastInputAtMs` is the monotonic time at which its socket was last read. The latency of a
 * publish is measured from that time until its acknowledgement.
 */
export type Publisher = Client & {
  readonly session: { readonly lastInputAtMs: number }
  readonly inFlight: number
  consumes(queueOwner: string): boolean
}

/** Acknowledges one client's QoS 1 and 2 publishes in order, and limits how many of them are in flight. */
export class PublishAcks {
  /** Tracks the client's failed publishes, to keep later ones in order. Allocated when the first publish fails. */
  refusals: RefusedPublishes | null = null
  /** Set when a persistent session sends its first QoS 2 publish. */
  qos2: Qos2Inbound | null = null
  /** The publishes that wait for space in a queue. Set when one does. */
  waiting: { readonly isEmpty: boolean; readsPaused(): void } | null = null
  readonly #client: Publisher
  readonly #link: AckLink
  readonly #deps: AckDependencies
  readonly #acks: AckOrder
  /** Packet ids of a clean session's QoS 2 publishes, from PUBLISH until PUBREL. */
  readonly #received = new IdSet()
  /** QoS 2 packet ids for which this connection has sent PUBREC and awaits PUBREL. */
  readonly #recorded = new IdSet()
  /** Number of this client's publishes that have neither succeeded nor failed yet. */
  #pendingPublishes = 0
  /** Called when the last pending publish of a closed connection has succeeded or failed. */
  #onSettled: (() => void) | null = null
  #pendingBytes = 0
  /** The memory of the pending publishes. */
  #chargedBytes = 0
  /** The monotonic time at which a publish last had its outcome. The first publish does not count as sporadic. */
  #settledMs = Number.POSITIVE_INFINITY
  /** Set once a full queue has refused an MQTT 3.x client. Its further QoS 1 and 2 publishes are ignored. */
  #queueFull: QueueFull | null = null
  /** The earliest failure that the client cannot be told of. It will retransmit that publish and all later ones. */
  #abandoned: { position: number; error: Error } | null = null
  /** True while that client waits to be disconnected. It gets no acknowledgement, because it would be out of order. */
  #isClosing = false
  /** The reason strings of refused publishes that are not acknowledged yet, by packet id. */
  #reasonStrings: Map<number, string> | null = null
  readonly #inFlightMax: number
  /** True from the first publish of a burst until an outcome or the end of its pause. */
  #isBurstNew = false
  #burstPosition = 0
  #endBurstWaits: (() => void)[] | null = null

  constructor(client: Publisher, link: AckLink, deps: AckDependencies) {
    this.#client = client
    this.#link = link
    this.#deps = deps
    this.#acks = new AckOrder((type, packetId, reason) => this.#writeAck(type, packetId, reason))
    const agreement = client.session.agreement!
    this.#inFlightMax = agreement.version === 5 ? agreement.receiveMaximum : this.#deps.limits.inFlight3Max
  }

  /** True while reads are paused at the in-flight limits. */
  get isAtLimit(): boolean {
    return this.#link.backpressure?.has('in-flight') === true
  }

  /** A client that ignores its Receive Maximum is read further while its publishes wait, to reach its pings. */
  get #countMax(): number {
    return this.waiting?.isEmpty === false
      ? Math.max(this.#inFlightMax, this.#deps.limits.inFlight3Max)
      : this.#inFlightMax
  }

  /** The memory of its packet ids and refusals. */
  get stateBytes(): number {
    const idBytes = (this.#received.size + this.#recorded.size) * ID_BYTES
    return Math.max(0, idBytes - ORDINARY_ID_BYTES) + (this.refusals?.bytes ?? 0)
  }

  get hasPendingPublishes(): boolean {
    return this.#pendingPublishes > 0
  }

  /**
   * Resolves when every publish that was read has its outcome, or after `timeoutMs`. Returns null if no publish is
   * pending.
   */
  settled(timeoutMs: number): Promise<void> | null {
    if (this.#pendingPublishes === 0) return null
    return new Promise((resolve) => {
      const cancel = this.#deps.clock.after(timeoutMs, resolve)
      this.#onSettled = () => {
        cancel()
        resolve()
      }
    })
  }

  /**
   * True once the client's unacknowledged publishes have fallen to half their count and byte limits, and to half
   * their share of the memory, so that paused reads may resume.
   */
  #mayResumeReads(): boolean {
    if (this.#chargedBytes > this.#link.memory.shareBytes / 2) return false
    return this.#acks.waiting < this.#countMax / 2 && this.#pendingBytes <= this.#pendingBytesMax() / 2
  }

  /**
   * The limit on the payload bytes of this client's unfinished publishes. It is lower while the whole node has a large
   * backlog, so that accepted publishes finish before they time out.
   */
  #pendingBytesMax(): number {
    const { inFlightBytesMax } = this.#deps.limits
    const isBacklogged = this.#deps.counters.pendingPublishBytes > inFlightBytesMax * NODE_BACKLOG_FACTOR
    return isBacklogged ? inFlightBytesMax / 16 : inFlightBytesMax
  }

  /**
   * Enforces the in-flight limits, and returns true if the publish must not be handled now. As in MQTT 5.0 4.9, a
   * publish is in flight until its PUBACK, failed PUBREC or PUBREL.
   */
  isOverLimit(reader: FrameReader): boolean {
    if (this.#queueFull !== null) return true
    const inFlight = this.#acks.waiting + this.#recorded.size
    const bytes = this.#pendingBytes + view.end - view.payloadStart
    const isOverShare =
      this.#chargedBytes > 0 && this.#chargedBytes + view.end - view.frameStart > this.#link.memory.shareBytes
    const heavy = isOverShare || (this.#pendingBytes > 0 && bytes > this.#pendingBytesMax())
    if (!heavy && (inFlight < this.#countMax || this.#recorded.has(view.packetId))) return false
    if (this.#acks.waiting > 0) {
      // Pause reads instead of disconnecting a client with too many unacknowledged publishes: MQTT 3.x has no Receive
      // Maximum, and many MQTT 5 clients ignore it.
      reader.unread()
      if (!this.isAtLimit) this.#link.hold('in-flight')
      this.waiting?.readsPaused()
      return true
    }
    if (this.#client.version < 5) return false
    this.#client.fail(REASON.RECEIVE_MAXIMUM_EXCEEDED, 'Too many unacknowledged publishes: Receive Maximum exceeded')
    return true
  }

  /** Whether the publish at this position must wait for the first outcome of its burst. */
  waitsForBurst(position: number): boolean {
    if (!this.#isBurstNew || this.waiting?.isEmpty === false) return false
    return reaches('burstPublishes', position - this.#burstPosition)
  }

  awaitBurst(position: number): Wait | null {
    if (!this.waitsForBurst(position)) return null
    return new Wait('burst', (resume) => {
      const cancel = this.#deps.clock.after(BURST_WAIT_MS, () => this.#continueBurst())
      this.#endBurstWaits = (this.#endBurstWaits ?? []).concat(cancel, resume)
    })
  }

  #continueBurst(): void {
    this.#isBurstNew = false
    const ends = this.#endBurstWaits
    this.#endBurstWaits = null
    for (const end of ends ?? []) end()
  }

  resumeIfBelowLimits(): void {
    if (this.isAtLimit && this.#mayResumeReads()) this.#link.release('in-flight')
  }

  /** Records a QoS 1 or 2 PUBLISH that was just read, so that a retransmission of a refused one is recognized. */
  read(topic: string): void {
    this.refusals?.read(view.packetId, topic, view.dup, this.#acks.nextTicket)
  }

  /** Whether this connection has sent the PUBREC that a PUBREL with this packet id responds to. */
  awaitsPubrel(packetId: number): boolean {
    return this.#recorded.has(packetId)
  }

  /** Records the packet id of a clean session's QoS 2 publish. Returns false for a duplicate [MQTT-4.3.3-10]. */
  receiveOnce(packetId: number): boolean {
    if (this.#received.has(packetId)) return false
    this.#received.add(packetId)
    return true
  }

  /** Acknowledges a QoS 1 or 2 publish whose outcome is already known, after all earlier ones. */
  ready(qos: number, packetId: number, reasonCode: number): void {
    this.#acks.ready(qos === 1 ? PACKET.PUBACK : PACKET.PUBREC, packetId, reasonCode)
  }

  /**
   * Whether the publish that was just read may wait for others, to share their write. It must be sporadic, because a
   * client that publishes after each acknowledgement would lose rate. Publishes must also have overlapped recently,
   * because a program that uses many connections one at a time would wait in vain.
   */
  mayLinger(): boolean {
    const { counters } = this.#deps
    const nowMs = this.#client.session.lastInputAtMs
    if (this.#pendingPublishes > 0 || nowMs - this.#settledMs < SPORADIC_MS) return false
    if (counters.pendingPublishBytes > 0) counters.overlapMs = nowMs
    return nowMs - counters.overlapMs < SPORADIC_MS
  }

  /**
   * Reserves a place for the acknowledgement of a QoS 1 or 2 publish. Returns a callback that must be called once with
   * the outcome. The publish is charged until then.
   * @param bytes the size of its payload
   */
  expect(qos: number, packetId: number, topic: string, bytes: number, propertyBytes: number): Published {
    const ticket = this.#acks.open(qos === 1 ? PACKET.PUBACK : PACKET.PUBREC, packetId)
    const { session, traffic } = this.#client
    const readAtMs = session.lastInputAtMs
    if (this.#pendingPublishes === 0 && Math.abs(readAtMs - this.#settledMs) >= BURST_GAP_MS) {
      this.#isBurstNew = true
      this.#burstPosition = this.nextPosition - 1
    }
    this.#pendingPublishes++
    this.#pendingBytes += bytes
    this.#deps.counters.pendingPublishBytes += bytes
    const contentBytes = pendingContentBytes(topic.length + bytes + propertyBytes)
    this.#chargedBytes += PUBLISH_BYTES + contentBytes
    this.#link.memory.charge(PUBLISH_BYTES, contentBytes)
    return (error, matched) => {
      this.#chargedBytes -= PUBLISH_BYTES + contentBytes
      this.#link.memory.charge(-PUBLISH_BYTES, -contentBytes)
      this.#pendingPublishes--
      this.#pendingBytes -= bytes
      this.#deps.counters.pendingPublishBytes -= bytes
      this.#settledMs = this.#deps.clock.monotonic()
      traffic.acknowledged((this.#settledMs - readAtMs) / 1_000)
      let reason = error === null ? (matched === 0 ? REASON.NO_MATCHING_SUBSCRIBERS : 0) : reasonOf(error)
      const isRefused = error instanceof MessageRefused
      // An MQTT 3.x client gets a normal acknowledgement. If it were disconnected, it would retransmit without end.
      if (isRefused && this.#client.version < 5) reason = 0
      if (error instanceof QueueFull && this.#client.version < 5) this.#queueFull ??= error
      if (qos === 2 && reason >= 0x80) this.#received.delete(packetId)
      if (reason >= 0x80 && !isRefused) this.#blockLater(packetId, topic, ticket, error!)
      if (error !== null && (isRefused || error instanceof QueueFull || this.#hasStoringPrefix(topic)))
        this.explain(packetId, error)
      if (error !== null || this.#deps.events.messages) {
        this.#deps.clientEvents.published(this.#client, { topic, qos, bytes }, error, matched)
      }
      this.#acks.settle(ticket, reason)
      if (this.#isBurstNew) this.#continueBurst()
    }
  }

  /**
   * Keeps the client's later publishes from overtaking the retry of a failed one. If the client is not told, it retransmits
   * them all, so none is stored as refused. If it is told of a quota, it may continue with messages that fit.
   */
  #blockLater(packetId: number, topic: string, position: number, error: Error): void {
    const isTold = this.#client.version === 5 && this.#client.session.state === 'open'
    if (!isTold) {
      if (position < (this.#abandoned?.position ?? Number.POSITIVE_INFINITY)) this.#abandoned = { position, error }
    } else if (!(error instanceof BrokerError && error.code === 'QUOTA_EXCEEDED'))
      this.#ensureRefusals().failed(packetId, topic, position, error)
  }

  /** Every failure of a publish to a topic such as `$delayed/...` gets a reason string, whichever step failed. */
  #hasStoringPrefix(topic: string): boolean {
    return this.#deps.router.topics.activePrefix(this.#client.tenant, topic)?.kind === 'storing'
  }

  /** Adds a reason string to a publish's negative acknowledgement, if the client accepts one [MQTT-3.1.2-29]. */
  explain(packetId: number, error: Error): void {
    const { version, session } = this.#client
    if (version < 5 || session.connect?.properties.requestProblemInformation === false) return
    this.#reasonStrings ??= new Map()
    this.#reasonStrings.set(packetId, boundedReason(error.message))
  }

  #writeRefusal(type: number, packetId: number, reasonCode: number): void {
    const reasonString = this.#reasonStrings?.get(packetId)
    if (reasonString === undefined) return this.#link.writeAck(type, packetId, reasonCode)
    this.#reasonStrings!.delete(packetId)
    const name = type === PACKET.PUBACK ? 'puback' : 'pubrec'
    const { clientPacketBytesMax } = this.#client.session.agreement!
    const packet = encodeWithin(
      { type: name, packetId, reasonCode, properties: { reasonString } },
      5,
      clientPacketBytesMax,
    )
    if (packet === null) this.#link.writeAck(type, packetId, reasonCode)
    else this.#link.output.append(packet, 0, packet.length)
  }

  /**
   * Handles a PUBREL: frees the packet id of the QoS 2 publish and sends PUBCOMP. For a persistent session, PUBCOMP
   * waits until the session store has freed the id too.
   */
  onPubrel(packetId: number): void {
    this.#recorded.delete(packetId)
    this.qos2?.released(packetId)
    const known = this.#received.delete(packetId)
    if (this.#client.persistent) this.#releaseStored(packetId)
    else this.#writePubcomp(packetId, known)
  }

  #releaseStored(packetId: number): void {
    this.#link.requestBegan(1)
    this.#deps.inbox.release(this.#client.owner!, packetId).then(
      (known) => {
        if (this.#client.session.state === 'open') this.#writePubcomp(packetId, known)
        this.#link.requestEnded(1)
      },
      (error: Error) => this.#client.closeOnError(error),
    )
  }

  #writePubcomp(packetId: number, known: boolean): void {
    this.#link.writeAck(PACKET.PUBCOMP, packetId, known ? REASON.SUCCESS : REASON.PACKET_IDENTIFIER_NOT_FOUND)
  }

  /**
   * Writes the PUBACK or PUBREC for a publish. It is called in the order in which the publishes arrived. With one
   * publish fewer in flight, it may also resume paused reads, or close a connection that was waiting for this
   * acknowledgement.
   */
  #writeAck(type: number, packetId: number, reasonCode: number): void {
    const client = this.#client
    if (type === PACKET.PUBREC && reasonCode < 0x80) this.#recorded.add(packetId)
    else if (type === PACKET.PUBREC) this.qos2?.refusalSent(client.owner!, packetId)
    this.refusals?.acknowledged(packetId)
    if (reasonCode === this.#queueFull?.reasonCode && !this.#isClosing) this.#closeLater(this.#queueFull)
    if (client.session.state !== 'closed' && !this.#isClosing) {
      if (reasonCode >= 0x80 && client.version < 5 && reasonCode !== REASON.NOT_AUTHORIZED) {
        // MQTT 3.x cannot report a failed publish in an acknowledgement. Close the connection instead, so that the
        // client retransmits after it reconnects.
        const cause = reasonCode === REASON.IMPLEMENTATION_SPECIFIC_ERROR ? REASON.SERVER_UNAVAILABLE : reasonCode
        return void client.disconnect(
          cause,
          'A publish failed: closing the connection, because MQTT 3.x has no negative acknowledgement',
        )
      }
      if (reasonCode < 0x80) this.#link.writeAck(type, packetId, reasonCode)
      else this.#writeRefusal(type, packetId, reasonCode)
    }
    this.resumeIfBelowLimits()
    if (this.#onSettled !== null && this.#pendingPublishes === 0) this.#onSettled()
  }

  #closeLater(error: QueueFull, delays = 1): void {
    this.#isClosing = true
    this.#deps.clock.after(CLOSE_DELAY_MS, () => {
      if (this.#client.inFlight > 0 && delays < CLOSE_DELAYS_MAX) this.#closeLater(error, delays + 1)
      else void this.#client.disconnect(error.reasonCode, error.message)
    })
  }

  /**
   * Called when a session is resumed. `packetIds` identifies the publishes that the broker refused on the session's
   * earlier connections. They are remembered because the client may retransmit them.
   */
  inheritRefusals(packetIds: readonly number[]): void {
    const client = this.#client
    if (client.session.state !== 'open') return
    if (client.version === 5) return this.#ensureRefusals().inherit(packetIds)
    // Delete the stored packet ids of publishes that were refused over MQTT 5. The client has resumed its session with
    // MQTT 3.x, which cannot refuse a publish, so the ids are of no use.
    const store = refusalStore(this.#deps.inbox, client.owner!)
    for (const packetId of packetIds) store.remove(packetId).catch((error: unknown) => client.closeOnError(error))
  }

  #ensureRefusals(): RefusedPublishes {
    if (this.refusals !== null) return this.refusals
    const { version, persistent, owner } = this.#client
    const store = version === 5 && persistent ? refusalStore(this.#deps.inbox, owner!) : null
    this.refusals = new RefusedPublishes(store, this.#inFlightMax)
    return this.refusals
  }

  /** Whether an earlier failure may affect a new publish. It must then pass {@link refusalFor}. */
  mayRefuse(packetId: number, topic: string): boolean {
    return this.#abandoned !== null || this.refusals?.affects(packetId, topic) === true
  }

  /** The position that the next publish gets in the order of the acknowledgements. */
  get nextPosition(): number {
    return this.#acks.nextTicket
  }

  /** Returns an error if this publish must fail, so that it does not overtake the retry of a refused one. */
  refusalFor(packetId: number, topic: string, position: number): Error | null {
    if (this.#abandoned !== null && this.#abandoned.position < position) return this.#abandoned.error
    return this.refusals?.errorFor(packetId, topic, position) ?? null
  }
}

/**
 * Returns a completion callback that only reports a publish's outcome to event listeners, without sending an
 * acknowledgement. The callback does nothing unless per-message events are enabled.
 */
export function reportOnly(deps: AckDependencies, client: Client, topic: string, bytes: number, qos = 0): Published {
  return deps.events.messages ? reporter(deps, client, { topic, qos, bytes }) : ignore
}

/** This is a separate function, so that {@link reportOnly} allocates no closure context while events are off. */
function reporter(
  { clientEvents }: AckDependencies,
  client: Client,
  sent: { topic: string; qos: number; bytes: number },
): Published {
  return (error, matched) => clientEvents.published(client, sent, error, matched)
}

function ignore(): void {}

function reasonOf(error: Error): number {
  const known = 'reasonCode' in error && typeof error.reasonCode === 'number'
  return known ? publishReason(error.reasonCode as number) : REASON.UNSPECIFIED_ERROR
}
