/**
 * Delivers batches of messages from other nodes to this node's subscribers.
 *
 * Hot path: a topic's subscribers are cached by its encoded bytes until a subscription changes. Consecutive QoS 0
 * packets are copied unchanged to subscribers that need no individual encoding (bench/micro/deliver.ts).
 */

import { unpooled } from '../../base/bytes/unpooled.ts'
import { slotCapacity, weigh } from '../../base/collections/capacity.ts'
import { hlcToMs } from '../../base/time/hlc.ts'
import type { TopicEntry } from '../../dist/index.ts'
import { orderOf } from '../../domain/group-order.ts'
import type { TenantId } from '../../domain/ids.ts'
import { NO_BYTES, NO_EXPIRY, type QoS } from '../../domain/message.ts'
import { crossed, thresholds } from '../../domain/thresholds.ts'
import type { DropReason } from '../../events/index.ts'
import type { SettingsSource } from '../../tenant/index.ts'
import { checkTopicName, FRAME_READY, FrameReader, PACKET, PublishView, parsePublish } from '../codec/index.ts'
import { isShared } from '../memory/kept-messages.ts'
import { deliverLocal, mayFanOut, sendQos0 } from '../routing/clean/deliver.ts'
import { deliverToMember, receiverOf } from '../routing/groups/shared-delivery.ts'
import { declinedByAll, pickAllowedMember } from '../routing/groups/shared-selection.ts'
import { Fanout } from '../routing/lookup/fanout.ts'
import type { LocalTable } from '../routing/lookup/local-table.ts'
import { equalBytes } from '../routing/lookup/topic-cache.ts'
import { Publication } from '../routing/publication.ts'
import type { UnackedSharedMessage } from '../session/shared-inflight.ts'
import { BatchReader, readTopicBlock } from './batch-reader.ts'
import type { TopicNames } from './batch-writer.ts'
import { ByteCache } from './byte-cache.ts'

/** Sizes of the caches for the topics and publishers decoded from forwarded messages. Both must be powers of two. */
const TOPICS = 1 << 15
const PUBLISHERS = 1 << 12
/** The memory of a cached topic without subscribers. Its name also exists as the key, as bytes and in two strings. */
const TOPIC_BYTES = 800
const NAME_COPIES = 4
/** The size in bytes of the largest packet that MQTT can encode. */
const PACKET_BYTES_MAX = 268_435_460

/** First byte of a PUBLISH without DUP and RETAIN. */
const QOS0_PUBLISH = PACKET.PUBLISH << 4

/**
 * The outcome that a node reports for each shared subscription message forwarded to it: delivered, no member with
 * capacity, no member on this node, none that may receive it, or none that accepts its size (since 0.5.0).
 */
export const OUTCOME = { taken: 0, full: 1, absent: 2, denied: 3, tooLarge: 4 } as const

const NO_ORDER = { orderedGroups: [], groupOrderKeys: [] }

export interface ReceiverParts {
  node: string
  table: LocalTable
  /** Without it, only `$oshare` groups are ordered. */
  settings?: Pick<SettingsSource, 'of'> | undefined
  /** Whether a node has missed a tenant's deletion. Its messages are then the former customer's, and are discarded. */
  fences?: { has(node: string, tenant: TenantId): boolean } | undefined
  /**
   * Returns the cached result of matching a topic against the subscriptions. Its `alive` field turns false when the
   * result becomes stale, because a subscription that matches the topic has changed.
   */
  matchOf: (tenant: TenantId, topic: string) => Pick<TopicEntry, 'alive'> & Partial<Pick<TopicEntry, 'nodes'>>
  /** Returns the time in ms since the Unix epoch, which is used to check message expiry. */
  nowMs: () => number
  dropped: (reason: DropReason, tenant: TenantId, topic: string, qos: QoS, count: number) => void
  /** Redelivers a message for an ordered shared subscription (`$oshare`) that no longer has a member on this node. */
  redeliver: (message: UnackedSharedMessage) => void
}

/** A topic decoded from another node's batch, with its cached local subscribers. */
class ReceivedTopic {
  readonly names: TopicNames
  readonly tenant: TenantId
  readonly topicBytes: Uint8Array
  readonly #parts: ReceiverParts
  readonly #found: (bytes: number) => void
  #match: { readonly alive: boolean } = { alive: false }
  #fanout: Fanout | null = null

