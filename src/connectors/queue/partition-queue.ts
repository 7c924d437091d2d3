import { assert } from '../../base/assert.ts'
import { Fifo } from '../../base/collections/fifo.ts'
import { BrokerError } from '../../base/errors.ts'
import { civilOfTimestamp, whenCivilSettled } from '../../base/time/civil-time.ts'
import { randomName } from '../../base/time/clock.ts'
import { type Message, unpoolMessage } from '../../domain/message.ts'
import type { DropReason } from '../../events/index.ts'
import { type Feed, type FeedEntry, ownerNameOf, type SessionHandle } from '../../inbox/index.ts'
import type { Connector, OutboundMessage, PartitionQueue } from '../contract.ts'
import { partitionKey, type QueueParts } from './parts.ts'

/**
 * Limits how many unacknowledged messages from one of a connector's queues are held in memory, by count and by bytes.
 * The rest of the backlog stays on disk.
 */
const IN_MEMORY = { credit: 2_048, bytesMax: 16 * 1024 * 1024 }
const PEEK_PAGE = { limit: 256, bytesMax: 1024 * 1024 }

type Parts = Pick<QueueParts, 'inbox' | 'router' | 'events' | 'clock' | 'random'>

/**
 * Reads the stored message queue (inbox) of one connector partition, as its only consumer. It works like a client
 * connection that reads a persistent session's queue.
 */
export class InboxPartitionQueue implements PartitionQueue {
  readonly #parts: Parts
  readonly #idPrefix: string
  readonly #unread = new Fifo<FeedEntry>()
  /** The sequence numbers of the messages that were read and are not acknowledged yet. */
  readonly #unacknowledged = new Fifo<number>()
  #lastAcknowledged = 0
  #attached: { owner: SessionHandle; feed: Feed; lost: (error: Error) => void } | null = null
  /**
   * True while this node is late in renewing its time-limited right (lease) to read the connector's queue. Another node
   * may be about to take the queue over, so no new messages are read.
   */
  #isSuspended = false
  #ended: Error | null = null
  #released: Promise<void> = Promise.resolve()
  #wake: (() => void) | null = null

  private constructor(parts: Parts, idPrefix: string) {
    this.#parts = parts
    this.#idPrefix = idPrefix
  }

