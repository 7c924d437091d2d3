import type { Message } from '../../model/message.ts'
import { toQueueLimit } from '../../model/queue-limits.ts'
import { exceeds, reaches } from '../../model/thresholds.ts'
import type { TenantSettings } from '../../plugin/index.ts'
import type { Place } from './send-order.ts'

/** The number of waiting messages follows the client's rate, from this up to `thresholds.queuedRetainedMessagesMax`. */
const MESSAGES_MIN = 128
/** They may fill this part of the queue, so that they displace neither each other nor live messages. */
const QUEUE_SHARE = 1 / 4
/** Approximate size of a stored entry's fixed fields. */
const ENTRY_BYTES = 24

export interface QueuedMessage {
  readonly filter: string
  readonly place: Place
  readonly topic: string
  readonly timestamp: number
  readonly bytes: number
}

/**
 * The retained messages that a connection has put into its session's queue and not yet got back, in queue order. A
 * message appears once for each subscription that matched it.
 *
 * A full queue drops entries without notice, which shows only when a later one arrives. So the limit lets one more
 * message pass whenever the client has received a share of the queue in other entries, and none of these.
 */
export class QueuedRetained {
  readonly #messages: QueuedMessage[] = []
  #bytes = 0
  /** The other entries that have arrived since one of these was added or arrived. */
  #others = { messages: 0, bytes: 0 }

  get length(): number {
    return this.#messages.length
  }

  /** @param window the size of the client's storage window */
  accepts(message: Message, window: number, { queueMessagesMax, queueBytesMax }: TenantSettings): boolean {
    if (this.length === 0) return true
    const [messages, bytes] = [toQueueLimit(queueMessagesMax) * QUEUE_SHARE, toQueueLimit(queueBytesMax) * QUEUE_SHARE]
    if (this.#others.messages >= messages || this.#others.bytes >= bytes) return true
    if (reaches('queuedRetainedMessagesMax', this.length)) return false
    if (this.length >= Math.min(Math.max(MESSAGES_MIN, window), messages)) return false
    const totalBytes = this.#bytes + bytesOf(message)
    return !exceeds('queuedRetainedBytesMax', totalBytes) && totalBytes <= bytes
  }

  add(message: Message, { filter, place }: Pick<QueuedMessage, 'filter' | 'place'>): QueuedMessage {
    const queued = { filter, place, topic: message.topic, timestamp: message.timestamp, bytes: bytesOf(message) }
    this.#messages.push(queued)
    this.#bytes += queued.bytes
    this.#others = { messages: 0, bytes: 0 }
    return queued
  }

  /** Removes a message whose write has failed. Returns false if it has already left the queue. */
  remove(queued: QueuedMessage): boolean {
    const at = this.#messages.indexOf(queued)
    if (at >= 0) this.#splice(at, 1)
    return at >= 0
  }

  /**
   * Removes a message that the queue has delivered. Returns it after the earlier ones, which the queue must have dropped.
   * Returns null if this connection did not queue the message.
   */
  arrived({ topic, timestamp }: Message): QueuedMessage[] | null {
    const at = this.#messages.findIndex((queued) => queued.timestamp === timestamp && queued.topic === topic)
    if (at < 0) return null
    this.#others = { messages: 0, bytes: 0 }
    return this.#splice(0, at + 1)
  }

  otherArrived(message: Message): void {
    this.#others.messages++
    this.#others.bytes += bytesOf(message)
  }

  #splice(start: number, count: number): QueuedMessage[] {
    const removed = this.#messages.splice(start, count)
    for (const { bytes } of removed) this.#bytes -= bytes
    return removed
  }
}

function bytesOf({ topic, payload, properties, publisher }: Message): number {
  return ENTRY_BYTES + publisher.length + topic.length + payload.length + properties.length
}
