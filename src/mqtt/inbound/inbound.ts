/**
 * Handles one client's incoming publishes: resolves the topic, checks permissions and Receive Maximum, routes the
 * message and sends the acknowledgements in order.
 *
 * Hot path: a QoS 0 PUBLISH to ordinary subscribers on this node allocates nothing here. Consecutive QoS 0 packets for
 * the same subscribers are batched as a "run" and forwarded as one byte range. That lowers the cost per message from
 * 0.19 to 0.07 µs (bench: `pairs`, `fan-out`).
 */

import { isUtf8 } from 'node:buffer'
import { civilNow } from '../../base/civil-time.ts'
import { BrokerError } from '../../base/errors.ts'
import { IdSet } from '../../base/id-set.ts'
import type { Message, QoS } from '../../base/message.ts'
import type { DelayedSender } from '../../delayed/index.ts'
import type { Permissions, PublishDecision, UserPropertiesPlugin } from '../../plugin/index.ts'
import {
  decodeForwarded,
  encodeForwarded,
  encodeWithin,
  type FrameReader,
  PACKET,
  type ProtocolVersion,
  PublishView,
  parsePublish,
  REASON,
} from '../codec/index.ts'
import type { Client } from '../connection/client-info.ts'
import type { AckWriter, PublishHandler } from '../connection/connection.ts'
import { pauseUntil, type ReadControl, type RequestLimit } from '../connection/read-control.ts'
import type { WriteBuffer } from '../connection/write-buffer.ts'
import type { ClientEvents } from '../metrics/client-events.ts'
import { deliverLocal, mayFanOut, sendQos0 } from '../routing/deliver.ts'
import type { Fanout } from '../routing/fanout.ts'
import { Publication } from '../routing/publication.ts'
import type { Published } from '../routing/publish-completion.ts'
import type { DedupKey } from '../routing/router.ts'
import { equalBytes, type TopicSlot } from '../routing/topic-cache.ts'
import type { Services } from '../services.ts'
import { AckOrder } from '../session/ack-order.ts'
import { boundedReason, publishReason } from '../session/reason-strings.ts'
import { RETRY_DELAY_MS } from '../session/refusals.ts'
import { InboundAliases } from '../session/topic-alias.ts'
import { PublishAuthorizer } from './publish-authorizer.ts'
import { type PublishOrder, Qos2Inbound } from './qos2-inbound.ts'
import { refusalStore } from './refusal-store.ts'
import { RefusedPublishes } from './refused-publishes.ts'

/**
 * Maximum size of a batch of consecutive QoS 0 packets that is forwarded to another node, so that it fits in an RPC
 * frame with other messages.
 */
const REMOTE_RUN_BYTES_MAX = 16 * 1024

/**
 * A node is backlogged when the unacknowledged publishes of all its clients exceed this multiple of the byte limit for
 * one client. It then lowers that limit for every client.
 */
const NODE_BACKLOG_FACTOR = 4

/**
 * Before a publish is routed, it may have to wait for confirmation that this node's routing table is current (a lease).
 * If that wait times out, the client's further publishes fail immediately for this many ms.
 */
const NO_LEASE_MS = 1_000

// These objects are reused for every PUBLISH of every connection, which is safe because each packet is handled
// synchronously.
const view = new PublishView()
const publication = new Publication()

export type InboundServices = Services<
  | 'auth'
  | 'clock'
  | 'counters'
  | 'dist'
  | 'events'
  | 'exclusions'
  | 'hlc'
  | 'inbox'
  | 'limits'
  | 'router'
  | 'userProperties'
> & { clientEvents: Pick<ClientEvents, 'published'> }

/** The part of a connection that incoming publishes need: flow control, and a way to write acknowledgements. */
interface PublisherLink extends ReadControl, RequestLimit, AckWriter {
  readonly output: Pick<WriteBuffer, 'append'>
  yieldIfExhausted(): void
}

/**
 * A client that publishes. `lastInputAtMs` is the monotonic time at which its socket was last read. The latency of a
 * publish is measured from that time until its acknowledgement.
 */
type Publisher = Client & { readonly session: { readonly lastInputAtMs: number } }

