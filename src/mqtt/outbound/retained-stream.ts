import { BrokerError, ERRORS, errorMessage, isTemporary } from '../../base/errors.ts'
import { sleep } from '../../base/time/clock.ts'
import type { SubscriptionOptions } from '../../dist/index.ts'
import { type Feed, type FeedEntry, StorageWindow } from '../../inbox/index.ts'
import type { Message, QoS } from '../../model/message.ts'
import { QueueFull } from '../../model/refusals.ts'
import { crossed, thresholds } from '../../model/thresholds.ts'
import { topicMatches } from '../../model/topic.ts'
import type { RetainPage, RetainPageRequest } from '../../retain/index.ts'
import type { RateQuota } from '../../tenant/index.ts'
import { REASON } from '../codec/index.ts'
import type { Client } from '../connection/client-info.ts'
import type { WriteBuffer } from '../connection/write-buffer.ts'
import type { Services } from '../services.ts'
import type { Outbound } from '../session/outbound.ts'
import { failureReason, RETRY_DELAY_MS } from '../session/refusals.ts'
import { LiveTopics } from './live-topics.ts'
import { QueuedRetained } from './queued-retained.ts'
import { FIRST_PAGE, RetainedScan } from './retained-scan.ts'

/**
 * Longest pause between retries of reading or queueing retained messages. The retries end when the subscription or the
 * connection does.
 */
const RETRY_DELAY_MS_MAX = 5_000

/**
 * The read that checks whether a filter matches any retained message. A SUBACK waits for it. A timeout costs two
 * commands and another read, so it must be longer than a read takes in a storm.
 */
const FIRST_MESSAGE: RetainPageRequest = {
  after: null,
  messagesMax: 1,
  bytesMax: FIRST_PAGE.bytesMax,
  deadlineMs: 4_000,
}

export type RetainedServices = Services<'clock' | 'defer' | 'events' | 'inbox' | 'retain' | 'router' | 'scheduler'>

/** The sending side of a client's connection, to which retained messages are written. */
export interface RetainedTarget {
  readonly outbound: Pick<Outbound, 'sendMessage'>
  readonly output: Readonly<Pick<WriteBuffer, 'waitingBytes' | 'queued'>>
  readonly outputBytesMax: number
  /** Live messages that wait for the retained ones. `precedes` is true of a retained message that must follow them. */
  readonly held: { precedes(retained: Message): boolean; release(): void } | null
  /**
   * Called when the stream has nothing left to send, and can be dropped. Until then, newly published messages must be
   * reported to {@link RetainedStream.noteLive}, so that no older retained message follows them.
   */
  retainedEnded(stream: RetainedStream): void
  /** Delivers the pending broadcasts, which a retained message must not overtake. */
  catchUp(): void
}

/** The topic filters to which a client is currently subscribed. */
export interface SubscribedFilters {
  has(filter: string): boolean
}

interface Job {
  filter: string
  options: SubscriptionOptions
  scan?: RetainedScan
}

/** A retained message to be written to a persistent session's queue. */
interface QueueWrite {
  message: Message
  qos: QoS
  ids: readonly number[]
  job: Job
  failures: number
}

/**
 * Sends a client the retained messages for its new subscriptions. They are read page by page, as fast as the client
 * takes them, so that a million matches neither stall the node nor fill its memory. Reads, and the writes to a persistent
 * session's queue, run ahead of the client by a storage window, so that an acknowledgement waits for neither.
 *
 * A subscription is active before its first page is read, so newly published messages arrive in between. This class
 * orders the two. A page waits for the live messages that were routed before its own. A retained message is then
 * skipped if the client has already received that message, or a newer one on its topic.
 *
 * In a persistent session, a subscription is marked as pending until all its retained messages are sent. If the
 * connection closes before that, the next connection sends them again.
 *
 * After a temporary failure, the read or write is retried until it succeeds, because the SUBACK has promised these
 * messages. The connection stays open meanwhile, so that the client still gets newly published messages.
 */
