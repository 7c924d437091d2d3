/**
 * Implements the `out` rule option `resendRetained`. After each connect, the matching retained messages are read page
 * by page and merged into the partition's outbound messages. Rate limits, retries and dead letters thus apply to them.
 *
 * - A retained message does not overtake an older message: the scan starts once the backlog from before the connect has
 *   been read, and leaves out what was published after the connect.
 * - It does not overwrite a newer one: a retained message from the queue removes its topic from the pages in memory.
 * - Pages are read ahead, by as much as the bridge's rate calls for. Their batches alternate with those from the queue,
 *   so live messages wait neither for a read nor for the end of a long scan.
 */

import { hashText } from '../../base/bytes/hash.ts'
import { setBounded } from '../../base/collections/bounded-map.ts'
import { Fifo } from '../../base/collections/fifo.ts'
import { civilOfTimestamp } from '../../base/time/civil-time.ts'
import { type Clock, within } from '../../base/time/clock.ts'
import type { HybridClock } from '../../base/time/hlc.ts'
import { connectorClientId, partitionOf } from '../../domain/connector-inbox.ts'
import type { Message } from '../../domain/message.ts'
import type { DropReason } from '../../events/index.ts'
import { StorageWindow } from '../../inbox/index.ts'
import type { Retain } from '../../retain/index.ts'
import type { Backlog, Connector, OutboundMessage, PartitionQueue } from '../contract.ts'
import { isBridge, type MqttDefinition, type MqttRule } from './definition.ts'
import { TopicMapping } from './mapping.ts'

/** Interval at which the backlog is polled until it is empty. */
const POLL_MS = 200
/** The topics of live messages are collected while a page is read, so a read has a short deadline. */
const PAGE_DEADLINE_MS = 2_000
const RETRY_MS = 5_000
const RECENT_TOPICS_MAX = 4_096
/** The page that is being sent, and the next. */
const PAGES_MAX = 2

interface Position {
  readonly rule: number
  readonly after: Uint8Array | null
}

interface Page {
  readonly from: Position
  /** The unsent messages by topic. */
  readonly messages: Map<string, Message>
}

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
  #scan: Position | null = null
  #pages: Page[] = []
  /** While a step of the scan is pending: the topics on which the queue has returned a retained message since it began. */
  #superseded: Set<string> | null = null
  readonly #window = new StorageWindow()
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
    // The unsent pages are outdated after an outage, so they are read again.
    this.#scan = this.#pages.find(({ messages }) => messages.size > 0)?.from ?? this.#scan
    this.#pages = []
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
      this.#pages = this.#pages.filter(({ messages }) => messages.size > 0)
      const needsPage = this.#scan !== null && this.#superseded === null && this.#pages.length < PAGES_MAX
      const waitMs = needsPage ? this.#nextStepMs - clock.monotonic() : Infinity
      if (waitMs <= 0) void this.#step(messagesMax, bytesMax)
      const page = this.#pages[0]
      if (page !== undefined && (queued === null || this.#isPageTurn))
        return this.#takeRetained(page, messagesMax, bytesMax)
      if (queued !== null) return this.#take(queued)
      await this.#wait(waitMs > 0 ? waitMs : Infinity)
    }
  }

  peek(afterId: string | null): Promise<OutboundMessage[]> {
    return this.#queue.peek(afterId)
  }

  acknowledge(count: number): void {
    for (let left = count; left > 0;) {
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
    this.#pages = []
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
      for (const page of this.#pages) page.messages.delete(message.topic)
      this.#superseded?.add(message.topic)
      setBounded(this.#recent, message.topic, message.timestamp, RECENT_TOPICS_MAX)
    }
    this.#unacknowledged.push({ count: queued.length, isQueued: true })
    return queued
  }

  #takeRetained({ messages }: Page, messagesMax: number, bytesMax: number): OutboundMessage[] {
    const { clock } = this.#parts
    const batch: OutboundMessage[] = []
    let bytes = 0
    for (const message of messages.values()) {
      bytes += message.payload.length
      if (batch.length === messagesMax || (batch.length > 0 && bytes > bytesMax)) break
      messages.delete(message.topic)
      batch.push({
        id: `${this.#connector.id}-retained-${message.timestamp}-${hashText(message.topic) >>> 0}`,
        isResent: true,
        kind: 'message',
        timeMs: civilOfTimestamp(clock, message.timestamp),
        message: { ...message, retain: true },
      })
    }
    this.#isPageTurn = false
    this.#window.consumed(batch.length, clock.monotonic())
    this.#unacknowledged.push({ count: batch.length, isQueued: false })
    return batch
  }

  /** Polls the backlog or reads one page. */
  async #step(messagesMax: number, bytesMax: number): Promise<void> {
    this.#superseded = new Set()
    const step = this.#isBacklogRead ? this.#readPage(messagesMax, bytesMax, this.#superseded) : this.#pollBacklog()
    await step.catch(() => this.#pause(RETRY_MS))
    this.#superseded = null
    this.#wake()
  }

  async #pollBacklog(): Promise<void> {
    const connectTimestamp = this.#connectTimestamp
    const { messages } = await this.#parts.backlog()
    this.#isBacklogRead ||= messages === 0 && connectTimestamp === this.#connectTimestamp
    this.#pause(this.#isBacklogRead ? 0 : POLL_MS)
  }

  async #readPage(batchSize: number, bytesMax: number, superseded: ReadonlySet<string>): Promise<void> {
    const { retain, clock } = this.#parts
    const connectTimestamp = this.#connectTimestamp
    const from = this.#scan!
    const rule = this.#rules[from.rule]!
    const beganMs = clock.monotonic()
    const messagesMax = Math.max(batchSize, this.#window.size(beganMs))
    const request = { after: from.after, messagesMax, bytesMax, deadlineMs: PAGE_DEADLINE_MS }
    const { messages, next } = await retain.match(
      this.#connector.tenant,
      (rule.localPrefix ?? '') + rule.filter,
      request,
    )
    if (connectTimestamp !== this.#connectTimestamp || this.#scan === null) return
    this.#scan = { rule: next === null ? from.rule + 1 : from.rule, after: next }
    if (this.#scan.rule === this.#rules.length) {
      this.#scan = this.#mustRepeat ? { rule: 0, after: null } : null
      this.#mustRepeat = false
    }
    const resent = messages.filter((message) => this.#isResent(message, rule) && !superseded.has(message.topic))
    this.#pages.push({ from, messages: new Map(resent.map((message) => [message.topic, message])) })
    this.#window.committed(clock.monotonic() - beganMs)
    this.#window.consumed(messages.length - resent.length, clock.monotonic())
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

  #pause(delayMs: number): void {
    this.#nextStepMs = this.#parts.clock.monotonic() + delayMs
  }

  /** Waits for a batch from the queue, a step of the scan or a connect, for at most `waitMs`. */
  #wait(waitMs: number): Promise<unknown> {
    const woken = new Promise<void>((resolve) => (this.#wake = resolve))
    return waitMs === Infinity ? woken : within(this.#parts.clock, waitMs, woken)
  }
}