  /**
   * @param found called each time this object caches a list of the topic's local subscribers. It receives the list's
   * estimated size in bytes, so that the cache's memory can be limited.
   */
  constructor(names: TopicNames, parts: ReceiverParts, found: (bytes: number) => void) {
    this.#found = found
    this.names = names
    this.tenant = names.tenant as TenantId
    this.topicBytes = unpooled(Buffer.from(names.topic))
    this.#parts = parts
  }

  get fanout(): Fanout {
    if (this.#fanout !== null && this.#match.alive) return this.#fanout
    const { names, tenant } = this
    const { node, table, matchOf } = this.#parts
    const match = (this.#match = matchOf(tenant, names.topic))
    // The sender's copy of the routes may lack a new subscription, which may have replaced the one that it names.
    const nodes = [{ node, filters: names.filters }, ...(match.nodes?.filter((each) => each.node === node) ?? [])]
    this.#fanout = new Fanout(
      {
        tenant,
        topic: names.topic,
        nodes,
        inboxes: [],
        unlisted: null,
        connectors: [],
        groups: [],
        plugins: [],
        streams: [],
      },
      table,
      node,
      null,
      table.pendingFilters(tenant, names.topic),
    )
    this.#found(this.#fanout.bytes)
    return this.#fanout
  }
}

// One reader is reused for all incoming batches, which is safe because each batch is handled synchronously.
const reader = new BatchReader()
const view = new PublishView()
const publication = new Publication()

export class Receiver {
  messages = 0
  delivered = 0
  /**
   * Number of batches of forwarded messages that were ignored because the sending node has restarted since it sent
   * them.
   */
  stale = 0
  /** Number of batches of messages from other nodes that were wholly or partly malformed. */
  malformed = 0
  readonly #parts: ReceiverParts
  readonly #topics = new ByteCache<ReceivedTopic>(TOPICS)
  #cacheBytes = 0
  readonly #publishers = new ByteCache<string>(slotCapacity(PUBLISHERS))
  /**
   * The highest incarnation number seen from each node that forwards messages here. A batch with a lower number was
   * sent before that node restarted, and is ignored.
   */
  readonly #incarnations = new Map<string, number>()
  /** The topics of the batch being decoded, indexed by the number with which its messages refer to them. Null if fenced. */
  readonly #numbered: (ReceivedTopic | null)[] = []

  constructor(parts: ReceiverParts) {
    this.#parts = parts
  }

  /**
   * Called when another node is dead or has left. Deletes the incarnation number that was kept to detect its restarts.
   */
  forget(node: string): void {
    this.#incarnations.delete(node)
  }

  /** Delivers all messages of a batch from another node to local subscribers. */
  received(from: string, batch: Buffer): void {
    this.#walk(from, batch, null)
  }

  /**
   * Delivers a batch of shared subscription messages from another node and returns an {@link OUTCOME} for each. Returns
   * null if the batch is malformed or its sender has since restarted.
   */
  receivedShared(from: string, batch: Buffer): number[] | null {
    const outcomes: number[] = []
    return this.#walk(from, batch, outcomes) ? outcomes : null
  }

  #walk(from: string, batch: Buffer, outcomes: number[] | null): boolean {
    if (!reader.begin(batch)) return this.#bad()
    const incarnation = this.#incarnations.get(from) ?? 0
    if (reader.incarnation < incarnation) {
      this.stale++
      return false
    }
    if (reader.incarnation > incarnation) this.#incarnations.set(from, reader.incarnation)
    this.#numbered.length = 0
    let publisher = ''
    for (;;) {
      const found = reader.next()
      if (found === 'end') return true
      if (found === 'bad') return this.#bad()
      if (found === 'topic') {
        const topic = this.#find()
        if (topic === null) return this.#bad()
        this.#numbered.push(this.#parts.fences?.has(from, topic.tenant) ? null : topic)
        continue
      }
      if (reader.newPublisher) publisher = this.#publisher()
      const topic = this.#numbered[reader.topic]
      if (!topic) outcomes?.push(OUTCOME.taken)
      else if (found === 'packets') {
        if (topic.names.group !== null || !this.#packets(topic, publisher)) return this.#bad()
      } else this.#message(topic, publisher, outcomes)
    }
  }

