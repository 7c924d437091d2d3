/**
 * Forwards messages to one other node. Messages are batched per event loop turn, and queued while the link to that node
 * is full.
 *
 * Hot path: {@link PeerSender.send} runs for every forwarded message and allocates nothing (bench/micro/deliver.ts).
 */

import { unpooledCopy } from '../../base/bytes/unpooled.ts'
import { Fifo } from '../../base/collections/fifo.ts'
import { BrokerError } from '../../base/errors.ts'
import type { TenantId } from '../../domain/ids.ts'
import { type Message, type QoS, setWithdrawal, unpoolMessage } from '../../domain/message.ts'
import type { DropReason } from '../../events/index.ts'
import type { GroupKey, Identity } from '../../inbox/index.ts'
import { HOLD_MS } from '../../kv/client/client.ts'
import type { SendResult } from '../../rpc/index.ts'
import type { ProtocolVersion } from '../codec/index.ts'
import type { NodeRoute, Sent } from '../routing/clean/remote-route.ts'
import { Publication } from '../routing/publication.ts'
import type { UnackedSharedMessage } from '../session/shared-inflight.ts'
import { BatchReader, readTopicBlock } from './batch-reader.ts'
import { type BatchTopic, BatchWriter, type TopicNames, topicBlock } from './batch-writer.ts'

export interface NodeLimits {
  /**
   * Maximum bytes in a batch of messages forwarded to another node, chosen to fit in one RPC frame. A larger message
   * gets a batch of its own.
   */
  batchBytes: number
  /** QoS 0 messages for another node are dropped while more than this many bytes wait to be sent to it. */
  qos0BytesMax: number
  /**
   * QoS 1 and 2 messages for another node wait while more than this many bytes are buffered for it. The value is lower
   * than the buffer limit of the connection to that node, to leave space for other traffic.
   */
  heldBytesMax: number
  /**
   * Maximum total bytes of the QoS 1 and 2 messages that wait for space in the link to one node. Further messages are
   * refused.
   */
  waitingBytesMax: number
  /**
   * Maximum time in ms that a QoS 1 or 2 message waits for space in the RPC link to another node. After that it is
   * refused.
   */
  waitMsMax: number
}

export const NODE_LIMITS: NodeLimits = {
  batchBytes: 60 * 1024,
  qos0BytesMax: 8 * 1024 * 1024,
  heldBytesMax: 24 * 1024 * 1024,
  waitingBytesMax: 64 * 1024 * 1024,
  waitMsMax: HOLD_MS,
}

/** What a {@link PeerSender} needs from its environment: the link to the target node, a clock and callbacks. */
export interface NodeLink {
  /**
   * Sends a batch of forwarded messages to the target node. The caller may reuse the buffer as soon as this returns.
   */
  send(batch: Buffer): SendResult
  /** Returns the number of bytes in the send buffer of the link to the target node. */
  bufferedBytes(): number
  /** Returns the monotonic time in ms. */
  nowMs(): number
  /** Schedules a flush of the batch of messages for the target node, at the end of this event loop turn. */
  pending(sender: PeerSender): void
  /**
   * Called when messages for another node must wait because the connection to it is full. The implementation must call
   * {@link PeerSender.tick} later to retry them.
   */
  waiting(): void
  dropped(reason: DropReason, tenant: TenantId, topic: string, qos: QoS, count: number): void
  /**
   * Redelivers a shared subscription message to another group member, because the node that it was meant for cannot be
   * reached.
   */
  redeliver(message: UnackedSharedMessage): void
}

/**
 * The state of a node to which messages are forwarded.
 * - `unknown`: its address is not known yet, so QoS 1 and 2 messages wait.
 * - `gone`: gossip has declared it dead, or it has left, so publishers do not wait for it. It may only be stalled, so the
 *   link still buffers QoS 1 and 2 messages for its subscribers, until it is fenced and loses its routes. Messages of
 *   shared subscriptions go to other members instead.
 */
export type NodeState = 'unknown' | 'joined' | 'gone'

interface Waiting {
  topic: NodeTopic
  message: Message
  identity: Identity | null
  bytes: number
  sinceMs: number
  done: (error: Error | null) => void
}

/** Estimated memory overhead in bytes of each message that waits to be forwarded to another node. */
const WAITING_BYTES = 200