export class RetainedStream {
  readonly #client: Client
  readonly #target: RetainedTarget
  readonly #filters: SubscribedFilters
  readonly #services: RetainedServices
  /**
   * Subscriptions waiting for their retained messages, by filter. A filter that is subscribed again while it waits is
   * served once.
   */
  readonly #jobs = new Map<string, Job>()
  readonly #live = new LiveTopics()
  /** Counts the updates of {@link #live}. */
  #liveUpdates = 0
  /** With `copy-each`: the subscription identifiers under which the client got each message in {@link #live}. */
  #liveIds: Map<string, readonly number[]> | null = null
  readonly #waiting = new QueuedRetained()
  readonly #window = new StorageWindow()
  /**
   * Topic filters whose retained messages are not all sent yet. In a persistent session, their stored subscriptions
   * stay marked as pending until all are sent.
   */
  readonly #pendingFilters = new Set<string>()
  #expected = 0
  /** Number of retained messages whose write to the session's queue failed and waits for a retry. */
  #retrying = 0
  #running = false
  /** The filter whose retained messages are being read or sent. */
  #current: string | null = null
  #stopped = false
  #wake: (() => void) | null = null

  constructor(client: Client, target: RetainedTarget, filters: SubscribedFilters, services: RetainedServices) {
    this.#client = client
    this.#target = target
    this.#filters = filters
    this.#services = services
  }

  /**
   * Starts tracking the client's live messages when a SUBSCRIBE begins, so that no older retained message is sent after
   * one of them.
   */
  expect(): void {
    this.#expected++
  }

  /**
   * Reports that a SUBSCRIBE is finished, so no further filters of it will need retained messages. Call it once for
   * each call of {@link expect}.
   */
  settled(): void {
    this.#expected--
    this.#idle()
  }

  /**
   * Records that the retained messages of this filter will be sent again, because an earlier connection of the session
   * did not send them all.
   */
  markPending(filter: string): void {
    this.#pendingFilters.add(filter)
  }

  /**
   * Resolves with true if an active subscription matches no retained message, which completes its read. Resolves with
   * false if it matches some, or if the store does not respond in time.
   */
  async matchesNothing(filter: string): Promise<boolean> {
    const { tenant, clientId, traffic } = this.#client
    const page = await this.#services.retain.match(tenant, filter, FIRST_MESSAGE).catch(() => null)
    if (page === null || page.messages.length > 0 || page.next !== null) return false
    traffic.retainReads++
    this.#services.events.report('retain.matched', tenant, clientId, 0, { filter, count: 0 })
    return true
  }