  /**
   * Adds the size of a newly cached topic or subscriber list to the total, and clears the cache if the total exceeds its limit.
   * One list counts for at most a quarter of the limit, so that a huge list does not clear the cache every time.
   */
  readonly #found = (bytes: number): void => {
    this.#cacheBytes += Math.min(weigh(bytes, 0), thresholds.forwardCacheBytesMax / 4)
    if (this.#cacheBytes <= thresholds.forwardCacheBytesMax) return
    crossed('forwardCacheBytesMax')
    this.#cacheBytes = 0
    this.#topics.clear()
  }

  #bad(): false {
    this.malformed++
    return false
  }

  #find(): ReceivedTopic | null {
    const { batch, start, end } = reader
    const known = this.#topics.find(batch, start, end)
    if (known !== null) return known
    const names = readTopicBlock(batch.subarray(start, end))
    if (names === null) return null
    const topic = new ReceivedTopic(names, this.#parts, this.#found)
    if (checkTopicName(topic.topicBytes, 0, topic.topicBytes.length) !== 0) return null
    if (this.#topics.keep(batch, start, end, topic)) this.#found(TOPIC_BYTES + NAME_COPIES * (end - start))
    return topic
  }

  #publisher(): string {
    const { batch, publisherStart, publisherEnd } = reader
    const known = this.#publishers.find(batch, publisherStart, publisherEnd)
    if (known !== null) return known
    const publisher = batch.toString('utf8', publisherStart, publisherEnd)
    this.#publishers.keep(batch, publisherStart, publisherEnd, publisher)
    return publisher
  }