/** Maximum wait in ms for a node whose address is unknown. It is short, because another node may know the address. */
const UNKNOWN_NODE_MS_MAX = 10_000

const scratch = new Publication()

export class PeerSender {
  readonly node: string
  state: NodeState = 'unknown'
  sent = 0
  readonly #link: NodeLink
  readonly #limits: NodeLimits
  readonly #batch: BatchWriter
  /**
   * The batches of messages that could not be sent yet, because the connection to the target node was full. They must
   * be retried, because their messages were already accepted from the publishers.
   */
  #unsent: Buffer[] = []
  #unsentBytes = 0
  readonly #waiting = new Fifo<Waiting>()
  #waitingBytes = 0
  /**
   * The number of bytes waiting to be sent to the target node. It is read once per batch, so that checking the buffer
   * limits needs no call for each message.
   */
  #linkBytes = 0
  #flushScheduled = false

  constructor(node: string, incarnation: number, link: NodeLink, limits: NodeLimits = NODE_LIMITS) {
    this.node = node
    this.#link = link
    this.#limits = limits
    this.#batch = new BatchWriter(incarnation, limits.batchBytes)
  }

  topic(names: TopicNames): NodeTopic {
    return new NodeTopic(this, names)
  }

  /**
   * The total bytes of the messages that are accepted for forwarding to the target node but not yet passed to the RPC
   * link.
   */
  get heldBytes(): number {
    return this.#batch.bytes + this.#unsentBytes
  }

  get waitingMessages(): number {
    return this.#waiting.length
  }

  /**
   * True while messages for the target node are waiting because the connection to it is full. The caller must then call
   * {@link tick} to retry them.
   */
  get busy(): boolean {
    return this.#waiting.length > 0 || this.#unsent.length > 0
  }

  send(topic: NodeTopic, publication: Publication): Sent {
    const size = this.#batch.sizeOf(topic, publication)
    if (publication.qos === 0) {
      if (!this.#takesQos0(size)) {
        this.#drop(topic, 0, 1)
        return 'dropped'
      }
    } else if (
      this.state !== 'joined' ||
      this.#waiting.length > 0 ||
      !this.#hasCapacity(size, this.#limits.heldBytesMax)
    ) {
      if (this.state !== 'gone') return 'full'
      if (topic.names.group !== null || !this.#hasCapacity(size, this.#limits.heldBytesMax)) {
        this.#drop(topic, publication.qos, 1)
        return 'dropped'
      }
    }
    this.#makeSpace(size)
    this.#batch.add(topic, publication)
    this.sent++
    return 'accepted'
  }