export class Inbound implements PublishHandler, PublishOrder {
  /** PUBLISH packets received on this connection. */
  receivedMessages = 0
  readonly #client: Publisher
  readonly #link: PublisherLink
  readonly #services: InboundServices
  readonly #acks: AckOrder
  /** Packet ids of a clean session's QoS 2 publishes, from PUBLISH until PUBREL. */
  readonly #received = new IdSet()
  /** QoS 2 packet ids for which this connection has sent PUBREC and awaits PUBREL. */
  readonly #recorded = new IdSet()
  /** Number of this client's publishes that have neither succeeded nor failed yet. */
  #pendingPublishes = 0
  /** Called when the last pending publish of a closed connection has succeeded or failed. */
  #onSettled: (() => void) | null = null
  /** True while reads are paused because too many of the client's publishes are unacknowledged. */
  #pausedForAcks = false
  #hasForwarded = false
  /** Handles the QoS 2 publishes of a persistent session. Null until the client sends its first QoS 2 publish. */
  #qos2: Qos2Inbound | null = null
  #pendingBytes = 0
  /** Tracks the client's failed publishes, to keep later ones in order. Allocated when the first publish fails. */
  #refusals: RefusedPublishes | null = null
  /**
   * Set if a publish timed out waiting for this node's routing table to be confirmed as current. Until `untilMs`, later
   * publishes fail immediately with the same `error` instead of waiting too.
   */
  #noLease: { error: Error; untilMs: number } | null = null
  /** The topic aliases that the client has set. An alias maps to null if its topic name was refused. */
  readonly #aliases: InboundAliases<TopicSlot | null> | null
  /** The reason strings of refused delayed publishes that are not acknowledged yet, by packet id. */
  #reasonStrings: Map<number, string> | null = null
  #authorizer: PublishAuthorizer | null = null
  /** The version of the access control list for which the client's {@link PublishAuthorizer} was created. */
  #generation = 0
  #lastSlot: TopicSlot | null = null
  /** Maximum in-flight publishes from this client. */
  readonly #inFlightMax: number
  /** The plugin that rewrites the user properties of published messages, or null if there is none. */
  readonly #userProperties: UserPropertiesPlugin | null

  // Consecutive QoS 0 packets that go unchanged to the same subscribers are batched as a "run". These fields describe
  // the current run, which occupies the bytes [start, end) of one buffer.
  #runFanout: Fanout | null = null
  #runSlot: TopicSlot | null = null
  #runBuffer: Buffer | null = null
  #runStart = 0
  #runEnd = 0
  #runCount = 0

  // Reading a clock costs as much as a tenth of a QoS 1 publish, so the time and the validity of the routing table are
  // determined once for consecutive publishes. That is safe because all of them had arrived before the first check.
  #nowMs = 0
  #hasLease = false

  /** Creates the publish handler of a client whose session is already open. */
  constructor(client: Publisher, link: PublisherLink, services: InboundServices) {
    this.#client = client
    this.#link = link
    this.#services = services
    this.#acks = new AckOrder((type, packetId, reason) => this.#writeAck(type, packetId, reason))
    const agreement = client.session.agreement!
    this.#inFlightMax = agreement.version === 5 ? agreement.receiveMaximum : this.#services.limits.inFlight3Max
    this.#userProperties = this.#services.userProperties ?? null
    this.#aliases = agreement.topicAliasMax > 0 ? new InboundAliases(agreement.topicAliasMax) : null
    this.permissionsChanged(client.session.identity!.permissions)
  }

  /** True once the client has published a message that may be forwarded to other nodes. */
  get hasForwarded(): boolean {
    return this.#hasForwarded
  }

