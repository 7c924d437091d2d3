/**
 * Implements the `out` rule option `resendRetained`. After each connect, the matching retained messages are read page
 * by page and merged into the partition's outbound messages. Rate limits, retries and dead letters thus apply to them.
 *
 * - A retained message does not overtake an older message: the scan starts once the backlog from before the connect has
 *   been read, and leaves out what was published after the connect.
 * - It does not overwrite a newer one: a page is read from storage after all earlier messages have been returned, and
 *   is returned before any later one.
 * - Pages alternate with batches from the queue, so a long scan does not hold up live messages.
 */
import { civilOfTimestamp } from '../../base/civil-time.ts'
import { type Clock, within } from '../../base/clock.ts'
import { connectorClientId, partitionOf } from '../../base/connector-inbox.ts'
import { Fifo } from '../../base/fifo.ts'
import { hashText } from '../../base/hash.ts'
import type { HybridClock } from '../../base/hlc.ts'
import type { Message } from '../../base/message.ts'
import type { DropReason } from '../../events/index.ts'
import type { Retain } from '../../retain/index.ts'
import type { Backlog, Connector, OutboundMessage, PartitionQueue } from '../contract.ts'
import { isBridge, type MqttDefinition, type MqttRule } from './definition.ts'
import { TopicMapping } from './mapping.ts'

/** Interval at which the backlog is polled until it is empty. */
const POLL_MS = 200
/** Live messages wait while a page is read, so a read has a short deadline, and a long pause follows a failure. */
const PAGE_DEADLINE_MS = 2_000
const RETRY_MS = 5_000
const RECENT_TOPICS_MAX = 4_096

export interface ResendParts {
  retain: Pick<Retain, 'match'>
  backlog(): Promise<Backlog>
  hlc: HybridClock
  clock: Clock
}

/** Returns `queue` itself if no rule of the connector resends retained messages. */
export function withRetainedResend(
  queue: PartitionQueue,
  connector: Connector,
  partition: number,
  parts: ResendParts,
): PartitionQueue {
  const { definition } = connector
  if (!isBridge(definition) || !definition.out.some((rule) => rule.resendRetained)) return queue
  return new ResendingQueue(queue, connector as Connector<MqttDefinition>, partition, parts)
}

class ResendingQueue implements PartitionQueue {
  readonly #queue: PartitionQueue
  readonly #connector: Connector<MqttDefinition>
  readonly #partition: number
  readonly #parts: ResendParts
  readonly #mapping: TopicMapping
  readonly #rules: MqttRule[]
  /** The batches that were read and are not fully acknowledged. Only those from the queue are acknowledged to it. */
  readonly #unacknowledged = new Fifo<{ count: number; isQueued: boolean }>()
  /**
   * The timestamp of the last retained message that was read from the queue, for the most recent topics. A write to the
   * retained store can lag behind the queue, and a page then has the previous message.
   */
  readonly #recent = new Map<string, number>()
  /** The position of the next page, or null while no scan is in progress. */
  #scan: { rule: number; after: Uint8Array | null } | null = null
  /** A scan that a reconnect interrupts is finished and then repeated, so that it also ends on a flapping link. */
  #mustRepeat = false
  #connectTimestamp = 0
  #isBacklogRead = false
  #nextStepMs = 0
  #isPageTurn = false
  #isReading = false
  #queued: OutboundMessage[] | Error | null = null
  #wake = (): void => {}

  constructor(queue: PartitionQueue, connector: Connector<MqttDefinition>, partition: number, parts: ResendParts) {
    this.#queue = queue
    this.#connector = connector
    this.#partition = partition
    this.#parts = parts
    this.#mapping = new TopicMapping(connector.definition.out, 'out')
    this.#rules = connector.definition.out.filter((rule) => rule.resendRetained)
  }

  connected(): void {
    const { hlc, clock } = this.#parts
    this.#mustRepeat = this.#scan !== null && (this.#scan.rule > 0 || this.#scan.after !== null)
    this.#scan ??= { rule: 0, after: null }
    this.#connectTimestamp = hlc.next(clock.now())
    this.#isBacklogRead = false
    this.#wake()
  }

