/**
 * Sends all messages to one connected client: newly published ones, queued ones and retained ones. The `Outbound` state
 * machine makes the decisions, and this file performs its I/O.
 *
 * Hot path: routing reads the fields of the `Subscriber` interface for every delivery. The sender keeps its own copies
 * of them, to avoid lookups through other objects (bench: `fan-out`).
 */

import { describeWithheld } from '../../auth/index.ts'
import { type Message, type QoS, remainingExpirySeconds } from '../../domain/message.ts'
import type { Feed, FeedEntry } from '../../inbox/index.ts'
import { type AckView, PACKET, type ProtocolVersion, packetName, REASON } from '../codec/index.ts'
import type { Client } from '../connection/client-info.ts'
import type { Connection, DeliveryHandler } from '../connection/connection.ts'
import type { WriteBuffer } from '../connection/write-buffer.ts'
import type { Dependencies } from '../dependencies.ts'
import type { TrafficCounters } from '../metrics/traffic-counters.ts'
import { splitTarget } from '../routing/clean/copies.ts'
import { sendQos0 } from '../routing/clean/deliver.ts'
import type { LocalTarget, Subscriber } from '../routing/clean/subscriber.ts'
import { Publication } from '../routing/publication.ts'
import type { Effect } from '../session/effects.ts'
import { type DropReason, Outbound, type SentPacket } from '../session/outbound.ts'
import { mayRepeat, type UnackedSharedMessage } from '../session/shared-inflight.ts'
import { GroupWorker } from './group-worker.ts'
import { allowsGaps, memoryQueueBytesOf } from './memory-queue.ts'
import { UNQUEUED } from './place.ts'
import type { RetainedDependencies, RetainedParts, RetainedTarget, SubscribedFilters } from './retained-parts.ts'
import { RetainedStream } from './retained-stream.ts'
import { WindowedDeliveries } from './windowed-deliveries.ts'

/**
 * Delay before a failed redelivery of a shared-subscription message is retried, for example on a partitioned node. The
 * publisher already has its acknowledgement, so the message must not be dropped.
 */
const REDELIVERY_RETRY_MS = 1_000

export type SenderDependencies = RetainedDependencies &
  Dependencies<'counters' | 'endedSessions' | 'limits' | 'nowMs' | 'stopping' | 'table'>

type SenderLink = Pick<Connection, 'writeAck' | 'paused'>

export class ClientSender implements Subscriber, DeliveryHandler, RetainedTarget {
  lastBroadcast = 0
  readonly version: ProtocolVersion
  readonly clientId: string
  readonly output: WriteBuffer
  readonly traffic: TrafficCounters
  readonly clientPacketBytesMax: number
  readonly outputBytesMax: number
  readonly individual: boolean
  readonly outbound: Outbound
  /**
   * True if each delivery must be checked against the client's ACL. That is needed once the client may have a
   * subscription that matches both allowed and denied topics. The flag is never reset, because such a subscription can
   * remain briefly after the ACL changes.
   */
  filtersDeliveries = false
  load: WindowedDeliveries | undefined
  #lostMessages = 0
  #hasOverflowed = false
  #worker: GroupWorker | null = null
  /** Sends retained messages. It exists only from a SUBSCRIBE until its retained messages are sent. */
  #retained: RetainedStream | null = null
  /** Sends the records of stream subscriptions. Null until the client names a stream. */
  #replays: { wake(): void } | null = null
  readonly #client: Client
  readonly #link: SenderLink
  readonly #deps: SenderDependencies

  /** @param resumed true if the client's session existed before this connection */
  constructor(client: Client, output: WriteBuffer, link: SenderLink, deps: SenderDependencies, resumed: boolean) {
    const { agreement, settings } = client.session
    const { version, clientReceiveMaximum, clientPacketBytesMax, clientTopicAliasMax } = agreement!
    this.version = version
    this.clientId = client.clientId
    this.output = output
    this.traffic = client.traffic
    this.clientPacketBytesMax = clientPacketBytesMax
    this.outputBytesMax = deps.limits.outputBytesMax
    this.individual = clientTopicAliasMax > 0
    this.#client = client
    this.#link = link
    this.#deps = deps
    this.outbound = new Outbound({
      version,
      clientReceiveMaximum,
      clientPacketBytesMax,
      clientTopicAliasMax,
      persistent: client.persistent,
      resumed,
      waitingBytesMax: this.outputBytesMax,
      queueBytesMax: memoryQueueBytesOf(settings!),
      target: output,
      memory: output.memory,
      tenant: client.tenant,
      traffic: this.traffic,
      repeats: deps.table.repeats,
      nowMs: deps.nowMs,
      dropped: this.dropped.bind(this),
      watch: deps.events,
      sent: this.#reportSent.bind(this),
      sender: this,
    })
  }