  add(filter: string, options: SubscriptionOptions): void {
    if (this.#stopped) return
    if (options.qos > 0) this.#pendingFilters.add(filter)
    this.#jobs.set(filter, { filter, options })
    const { session } = this.#client
    if (this.#jobs.size > session.settings!.filtersPerSessionMax) {
      // Too many filters are waiting for their retained messages. That happens only if the client keeps subscribing and
      // unsubscribing without reading them, so disconnect it.
      const reason = 'Too many subscriptions are waiting for their retained messages'
      return void this.#client.disconnect(REASON.QUOTA_EXCEEDED, reason)
    }
    if (!this.#running) void this.#run()
  }

  /** Whether retained messages of the filter may still be sent. */
  isServing(filter: string): boolean {
    return this.#current === filter || this.#jobs.has(filter)
  }

  noteLive(topic: string, timestamp: number, subscriptionIds?: readonly number[]): void {
    const known = this.#live.get(topic) ?? 0
    if (timestamp < known) return
    if (timestamp > known) {
      this.#liveUpdates++
      const evicted = this.#live.note(topic, timestamp)
      if (evicted !== null) this.#liveIds?.delete(evicted)
      this.#liveIds?.delete(topic)
    }
    if (!subscriptionIds?.length || !this.#copiesEach) return
    this.#liveIds ??= new Map()
    this.#liveIds.set(topic, this.#liveIds.get(topic)?.concat(subscriptionIds) ?? subscriptionIds)
  }

  /**
   * Removes unwanted retained messages from those read from a persistent session's queue. A retained message is removed
   * if:
   * - the client is getting a newer message on the same topic, or
   * - an earlier connection queued it, and this connection fetches all retained messages again anyway.
   */
  filterEntries(feed: Feed, entries: readonly FeedEntry[]): readonly FeedEntry[] {
    const { tailAtAttach = 0 } = this.#client.owner!
    const left = entries.filter((entry) => {
      const { message, standing, dup, sequence } = entry
      if (message === null) return true
      if (!standing) {
        this.noteLive(message.topic, message.timestamp, entry.subscriptionIds)
        this.#waiting.otherArrived(message)
        return true
      }
      const isOwn = sequence > tailAtAttach && this.#arrived(message)
      const isSkipped = isOwn
        ? this.#isOld(message, entry.subscriptionIds[0] ?? 0)
        : !dup && this.#matchesPendingFilter(message.topic)
      if (isSkipped) feed.acknowledge(sequence)
      return !isSkipped
    })
    this.wake()
    // Check whether all retained messages have now been sent. Checking only when they are written to the session's
    // queue is not enough, because a write may be confirmed before its message is read for delivery.
    this.#idle()
    return left
  }

  /**
   * Records that a retained message has been read from the session's queue for delivery. Returns false if this
   * connection did not queue it.
   */
  #arrived(message: Message): boolean {
    const dropped = this.#waiting.arrived(message)
    if (dropped === null) return false
    // Their subscriptions stay marked as incomplete, so that the next connection sends the messages again.
    for (const { filter } of dropped) this.#pendingFilters.delete(filter)
    this.#window.consumed(1, this.#services.clock.monotonic())
    return true
  }

  #matchesPendingFilter(topic: string): boolean {
    for (const filter of this.#pendingFilters) if (topicMatches(filter, topic)) return true
    return false
  }

  /** Resumes sending retained messages after the client acknowledged a message or the socket drained. */
  wake(): void {
    const wake = this.#wake
    this.#wake = null
    wake?.()
  }

  stop(): void {
    this.#stopped = true
    this.wake()
  }

  async #run(): Promise<void> {
    this.#running = true
    let finished = 0
    for (const [filter, job] of this.#jobs) {
      this.#jobs.delete(filter)
      this.#current = filter
      if (Math.min(finished, this.#jobs.size) > thresholds.filtersAheadMax) crossed('filtersAheadMax')
      this.#readFiltersAhead(Math.min(finished++, thresholds.filtersAheadMax))
      try {
        await this.#stream(job)
      } catch (error) {
        this.#failed(filter, error)
      }
      if (this.#stopped) return
    }
    this.#running = false
    this.#current = null
    this.#target.held?.release()
    this.#idle()
  }

  #readFiltersAhead(count: number): void {
    let left = count
    for (const job of this.#jobs.values()) {
      if (left-- === 0) return
      if (this.#isWanted(job)) this.#scanOf(job).readAhead()
    }
  }

  #scanOf(job: Job): RetainedScan {
    if (job.scan !== undefined) return job.scan
    const read = (request: RetainPageRequest) => this.#readPage(job, request)
    // A page may be sent only while all live messages that have followed its read are still tracked.
    const watch = () => {
      const updatesMax = this.#liveUpdates + thresholds.liveTopicsMax / 2
      return () => this.#liveUpdates < updatesMax
    }
    job.scan = new RetainedScan(
      { read, watch },
      this.#client.session.settings!.retainMatchMax || Number.POSITIVE_INFINITY,
    )
    return job.scan
  }

  /**
   * Stops sending the retained messages of a filter after an error. If the error is temporary, the connection is
   * closed, and the client's next connection gets the messages.
   */
  #failed(filter: string, error: unknown): void {
    this.#report(filter, error)
    if (!isTemporary(error)) this.#pendingFilters.delete(filter)
    else void this.#client.disconnect(failureReason(error), 'Retained messages are temporarily unavailable')
  }

  #report(filter: string, error: unknown): void {
    const { tenant, clientId } = this.#client
    const message = errorMessage(error)
    this.#services.events.report('retain.failed', tenant, clientId, 0, { reason: 'match', topic: filter, message })
  }

  async #readPage(job: Job, request: RetainPageRequest): Promise<RetainPage> {
    const { tenant } = this.#client
    const { clock, retain } = this.#services
    for (let failures = 1; this.#isWanted(job); failures++) {
      try {
        const beganMs = clock.monotonic()
        const page = await retain.match(tenant, job.filter, request)
        await this.#live.keepDuring(page.messages, this.#earlierMessages(page.messages, job))
        this.#target.catchUp()
        this.#window.committed(clock.monotonic() - beganMs)
        return page
      } catch (error) {
        if (!(error instanceof BrokerError && isTemporary(error))) throw error
        if (failures === 1) this.#report(job.filter, error)
      }
      await sleep(clock, retryDelayMs(failures))
    }
    return { messages: [], next: null }
  }