  sendPackets(
    topic: NodeTopic,
    publisher: string,
    timestamp: number,
    packets: { version: ProtocolVersion; buffer: Buffer; start: number; end: number; count: number },
  ): void {
    const size = this.#batch.sizeOfPackets(topic, publisher, packets.end - packets.start)
    if (!this.#takesQos0(size)) return this.#drop(topic, 0, packets.count)
    this.#makeSpace(size)
    this.#batch.addPackets(topic, publisher, timestamp, packets)
    this.sent += packets.count
  }

  wait(
    topic: NodeTopic,
    message: Message,
    done: (error: Error | null) => void,
    identity: Identity | null = null,
  ): void {
    const bytes = WAITING_BYTES + message.payload.length + message.properties.length + message.topic.length
    const full = this.#waiting.length > 0 && this.#waitingBytes + bytes > this.#limits.waitingBytesMax
    if (full) return done(this.#refuse(topic, message.qos))
    this.#waiting.push({ topic, message: unpoolMessage(message), identity, bytes, sinceMs: this.#link.nowMs(), done })
    this.#waitingBytes += bytes
    this.#link.waiting()
  }

  /** Passes the collected batch of messages to the RPC link, to be sent to the target node. */
  flush(): void {
    this.#flushScheduled = false
    if (!this.#batch.empty) this.#handOver()
    if (this.state === 'gone') this.#batch.freeBuffer()
  }

  /**
   * Retries the messages that are waiting for space in the connection to the target node, and refuses those that have
   * waited too long.
   */
  tick(nowMs: number): void {
    this.#retryUnsent()
    if (this.state === 'joined') this.#admit()
    const waitMsMax = Math.min(this.#limits.waitMsMax, this.state === 'joined' ? HOLD_MS : UNKNOWN_NODE_MS_MAX)
    for (let first = this.#waiting.peek(); first !== undefined; first = this.#waiting.peek()) {
      if (nowMs - first.sinceMs < waitMsMax) break
      this.#shift(first, this.#refuse(first.topic, first.message.qos))
    }
  }

  joined(): void {
    this.state = 'joined'
    this.#retryUnsent()
    this.#admit()
  }

  /**
   * Called when the target node is dead or has left. Drops the messages pending for it, or redelivers them to other
   * shared group members, and stops their publishers from waiting.
   */
  gone(): void {
    this.state = 'gone'
    if (!this.#batch.empty) this.#discard(this.#batch.take())
    // The target node is dead or has left, so free the buffer used for its messages. In a cluster whose nodes are often
    // replaced, most such nodes never return.
    this.#batch.freeBuffer()
    for (const batch of this.#unsent) this.#discard(batch)
    this.#unsent = []
    this.#unsentBytes = 0
    for (let first = this.#waiting.peek(); first !== undefined; first = this.#waiting.peek()) {
      const { message, topic } = first
      const group = orderedGroupOf(topic.names)
      if (group === null) this.#drop(topic, message.qos, 1)
      else this.#link.redeliver({ group, message })
      this.#shift(first, null)
    }
  }

  #takesQos0(size: number): boolean {
    return this.state === 'joined' && this.#hasCapacity(size, this.#limits.qos0BytesMax)
  }

  #hasCapacity(size: number, bytesMax: number): boolean {
    // Query how many bytes are buffered for the target node only when a new batch starts, not for every message. Until
    // that batch is sent, only this sender adds to the buffered bytes.
    if (this.#batch.empty) this.#linkBytes = this.#link.bufferedBytes()
    const held = this.#linkBytes + this.#batch.bytes + this.#unsentBytes
    // If nothing is buffered for the target node, accept even a message that is larger than the buffer limit. It could
    // never be sent otherwise.
    return held === 0 || held + size <= bytesMax
  }

  #makeSpace(size: number): void {
    if (!this.#batch.fits(size)) {
      this.#handOver()
      this.#linkBytes = this.#link.bufferedBytes()
    }
    if (this.#flushScheduled) return
    this.#flushScheduled = true
    this.#link.pending(this)
  }

  #handOver(): void {
    const batch = this.#batch.take()
    if (this.#unsent.length > 0) this.#retryUnsent()
    const result = this.#unsent.length > 0 ? 'buffer-full' : this.#link.send(batch)
    if (result === 'accepted') return
    if (this.state !== 'gone' && (result === 'buffer-full' || result === 'unknown-peer')) {
      // The batch cannot be sent now: the connection to the target node is full of other traffic, or that node is about
      // to rejoin the cluster. Keep the batch for a retry, because its messages were already accepted from their
      // publishers.
      this.#unsent.push(unpooledCopy(batch))
      this.#unsentBytes += batch.length
      this.#link.waiting()
    } else this.#discard(batch, result === 'too-large' ? 'too-large' : 'link-lost')
  }

  #retryUnsent(): void {
    let taken = 0
    for (const batch of this.#unsent) {
      const result = this.#link.send(batch)
      if (result === 'buffer-full' || result === 'unknown-peer') break
      if (result !== 'accepted') this.#discard(batch)
      taken++
      this.#unsentBytes -= batch.length
    }
    if (taken > 0) this.#unsent = this.#unsent.slice(taken)
  }

  /** Moves the messages that waited for buffer space into the outgoing batch, oldest first, for as long as they fit. */
  #admit(): void {
    for (let first = this.#waiting.peek(); first !== undefined; first = this.#waiting.peek()) {
      scratch.fromMessage(first.message)
      scratch.identity = first.identity
      const size = this.#batch.sizeOf(first.topic, scratch)
      if (!this.#hasCapacity(size, this.#limits.heldBytesMax)) return
      this.#makeSpace(size)
      this.#batch.add(first.topic, scratch)
      this.sent++
      this.#shift(first, null)
    }
  }

  #shift(first: Waiting, error: Error | null): void {
    this.#waiting.shift()
    this.#waitingBytes -= first.bytes
    first.done(error)
  }

  #refuse(topic: NodeTopic, qos: QoS): BrokerError {
    this.#drop(topic, qos, 1)
    const prefix = `Cannot send to node "${this.node}"`
    if (this.state === 'joined')
      return new BrokerError('OVERLOADED', `${prefix}: its send buffer is full; try again later`)
    return new BrokerError('UNAVAILABLE', `${prefix}: its address is not known yet; try again later`)
  }

  #drop(topic: NodeTopic, qos: QoS, count: number): void {
    const reason = this.state === 'joined' ? 'slow-node' : 'link-lost'
    this.#link.dropped(reason, topic.names.tenant as TenantId, topic.names.topic, qos, count)
  }

  #discard(batch: Buffer, reason: DropReason = 'link-lost'): void {
    const lost: Lost = (tenant, topic, qos, count) => this.#link.dropped(reason, tenant, topic, qos, count)
    discardBatch(batch, lost, (message) => {
      const isRedelivered = this.state === 'gone'
      if (isRedelivered) this.#link.redeliver(message)
      return isRedelivered
    })
  }
}