  /** Messages dropped for this client since it connected, for example because it was too slow or they were too large. */
  get lostMessages(): number {
    return this.#lostMessages
  }

  get inFlight(): number {
    return this.outbound.inFlight
  }

  /** Whether the client's acknowledgements are not being read. */
  get isReadingPaused(): boolean {
    return this.#link.paused
  }

  get window(): WindowedDeliveries {
    const { isWindowStated } = this.#client.session.agreement!
    this.load ??= new WindowedDeliveries(this.#deps.clock, this.output.memory, isWindowStated, () => this.onDrained())
    return this.load
  }

  get worker(): GroupWorker {
    return (this.#worker ??= new GroupWorker(this.#client))
  }

  get backlog(): number {
    return (this.load?.inFlight ?? 0) + this.outbound.queuedMessages
  }

  get streaming(): boolean {
    return this.#retained !== null
  }

  retainedEnded(stream: RetainedParts): void {
    if (this.#retained !== stream) return
    this.#retained = null
    if (this.#replays === null) this.outbound.onRoom = null
  }

  /** Wakes `replays` whenever the client has capacity again. */
  sendReplays(replays: { wake(): void }): void {
    this.#replays = replays
    this.outbound.onRoom = this.onDrained.bind(this)
  }

  /** Disconnects the client, because it could not tell otherwise that it has missed acknowledged messages. */
  onRoutesLost(): void {
    const reason = 'This node was treated as failed, so its subscriptions may have missed messages: reconnect'
    void this.#client.disconnect(REASON.SERVER_SHUTTING_DOWN, reason)
  }

  mayReceive(topic: string, isShared = false): boolean {
    if (!this.filtersDeliveries) return true
    const { permissions } = this.#client.session.identity!
    return permissions.all || permissions.receive(topic, isShared)
  }

  whyWithheld(topic: string): string {
    return describeWithheld(this.#client.session.identity!.permissions, topic)
  }

  reportWithheld(topic: string, qos: number): void {
    const { events } = this.#deps
    if (events.messages) events.withhold(this.#client.tenant, this.clientId, topic, qos as QoS, this.whyWithheld(topic))
  }

  deliver(publication: Publication, target: LocalTarget): void {
    // A shared subscription has no retained messages, and no order against the client's other subscriptions.
    if (this.#retained === null || target.group !== null) this.#send(publication, target)
    else this.#deliverInOrder(this.#retained, publication, target)
    this.output.flushIfQueueIsFull()
  }

  #deliverInOrder(retained: RetainedStream, publication: Publication, target: LocalTarget): void {
    const { topic, timestamp } = publication
    const live = {
      topic,
      timestamp,
      publisher: publication.publisher,
      sequence: UNQUEUED,
      subscriptionIds: target.subscriptionIds,
    }
    const isDropped = Math.min(publication.qos, target.qos) === 0 && this.#isStalled(publication.payloadBytes)
    if (retained.order.passes(live, isDropped)) return this.#send(publication, target)
    const message = publication.message()
    retained.order.hold(live, message, () => {
      if (this.mayReceive(topic)) this.#deliverHeld(message, target)
      else this.reportWithheld(topic, message.qos)
    })
  }

  deliverPackets(packets: Buffer, count: number, topic: string, timestamp: number, publisher: string): 0 | 1 {
    const live = { topic, timestamp, publisher, sequence: UNQUEUED, subscriptionIds: [] }
    if (this.#retained!.order.passes(live, this.#isStalled(packets.length)))
      return sendQos0(this, packets, 0, packets.length, count, topic)
    const copy = Buffer.from(packets)
    this.#retained!.order.hold(live, copy.length, () => {
      if (this.mayReceive(topic)) sendQos0(this, copy, 0, copy.length, count, topic)
      else this.reportWithheld(topic, 0)
    })
    return 1
  }

  /** Whether QoS 0 messages of this size would be dropped now. */
  #isStalled(size: number): boolean {
    const { unsentBytes, waitingBytes, memory } = this.output
    return unsentBytes > 0 && waitingBytes + size > Math.min(this.outputBytesMax, memory.shareBytes)
  }

  #deliverHeld(message: Message, target: LocalTarget): void {
    const expirySeconds = remainingExpirySeconds(message, this.#deps.clock.now())
    if (expirySeconds === 0) return this.dropped(1, 'expired', message.topic, message.qos)
    const publication = new Publication()
    publication.fromMessage(message, expirySeconds)
    this.#send(publication, target)
  }

  #send(message: Publication, target: LocalTarget): void {
    // Check the ACL here only for shared subscriptions, because their subscriber is chosen per message. Other
    // subscriptions were checked when the topic's subscribers were looked up.
    if (this.filtersDeliveries && target.group !== null && !this.mayReceive(message.topic, true)) {
      return this.reportDenied(message.topic, message.qos)
    }
    if (target.overlapping !== null && this.#copiesEach(target)) return this.#deliverCopies(message, target)
    this.outbound.deliver(message, target)
  }

  catchUp(): void {
    this.#deps.table.broadcasts?.catchUp(this.#client.tenant, this)
  }

  #copiesEach({ subscriptionIds }: LocalTarget): boolean {
    return subscriptionIds.length > 0 && this.#client.session.settings!.overlappingSubscriptions === 'copy-each'
  }

  /** Routing has charged the first copy to the tenant's fan-out rate. The others are charged here. */
  #deliverCopies(message: Publication, target: LocalTarget): void {
    const copies = splitTarget(target)
    const rate = this.#client.quota.rates.transientFanoutBytesPerSecond
    for (let i = 0; i < copies.length; i++) {
      if (i === 0 || rate.take(message.payloadBytes)) this.outbound.deliver(message, copies[i]!)
      else this.dropped(1, 'quota', message.topic, message.qos)
    }
  }

  /** Sends entries of the session's own queue, or of a shared subscription's queue, that the client may receive. */
  deliverEntries(feed: Feed, entries: readonly FeedEntry[], queue: 'own' | 'shared'): void {
    const allowed = this.filtersDeliveries ? entries.flatMap((entry) => this.#filterEntry(feed, entry, queue)) : entries
    this.outbound.deliverEntries(feed, allowed)
  }

  /**
   * Drops a queued message if the client's ACL denies its topic. If it has QoS 2 and may have been sent before, a
   * PUBREL is sent instead. That frees the packet id at the client without revealing the message.
   */
  #filterEntry(feed: Feed, entry: FeedEntry, queue: 'own' | 'shared'): FeedEntry | [] {
    const { message, qos, dup, packetId, sequence } = entry
    if (message === null || this.mayReceive(message.topic, queue === 'shared')) return entry
    if (dup && qos === 2 && packetId !== 0) return { ...entry, message: null, released: true }
    if (queue === 'shared') this.reportDenied(message.topic, qos)
    else this.reportWithheld(message.topic, qos)
    if (qos > 0) feed.acknowledge(sequence)
    return []
  }

  /** Reports that a shared subscription's message was dropped, because no member that was tried may receive it. */
  reportDenied(topic: string, qos: number): void {
    const rule = this.#client.session.identity?.permissions.whyWithheld?.(topic)
    this.#deps.events.drop('not-authorized', this.#client.tenant, this.clientId, topic, qos as QoS, 1, rule)
  }

  #reportSent(packet: SentPacket): void {
    this.#deps.events.report('deliver.sent', this.#client.tenant, this.clientId, 0, packet)
  }

  dropped(count: number, reason: DropReason | 'quota', topic: string, qos: number): void {
    this.#lostMessages += count
    this.#deps.counters.dropped[reason] += count
    this.#deps.events.drop(reason, this.#client.tenant, this.clientId, topic, qos as QoS, count)
  }

  /** Ends a clean session whose queue is full, unless its policy drops messages. Returns true if it ends. */
  overflowed(): boolean {
    if (this.#hasOverflowed) return true
    if (allowsGaps(this.#client.session.settings!)) return false
    this.#hasOverflowed = true
    const text = 'The queue of this clean session is full: read faster, or use a persistent session'
    this.#deps.defer(() => void this.#client.disconnect(REASON.QUOTA_EXCEEDED, text))
    return true
  }

  credit(): number {
    const { output, outputBytesMax } = this
    // A share can be smaller than one turn's output, so only what the socket could not send counts against it.
    const isBehind =
      output.waitingBytes > outputBytesMax / 2 || output.unsentBytes > output.withinShare(outputBytesMax) / 2
    return isBehind || this.load?.isFull ? 0 : this.outbound.room
  }

  onAck({ type, packetId, reasonCode }: AckView): void {
    const { outbound } = this
    const { events } = this.#deps
    const expected = outbound.expectedInstead(type, packetId)
    if (expected !== 0) {
      const reason = `Unexpected ${packetName(type)} for packet id ${packetId}: expected ${packetName(expected)}`
      return this.#client.fail(REASON.PROTOCOL_ERROR, reason)
    }
    const failed = reasonCode >= 0x80
    if (events.messages || failed) {
      const received = type === PACKET.PUBREC ? 'deliver.received' : 'deliver.acknowledged'
      events.report(failed ? 'deliver.refused' : received, this.#client.tenant, this.clientId, reasonCode, { packetId })
    }
    if (type === PACKET.PUBACK) outbound.onPuback(packetId, failed)
    else if (type === PACKET.PUBCOMP) outbound.onPubcomp(packetId)
    else {
      // [MQTT-4.3.3-4]: an unknown PUBREC still gets a PUBREL, so that the client can finish the exchange.
      const unknown = !outbound.onPubrec(packetId, failed) && !failed
      if (unknown) this.#link.writeAck(PACKET.PUBREL, packetId, REASON.PACKET_IDENTIFIER_NOT_FOUND)
    }
  }

  onDrained(): void {
    this.#retained?.wake()
    this.#replays?.wake()
  }

  /** The sender of this client's retained messages. Null unless a SUBSCRIBE or its retained messages are pending. */
  get retained(): RetainedStream | null {
    return this.#retained
  }

  /** Returns the stream that sends retained messages. The caller must begin a place in its order, which keeps it alive. */
  expectRetained(filters: SubscribedFilters): RetainedStream {
    if (this.#retained === null) {
      this.#retained = new RetainedStream(this.#client, this, filters, this.#deps)
      this.outbound.onRoom = this.onDrained.bind(this)
    }
    return this.#retained
  }

  /** Called before the connection's subscriptions close. */
  closing(effect: Extract<Effect, { type: 'close' }>): void {
    this.#retained?.stop()
    this.#worker?.closing(effect)
  }

  /** Called when the connection has closed. Hands unacknowledged shared-subscription messages to other group members. */
  closed(): void {
    this.load?.close()
    this.#reportBacklog()
    const unfinished = this.outbound.unfinished()
    if (unfinished.length > 0) this.#deps.defer(() => this.redeliverShared(unfinished))
  }

  /** Counts and logs the messages that end with a clean session. */
  #reportBacklog(): void {
    if (this.#hasOverflowed) this.outbound.reportQueuedAsDropped()
    const count = this.outbound.cleanBacklog
    if (count === 0) return
    const { tenant } = this.#client
    this.#deps.endedSessions.record({ tenant, clientId: this.clientId, reason: 'disconnected', count })
    if (!this.#hasOverflowed) this.#deps.events.drop('session-ended', tenant, this.clientId, '', 1, count)
  }

  /** Redelivers a clean session's unacknowledged shared-subscription messages to other members of the group. */
  redeliverShared(unfinished: readonly UnackedSharedMessage[]): void {
    const { clock, router, events, stopping } = this.#deps
    for (const each of unfinished) {
      const { topic, qos } = each.message
      const expirySeconds = remainingExpirySeconds(each.message, clock.now())
      if (expirySeconds === 0) {
        this.dropped(1, 'expired', topic, qos)
        continue
      }
      router.redeliver(each, expirySeconds, (error) => {
        if (error === null) return
        if (mayRepeat(error, qos) && !stopping()) clock.after(REDELIVERY_RETRY_MS, () => this.redeliverShared([each]))
        else events.drop('unroutable', this.#client.tenant, this.clientId, topic, qos)
      })
    }
  }
}