  async read(messagesMax: number, bytesMax: number): Promise<OutboundMessage[]> {
    const { clock } = this.#parts
    for (;;) {
      this.#readQueue(messagesMax, bytesMax)
      const queued = this.#queued
      if (queued instanceof Error) throw queued
      const waitMs = this.#scan === null ? Infinity : this.#nextStepMs - clock.monotonic()
      if (queued !== null && !(waitMs <= 0 && this.#isBacklogRead && this.#isPageTurn)) return this.#take(queued)
      if (waitMs > 0) {
        await this.#wait(waitMs)
        continue
      }
      this.#isPageTurn = false
      const page = await this.#step(messagesMax, bytesMax).catch(() => this.#pause(RETRY_MS))
      if (page.length === 0 || this.#queued instanceof Error) continue
      this.#unacknowledged.push({ count: page.length, isQueued: false })
      return page
    }
  }

  acknowledge(count: number): void {
    for (let left = count; left > 0; ) {
      const batch = this.#unacknowledged.peek()!
      const taken = Math.min(left, batch.count)
      if (batch.isQueued) this.#queue.acknowledge(taken)
      left -= taken
      batch.count -= taken
      if (batch.count === 0) this.#unacknowledged.shift()
    }
  }

  reportExpired(message: Message): void {
    this.#queue.reportExpired(message)
  }

  reportDropped(message: Message, reason: DropReason): void {
    this.#queue.reportDropped(message, reason)
  }

  close(): Promise<void> {
    this.#scan = null
    return this.#queue.close()
  }

  #readQueue(messagesMax: number, bytesMax: number): void {
    if (this.#isReading) return
    this.#isReading = true
    const settle = (result: OutboundMessage[] | Error): void => {
      this.#queued = result
      this.#wake()
    }
    this.#queue.read(messagesMax, bytesMax).then(settle, settle)
  }

  #take(queued: OutboundMessage[]): OutboundMessage[] {
    this.#queued = null
    this.#isReading = false
    this.#isPageTurn = true
    for (const { message } of queued) {
      if (message.timestamp > this.#connectTimestamp) this.#isBacklogRead = true
      if (!message.retain) continue
      this.#recent.delete(message.topic)
      this.#recent.set(message.topic, message.timestamp)
      if (this.#recent.size > RECENT_TOPICS_MAX) this.#recent.delete(this.#recent.keys().next().value!)
    }
    this.#unacknowledged.push({ count: queued.length, isQueued: true })
    return queued
  }

  /** Polls the backlog or reads one page. Returns the messages to resend, which may be none. */
  async #step(messagesMax: number, bytesMax: number): Promise<OutboundMessage[]> {
    const connectTimestamp = this.#connectTimestamp
    if (!this.#isBacklogRead) {
      const { messages } = await this.#parts.backlog()
      this.#isBacklogRead = messages === 0 && connectTimestamp === this.#connectTimestamp
      return this.#pause(this.#isBacklogRead ? 0 : POLL_MS)
    }
    const { tenant, id } = this.#connector
    const scan = this.#scan!
    const rule = this.#rules[scan.rule]!
    const request = { after: scan.after, messagesMax, bytesMax, deadlineMs: PAGE_DEADLINE_MS }
    const { messages, next } = await this.#parts.retain.match(tenant, (rule.localPrefix ?? '') + rule.filter, request)
    if (connectTimestamp !== this.#connectTimestamp) return []
    scan.after = next
    if (next === null && ++scan.rule === this.#rules.length) {
      this.#scan = this.#mustRepeat ? { rule: 0, after: null } : null
      this.#mustRepeat = false
    }
    return messages
      .filter((message) => this.#isResent(message, rule))
      .map((message) => ({
        id: `${id}-retained-${message.timestamp}-${hashText(message.topic) >>> 0}`,
        kind: 'message',
        timeMs: civilOfTimestamp(this.#parts.clock, message.timestamp),
        message: { ...message, retain: true },
      }))
  }

  #isResent({ topic, timestamp, publisher }: Message, rule: MqttRule): boolean {
    const { name, definition } = this.#connector
    return (
      timestamp <= this.#connectTimestamp &&
      timestamp >= (this.#recent.get(topic) ?? 0) &&
      publisher !== connectorClientId(name) &&
      partitionOf(topic, definition.partitions) === this.#partition &&
      this.#mapping.map(topic)?.rule === rule
    )
  }

  #pause(delayMs: number): OutboundMessage[] {
    this.#nextStepMs = this.#parts.clock.monotonic() + delayMs
    return []
  }

  /** Waits for a batch from the queue or a connect, for at most `waitMs`. */
  #wait(waitMs: number): Promise<unknown> {
    const woken = new Promise<void>((resolve) => (this.#wake = resolve))
    return waitMs === Infinity ? woken : within(this.#parts.clock, waitMs, woken)
  }
}