  #message(topic: ReceivedTopic, publisher: string, outcomes: number[] | null): void {
    const { identity } = reader
    if (identity !== null && topic.names.group !== null) {
      const { group, filters } = topic.names
      const receiver = receiverOf({ group: group.name, filter: filters[0]!, ordered: group.ordered })
      const isRepeat = this.#parts.table.repeats.has(topic.tenant, identity, receiver)
      if (isRepeat || reader.isQuery) return void outcomes?.push(isRepeat ? OUTCOME.taken : OUTCOME.absent)
    }
    this.messages++
    const expiry = this.#leftSeconds(reader.expirySeconds, reader.timestamp)
    if (expiry === 0) {
      this.#parts.dropped('expired', topic.tenant, topic.names.topic, reader.qos, 1)
      outcomes?.push(OUTCOME.taken)
      return
    }
    const { batch, propertiesStart, propertiesEnd } = reader
    publication.begin(topic.names.topic, publisher, reader.timestamp)
    publication.setTopicBytes(topic.topicBytes)
    publication.payloadBuffer = batch
    publication.payloadStart = reader.start
    publication.payloadEnd = reader.end
    publication.properties = propertiesStart < propertiesEnd ? batch.subarray(propertiesStart, propertiesEnd) : NO_BYTES
    publication.qos = reader.qos
    publication.retain = reader.retain
    publication.expirySeconds = expiry
    publication.originalExpirySeconds = reader.expirySeconds
    publication.withdrawEarlyMs = reader.withdrawEarlyMs
    publication.identity = identity
    if (topic.names.group !== null) {
      const outcome = this.#toMember(topic, outcomes === null || reader.force)
      if (outcomes !== null) outcomes.push(outcome)
      else if (outcome !== OUTCOME.taken) this.#redeliver(topic)
      return
    }
    const { fanout } = topic
    this.delivered += fanout.localCount
    deliverLocal(publication, fanout)
    outcomes?.push(OUTCOME.taken)
  }

  /**
   * Offers a group's message to the other nodes, because no member on this node takes it. The members may have declined it,
   * or the sending node may not yet have learned that the last one left.
   */
  #redeliver({ tenant, names }: ReceivedTopic): void {
    const { name: group, ordered } = names.group!
    const key = { tenant, group, filter: names.filters[0]!, ordered }
    this.#parts.redeliver({ group: key, message: publication.message(), redirected: true })
  }

  #toMember(topic: ReceivedTopic, ignoreCapacity: boolean): number {
    const { group, filters } = topic.names
    const local = this.#parts.table.group(topic.tenant, group!.name, filters[0]!, group!.ordered)
    if (local === undefined) return OUTCOME.absent
    const settings = this.#parts.settings?.of(topic.tenant)
    const declined = declinedByAll(local, publication)
    if (declined === 'not-authorized') return OUTCOME.denied
    if (declined === 'too-large') return OUTCOME.tooLarge
    const orderBy = orderOf({ group: group!.name, ordered: local.ordered }, settings ?? NO_ORDER)
    const chosen = pickAllowedMember(local, publication, ignoreCapacity, orderBy)
    if (chosen === null) return OUTCOME.full
    this.delivered++
    deliverToMember(local, publication, chosen)
    return OUTCOME.taken
  }

  /**
   * Delivers consecutive encoded QoS 0 PUBLISH packets from another node to local subscribers. Returns false if they
   * are invalid.
   */
  #packets(topic: ReceivedTopic, publisher: string): boolean {
    const { batch, start, end, version, count, timestamp } = reader
    const packets = batch.subarray(start, end)
    const largest = largestPlain(packets, topic.topicBytes)
    if (largest < 0) return false
    this.messages += count
    const { fanout } = topic
    const plain = version === 5 ? fanout.plain5 : fanout.plain3
    this.delivered += count * fanout.localCount
    if (
      plain.length < fanout.localCount ||
      largest > fanout.packetBytesMax ||
      isShared(largest) ||
      fanout.watch.messages
    ) {
      this.#oneByOne(packets, topic, publisher)
      return true
    }
    if (!mayFanOut(fanout, packets.length, count, topic.names.topic, 0)) return true
    let taken = 0
    for (let i = 0; i < plain.length; i++) {
      taken += plain[i]!.streaming
        ? plain[i]!.deliverPackets(packets, count, topic.names.topic, timestamp, publisher)
        : sendQos0(plain[i]!, packets, 0, packets.length, count, topic.names.topic)
    }
    if (taken > 0) plain[0]!.traffic.send(topic.tenant, 0, taken * count, taken * packets.length)
    return true
  }

  /**
   * Delivers consecutive encoded QoS 0 packets one by one, for subscribers that need individual encoding or another
   * protocol version.
   */
  #oneByOne(packets: Buffer, topic: ReceivedTopic, publisher: string): void {
    const { version, timestamp } = reader
    const frames = new FrameReader(PACKET_BYTES_MAX)
    frames.push(packets)
    while (frames.next() === FRAME_READY) {
      parsePublish(view, packets, frames.first, frames.start, frames.body, frames.end, version)
      publication.fromView(view, version, topic.names.topic, publisher, timestamp)
      deliverLocal(publication, topic.fanout)
    }
  }

  #leftSeconds(expirySeconds: number, timestamp: number): number {
    if (expirySeconds < 0) return NO_EXPIRY
    const waited = Math.floor((this.#parts.nowMs() - hlcToMs(timestamp)) / 1000)
    return Math.max(0, expirySeconds - Math.max(0, waited))
  }
}

/**
 * Checks that `packets` holds exactly `reader.count` QoS 0 PUBLISH packets that can be sent to subscribers unchanged.
 * Returns the size in bytes of the largest, or -1 if the check fails.
 */
function largestPlain(packets: Buffer, topic: Uint8Array): number {
  const frames = new FrameReader(PACKET_BYTES_MAX)
  frames.push(packets)
  let largest = 0
  for (let i = 0; i < reader.count; i++) {
    if (frames.next() !== FRAME_READY || frames.first !== QOS0_PUBLISH) return -1
    const { start, body, end } = frames
    if (parsePublish(view, packets, QOS0_PUBLISH, start, body, end, reader.version) !== 0) return -1
    // A packet that is forwarded byte for byte must have no topic alias or expiry interval, because those must be
    // rewritten at each hop.
    if (view.topicAlias !== 0 || view.messageExpirySeconds >= 0) return -1
    if (!equalBytes(topic, packets, view.topicStart, view.topicEnd)) return -1
    largest = Math.max(largest, end - start)
  }
  return frames.pending() ? -1 : largest
}