/** Forwards the messages of one topic to the subscribers on one other node. */
export class NodeTopic implements NodeRoute, BatchTopic {
  readonly names: TopicNames
  readonly block: Uint8Array
  batch = 0
  number = 0
  readonly #sender: PeerSender

  constructor(sender: PeerSender, names: TopicNames) {
    this.#sender = sender
    this.names = names
    this.block = topicBlock(names)
  }

  send(publication: Publication): Sent {
    return this.#sender.send(this, publication)
  }

  sendPackets(
    publisher: string,
    timestamp: number,
    packets: { version: ProtocolVersion; buffer: Buffer; start: number; end: number; count: number },
  ): void {
    this.#sender.sendPackets(this, publisher, timestamp, packets)
  }

  wait(message: Message, done: (error: Error | null) => void, identity: Identity | null = null): void {
    this.#sender.wait(this, message, done, identity)
  }
}

export type Lost = (tenant: TenantId, topic: string, qos: QoS, count: number) => void

/**
 * Discards a batch of forwarded messages that cannot be delivered. QoS 1 and 2 messages of ordered shared subscriptions
 * are passed to `redeliver`, which may send them to another member. Every message that is not redelivered is reported
 * to `lost`.
 */
export function discardBatch(batch: Buffer, lost: Lost, redeliver: (message: UnackedSharedMessage) => boolean): void {
  const reader = new BatchReader()
  const topics: (TopicNames | null)[] = []
  let publisher = ''
  if (!reader.begin(batch)) return
  for (let found = reader.next(); found !== 'end' && found !== 'bad'; found = reader.next()) {
    if (found === 'topic') {
      topics.push(readTopicBlock(batch.subarray(reader.start, reader.end)))
      continue
    }
    if (reader.newPublisher) publisher = batch.toString('utf8', reader.publisherStart, reader.publisherEnd)
    const names = topics[reader.topic]!
    const [qos, count] = found === 'message' ? ([reader.qos, 1] as const) : ([0, reader.count] as const)
    const group = names === null || qos === 0 ? null : orderedGroupOf(names)
    if (group !== null && redeliver({ group, message: messageIn(reader, names!.topic, publisher) })) continue
    lost((names?.tenant ?? '') as TenantId, names?.topic ?? '', qos, count)
  }
}

/** A batch has QoS 1 and 2 messages only of ordered groups, because those of other groups are offered in requests. */
function orderedGroupOf({ tenant, filters, group }: TopicNames): GroupKey | null {
  if (group === null) return null
  return { tenant: tenant as TenantId, group: group.name, filter: filters[0]!, ordered: group.ordered }
}

/**
 * Returns a copy of the message at which `reader` is positioned. The copy is needed because the batch's buffer will be
 * reused.
 */
function messageIn(reader: BatchReader, topic: string, publisher: string): Message {
  const { batch, qos, retain, expirySeconds, timestamp } = reader
  const payload = Buffer.from(batch.subarray(reader.start, reader.end))
  const properties = Buffer.from(batch.subarray(reader.propertiesStart, reader.propertiesEnd))
  const message: Message = { topic, payload, qos, retain, properties, expirySeconds, timestamp, publisher }
  return setWithdrawal(message, reader.withdrawEarlyMs)
}