  /** Resolves when no live message that was routed before these can follow them. Null if there is nothing to wait for. */
  #earlierMessages(messages: readonly Message[], { options }: Job): Promise<unknown> | null {
    const { tenant, persistent, owner } = this.#client
    const { router, inbox } = this.#services
    const arrived = router.liveBarrier.arrived(tenant, messages, persistent ? 'persistent' : 'clean')
    // At QoS 1 and 2, the session's queue keeps the order. At QoS 0, the message bypasses the queue.
    if (!persistent || !messages.some(({ qos }) => Math.min(qos, options.qos) === 0)) return arrived
    return Promise.resolve(arrived).then(() => new Promise<void>((resolve) => inbox.awaitQos0Turn(owner!, resolve)))
  }

  async #stream(job: Job): Promise<void> {
    const { tenant, clientId, traffic } = this.#client
    traffic.retainReads++
    const scan = this.#scanOf(job)
    let count = 0
    do {
      const messages = await scan.next()
      if (messages.length > 0) await this.#waitForRate(messages)
      const end = count + messages.length
      for (const message of this.#inSendOrder(messages)) {
        if (end - count <= this.#windowSize) scan.readAhead()
        while (this.#isWanted(job) && !this.#send(message, job)) await this.#waitForCapacity()
        if (!this.#isWanted(job)) return
        count++
        traffic.retainMatched++
        traffic.retainMatchedBytes += message.payload.length
      }
      if (scan.hasMore) await this.#services.scheduler.turn('background', tenant)
    } while (scan.hasMore && this.#isWanted(job))
    if (scan.isTruncated) {
      this.#services.events.report('tenant.quota', tenant, clientId, 0, {
        resource: 'retainMatchMax',
        limit: count,
      })
    }
    this.#services.events.report('retain.matched', tenant, clientId, 0, { filter: job.filter, count })
  }

  /** Moves the messages that release the held ones to the end of their page. */
  #inSendOrder(page: readonly Message[]): readonly Message[] {
    const { held } = this.#target
    return held === null ? page : [...page].sort((a, b) => Number(held.precedes(a)) - Number(held.precedes(b)))
  }

  /**
   * Whether the retained messages of a filter should still be sent. False once the connection has closed or the client
   * has unsubscribed [MQTT-3.10.4-2].
   */
  #isWanted({ filter }: Job): boolean {
    return !this.#stopped && this.#filters.has(filter)
  }

  /**
   * Waits until the tenant's rate limits on retained messages for new subscriptions (count and bytes per second) allow
   * sending these messages.
   */
  async #waitForRate(messages: readonly Message[]): Promise<void> {
    const { retainMatchesPerSecond, retainMatchBytesPerSecond } = this.#client.quota.rates
    const bytes = messages.reduce((sum, { payload }) => sum + payload.length, 0)
    const wait = (rate: RateQuota, amount: number) =>
      new Promise((resolve) => rate.acquire(amount, Number.POSITIVE_INFINITY, resolve))
    await wait(retainMatchesPerSecond, messages.length)
    await wait(retainMatchBytesPerSecond, bytes)
  }

  /** Sends, queues or skips one retained message. Returns false if flow control requires waiting first. */
  #send(message: Message, job: Job): boolean {
    const { output, outbound, outputBytesMax, held } = this.#target
    const { clientId, persistent, session } = this.#client
    const { permissions } = session.identity!
    if (held?.precedes(message)) held.release()
    if (this.#isOld(message, job.options.subscriptionId)) return true
    if (job.options.noLocal && message.publisher === clientId) return true // No Local [MQTT-3.8.3-3]
    if (!permissions.all && !permissions.receive(message.topic)) return true
    const qos = message.qos < job.options.qos ? message.qos : job.options.qos
    const ids = job.options.subscriptionId === 0 ? [] : [job.options.subscriptionId]
    if (qos > 0 && persistent) {
      if (this.#retrying > 0 || !this.#waiting.accepts(message, this.#windowSize, session.settings!)) return false
      this.#enqueue({ message, qos, ids, job, failures: 0 })
      return true
    }
    if (output.waitingBytes > outputBytesMax / 4) return false
    const isSent = outbound.sendMessage(message, qos, true, ids) // [MQTT-3.3.1-8]: RETAIN is set
    if (isSent) this.#window.consumed(1, this.#services.clock.monotonic())
    return isSent
  }

  #enqueue(write: QueueWrite): void {
    const { message, qos, ids, job } = write
    const queued = this.#waiting.add(message, job.filter)
    const { clock } = this.#services
    const beganMs = clock.monotonic()
    // For a persistent session, write a retained message of QoS 1 or 2 to the session's stored queue instead of sending
    // it directly. The queue assigns the packet id.
    const { tenant, inbox, incarnation } = this.#client.owner!
    const target = { inbox, incarnation, qos, retain: true, standing: true, subscriptionIds: ids }
    const allowance = 'reserve'
    this.#services.inbox.insert(tenant, { message, targets: [target], dedup: null, allowance }, (error, results) => {
      this.#window.committed(clock.monotonic() - beganMs)
      const isMissing = results?.[0] !== 'ok' && this.#waiting.remove(queued)
      if (error !== null) this.#enqueueFailed(write, error)
      else if (results![0] === 'full') this.#enqueueFailed(write, new QueueFull(inbox))
      // The session's queue is full, so this retained message was not queued. The subscription stays marked as
      // incomplete, so that its retained messages are sent again when the client reconnects.
      else if (isMissing) this.#pendingFilters.delete(job.filter)
      this.wake()
      this.#idle()
    })
  }

  /**
   * Handles a failure to write a retained message to the session's queue. The write is retried only if the error proves
   * that it was not applied. Otherwise a retry could deliver a QoS 2 message twice.
   */
  #enqueueFailed(write: QueueWrite, error: Error): void {
    if (!this.#isWanted(write.job)) return
    const { clock } = this.#services
    const isUnapplied = error instanceof BrokerError && ERRORS[error.code].retry === 'always'
    if (!isUnapplied) return this.#failed(write.job.filter, error)
    if (++write.failures === 1) this.#report(write.job.filter, error)
    this.#retrying++
    clock.after(retryDelayMs(write.failures), () => {
      this.#retrying--
      if (this.#isWanted(write.job) && !this.#isOld(write.message, write.job.options.subscriptionId))
        return this.#enqueue(write)
      this.wake()
      this.#idle()
    })
  }

  #waitForCapacity(): Promise<void> {
    const { output } = this.#target
    return new Promise((resolve) => {
      this.#wake = resolve
      // The client's buffered output is flushed at the end of this event loop turn, so check again then whether there
      // is space for more retained messages.
      if (output.queued) this.#services.defer(() => this.wake())
    })
  }

  #isOld({ topic, timestamp }: Message, subscriptionId: number): boolean {
    const live = this.#live.get(topic)
    if (live !== timestamp) return live !== undefined && live > timestamp
    // The client has this very message, but perhaps only under the identifier of an earlier subscription.
    return subscriptionId === 0 || !this.#copiesEach || this.#liveIds?.get(topic)?.includes(subscriptionId) === true
  }

  get #windowSize(): number {
    return this.#window.size(this.#services.clock.monotonic())
  }

  get #copiesEach(): boolean {
    return this.#client.session.settings!.overlappingSubscriptions === 'copy-each'
  }

  #idle(): void {
    if (this.#running || this.#expected > 0 || this.#waiting.length + this.#retrying > 0 || this.#stopped) return
    this.#target.retainedEnded(this)
    if (this.#pendingFilters.size === 0) return
    const { persistent, owner } = this.#client
    if (persistent) this.#services.inbox.confirm(owner!, [...this.#pendingFilters])
    this.#pendingFilters.clear()
  }
}

function retryDelayMs(failures: number): number {
  return Math.min(failures * RETRY_DELAY_MS, RETRY_DELAY_MS_MAX)
}
