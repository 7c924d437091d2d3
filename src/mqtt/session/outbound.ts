/**
 * Sends messages to one client. Manages packet ids, the client's Receive Maximum, topic aliases and the messages that
 * wait for flow control.
 *
 * Hot path (bench: `pairs --qos 1`): a QoS 1 or 2 PUBLISH is encoded once for all subscribers. For each clean session,
 * it is copied and given a packet id. The message is not kept after sending, because a clean session never retransmits.
 * Only a shared subscription's QoS 1 message is kept, so that it can be redelivered to another member.
 *
 * Messages from a stored queue already have a packet id, and stay in that queue until they are acknowledged.
 *
 * Source: MQTT 5.0 4.3 (QoS), 4.9 (flow control), 3.3.2.3.4 (topic alias).
 */

import { Fifo } from '../../base/collections/fifo.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { QoS } from '../../domain/message.ts'
import { isWithdrawn, type Message, NO_BYTES, NO_EXPIRY, remainingExpirySeconds } from '../../domain/message.ts'
import { isPresenceTopic, withCurrentTopic } from '../../domain/presence.ts'
import type { Feed, FeedEntry, GroupKey, RepeatFilter, SentStates } from '../../inbox/index.ts'
import {
  BurstCopier,
  PACKET,
  type ProtocolVersion,
  type PublishOut,
  publishSize,
  writeAck,
  writePublish,
  writePublishHead,
} from '../codec/index.ts'
import type { MemoryAccount } from '../memory/account.ts'
import type { TrafficCounters } from '../metrics/traffic-counters.ts'
import type { LocalTarget } from '../routing/clean/subscriber.ts'
import { Publication } from '../routing/publication.ts'
import { AWAITS_PUBACK, AWAITS_PUBCOMP, AWAITS_PUBREC, AWAITS_TRIM, PacketIds, RESERVED } from './packet-ids.ts'
import { queuedBytes, SharedInFlight, type UnackedSharedMessage } from './shared-inflight.ts'
import { OutboundAliases } from './topic-alias.ts'
import { UnsentRetained } from './unsent-retained.ts'

/** Where packets are written: a connection's write buffer, or an array in a test. */
export interface PacketTarget {
  readonly buffer: Buffer | null
  reserve(size: number): number
  /** The size from which {@link appendKept} makes no copy. */
  readonly sharedBytesMin: number
  /** Appends a part of the message with this timestamp. */
  appendKept(bytes: Uint8Array, timestamp: number): void
  /**
   * Whether the write buffer is too full for `size` more bytes: it would exceed `max` bytes, and the client has not
   * read the earlier output.
   */
  isFull(size: number, max: number): boolean
  /** Called when the connection's write buffer has free space again. Set only while a message waits for space. */
  onRoom: (() => void) | null
}

export type DropReason = 'slow-consumer' | 'too-large' | 'queue-full' | 'expired'

export interface SentPacket {
  topic: string
  qos: number
  /** The packet id of the sent PUBLISH, or 0 for QoS 0. */
  packetId: number
  bytes: number
  retained: boolean
  again: boolean
}

/** Limits the retained messages, stream records and group messages in flight to what the client's speed calls for. */
interface DeliveryWindow {
  readonly isFull: boolean
  sent(packetId: number): void
  acknowledged(packetId: number): void
}

export interface OutboundOptions {
  version: ProtocolVersion
  clientReceiveMaximum: number
  clientPacketBytesMax: number
  clientTopicAliasMax: number
  /**
   * True if the session is persistent and so has a stored message queue. Messages from that queue use the packet ids
   * below 32,768, and all other messages use the higher ones.
   */
  persistent: boolean
  /** True if the session existed before this connection. */
  resumed?: boolean
  /**
   * Maximum output buffered for the client, in bytes. Above it, QoS 0 messages are dropped and QoS 1 and 2 messages are
   * queued.
   */
  waitingBytesMax: number
  /** Maximum bytes of QoS 1 and 2 messages queued in memory for a clean session. */
  queueBytesMax: number
  target: PacketTarget
  memory: MemoryAccount
  tenant: TenantId
  /** The counters of the client's tenant. */
  traffic: TrafficCounters
  repeats: RepeatFilter
  /** Milliseconds since the Unix epoch. Used to check message expiry when a message leaves a queue. */
  nowMs: () => number
  dropped: (count: number, reason: DropReason, topic: string, qos: number) => void
  /**
   * `watch.messages` is true while something listens to per-message events. The `sent` callback is skipped otherwise.
   */
  watch?: { readonly messages: boolean }
  /** Called for each message written to the client, but only while something listens to per-message events. */
  sent?: (packet: SentPacket) => void
  sender?: {
    /** It is read for the first message that needs one. */
    readonly window: DeliveryWindow
    /**
     * Called for a message that exceeds `queueBytesMax`. Returns true if the connection is about to end. The message is
     * then queued anyway, so that the client sees no gap and a group can give it to another member. Otherwise it is dropped.
     */
    overflowed(): boolean
  }
}