  route(message: Message, dedup: DedupKey, done: Published, source?: PublisherLink): void {
    const { router } = this.#services
    const { tenant } = this.#client
    this.#hasForwarded = true
    if (!router.delayer.handles(tenant, message.topic)) return router.publishKept(tenant, message, dedup, done, source)
    router.delayer.store(tenant, message, { sender: this.#sender(), dedup, source }, done)
  }

  #sender(): DelayedSender {
    const { listener, remoteAddress: address, certificate } = this.#client.socket
    return {
      user: this.#client.session.identity!.user,
      listener: this.#services.auth.hasOwnProvider?.(listener) ? listener : '',
      address,
      fingerprint: certificate?.fingerprint ?? '',
    }
  }

  /** Called when the connection closes. Fails the QoS 2 publishes that have not been routed yet. */
  close(): void {
    this.#qos2?.close()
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
      const cancel = this.#services.clock.after(timeoutMs, resolve)
      this.#onSettled = () => {
        cancel()
        resolve()
      }
    })
  }

  /**
   * True once the client's unacknowledged publishes have fallen to half their count and byte limits, so that paused
   * reads may resume.
   */
  #mayResumeReads(): boolean {
    return this.#acks.waiting < this.#inFlightMax / 2 && this.#pendingBytes <= this.#pendingBytesMax() / 2
  }

  /**
   * The limit on the payload bytes of this client's unfinished publishes. It is lower while the whole node has a large
   * backlog, so that accepted publishes finish before they time out.
   */
  #pendingBytesMax(): number {
    const { inFlightBytesMax } = this.#services.limits
    const isBacklogged = this.#services.counters.pendingPublishBytes > inFlightBytesMax * NODE_BACKLOG_FACTOR
    return isBacklogged ? inFlightBytesMax / 16 : inFlightBytesMax
  }

  permissionsChanged(permissions: Permissions): void {
    this.#generation = this.#services.auth.generation
    this.#authorizer = permissions.all ? null : new PublishAuthorizer(permissions)
  }

  onPublish(reader: FrameReader): void {
    const version = this.#client.version
    const failure = parsePublish(view, reader.buffer, reader.first, reader.start, reader.body, reader.end, version)
    if (failure !== 0) return this.#client.fail(failure, 'Malformed PUBLISH packet')
    const slot = view.topicAlias === 0 ? this.#findSlot() : this.#resolveAlias()
    if (slot === null) return
    // A topic that is not cached yet has to be matched against the subscriptions, which is slow if thousands of filters
    // match. So after such a topic, let other clients run if this event loop turn has used up its time budget.
    if (slot.entry.derived === null) this.#link.yieldIfExhausted()
    if (!this.#isAcceptable(slot)) return
    if (view.qos > 0) {
      if (this.#isOverReceiveMaximum(reader)) return
      this.#refusals?.read(view.packetId, slot.entry.topic, view.dup, this.#acks.nextTicket)
    }
    if (slot.reserved && this.#services.router.isReserved(this.#client.tenant, slot.entry.topic))
      return this.#denyOrAwait(slot, false)
    if (this.#generation !== this.#services.auth.generation) {
      this.permissionsChanged(this.#client.session.identity!.permissions)
    }
    if (slot.delayed && this.#services.router.delayer.handles(this.#client.tenant, slot.entry.topic)) {
      return this.#publishDelayed(slot)
    }
    if (this.#authorizer !== null) {
      const allowed = this.#authorizer.check(slot.entry.topic, view.qos as QoS, view.retain)
      if (allowed !== true) return this.#denyOrAwait(slot, allowed)
    }
    // A node that has just started may still be loading the subscriptions, so a QoS 0 publish must wait for them. To
    // keep the hot path fast, this is checked only when a topic's subscribers are not cached.
    if (slot.entry.derived === null && view.qos === 0 && this.#services.dist.isStarting?.(this.#client.tenant)) {
      return this.#awaitFirstRoutes(slot)
    }
    if (view.qos === 0 && !view.retain) this.#publishQos0(slot, version)
    else this.#publish(slot)
  }

  /** Handles a publish to `$delayed/SECONDS/TOPIC`. The client needs the permission for TOPIC, and no rule may deny the delay. */
  #publishDelayed(slot: TopicSlot): void {
    const { delayer } = this.#services.router
    const { tenant, clientId, version } = this.#client
    const { topic } = slot.entry
    const { packetId, dup, retain } = view
    const qos = view.qos as QoS
    this.#deliverRun()
    const parsed = delayer.parse(tenant, topic)
    if (parsed instanceof Error) {
      // The cluster metadata may yet show that the topic is an ordinary one, so the message must not be acknowledged.
      if (qos > 0 && this.#services.exclusions.lacksMetadata) {
        return void this.#client.disconnect(REASON.SERVER_BUSY, 'This node has not joined its cluster yet: retry')
      }
      this.#count()
      delayer.refused(tenant, { topic, qos, publisher: clientId }, parsed)
      if (qos === 0) return
      this.#explain(packetId, parsed)
      // An MQTT 3.x client gets a normal acknowledgement. If it were disconnected, it would retransmit without end.
      return this.#acks.ready(
        qos === 1 ? PACKET.PUBACK : PACKET.PUBREC,
        packetId,
        version === 5 ? parsed.reasonCode : 0,
      )
    }
    const allowed = this.#authorizer === null || this.#authorizer.checkDelayed(topic, parsed.topic, qos, retain)
    if (allowed !== true) return this.#denyOrAwait(slot, allowed)
    this.#count()
    this.#fill(slot)
    // Storing needs no current routing table.
    this.#publishLate(publication.message(), packetId, dup, true)
  }

  /** Adds a reason string to a publish's negative acknowledgement, if the client accepts one [MQTT-3.1.2-29]. */
  #explain(packetId: number, error: Error): void {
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

  /** Routes a QoS 0 publish without RETAIN, the most common case. */
  #publishQos0(slot: TopicSlot, version: ProtocolVersion): void {
    const fanout = this.#services.router.fanout(slot.entry)
    if (fanout.wide) this.#link.yieldIfExhausted()
    if (fanout.transientOnly && fanout.special.length === 0 && !fanout.watch.messages) {
      const others = version === 5 ? fanout.plain3 : fanout.plain5
      const size = view.end - view.frameStart
      const remote = fanout.remotes.length > 0
      // A message with an expiry interval is not forwarded to other nodes as raw bytes, because the interval must be
      // reduced by the time that the message waits to be sent.
      const asIs = view.topicAlias === 0 && (!remote || view.messageExpirySeconds < 0) && this.#userProperties === null
      if (others.length === 0 && asIs && size <= fanout.packetBytesMax) {
        const joins = this.#runFanout === fanout && this.#runEnd === view.frameStart && this.#runBuffer === view.buffer
        const full =
          this.#runCount >= this.#client.quota.runMax || (remote && view.end - this.#runStart > REMOTE_RUN_BYTES_MAX)
        if (joins && !full) {
          this.#runEnd = view.end
          this.#runCount++
        } else {
          this.#deliverRun()
          this.#beginRun(slot, fanout)
        }
        this.#services.router.tap?.observe(this.#client.tenant, slot.entry.topic, this)
        return
      }
    }
    this.#deliverRun()
    this.#count()
    this.#fill(slot)
    if (fanout.mayForward) this.#hasForwarded = true
    const done = this.#publishEventCallback(slot.entry.topic, publication.payloadBytes)
    if (!fanout.transientOnly) {
      return this.#services.router.publish(this.#client.tenant, publication, slot.entry, null, done, this.#link)
    }
    this.#services.router.tap?.observe(this.#client.tenant, slot.entry.topic, publication)
    this.#services.router.deliverTransient(publication, fanout)
    if (done !== ignore) done(null, fanout.targets.length + fanout.remotes.length)
  }

  /**
   * Consecutive QoS 0 packets are forwarded as a batch of raw bytes. This returns the latest one as a message, for an
   * operator's live sample of published messages.
   */
  loadPublication(): Publication {
    this.#fill(this.#runSlot!)
    return publication
  }

  #beginRun(slot: TopicSlot, fanout: Fanout): void {
    this.#runSlot = slot
    this.#runFanout = fanout
    this.#runBuffer = view.buffer
    this.#runStart = view.frameStart
    this.#runEnd = view.end
    this.#runCount = 1
  }

  /** Called at the end of a socket read and before any packet other than PUBLISH is handled. */
  endRun(): void {
    this.#deliverRun()
    this.#nowMs = 0
    this.#hasLease = false
  }

  /** Delivers the current batch of consecutive QoS 0 packets. */
  #deliverRun(): void {
    const fanout = this.#runFanout
    if (fanout === null) return
    this.#runFanout = null
    const subscribers = this.#client.version === 5 ? fanout.plain5 : fanout.plain3
    const buffer = this.#runBuffer!
    const size = this.#runEnd - this.#runStart
    const count = this.#runCount
    const { traffic, quota } = this.#client
    traffic.receive(0, count, size)
    this.receivedMessages += count
    quota.receive(count, size)
    const allowed = mayFanOut(fanout, size, count, this.#runSlot!.entry.topic, 0)
    let taken = 0
    for (let i = 0; allowed && i < subscribers.length; i++) {
      const subscriber = subscribers[i]!
      taken += sendQos0(subscriber, buffer, this.#runStart, size, count, this.#runSlot!.entry.topic)
      if (subscriber.streaming)
        subscriber.noteLive(this.#runSlot!.entry.topic, this.#services.hlc.next(this.#services.clock.now()))
    }
    traffic.send(0, taken * count, taken * size)
    if (fanout.remotes.length > 0) this.#sendRun(fanout, buffer)
    this.#runBuffer = null
  }

  #sendRun(fanout: Fanout, buffer: Buffer): void {
    this.#hasForwarded = true
    const { clientId, version } = this.#client
    const { hlc, clock } = this.#services
    const timestamp = hlc.next(clock.now())
    const packets = { version, buffer, start: this.#runStart, end: this.#runEnd, count: this.#runCount }
    for (const route of fanout.remotes) route.sendPackets(clientId, timestamp, packets)
  }

  /** Routes a publish with QoS 1, QoS 2 or RETAIN. */
  #publish(slot: TopicSlot): void {
    this.#deliverRun()
    this.#count()
    const { qos, packetId } = view
    const { router } = this.#services
    const type = qos === 1 ? PACKET.PUBACK : PACKET.PUBREC
    // A QoS 1 or 2 publish must wait until this node's routing table is known to be current, and is refused if that
    // fails. A QoS 2 publish that a persistent session resends is exempt. Refusing it could leave the
    // duplicate-detection record of its first attempt in storage permanently.
    const isNumbered = qos === 2 && view.dup && this.#client.persistent
    if (qos > 0 && !isNumbered) {
      this.#hasLease ||= router.hasMatchLease(this.#client.tenant)
      if (!this.#hasLease) return this.#awaitRoutes(slot)
    }
    if (qos > 0 && this.#refusals?.affects(packetId, slot.entry.topic)) {
      this.#fill(slot)
      return this.#publishLate(publication.message(), packetId, view.dup, true)
    }
    if (qos === 2 && !this.#isNewQos2(slot, packetId)) return
    this.#fill(slot)
    const fanout = router.fanout(slot.entry)
    if (fanout.wide) this.#link.yieldIfExhausted()
    if (fanout.localOnly && !view.retain) {
      router.tap?.observe(this.#client.tenant, slot.entry.topic, publication)
      deliverLocal(publication, fanout)
      this.#client.traffic.publishLatency.observe(0)
      this.#acks.ready(type, packetId, fanout.empty ? REASON.NO_MATCHING_SUBSCRIBERS : 0)
      this.#publishEventCallback(slot.entry.topic, publication.payloadBytes, qos)(null, fanout.targets.length)
      return
    }
    if (fanout.mayForward) this.#hasForwarded = true
    const { topic } = slot.entry
    const bytes = publication.payloadBytes
    const settle = qos === 0 ? this.#publishEventCallback(topic, bytes) : this.expectAck(type, packetId, topic, bytes)
    router.publish(this.#client.tenant, publication, slot.entry, null, settle, this.#link)
  }

  expectAck(type: number, packetId: number, topic: string, bytes: number): Published {
    const ticket = this.#acks.open(type, packetId)
    const { session, traffic } = this.#client
    const readAtMs = session.lastInputAtMs
    this.#pendingPublishes++
    this.#pendingBytes += bytes
    this.#services.counters.pendingPublishBytes += bytes
    return (error, matched) => {
      this.#pendingPublishes--
      this.#pendingBytes -= bytes
      this.#services.counters.pendingPublishBytes -= bytes
      traffic.publishLatency.observe((this.#services.clock.monotonic() - readAtMs) / 1_000)
      const reason = error === null ? (matched === 0 ? REASON.NO_MATCHING_SUBSCRIBERS : 0) : reasonOf(error)
      if (type === PACKET.PUBREC && reason >= 0x80) this.#received.delete(packetId)
      if (reason >= 0x80 && this.#blocksLaterPublishes(error!))
        this.#ensureRefusals().failed(packetId, topic, ticket, error!)
      if (error !== null && this.#services.router.delayer.handles(this.#client.tenant, topic))
        this.#explain(packetId, error)
      if (error !== null || this.#services.events.messages) {
        this.#services.clientEvents.published(
          this.#client,
          { topic, qos: type === PACKET.PUBACK ? 1 : 2, bytes },
          error,
          matched,
        )
      }
      this.#acks.settle(ticket, reason)
    }
  }

  /**
   * Returns a completion callback that only reports a publish's outcome to event listeners, without sending an
   * acknowledgement. The callback does nothing unless per-message events are enabled.
   */
  #publishEventCallback(topic: string, bytes: number, qos = 0): Published {
    if (!this.#services.events.messages) return ignore
    return (error, matched) =>
      this.#services.clientEvents.published(this.#client, { topic, qos, bytes }, error, matched)
  }

  /**
   * Checks an incoming QoS 2 publish, and returns true if the caller must route it. Returns false for a duplicate or a
   * publish from a persistent session, which this method handles itself.
   */
  #isNewQos2(slot: TopicSlot, packetId: number): boolean {
    if (this.#client.owner !== null && this.#client.persistent) {
      this.#fill(slot)
      this.#receiveQos2(packetId, publication.message(), view.dup)
      return false
    }
    if (this.#received.has(packetId)) {
      this.#acks.ready(PACKET.PUBREC, packetId, 0) // A duplicate QoS 2 PUBLISH is acknowledged again but not routed again [MQTT-4.3.3-10].
      return false
    }
    this.#received.add(packetId)
    return true
  }

  /**
   * Handles a PUBREL: frees the packet id of the QoS 2 publish and sends PUBCOMP. For a persistent session, PUBCOMP
   * waits until the session store has freed the id too.
   */
  onPubrel(packetId: number): void {
    this.#recorded.delete(packetId)
    const known = this.#received.delete(packetId)
    if (this.#client.persistent) this.#releaseStored(packetId)
    else this.#writePubcomp(packetId, known)
  }

  #releaseStored(packetId: number): void {
    this.#link.requestBegan(1)
    this.#services.inbox.release(this.#client.owner!, packetId).then(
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
    else if (type === PACKET.PUBREC) this.#qos2?.refusalSent(client.owner!, packetId)
    this.#refusals?.acknowledged(packetId)
    if (client.session.state !== 'closed') {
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
    if (this.#pausedForAcks && this.#mayResumeReads()) {
      this.#pausedForAcks = false
      this.#link.resume()
    }
    if (this.#onSettled !== null && this.#pendingPublishes === 0) this.#onSettled()
  }

  /** Handles a QoS 2 publish from a persistent session. */
  #receiveQos2(packetId: number, message: Message, dup: boolean): void {
    this.#qos2 ??= new Qos2Inbound(this.#client, this, this.#services)
    this.#qos2.receive(this.#client.owner!, packetId, message, dup)
  }

  /**
   * Routes a publish that had to wait, for example for authorization or for an up-to-date routing table.
   * @param hasLease true if this node's routing table has just been confirmed as current
   */
  #publishLate(message: Message, packetId: number, dup: boolean, hasLease: boolean): void {
    const stored = message.qos > 0 ? (this.#refusals?.store(message.topic) ?? null) : null
    if (stored === null) return this.#routeLate(message, packetId, dup, hasLease)
    pauseUntil(this.#link, this.#client, stored, () => {
      if (this.#client.session.state === 'open') this.#routeLate(message, packetId, dup, false)
    })
  }

  #routeLate(message: Message, packetId: number, dup: boolean, hasLease: boolean): void {
    const { topic, payload, qos } = message
    if (qos === 2 && this.#client.persistent) return this.#receiveQos2(packetId, message, dup)
    if (qos === 0) return this.#routeMessage(message, 0, this.#publishEventCallback(topic, payload.length))
    const settle = this.expectAck(qos === 1 ? PACKET.PUBACK : PACKET.PUBREC, packetId, topic, payload.length)
    if (qos === 2 && this.#received.has(packetId)) return settle(null, 1)
    if (qos === 2) this.#received.add(packetId)
    if (hasLease) return this.#routeMessage(message, packetId, settle)
    this.#services.router.awaitMatchLease(this.#client.tenant, message, (error) => {
      if (error === null) this.#routeMessage(message, packetId, settle)
      else settle(error, 0)
    })
  }

  #routeMessage(message: Message, packetId: number, done: Published): void {
    const error = message.qos > 0 ? this.refusalFor(packetId, message.topic, this.nextPosition) : null
    if (error !== null) return done(error, 0)
    this.route(message, null, done, this.#link)
  }

  /**
   * Enforces the in-flight limits, and returns true if the publish must not be handled now. As in MQTT 5.0 4.9, a
   * publish is in flight until its PUBACK, failed PUBREC or PUBREL.
   */
  #isOverReceiveMaximum(reader: FrameReader): boolean {
    const inFlight = this.#acks.waiting + this.#recorded.size
    const bytes = this.#pendingBytes + view.end - view.payloadStart
    const heavy = this.#pendingBytes > 0 && bytes > this.#pendingBytesMax()
    if (!heavy && (inFlight < this.#inFlightMax || this.#recorded.has(view.packetId))) return false
    if (this.#acks.waiting > 0) {
      // Pause reads instead of disconnecting a client with too many unacknowledged publishes: MQTT 3.x has no Receive
      // Maximum, and many MQTT 5 clients ignore it.
      reader.unread()
      if (!this.#pausedForAcks) this.#link.pause()
      this.#pausedForAcks = true
      return true
    }
    if (this.#client.version < 5) return false
    this.#client.fail(REASON.RECEIVE_MAXIMUM_EXCEEDED, 'Too many unacknowledged publishes: Receive Maximum exceeded')
    return true
  }

  /**
   * Adds the current PUBLISH to the tenant's traffic counters and quota usage. Batched QoS 0 packets are counted when
   * their batch is delivered.
   */
  #count(): void {
    const size = view.end - view.frameStart
    this.#client.traffic.receive(view.qos, 1, size)
    this.receivedMessages++
    this.#client.quota.receive(1, size)
  }

  #fill(slot: TopicSlot): void {
    const { hlc, clock } = this.#services
    this.#nowMs ||= clock.now()
    publication.fromView(view, this.#client.version, slot.entry.topic, this.#client.clientId, hlc.next(this.#nowMs))
    if (view.topicStart === view.topicEnd) publication.setTopicBytes(slot.bytes)
    if (this.#userProperties !== null) this.#customize(this.#userProperties)
  }

  /** Replaces the message's user properties with those that the plugin returns. */
  #customize(plugin: UserPropertiesPlugin): void {
    const { tenant, clientId, session } = this.#client
    const { topic, properties } = publication
    const given = decodeForwarded(properties)
    const { user } = session.identity!
    const timeMs = civilNow(this.#services.clock)
    const { userProperties: before = [] } = given
    const after = plugin.userProperties({ tenant, clientId, user, topic, timeMs, userProperties: before })
    if (after === null) return
    const userProperties = after.map(([name, value]): [string, string] => [name, value])
    publication.fromMessage({ ...publication.message(), properties: encodeForwarded({ ...given, userProperties }) })
  }

  /** Looks up the routes by the topic's bytes. Returns null if the topic is invalid and the publish was refused. */
  #findSlot(): TopicSlot | null {
    const last = this.#lastSlot
    if (last?.entry.alive && equalBytes(last.bytes, view.buffer, view.topicStart, view.topicEnd)) return last
    const found = this.#services.router.find(this.#client.tenant, view.buffer, view.topicStart, view.topicEnd)
    if (typeof found !== 'number') {
      this.#lastSlot = found
      return found
    }
    this.#refusePublish(found, 'The topic name is not valid')
    return null
  }

  #resolveAlias(): TopicSlot | null {
    const aliases = this.#aliases
    if (view.topicStart < view.topicEnd) {
      const slot = this.#findSlot()
      // Update the topic alias even if the topic name was refused, so that the alias no longer maps to its old topic
      // (MQTT 5.0 3.3.2.3.4).
      if (aliases?.set(view.topicAlias, slot) || slot === null) return slot
    } else {
      const known = aliases?.get(view.topicAlias)
      if (known === null) {
        this.#refusePublish(REASON.TOPIC_NAME_INVALID, 'The topic alias refers to an invalid topic name')
        return null
      }
      if (known !== undefined) return known.entry.alive ? known : this.#renew(known)
      if (view.topicAlias <= (this.#client.session.agreement?.topicAliasMax ?? 0)) {
        this.#client.fail(REASON.PROTOCOL_ERROR, 'The topic alias has not been set')
        return null
      }
    }
    this.#client.fail(REASON.TOPIC_ALIAS_INVALID, 'The topic alias exceeds the Topic Alias Maximum')
    return null
  }

  /** Refreshes the cached subscribers of a topic alias, after the matching subscriptions have changed. */
  #renew(slot: TopicSlot): TopicSlot {
    const fresh = { ...slot, entry: this.#services.router.match(this.#client.tenant, slot.entry.topic) }
    this.#aliases!.set(view.topicAlias, fresh)
    return fresh
  }

  /**
   * Checks a PUBLISH against the tenant's settings, such as the maximum QoS. Refuses it and returns false if it
   * violates one.
   */
  #isAcceptable(slot: TopicSlot): boolean {
    const settings = this.#client.session.settings!
    if (view.qos > settings.maximumQos) {
      this.#client.fail(REASON.QOS_NOT_SUPPORTED, 'The QoS exceeds the Maximum QoS') // [MQTT-3.2.2-11]
      return false
    }
    if (view.retain && !settings.retainEnabled) {
      this.#client.fail(REASON.RETAIN_NOT_SUPPORTED, 'Retained messages are disabled') // [MQTT-3.2.2-14]
      return false
    }
    if (slot.hasControlCharacters && settings.rejectControlCharacters) {
      this.#refusePublish(REASON.TOPIC_NAME_INVALID, 'The topic name contains a control character or a non-character')
      return false
    }
    const checked = view.payloadFormat === 1 && settings.payloadFormatValidation
    // Unlike a protocol string, a UTF-8 payload may contain U+0000 (MQTT 5.0 3.3.2.3.2).
    if (!checked || isUtf8(view.buffer.subarray(view.payloadStart, view.end))) return true
    this.#refusePublish(
      REASON.PAYLOAD_FORMAT_INVALID,
      'The payload is not valid UTF-8, although its Payload Format Indicator is 1',
    )
    return false
  }

  /** Handles a publish that was denied, or whose authorization is pending or has failed. */
  #denyOrAwait(slot: TopicSlot, allowed: false | null | Promise<PublishDecision>): void {
    this.#count()
    if (allowed === false) return this.#deny(slot.entry.topic, view.qos as QoS, view.packetId)
    // Copy the message and pause reads while its authorization is pending, so that no later packet overtakes it.
    this.#deliverRun()
    const { qos, packetId, dup } = view
    this.#fill(slot)
    const message = publication.message()
    this.#link.pause()
    void Promise.resolve(allowed).then((granted) => {
      if (this.#client.session.state === 'closed') return
      if (granted === null) return this.#authorizerFailed(message)
      if (!granted) this.#deny(message.topic, qos as QoS, packetId)
      else this.#publishLate(message, packetId, dup, false)
      this.#link.resume()
    })
  }

  /**
   * Holds a publish and pauses reads until this node's copy of the routing table is guaranteed to be current (has a
   * lease). An outdated copy might lack a subscription whose SUBACK was already sent.
   */
  #awaitRoutes(slot: TopicSlot): void {
    const { packetId, dup } = view
    this.#fill(slot)
    const message = publication.message()
    const noLease = this.#noLease
    if (noLease !== null && this.#services.clock.monotonic() < noLease.untilMs) {
      return this.#refuseLate(message, packetId, noLease.error)
    }
    this.#link.pause()
    this.#services.router.awaitMatchLease(this.#client.tenant, message, (error) => {
      if (this.#client.session.state === 'closed') return
      if (error === null) this.#publishLate(message, packetId, dup, true)
      else {
        this.#noLease = { error, untilMs: this.#services.clock.monotonic() + NO_LEASE_MS }
        this.#refuseLate(message, packetId, error)
      }
      this.#link.resume()
    })
  }

  /**
   * Called when a session is resumed. `packetIds` identifies the publishes that the broker refused on the session's
   * earlier connections. They are remembered because the client may retransmit them.
   */
  inheritRefusals(packetIds: readonly number[]): void {
    const client = this.#client
    if (packetIds.length === 0 || client.session.state !== 'open') return
    if (client.version === 5) return this.#ensureRefusals().inherit(packetIds)
    // Delete the stored packet ids of publishes that were refused over MQTT 5. The client has resumed its session with
    // MQTT 3.x, which cannot refuse a publish, so the ids are of no use.
    const store = refusalStore(this.#services.inbox, client.owner!)
    for (const packetId of packetIds) store.remove(packetId).catch((error: unknown) => client.closeOnError(error))
  }

  #ensureRefusals(): RefusedPublishes {
    if (this.#refusals !== null) return this.#refusals
    const { version, persistent, owner } = this.#client
    const store = version === 5 && persistent ? refusalStore(this.#services.inbox, owner!) : null
    this.#refusals = new RefusedPublishes(store, this.#inFlightMax)
    return this.#refusals
  }

  get nextPosition(): number {
    return this.#acks.nextTicket
  }

  refusalFor(packetId: number, topic: string, position: number): Error | null {
    return this.#refusals?.errorFor(packetId, topic, position) ?? null
  }

  /**
   * Whether the client's later publishes on a topic must fail after this error, so that they cannot overtake the failed
   * one's retry. False only for an MQTT 5 client that exceeded a quota, which may continue with messages that fit it.
   */
  #blocksLaterPublishes(error: Error): boolean {
    return this.#client.version < 5 || !(error instanceof BrokerError && error.code === 'QUOTA_EXCEEDED')
  }

  /**
   * Holds a QoS 0 message until this starting node has loaded its routing table. If that times out, the message goes to
   * the subscribers that are known so far.
   */
  #awaitFirstRoutes(slot: TopicSlot): void {
    this.#deliverRun()
    this.#count()
    this.#fill(slot)
    const message = publication.message()
    this.#link.pause()
    this.#services.dist.awaitMatchLease(this.#client.tenant, message.payload.length, () => {
      this.#publishLate(message, 0, false, false)
      this.#link.resume()
    })
  }

  #refuseLate({ qos, topic, payload }: Message, packetId: number, error: Error): void {
    // A duplicate of a QoS 2 publish that was already routed is acknowledged instead of refused [MQTT-4.3.3-10].
    if (qos === 2 && this.#received.has(packetId)) return this.#acks.ready(PACKET.PUBREC, packetId, 0)
    this.expectAck(qos === 1 ? PACKET.PUBACK : PACKET.PUBREC, packetId, topic, payload.length)(error, 0)
  }

  /**
   * Handles a publish for which the authorizer failed, and so gave no decision. A QoS 0 message is dropped. For QoS 1
   * and 2, the connection is closed without an acknowledgement, so that the client resends the message. The caller must
   * have paused reads.
   */
  #authorizerFailed({ topic, qos, payload }: Message): void {
    const { tenant, clientId } = this.#client
    if (qos === 0) {
      this.#services.events.drop('unavailable', tenant, clientId, topic, qos)
      return this.#link.resume()
    }
    const error = new BrokerError('UNAVAILABLE', 'Authorization is temporarily unavailable')
    this.#services.clientEvents.published(this.#client, { topic, qos, bytes: payload.length }, error, 0)
    this.#services.clock.after(RETRY_DELAY_MS, () => void this.#client.disconnect(error.reasonCode, error.message))
  }

  #deny(topic: string, qos: QoS, packetId: number): void {
    this.#services.events.report('publish.denied', this.#client.tenant, this.#client.clientId, REASON.NOT_AUTHORIZED, {
      topic,
      qos,
    })
    this.#services.events.drop('not-authorized', this.#client.tenant, this.#client.clientId, topic, qos)
    // An MQTT 3.x client gets a normal acknowledgement for a denied publish (MQTT 3.1.1 3.3.5).
    if (qos > 0) this.#acks.ready(qos === 1 ? PACKET.PUBACK : PACKET.PUBREC, packetId, REASON.NOT_AUTHORIZED)
  }

  /**
   * Refuses a PUBLISH that is well-formed but unacceptable, normally by closing the connection. If only the topic name
   * or payload format is invalid, an MQTT 5 publish of QoS 1 or 2 gets a negative acknowledgement instead.
   */
  #refusePublish(reasonCode: number, reason: string): void {
    const canNack = reasonCode === REASON.TOPIC_NAME_INVALID || reasonCode === REASON.PAYLOAD_FORMAT_INVALID
    if (view.qos === 0 || !canNack || this.#client.version < 5) return this.#client.fail(reasonCode, reason)
    this.#deliverRun()
    this.#acks.ready(view.qos === 1 ? PACKET.PUBACK : PACKET.PUBREC, view.packetId, reasonCode)
  }
}

function ignore(): void {}

function reasonOf(error: Error): number {
  const known = 'reasonCode' in error && typeof error.reasonCode === 'number'
  return known ? publishReason(error.reasonCode as number) : REASON.UNSPECIFIED_ERROR
}