  static async open(
    parts: Parts,
    connector: Connector,
    partition: number,
    lost: (error: Error) => void,
  ): Promise<InboxPartitionQueue> {
    const { inbox, random } = parts
    const queue = new InboxPartitionQueue(parts, `${connector.id}-${partition}-`)
    const owner = await inbox.connectors.attach({
      ...partitionKey(connector, partition),
      connection: `connector-${randomName(random, 20)}`,
      lost: () => queue.#lose("this node's lease on the range that stores the queue has expired"),
      suspend: (isSuspended) => {
        queue.#isSuspended = isSuspended
        queue.#wake?.()
      },
    })
    const feed = inbox.open(owner, IN_MEMORY, {
      entries: (entries) => {
        for (const entry of entries) {
          if (entry.message !== null) unpoolMessage(entry.message)
          queue.#unread.push(entry)
        }
        queue.#wake?.()
      },
      lost: (reason) => queue.#lose(LOSS_CAUSES[reason]),
    })
    queue.#attached = { owner, feed, lost }
    if (queue.#ended === null) return queue
    await queue.#release()
    throw queue.#ended
  }

  async read(messagesMax: number, bytesMax: number): Promise<OutboundMessage[]> {
    assert(this.#wake === null, 'A partition queue has one pending read at a time')
    const { inbox, clock } = this.#parts
    for (;;) {
      // This node may read the queue only while it holds a time-limited lease. The lease may have expired unnoticed
      // while the process was paused, so check it before returning messages.
      const nowMs = clock.monotonic()
      if (nowMs >= inbox.lease.untilMs) inbox.lease.check(nowMs)
      if (this.#ended !== null) throw this.#ended
      // A message must have the same time in every attempt, so none is read while civil time is provisional.
      const settling = whenCivilSettled(clock)
      void settling?.then(() => this.#wake?.())
      const messages = this.#isSuspended || settling !== null ? [] : this.#take(messagesMax, bytesMax)
      if (messages.length > 0) return messages
      await new Promise<void>((resolve) => {
        this.#wake = resolve
      })
      this.#wake = null
    }
  }

  async peek(afterId: string | null): Promise<OutboundMessage[]> {
    const after = Math.max(this.#lastAcknowledged, Number(afterId?.slice(this.#idPrefix.length) ?? 0))
    const { entries } = await this.#parts.inbox.peek(this.#attached!.owner, { after, ...PEEK_PAGE })
    return this.#isSuspended || this.#ended !== null ? [] : entries.map((entry) => this.#outboundOf(entry))
  }

  acknowledge(count: number): void {
    if (this.#ended !== null) return
    assert(count <= this.#unacknowledged.length, 'Only messages that were read can be acknowledged')
    for (let i = 0; i < count; i++) {
      this.#lastAcknowledged = this.#unacknowledged.shift()!
      this.#attached!.feed.acknowledge(this.#lastAcknowledged)
    }
  }

  reportSent(message: Message): void {
    this.#parts.router.meter.sentMessage(this.#attached!.owner.tenant, message)
  }

  reportExpired(message: Message): void {
    this.reportDropped(message, 'expired')
  }

  reportDropped({ topic, qos }: Pick<Message, 'topic' | 'qos'>, reason: DropReason): void {
    const { tenant, inbox } = this.#attached!.owner
    this.#parts.events.drop(reason, tenant, ownerNameOf(inbox), topic, qos)
  }

  close(): Promise<void> {
    this.#end(new BrokerError('CLOSED', "Cannot read a connector's queue: it is closed"))
    return this.#released
  }

  #take(messagesMax: number, bytesMax: number): OutboundMessage[] {
    const messages: OutboundMessage[] = []
    let bytes = 0
    while (this.#unread.length > 0 && messages.length < messagesMax) {
      const entry = this.#unread.peek()!
      bytes += entry.message!.payload.length
      if (messages.length > 0 && bytes > bytesMax) break
      this.#unread.shift()
      this.#unacknowledged.push(entry.sequence)
      messages.push(this.#outboundOf(entry))
    }
    return messages
  }

  #outboundOf({ sequence, standing, message }: FeedEntry): OutboundMessage {
    const timeMs = civilOfTimestamp(this.#parts.clock, message!.timestamp)
    return { id: this.#idPrefix + sequence, kind: standing ? 'event' : 'message', timeMs, message: message! }
  }

  #lose(cause: string): void {
    const error = new BrokerError('UNAVAILABLE', `The connector lost access to its outbound message queue: ${cause}`)
    if (this.#end(error)) this.#attached?.lost(error)
  }

  /**
   * Stops reading the connector's queue because of `error`, and releases the queue so that another node can read it.
   * Returns false if reading had already stopped.
   */
  #end(error: Error): boolean {
    if (this.#ended !== null) return false
    this.#ended = error
    this.#wake?.()
    this.#released = this.#release()
    return true
  }

  /**
   * Gives up this node's exclusive right to read the connector's queue, so that another node can take over. A failure
   * is ignored, because that right also ends when this node's lease expires.
   */
  async #release(): Promise<void> {
    if (this.#attached === null) return
    const { owner } = this.#attached
    const request = { owner, expirySeconds: null, discardWill: true, sentUpTo: this.#lastAcknowledged }
    await this.#parts.inbox.detach(request).catch(() => {})
  }
}

const LOSS_CAUSES = {
  'taken-over': 'another node or a restarted instance of the connector has taken over the queue',
  expired: 'it was deleted',
  edited: 'an operator deleted messages from it',
  removed: 'it was deleted',
  closed: 'this node is stopping',
} as const