/**
 * A persistent session has two pools of packet ids, and this is the boundary between them. Messages from the session's
 * own stored queue use the lower ids. All other messages use this id and the higher ones. See `FeedEntry.packetId`.
 */
const OTHER_IDS = 32_768

/**
 * The most that a topic alias adds to a packet: 3 bytes, plus one each if the property length and remaining length
 * grow.
 */
const ALIAS_BYTES_MAX = 5
/**
 * Minimum topic length, in characters, for using a topic alias. With a shorter topic, the alias could make the packet
 * larger instead of smaller.
 */
const ALIASED_CHARACTERS_MIN = 5

/** The memory of a message's place in a queue of the connection. */
const PLACE_BYTES = 100
/** The memory of an unacknowledged entry of a stored queue, here and in its feed. */
const OUTSTANDING_BYTES = 200

interface Queued {
  message: Message
  qos: number
  retain: boolean
  subscriptionIds: readonly number[]
  bytes: number
  group: GroupKey | null
}

/** Receives the acknowledgements of a stored message. Only QoS 2 needs `received`. */
type Acknowledged = Pick<Feed, 'acknowledge' | 'reject'> & Partial<Pick<Feed, 'received'>>

interface Outstanding {
  feed: Acknowledged
  sequence: number
  state: number
  /** True if the packet id was allocated by this connection in memory, rather than stored with a queued message. */
  taken: boolean
  /** True while the client's PUBREC for this message has arrived and is still being persisted. */
  received: boolean
}

/**
 * A lookup table of the packet that the client must send next for a packet id: PUBACK, PUBREC or PUBCOMP. It is indexed
 * by the id's state, and holds 0 for an id that is not in flight.
 */
const AWAITED = new Uint8Array(RESERVED + 1)
AWAITED[AWAITS_PUBACK] = PACKET.PUBACK
AWAITED[AWAITS_PUBREC] = PACKET.PUBREC
AWAITED[AWAITS_PUBCOMP] = PACKET.PUBCOMP

const NO_ENTRIES = new Map<number, Outstanding>()
const scratch = new Publication()
const copier = new BurstCopier()

export class Outbound {
  /** PUBLISH packets written, including retransmissions. */
  sentMessages = 0
  readonly #options: OutboundOptions
  readonly #ids: PacketIds
  readonly #aliases: OutboundAliases | null
  /**
   * The messages from stored queues that were sent to the client and are not fully acknowledged, by packet id. The map
   * is allocated for the first one.
   */
  #entries = NO_ENTRIES
  /** Messages that wait for the client's Receive Maximum or for buffer space, in order. */
  readonly #queue = new Fifo<Queued>()
  #queueBytes = 0
  /** The shared subscription messages that this client has not acknowledged yet. Null until the first one is sent. */
  #sharedInFlight: SharedInFlight | null = null
  /** Null until the first presence state is sent. */
  #sentStates: SentStates | null = null
  /** The packet id that was allocated last. */
  #lastId = 0
  #window: DeliveryWindow | undefined
  readonly #held = new Fifo<{ feed: Feed; entry: FeedEntry; message: Message | null }>()
  /** Null if there are none. */
  #unsentRetained: UnsentRetained | null = null
  /** Counts of QoS 1 and 2 messages: those in flight, and those fully acknowledged. */
  inFlight = 0
  acknowledged = 0
  /**
   * The highest queue position (sequence number) of the persistent session's stored messages that has been sent to the
   * client, or 0 if none.
   */
  sentUpTo = 0
  /** The same without the retained messages of a SUBSCRIBE. */
  liveSentUpTo = 0
  /** Called when flow control allows sending again, after {@link sendMessage} returned false. */
  onRoom: (() => void) | null = null
  #resuming = false
  /**
   * Number of extra PUBRELs that were sent because a PUBREC was repeated or had an unknown packet id. Each may cause a
   * late PUBCOMP, which can arrive after the packet id was reused.
   */
  #extraPubrels = 0
  /**
   * True if a PUBACK might still refer to a message that was sent on the client's previous connection. That is the case
   * after a session is resumed, until the client's first valid acknowledgement.
   */
  #mayAckEarlierConnection: boolean
  /** The packet id whose acknowledgement latency is being sampled (0 if none), and when it was sent. */
  #timedId = 0
  #timedSinceMs = 0

  constructor(options: OutboundOptions) {
    this.#options = options
    this.#mayAckEarlierConnection = options.resumed === true
    this.#ids = new PacketIds(options.persistent ? OTHER_IDS : 1, 65_535)
    this.#aliases =
      options.clientTopicAliasMax > 0 ? new OutboundAliases(options.clientTopicAliasMax, options.memory) : null
  }

  /**
   * Returns functions that reserve and free this connection's packet ids for the stored messages of a shared
   * subscription. An id is reserved before its message is sent, and freed once the message is deleted.
   */
  get groupIds(): { take(): number; free(packetId: number): void } {
    return {
      take: () => this.#ids.take(RESERVED),
      free: (packetId) => this.#freeUnused(packetId),
    }
  }

  /** The size of the messages that wait in memory, and of the unacknowledged ones that may go to another group member. */
  get queuedBytes(): number {
    return this.#queueBytes + (this.#sharedInFlight?.bytes ?? 0)
  }

  /** The memory of the packet ids, which is not charged as it grows. */
  get idBytes(): number {
    return this.#ids.bytes
  }

  /** Number of messages that wait for flow control. */
  get queuedMessages(): number {
    return this.#queue.length + this.#held.length
  }

  /** The number of a clean session's waiting messages that do not return to a group. It scans them. */
  get cleanBacklog(): number {
    if (this.#options.persistent || this.#queue.length === 0) return 0
    let count = 0
    for (const { group } of this.#queue) if (group === null) count++
    return count
  }

  /** Reports waiting messages as dropped, unless they return to a group. Call it before the last {@link unfinished}. */
  reportQueuedAsDropped(): void {
    for (let left = this.#queue.length; left > 0; left--) {
      const next = this.#queue.shift()!
      this.#queue.push(next)
      if (next.group === null) this.#options.dropped(1, 'queue-full', next.message.topic, next.qos)
    }
  }

  /** Number of QoS 1 and 2 messages that may be sent now. */
  get room(): number {
    if (this.#queue.length > 0 || this.#isSharedInFlightFull()) return 0
    return this.#options.clientReceiveMaximum - this.inFlight
  }

  /** Whether a QoS 1 message may be sent now without taking the place of one that waits. */
  get hasSpareRoom(): boolean {
    return this.room > 0 && this.#held.length === 0 && !this.#ids.full && !this.#window?.isFull
  }

  /** Sends or queues a message, at the lower of the publish QoS and the subscription QoS. */
  deliver(publication: Publication, target: LocalTarget): void {
    const qos = Math.min(publication.qos, target.qos) as QoS
    const retain = publication.retain && target.retainAsPublished
    if (publication.withdrawEarlyMs !== 0 && isWithdrawn(publication.message(), this.#options.nowMs())) {
      return this.#options.dropped(1, 'expired', publication.topic, qos)
    }
    if (qos > 0 && (this.room <= 0 || this.#isFull(publication.payloadBytes))) {
      this.#enqueue(publication.message(), qos, retain, target)
      return
    }
    if (qos === 0 && this.#isFull(publication.payloadBytes)) {
      return this.#options.dropped(1, 'slow-consumer', publication.topic, 0)
    }
    if (this.#isSuperseded(publication)) return
    const group = qos > 0 ? target.group : null
    if (group !== null) this.#lastId = 0
    if (retain || target.subscriptionIds.length > 0 || this.#aliases !== null || this.#isShared(publication)) {
      this.#sendIndividual(publication, qos, retain, false, 0, target.subscriptionIds)
    } else this.#sendTemplate(publication, qos)
    if (group === null) return
    this.#countInWindow()
    if (qos === 1) this.#keep(group, publication.message())
  }

  /**
   * Removes and returns, in order, the shared subscription messages that this client has not yet been sent or has not
   * acknowledged.
   * @param of selects the shared subscriptions. Null, for a closed connection, selects all and also empties the whole
   * send queue.
   */
  unfinished(of: ((group: GroupKey) => boolean) | null = null): UnackedSharedMessage[] {
    const unfinished = this.#sharedInFlight?.take(of) ?? []
    for (let left = this.#queue.length; left > 0; left--) {
      const next = this.#queue.shift()!
      const { group, message, bytes } = next
      if (of !== null && (group === null || !of(group))) this.#queue.push(next)
      else {
        this.#queueBytes -= bytes
        this.#leavePlace(message)
        if (group !== null) unfinished.push({ group, message })
      }
    }
    while (of === null && this.#held.length > 0) this.#leavePlace(this.#held.shift()!.message)
    return unfinished
  }

  /**
   * Sends messages that were read from a stored queue. Messages that flow control blocks wait in memory. Their number
   * is bounded, because the caller limits its unacknowledged messages.
   */
  deliverEntries(feed: Feed, entries: readonly FeedEntry[]): void {
    if (this.#entries === NO_ENTRIES) this.#entries = new Map()
    for (const entry of entries) {
      if (entry.qos > 0 && (this.#held.length > 0 || this.#mustWait(entry))) this.#hold(feed, entry)
      else this.#sendEntry(feed, entry)
    }
  }

  /** While this is true, every entry of the session's own queue must go through {@link expectEntry}. */
  get hasUnsentRetained(): boolean {
    return this.#unsentRetained !== null
  }

  /** Records the place of an entry in the connection's order, before it may have to wait for the client's window. */
  expectEntry(entry: FeedEntry): void {
    if (entry.standing && entry.message !== null) this.#unsentRetained ??= new UnsentRetained()
    this.#unsentRetained?.add(entry)
  }

  /** Sends waiting messages in order. Called when packet ids or buffer space become free. */
  resume(): void {
    if (this.#resuming) return // Sending can complete a queue entry synchronously, which calls this method recursively.
    this.#resuming = true
    for (let next = this.#held.peek(); next !== undefined; next = this.#held.peek()) {
      if (this.#mustWait(next.entry)) break
      this.#held.shift()
      this.#sendEntry(next.feed, next.entry)
      this.#leavePlace(next.message)
    }
    const max = this.#options.clientReceiveMaximum
    for (let next = this.#queue.peek(); next !== undefined && this.inFlight < max; next = this.#queue.peek()) {
      if (this.#isFull(next.message.payload.length) || this.#isSharedInFlightFull()) break
      this.#queue.shift()
      this.#sendQueued(next)
      this.#leavePlace(next.message)
    }
    this.#resuming = false
    if (this.#held.length === 0 && this.#queue.length === 0) this.#options.target.onRoom = null
    if (this.onRoom !== null && this.room > 0) this.onRoom()
  }

  /**
   * Sends a message meant only for this client, such as a retained one. Returns false if a QoS 1 or 2 message must wait
   * for flow control.
   */
  sendMessage(stored: Message, qos: number, retain: boolean, subscriptionIds: readonly number[]): boolean {
    if (qos > 0 && (this.room <= 0 || this.#window?.isFull)) return false
    const message = withCurrentTopic(stored)
    if (this.#isSuperseded(message)) return true
    const expiry = this.#remainingSeconds(message)
    if (expiry === 0) this.#options.dropped(1, 'expired', message.topic, qos)
    else {
      scratch.fromMessage(message, expiry)
      this.#lastId = 0
      this.#noteStored(this.#sendIndividual(scratch, qos, retain, false, 0, subscriptionIds))
      this.#countInWindow()
    }
    return true
  }

  /**
   * Sends a record of a stream: at QoS 1 if `sent` is given, which needs {@link hasSpareRoom}, and otherwise at QoS 0.
   * Returns true if it awaits a PUBACK. A presence state is history here, so it is sent even after a newer one.
   */
  sendRecord(
    record: Publication,
    retain: boolean,
    subscriptionIds: readonly number[],
    sent: Acknowledged | null,
  ): boolean {
    const bytes = this.#sendIndividual(record, sent === null ? 0 : 1, retain, false, 0, subscriptionIds)
    this.#noteStored(bytes)
    if (sent === null || bytes === 0) return false
    this.#countInWindow()
    if (this.#entries === NO_ENTRIES) this.#entries = new Map()
    this.#awaitAck(this.#lastId, { feed: sent, sequence: 0, state: AWAITS_PUBACK, taken: true, received: false })
    return true
  }

  /**
   * Checks that a PUBACK, PUBREC or PUBCOMP has the type that its packet id awaits (MQTT 5.0 4.3.2, 4.3.3). Returns 0
   * if the packet is acceptable, which includes any id that is not in flight. For a protocol error, returns the
   * expected packet type. Call it once per packet, before handling the packet.
   */
  expectedInstead(type: number, id: number): number {
    const state = this.#entries.get(id)?.state ?? this.#ids.state(id)
    const expected = AWAITED[state]!
    if (type === expected) {
      this.#mayAckEarlierConnection = false
      return 0
    }
    if (type === PACKET.PUBREC && (expected === 0 || expected === PACKET.PUBCOMP)) {
      this.#extraPubrels++
      return 0
    }
    if (type === PACKET.PUBCOMP && this.#extraPubrels > 0) {
      this.#extraPubrels--
      return 0
    }
    // After a reconnect, tolerate a PUBACK for an id that now belongs to a QoS 2 message. It may acknowledge a shared
    // subscription's QoS 1 message from the previous connection. The broker did not store that message's packet id, so
    // it may have reused it.
    return type === PACKET.PUBACK && this.#mayAckEarlierConnection && id >= OTHER_IDS ? 0 : expected
  }

  /** Handles a PUBACK. Returns false if the packet id does not await one. */
  onPuback(id: number, failed = false): boolean {
    if (id === this.#timedId) this.#timed()
    const entry = this.#entries.get(id)
    if (entry !== undefined) {
      if (entry.state !== AWAITS_PUBACK) return false
      this.#finish(id, entry, failed)
      return true
    }
    if (this.#ids.state(id) !== AWAITS_PUBACK) return false
    this.#free(id)
    return true
  }

  /**
   * Handles a PUBREC and sends the PUBREL. For a message from a stored queue, the PUBREL waits until the receipt of the
   * PUBREC is committed through Raft. Returns false for an unknown packet id.
   */
  onPubrec(id: number, failed: boolean): boolean {
    if (id === this.#timedId) this.#timed()
    const entry = this.#entries.get(id)
    if (entry !== undefined) return this.#onEntryPubrec(id, entry, failed)
    const state = this.#ids.state(id)
    // This PUBREC is for a message from an earlier connection, whose PUBLISH is about to be retransmitted. Do not send
    // PUBREL yet: the client would then treat the retransmission as a new message, and accept it twice.
    if (state === RESERVED) return true
    if (state !== AWAITS_PUBREC && state !== AWAITS_PUBCOMP) return false
    if (failed) {
      this.#free(id) // MQTT 5.0 4.3.3: a PUBREC of 0x80 or more ends the exchange
      return true
    }
    this.#ids.set(id, AWAITS_PUBCOMP)
    this.#sendPubrel(id)
    return true
  }

  /** Handles a PUBCOMP. Returns false if the packet id does not await one. */
  onPubcomp(id: number): boolean {
    const entry = this.#entries.get(id)
    if (entry !== undefined) {
      if (entry.state !== AWAITS_PUBCOMP) return false
      this.#finish(id, entry)
      return true
    }
    if (this.#ids.state(id) !== AWAITS_PUBCOMP) return false
    this.#free(id)
    return true
  }

  /** Counts the message that was just sent, unless it got no packet id. */
  #countInWindow(): void {
    if (this.#lastId !== 0) (this.#window ??= this.#options.sender?.window)?.sent(this.#lastId)
  }

  #free(id: number): void {
    this.#window?.acknowledged(id)
    this.#ids.free(id)
    this.#sharedInFlight?.done(id)
    this.inFlight--
    this.acknowledged++
    this.resume()
  }

  #onEntryPubrec(id: number, entry: Outstanding, failed: boolean): boolean {
    if (entry.state === AWAITS_PUBACK) return false
    if (failed) {
      this.#finish(id, entry)
      return true
    }
    if (entry.state === AWAITS_PUBCOMP) {
      this.#sendPubrel(id)
      return true
    }
    if (entry.received) return true
    entry.received = true
    entry.feed.received!(entry.sequence, id, (error) => {
      entry.received = false
      // PUBREL must not be sent until the session store has committed the receipt of the PUBREC. If that fails, the QoS
      // 2 exchange is repeated when the session resumes.
      if (error !== null || this.#entries.get(id) !== entry) return
      entry.state = AWAITS_PUBCOMP
      this.#sendPubrel(id)
    })
    return true
  }

  #finish(id: number, entry: Outstanding, isRejected = false): void {
    if (this.#entries.delete(id)) this.#options.memory.charge(-OUTSTANDING_BYTES)
    this.#window?.acknowledged(id)
    this.inFlight--
    this.acknowledged++
    if (entry.taken) this.#ids.free(id)
    // Do not reuse the packet id of this acknowledged shared subscription message until the message is deleted from
    // storage. After a crash, it could still be resent with that id.
    else if (this.#ids.state(id) !== 0) this.#ids.set(id, AWAITS_TRIM)
    if (isRejected && entry.feed.reject !== undefined) entry.feed.reject(entry.sequence)
    else entry.feed.acknowledge(entry.sequence)
    this.resume()
  }

  #freeUnused(id: number): void {
    if (!this.#entries.has(id) && this.#ids.state(id) !== 0) this.#ids.free(id)
  }

  #mustWait(entry: FeedEntry): boolean {
    if (this.inFlight >= this.#options.clientReceiveMaximum) return true
    // A queued message may already have a packet id from an earlier connection. It must wait while another message is
    // using that id.
    if (entry.packetId === 0 ? this.#ids.full : this.#entries.has(entry.packetId)) return true
    return entry.message !== null && this.#isFull(entry.message.payload.length)
  }

  #hold(feed: Feed, entry: FeedEntry): void {
    // This queued message cannot be sent yet, but it already has a packet id. Reserve that id, because the client may
    // have received the message under it on an earlier connection.
    if (entry.packetId >= OTHER_IDS) this.#ids.reserve(entry.packetId, RESERVED)
    this.#takePlace(entry.message)
    this.#held.push({ feed, entry, message: entry.message })
    this.#resumeOnRoom()
  }

  #takePlace(message: Message | null): void {
    this.#options.memory.charge(PLACE_BYTES)
    if (message !== null) this.#options.memory.keep(message)
  }

  #leavePlace(message: Message | null): void {
    this.#options.memory.charge(-PLACE_BYTES)
    if (message !== null) this.#options.memory.drop(message)
  }

  #awaitAck(id: number, outstanding: Outstanding): void {
    if (!this.#entries.has(id)) this.#options.memory.charge(OUTSTANDING_BYTES)
    this.#entries.set(id, outstanding)
  }

  #sendEntry(feed: Feed, entry: FeedEntry): void {
    if (entry.released) return this.#release(feed, entry)
    const message = withCurrentTopic(entry.message!)
    const expiry = this.#remainingSeconds(message)
    const isExpired = expiry === 0 && (!entry.dup || message.withdrawEarlyMs !== undefined)
    if (this.#isOvertaken(entry) || isExpired) {
      if (isExpired) this.#options.dropped(1, 'expired', message.topic, entry.qos)
      // The client may hold this packet id. Without a PUBREL, it would take the id's next message for a duplicate.
      if (entry.qos === 2 && entry.dup && entry.packetId !== 0) this.#release(feed, entry)
      else if (entry.qos > 0) feed.acknowledge(entry.sequence)
      return
    }
    if (this.#isSuperseded(message)) {
      if (entry.qos > 0) feed.acknowledge(entry.sequence)
      return
    }
    scratch.fromMessage(message, expiry)
    if (entry.qos === 0 && this.#isFull(message.payload.length)) {
      return this.#options.dropped(1, 'slow-consumer', message.topic, 0)
    }
    const taken = entry.packetId === 0 && entry.qos > 0
    const id = taken ? this.#ids.take(RESERVED) : entry.packetId
    if (id >= OTHER_IDS && this.#options.persistent) this.#ids.reserve(id, RESERVED)
    if (entry.qos > 0) {
      if (entry.packetId !== 0 && entry.packetId < OTHER_IDS) {
        this.sentUpTo = Math.max(this.sentUpTo, entry.sequence)
        if (!entry.standing) this.liveSentUpTo = Math.max(this.liveSentUpTo, entry.sequence)
      }
      this.inFlight++
      const state = entry.qos === 1 ? AWAITS_PUBACK : AWAITS_PUBREC
      this.#awaitAck(id, { feed, sequence: entry.sequence, state, taken, received: false })
    }
    const bytes = this.#sendIndividual(scratch, entry.qos, entry.retain, entry.dup, id, entry.subscriptionIds)
    if (bytes === 0 && entry.qos > 0) return this.#finish(id, this.#entries.get(id)!)
    if (bytes > 0 && entry.qos === 0) this.#unsentRetained?.sent(entry)
    this.#noteStored(bytes)
    if (entry.dup) this.#options.traffic.resent++
  }

  #isOvertaken(entry: FeedEntry): boolean {
    if (this.#unsentRetained === null) return false
    const isOvertaken = this.#unsentRetained.take(entry)
    if (this.#unsentRetained.isEmpty) this.#unsentRetained = null
    return isOvertaken
  }

  /** Continues the QoS 2 exchange of an earlier connection with its PUBREL, as if a PUBREC had just arrived. */
  #release(feed: Feed, { packetId, sequence, released }: FeedEntry): void {
    if (packetId >= OTHER_IDS && this.#options.persistent) this.#ids.reserve(packetId, RESERVED)
    const state = released ? AWAITS_PUBCOMP : AWAITS_PUBREC
    const outstanding: Outstanding = { feed, sequence, state, taken: false, received: false }
    this.#awaitAck(packetId, outstanding)
    this.inFlight++
    this.#onEntryPubrec(packetId, outstanding, false)
  }

  /** Updates the traffic counters after sending a message from storage, that is, a queued or a retained message. */
  #noteStored(bytes: number): void {
    if (bytes === 0) return
    this.#options.traffic.sentStored++
    this.#options.traffic.sentStoredBytes += bytes
  }

  /**
   * Sends a QoS 1 or 2 PUBLISH by copying the packet that was encoded once for all subscribers, and patching its QoS
   * bits and packet id.
   */
  #sendTemplate(publication: Publication, qos: number): void {
    const options = this.#options
    const template = publication.template(options.version, qos > 0)
    const size = template.end - template.start
    // A message above the client's Maximum Packet Size is discarded as if it had been sent [MQTT-3.1.2-25].
    if (size > options.clientPacketBytesMax) return options.dropped(1, 'too-large', publication.topic, qos)
    const output = options.target
    const at = output.reserve(size)
    const buffer = output.buffer!
    copier.copy(template.buffer, template.start, template.end, buffer, at)
    buffer[at] = 0x30 | (qos << 1)
    let id = 0
    if (qos > 0) {
      id = this.#ids.take(qos === 1 ? AWAITS_PUBACK : AWAITS_PUBREC)
      this.#lastId = id
      this.inFlight++
      buffer[at + template.packetIdAt] = id >> 8
      buffer[at + template.packetIdAt + 1] = id & 0xff
      if (this.#timedId === 0) this.#time(id)
    }
    options.traffic.send(options.tenant, qos, 1, size)
    this.sentMessages++
    if (options.watch?.messages) {
      options.sent?.({ topic: publication.topic, qos, packetId: id, bytes: size, retained: false, again: false })
    }
  }

  /**
   * Encodes and sends a PUBLISH for this client alone, instead of copying the packet that was encoded once for all
   * subscribers. If `id` is 0, a new packet id is allocated. Returns the packet size, or 0 if the packet was too large
   * and was dropped.
   */
  #sendIndividual(
    publication: Publication,
    qos: number,
    retain: boolean,
    dup: boolean,
    id: number,
    subscriptionIds: readonly number[],
  ): number {
    const options = this.#options
    const out = publication.prepare(options.version)
    out.qos = qos
    out.retain = retain
    out.dup = dup
    out.subscriptionIds = subscriptionIds
    out.packetId = id === 0 ? 1 : id
    let size = publishSize(out)
    if (size > options.clientPacketBytesMax) {
      options.dropped(1, 'too-large', publication.topic, qos)
      return 0
    }
    if (this.#aliases !== null && publication.topic.length >= ALIASED_CHARACTERS_MIN) {
      out.topicAlias = this.#aliases.known(publication.topic)
      out.sendTopic = out.topicAlias === 0
      if (out.topicAlias === 0 && size + ALIAS_BYTES_MAX <= options.clientPacketBytesMax) {
        out.topicAlias = this.#aliases.assign(publication.topic)
      }
      size = publishSize(out)
    }
    if (qos > 0 && id === 0) {
      out.packetId = this.#lastId = this.#ids.take(qos === 1 ? AWAITS_PUBACK : AWAITS_PUBREC)
      this.inFlight++
    }
    this.#write(publication, out, size)
    if (qos > 0 && this.#timedId === 0) this.#time(out.packetId)
    options.traffic.send(options.tenant, qos, 1, size)
    this.sentMessages++
    if (options.watch?.messages) {
      const packetId = qos === 0 ? 0 : out.packetId
      options.sent?.({ topic: publication.topic, qos, packetId, bytes: size, retained: retain, again: dup })
    }
    return size
  }

  #isShared({ payloadBytes, properties }: Publication): boolean {
    return Math.max(payloadBytes, properties.length) >= this.#options.target.sharedBytesMin
  }

  #write(publication: Publication, out: PublishOut, size: number): void {
    const output = this.#options.target
    if (!this.#isShared(publication)) {
      const at = output.reserve(size)
      return void writePublish(output.buffer!, at, out)
    }
    const { payload, timestamp, properties } = publication.message()
    const forwarded = out.version < 5 ? NO_BYTES : properties
    const at = output.reserve(size - forwarded.length - payload.length)
    writePublishHead(output.buffer!, at, out)
    output.appendKept(forwarded, timestamp)
    output.appendKept(payload, timestamp)
  }

  /** True for a presence state that is older than one that this client was sent. Call it right before sending. */
  #isSuperseded(next: Message | Publication): boolean {
    if (!isPresenceTopic(next.topic)) return false
    const { repeats, nowMs } = this.#options
    const message = next instanceof Publication ? next.message() : next
    return !repeats.admitState((this.#sentStates ??= repeats.newSubscriber()), message, nowMs())
  }

  /** Reads the clock only for a message that can expire. */
  #remainingSeconds(message: Message): number {
    return message.expirySeconds < 0 ? NO_EXPIRY : remainingExpirySeconds(message, this.#options.nowMs())
  }

  #time(id: number): void {
    this.#timedId = id
    this.#timedSinceMs = this.#options.nowMs()
  }

  #timed(): void {
    // The latency is clamped at 0, because the wall clock may have been set back since the message was sent.
    const tookMs = Math.max(0, this.#options.nowMs() - this.#timedSinceMs)
    this.#options.traffic.acknowledgements.observe(tookMs / 1_000)
    this.#timedId = 0
  }

  #sendPubrel(id: number): void {
    const at = this.#options.target.reserve(4)
    writeAck(this.#options.target.buffer!, at, PACKET.PUBREL, id, 0, this.#options.version)
  }

  #isFull(bytes: number): boolean {
    return this.#options.target.isFull(bytes, this.#options.waitingBytesMax)
  }

  #isSharedInFlightFull(): boolean {
    return this.#sharedInFlight !== null && this.#sharedInFlight.bytes >= this.#options.waitingBytesMax
  }

  /**
   * Keeps the shared-subscription message that was just sent, so that it can go to another group member if it is never
   * acknowledged. Does nothing if the message was dropped as too large.
   */
  #keep(group: GroupKey, message: Message): void {
    if (this.#lastId === 0) return
    this.#sharedInFlight ??= new SharedInFlight(this.#options.memory)
    this.#sharedInFlight.add(this.#lastId, group, message)
  }

  #enqueue(message: Message, qos: number, retain: boolean, { subscriptionIds, group }: LocalTarget): void {
    const bytes = queuedBytes(message)
    if (this.#queueBytes + bytes > this.#options.queueBytesMax && !this.#options.sender?.overflowed()) {
      return this.#options.dropped(1, 'queue-full', message.topic, qos)
    }
    this.#takePlace(message)
    this.#queue.push({ message, qos, retain, subscriptionIds, bytes, group })
    this.#queueBytes += bytes
    this.#resumeOnRoom()
  }

  #resumeOnRoom(): void {
    this.#options.target.onRoom ??= this.resume.bind(this)
  }

  #sendQueued(queued: Queued): void {
    this.#queueBytes -= queued.bytes
    const expiry = this.#remainingSeconds(queued.message)
    if (expiry === 0) return this.#options.dropped(1, 'expired', queued.message.topic, queued.qos)
    if (this.#isSuperseded(queued.message)) return
    scratch.fromMessage(queued.message, expiry)
    this.#lastId = 0
    this.#sendIndividual(scratch, queued.qos, queued.retain, false, 0, queued.subscriptionIds)
    if (queued.group === null) return
    this.#countInWindow()
    if (queued.qos === 1) this.#keep(queued.group, queued.message)
  }
}
