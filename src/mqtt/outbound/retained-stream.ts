import { Fifo } from '../../base/collections/fifo.ts'
import { BrokerError, errorMessage, isTemporary } from '../../base/errors.ts'
import { sleep } from '../../base/time/clock.ts'
import { hlcToMs } from '../../base/time/hlc.ts'
import type { SubscriptionOptions } from '../../dist/index.ts'
import { FilterIndex } from '../../domain/filter-index.ts'
import { type Message, messageBytes, type QoS, remainingExpirySeconds } from '../../domain/message.ts'
import { crossed, thresholds } from '../../domain/thresholds.ts'
import { isShared, topicMatches } from '../../domain/topic.ts'
import { type Feed, type FeedEntry, StorageWindow, servingBoth } from '../../inbox/index.ts'
import type { RetainPage, RetainPageRequest } from '../../retain/index.ts'
import type { RateQuota } from '../../tenant/index.ts'
import { REASON } from '../codec/index.ts'
import type { Client } from '../connection/client-info.ts'
import type { WriteBuffer } from '../connection/write-buffer.ts'
import type { Dependencies } from '../dependencies.ts'
import type { Outbound } from '../session/outbound.ts'
import { failureReason } from '../session/refusals.ts'
import type { KeptPages } from './kept-pages.ts'
import { memoryQueueBytesOf } from './memory-queue.ts'
import { PendingFilters } from './pending-filters.ts'
import { type Copy, QueuedRetained } from './queued-retained.ts'
import { FIRST_PAGE, RetainedScan, retryDelayMs } from './retained-scan.ts'
import { type Ordered, type Place, SendOrder, UNQUEUED } from './send-order.ts'
import { SentLive } from './sent-live.ts'

/**
 * The read that checks whether a filter matches any retained message. A SUBACK waits for it. A timeout costs two
 * commands and another read, so it must be longer than a read takes in a storm.
 */
const FIRST_MESSAGE: RetainPageRequest = { ...FIRST_PAGE, after: null, messagesMax: 1, deadlineMs: 4_000 }
/** Maximum retained messages that wait for acknowledgements, while those at QoS 0 pass them. */
const BLOCKED_MAX = { messages: 128, bytes: FIRST_PAGE.bytesMax }
/** The memory of a subscription that waits for its retained messages. */
const JOB_BYTES = 500
/** A read can finish without any I/O, so the stream yields after this many filters. */
const FILTERS_PER_TURN = 64

export type RetainedDependencies = Dependencies<
  'clock' | 'defer' | 'events' | 'inbox' | 'retain' | 'router' | 'scheduler'
>

/** The sending side of a client's connection, to which retained messages are written. */
export interface RetainedTarget {
  readonly outbound: Pick<Outbound, 'sendMessage'>
  readonly output: Readonly<WriteBuffer>
  readonly outputBytesMax: number
  /**
   * Called when the stream has nothing left to do, and can be dropped. Until then, every message of the client's own
   * subscriptions must go through {@link RetainedStream.passes} or {@link RetainedStream.deliverEntry}.
   */
  retainedEnded(stream: RetainedStream): void
  /** Delivers the pending broadcasts, which a retained message must not overtake. */
  catchUp(): void
}

/** The topic filters to which a client is currently subscribed. */
export interface SubscribedFilters {
  has(filter: string): boolean
  list(): readonly { filter: string }[]
  /** For a persistent session: stores that the client has the retained messages of this filter. */
  confirm?(filter: string): void
  /** For a persistent session: whether its queue has entries that are not delivered yet. */
  readonly hasBacklog?: boolean
  /** For a persistent session: whether its feed has postponed delivered entries. */
  readonly hasPostponed?: boolean
}

/** One read of the retained messages of a filter. */
interface Job {
  readonly filter: string
  readonly place: Place
  options: SubscriptionOptions
  /** It is `cancelled` after an UNSUBSCRIBE. A later subscription to the same filter has its own job. */
  state: 'reading' | 'read' | 'cancelled'
  scan?: RetainedScan
}

interface Live extends Ordered {
  readonly subscriptionIds: readonly number[]
  /** True for a retransmission. The client may have had it before any SUBSCRIBE of this connection. */
  readonly dup?: boolean
}

/**
 * Sends a client the retained messages for its new subscriptions. They are read page by page, as fast as the client
 * takes them, so that a million matches neither stall the node nor fill its memory. Reads, and the writes to a persistent
 * session's queue, run ahead of the client by a storage window, so that an acknowledgement waits for neither.
 *
 * A subscription is active before its first page is read, so newly published messages arrive in between. They wait in
 * the {@link order}, behind the place of the SUBSCRIBE. A page waits for the live messages that were routed before its
 * own. A retained message is skipped if the client gets that message live, or a newer one has overtaken it.
 *
 * In a persistent session, a subscription stays {@link pending} until the client has acknowledged its retained messages.
 * If the connection ends before that, the next one reads them again from the start.
 *
 * After a temporary failure, the read or write is retried until it succeeds, because the SUBACK has promised these
 * messages. The connection stays open meanwhile, so that the client still gets newly published messages.
 */
export class RetainedStream {
  readonly order: SendOrder
  readonly pending = new PendingFilters((filter) => this.#stopped || this.#filters.confirm?.(filter))
  /** True once a read has returned a retained message. */
  hasFound = false
  readonly #client: Client
  readonly #target: RetainedTarget
  readonly #filters: SubscribedFilters
  readonly #deps: RetainedDependencies
  readonly #live: SentLive
  readonly #queued: QueuedRetained<Job>
  readonly #window = new StorageWindow()
  /** All jobs that are `reading`, including those that wait for the held messages before their place. */
  readonly #jobs = new Set<Job>()
  /** The jobs that wait for the current one, by filter. A filter that is subscribed again meanwhile is served once. */
  readonly #next = new Map<string, Job>()
  #current: Job | null = null
  readonly #blocked = new Fifo<Copy<Job>>()
  #blockedBytes = 0
  /** The filters of the retained messages that the session's queue has delivered, by sequence number. */
  readonly #unacknowledged = new Map<number, string>()
  /** The subscriptions that an earlier connection left pending, and those of them that still wait for its entries. */
  readonly #resumed: { filter: string; place: Place }[] = []
  readonly #behindBacklog: string[] = []
  /** The SUBSCRIBE whose SUBACK is being sent. */
  #acknowledging: Place | null = null
  #stopped = false
  #sleepers: (() => void)[] = []

  constructor(client: Client, target: RetainedTarget, filters: SubscribedFilters, deps: RetainedDependencies) {
    this.#client = client
    this.#target = target
    this.#filters = filters
    this.#deps = deps
    const { memory } = target.output
    // The held messages are delivered in one turn, so they must fit into the output buffer and into the queue.
    const bytesMax = Math.min(target.outputBytesMax, memoryQueueBytesOf(client.session.settings!)) / 2
    this.order = new SendOrder(deps.clock, bytesMax, memory, (place, topics) => this.#holdsOthers(place, topics))
    this.#live = new SentLive(memory)
    this.#queued = new QueuedRetained<Job>(client, deps, {
      wake: () => this.wake(),
      delayed: (job, error) => this.#report(job, error),
      isDue: ({ message, job }) => this.#isWanted(job) && !this.#isOld(message, job),
      lost: (job, cause) => {
        if (cause === 'dropped') this.pending.abandon(job.filter)
        else if (cause !== 'obsolete' && this.#isWanted(job)) this.#failed(job, cause)
        this.#endPart(job)
      },
    })
  }

  // SUBSCRIBE and UNSUBSCRIBE

  /** Call this before a filter of a SUBSCRIBE is stored or can match a message. */
  addFilter(place: Place, filter: string): void {
    this.order.addFilter(place, filter)
    this.pending.begin(filter)
  }

  /** Runs `sendSuback`, which calls {@link add} for each filter that gets retained messages. */
  acknowledge(place: Place, sendSuback: () => void): void {
    this.order.acknowledge(place)
    this.#acknowledging = place
    sendSuback()
    this.#acknowledging = null
  }

  add(filter: string, options: SubscriptionOptions, place = this.#acknowledging!): void {
    if (this.#stopped) return
    const job: Job = { filter, options, place, state: 'reading' }
    this.#beginPart(job)
    if (options.qos > 0) this.pending.confirmWhenFinished(filter)
    this.#jobs.add(job)
    this.#target.output.memory.charge(JOB_BYTES + filter.length)
    // A read that began only after the earlier places would make live messages wait for one read after another.
    if (this.order.bytes > 0 && this.#waitingJobs <= thresholds.filtersAheadMax) this.#scanOf(job).readAhead()
    if (!this.order.afterHeld(place, () => this.#start(job))) this.#start(job)
    // This happens only if the client keeps subscribing without reading the retained messages.
    if (this.#waitingJobs > this.#client.session.settings!.filtersPerSessionMax)
      void this.#client.disconnect(
        REASON.QUOTA_EXCEEDED,
        'Too many subscriptions are waiting for their retained messages',
      )
  }

  /** Reports that no further filter of a SUBSCRIBE will be added. */
  finish(place: Place): void {
    for (const filter of place.filters) this.pending.end(filter)
    this.order.finish(place)
    this.#idle()
  }

  /** Repeats a SUBSCRIBE of an earlier connection. Call this in the order of `earlierUpTo`, and then {@link add}. */
  resume(filter: string, earlierUpTo: number): Place {
    const place = this.order.begin(true)
    this.order.locate(place, earlierUpTo)
    this.order.acknowledge(place)
    this.addFilter(place, filter)
    this.#resumed.push({ filter, place })
    // The queue may hold outdated retained messages of the filter, which only a pending subscription skips.
    this.pending.begin(filter)
    if (this.#behindBacklog.push(filter) === 1) {
      const passIfEmpty = () => this.#filters.hasBacklog || this.#backlogPassed()
      queueMicrotask(() => this.#deps.inbox.awaitQos0Turn(this.#client.owner!, passIfEmpty))
    }
    return place
  }

  /** Ends the wait for these filters. Returns a promise if their UNSUBACK must follow held messages. */
  unsubscribed(filters: readonly string[]): Promise<void> | null {
    for (const job of [this.#current, ...filters.map((filter) => this.#next.get(filter))])
      if (job && !this.#isWanted(job)) this.#endRead(job, 'cancelled')
    this.wake()
    return this.order.heldSent(null)
  }

  /**
   * Resolves with true if an active subscription matches no retained message, which completes its read. Resolves with
   * false if it matches some, or if the store does not respond in time.
   */
  async matchesNothing(filter: string): Promise<boolean> {
    const { tenant, clientId, traffic } = this.#client
    const page = await this.#deps.retain.match(tenant, filter, FIRST_MESSAGE).catch(() => null)
    if (page === null || page.messages.length > 0 || page.next !== null) return false
    traffic.retainReads++
    this.#deps.events.report('retain.matched', tenant, clientId, 0, { filter, count: 0 })
    return true
  }

  /** Resumes sending retained messages after the client acknowledged a message or the socket drained. */
  wake(): void {
    if (this.#sleepers.length > 0) for (const resume of this.#sleepers.splice(0)) resume()
  }

  stop(): void {
    this.#stopped = true
    this.order.close()
    for (const { scan } of this.#jobs) scan?.close()
    this.wake()
  }

  // Live messages

  /**
   * Returns true if a live message may be sent now. Otherwise the caller must {@link hold} it.
   * @param isDropped true if it would then be dropped. It displaces no retained message, and is not tracked.
   */
  passes(live: Live, isDropped = false): boolean {
    const position = this.order.position(live)
    if (this.order.isClosed(position)) return false
    if (!isDropped) this.#noteLive(live, position)
    return true
  }

  hold(live: Live, content: Message | number, send: () => void): void {
    const position = this.order.position(live)
    this.order.hold(live, position, content, () => {
      // A message that has expired is not sent, so it displaces no retained one.
      if (typeof content === 'number' || live.dup || remainingExpirySeconds(content, this.#deps.clock.now()) !== 0)
        this.#noteLive(live, position)
      send()
    })
  }

  #noteLive(live: Live, position: number): void {
    const ids = this.#copiesEach ? live.subscriptionIds : []
    this.#live.note(live, position, live.dup ? 0 : this.order.lastSerial, ids)
  }

  /** Whether one of these held topics belongs to another subscription than the one that is being served. */
  #holdsOthers(place: Place, topics: Iterable<string>): boolean {
    const job = this.#queued.firstJob ?? this.#blocked.peek()?.job ?? this.#current
    const served = new Set(job === null ? place.filters : [job.filter])
    const isOther = new FilterIndex<boolean>()
    for (const { filter } of this.#filters.list()) if (!isShared(filter)) isOther.add(filter, !served.has(filter))
    return [...topics].some((topic) => {
      const matches = isOther.match(topic)
      return matches.length === 0 || matches.some((each) => each.has(true))
    })
  }

  // The queue of a persistent session

  /** Calls `send` when it is the turn of an entry of the session's own feed, or skips the entry. */
  deliverEntry(feed: Feed, entry: FeedEntry, send: () => void): void {
    const { message, sequence, standing, qos, dup, subscriptionIds } = entry
    if (message === null) send()
    else {
      const { topic, timestamp, publisher } = message
      const live = {
        topic,
        timestamp,
        publisher,
        sequence: sequence || UNQUEUED,
        subscriptionIds,
        awaitsAck: qos > 0,
        dup,
      }
      const job = standing ? this.#queued.arrived(message, sequence) : null
      const resumed = standing && job === null && this.#resumed.find(({ filter }) => topicMatches(filter, topic))
      if (!standing) this.#queued.otherArrived(message)
      if (job !== null) {
        this.#countSent()
        this.#inPlace(entry, job, () => (this.#isOld(message, job) ? feed.acknowledge(sequence) : send()))
        this.#endPart(job)
      } else if (resumed) this.#inPlace(entry, resumed, () => this.#retransmit(feed, entry, live, send))
      else if (this.passes(live)) send()
      else this.hold(live, message, send)
    }
    if (sequence >= (this.#client.owner!.tailAtAttach ?? 0)) this.#backlogPassed()
    this.wake()
  }

  /** Called when the client has acknowledged an entry of the session's queue, or the connection has skipped it. */
  acknowledged(sequence: number): void {
    const filter = this.#unacknowledged.get(sequence)
    if (filter === undefined) return
    this.#unacknowledged.delete(sequence)
    this.#queued.acknowledged()
    this.#endPending(filter)
  }

  /** Handles a queued retained message at the place of its SUBSCRIBE, ahead of the held entries behind that. */
  #inPlace(
    { sequence, message }: FeedEntry,
    { filter, place }: Pick<Job, 'filter' | 'place'>,
    handle: () => void,
  ): void {
    this.pending.begin(filter)
    this.#unacknowledged.set(sequence, filter)
    if (!this.#afterOlder(message!, place, handle) && !this.order.afterHeld(place, handle)) handle()
  }

  /** Completes the delivery of a retained message that an earlier connection has sent. The new read replaces all others. */
  #retransmit(feed: Feed, entry: FeedEntry, live: Live, send: () => void): void {
    const isOutdated = (this.#live.topics.get(live.topic) ?? 0) > live.timestamp
    if (!entry.dup || (isOutdated && entry.qos === 1)) return feed.acknowledge(entry.sequence)
    if (isOutdated) {
      // A PUBREL frees the packet id at the client, whether or not it has the message.
      Object.assign(entry, { message: null, released: true })
    } else this.#noteLive(live, 0)
    send()
  }

  #backlogPassed(): void {
    while (this.#behindBacklog.length > 0) this.#endPending(this.#behindBacklog.pop()!)
  }

  // Reading

  /** A cancelled job counts until it is its turn. */
  get #waitingJobs(): number {
    return Math.max(this.#next.size, this.#jobs.size - Number(this.#current?.state === 'reading'))
  }

  #start(job: Job): void {
    const replaced = this.#next.get(job.filter)
    this.#next.set(job.filter, job)
    if (replaced?.state === 'reading') {
      job.options = servingBoth(replaced.options, job.options)
      this.#endRead(replaced, 'read')
    }
    if (this.#current === null) void this.#run()
  }

  async #run(): Promise<void> {
    let finished = 0
    for (const job of this.#next.values()) {
      this.#next.delete(job.filter)
      this.#current = job
      if (Math.min(finished, this.#next.size) > thresholds.filtersAheadMax) crossed('filtersAheadMax')
      let ahead = Math.min(finished++, thresholds.filtersAheadMax)
      for (const later of this.#next.values()) {
        if (ahead-- === 0) break
        if (this.#isWanted(later)) this.#scanOf(later).readAhead()
      }
      try {
        await this.#stream(job)
      } catch (error) {
        this.#failed(job, error)
      }
      this.#endRead(job, 'read')
      if (finished % FILTERS_PER_TURN === 0) await this.#deps.scheduler.turn('background', this.#client.tenant)
      if (this.#stopped) return
    }
    this.#current = null
    this.#idle()
  }

  async #stream(job: Job): Promise<void> {
    const { tenant, clientId, traffic, persistent } = this.#client
    const { clock, events, scheduler } = this.#deps
    traffic.retainReads++
    const scan = this.#scanOf(job)
    let count = 0
    do {
      const messages = await scan.next()
      if (messages.length > 0) await this.#waitForRate(messages)
      const end = count + messages.length
      for (const message of messages) {
        if (end - count + this.#blocked.length <= this.#window.size(clock.monotonic())) scan.readAhead()
        while (this.#isWanted(job) && !this.#offer(message, job)) await this.#waitForCapacity()
        if (!this.#isWanted(job)) return
        count++
        traffic.retainMatched++
        traffic.retainMatchedBytes += message.payload.length
      }
      if (scan.hasMore) await scheduler.turn('background', tenant)
    } while (scan.hasMore && this.#isWanted(job))
    if (persistent && job.options.qos > 0 && count > 0) void this.#keepPendingUntilWritten(job)
    if (scan.isTruncated)
      events.report('tenant.quota', tenant, clientId, 0, { resource: 'retainMatchMax', limit: count })
    events.report('retain.matched', tenant, clientId, 0, { filter: job.filter, count })
  }

  /** Retained messages at QoS 0 have no acknowledgement, so they count as received when they have left this process. */
  async #keepPendingUntilWritten(job: Job): Promise<void> {
    const { output } = this.#target
    const end = output.writtenBytes + output.pendingBytes
    const isWaiting = () => output.writtenBytes - output.unsentBytes < end && (output.queued || output.unsentBytes > 0)
    this.pending.begin(job.filter)
    while (this.#isWanted(job) && isWaiting()) await this.#waitForCapacity()
    if (output.isLost) this.pending.abandon(job.filter)
    this.#endPending(job.filter)
  }

  #scanOf(job: Job): RetainedScan {
    return (job.scan ??= new RetainedScan(
      { read: (request, pages) => this.#readPage(job, request, pages), watch: () => this.#live.watch() },
      this.#client.session.settings!.retainMatchMax || Number.POSITIVE_INFINITY,
      this.#target.output.memory,
    ))
  }

  async #readPage(job: Job, request: RetainPageRequest, pages: KeptPages): Promise<RetainPage> {
    const { clock, retain } = this.#deps
    for (let failures = 1; this.#isWanted(job); failures++) {
      try {
        const beganMs = clock.monotonic()
        const page = await retain.match(this.#client.tenant, job.filter, request)
        if (this.#isWanted(job)) pages.keep(page.messages)
        this.hasFound ||= page.messages.length > 0
        await this.#live.topics.keepDuring(page.messages, this.#earlierMessages(page.messages, job))
        this.#target.catchUp()
        this.#window.committed(clock.monotonic() - beganMs)
        return page
      } catch (error) {
        if (!(error instanceof BrokerError && isTemporary(error))) throw error
        if (failures === 1) this.#report(job, error)
      }
      await sleep(clock, retryDelayMs(failures))
    }
    return { messages: [], next: null }
  }

  /** Resolves when no live message that was routed before these can follow them. Null if there is nothing to wait for. */
  #earlierMessages(messages: readonly Message[], { options, place }: Job): Promise<unknown> | null {
    const { tenant, persistent, owner } = this.#client
    const { router, inbox } = this.#deps
    const arrived = router.liveBarrier.arrived(tenant, messages, persistent ? 'persistent' : 'clean')
    if (!persistent || messages.length === 0) return arrived
    // At QoS 1 and 2, the session's queue keeps the order. At QoS 0, the message bypasses the queue. After a resume, the
    // queue may have the message already.
    if (!place.isResumed && !messages.some(({ qos }) => Math.min(qos, options.qos) === 0)) return arrived
    // A turn follows all that the queue has when it is requested, so that must not wait for the client's backlog.
    const turn = () => new Promise<number>((resolve) => inbox.awaitQos0Turn(owner!, resolve))
    return Promise.resolve(arrived)
      .then(turn)
      .then((tail): unknown => {
        this.#queued.tailIs(tail)
        return this.order.heldSent(place)?.then(turn) ?? (this.#filters.hasPostponed && turn())
      })
  }

  /** Waits for the tenant's rates of retained messages, in count and in bytes. */
  async #waitForRate(messages: readonly Message[]): Promise<void> {
    const { retainMatchesPerSecond, retainMatchBytesPerSecond } = this.#client.quota.rates
    const bytes = messages.reduce((sum, { payload }) => sum + payload.length, 0)
    const wait = (rate: RateQuota, amount: number) =>
      new Promise((resolve) => rate.acquire(amount, Number.POSITIVE_INFINITY, resolve))
    await wait(retainMatchesPerSecond, messages.length)
    await wait(retainMatchBytesPerSecond, bytes)
  }

  /** After a temporary error, the connection is closed, and the client's next connection gets the messages. */
  #failed(job: Job, error: unknown): void {
    this.#report(job, error)
    this.pending.abandon(job.filter)
    if (isTemporary(error))
      void this.#client.disconnect(failureReason(error), 'Retained messages are temporarily unavailable')
  }

  #report({ filter }: Job, error: unknown): void {
    const { tenant, clientId } = this.#client
    const message = errorMessage(error)
    this.#deps.events.report('retain.failed', tenant, clientId, 0, { reason: 'match', topic: filter, message })
  }

  // Sending

  /** Sends a retained message, or keeps it until the client has acknowledged others. Returns false if neither is possible. */
  #offer(message: Message, job: Job): boolean {
    const { noLocal, subscriptionId } = job.options
    if (noLocal && message.publisher === this.#client.clientId) return true // No Local [MQTT-3.8.3-3]
    const qos = Math.min(message.qos, job.options.qos) as QoS
    const copy = { message, qos, ids: subscriptionId === 0 ? [] : [subscriptionId], job }
    if (qos === 0) return this.#send(copy)
    if (this.#blocked.length === 0 && this.#send(copy)) return true
    if (this.#blocked.length >= BLOCKED_MAX.messages || this.#blockedBytes >= BLOCKED_MAX.bytes) return false
    this.#block(copy)
    return true
  }

  #block(copy: Copy<Job>): void {
    this.#blocked.push(copy)
    this.#blockedBytes += messageBytes(copy.message)
    this.#target.output.memory.keep(copy.message)
    this.#beginPart(copy.job)
    if (this.#blocked.length === 1) void this.#sendBlocked()
  }

  async #sendBlocked(): Promise<void> {
    for (let copy = this.#blocked.peek(); copy !== undefined; copy = this.#blocked.peek()) {
      while (this.#isWanted(copy.job) && !this.#send(copy)) await this.#waitForCapacity()
      // This can release held messages and block further copies, which must find this loop running.
      this.#endPart(copy.job)
      this.#blocked.shift()
      this.#blockedBytes -= messageBytes(copy.message)
      this.#target.output.memory.drop(copy.message)
      this.wake()
    }
  }

  /** Sends, queues or skips one retained message. Returns false if flow control requires waiting first. */
  #send(copy: Copy<Job>): boolean {
    const { message, qos, ids, job } = copy
    const { output, outbound, outputBytesMax } = this.#target
    const { permissions } = this.#client.session.identity!
    if (this.#isOld(message, job) || (!permissions.all && !permissions.receive(message.topic))) return true
    if (this.#afterOlder(message, job.place, () => this.#sendLate(copy))) this.pending.begin(job.filter)
    else if (qos > 0 && this.#client.persistent) {
      if (!this.#queued.accepts(message)) return false
      this.#beginPart(job)
      this.#queued.add(copy)
    } else {
      if (output.waitingBytes > Math.min(outputBytesMax / 4, output.memory.shareBytes)) return false
      if (!outbound.sendMessage(message, qos, true, ids)) return false // [MQTT-3.3.1-8]: RETAIN is set
      this.#countSent()
    }
    return true
  }

  /** Sends a retained message between held ones, which do not wait for it. */
  #sendLate(copy: Copy<Job>): void {
    if (this.#isWanted(copy.job) && !this.#send(copy)) this.#block(copy)
    this.#endPending(copy.job.filter)
  }

  /**
   * Calls `action` after the held messages that a retained one must follow. Returns false if there are none. One that
   * precedes its SUBSCRIBE passes the older ones of other publishers, because those are concurrent with it.
   */
  #afterOlder(message: Message, place: Place, action: () => void): boolean {
    const precedes = hlcToMs(message.timestamp) <= place.beganAtMs && !this.#filters.hasBacklog
    return this.order.afterOlder(message, precedes, action)
  }

  #countSent(): void {
    this.order.retainedSent++
    this.#window.consumed(1, this.#deps.clock.monotonic())
  }

  #waitForCapacity(): Promise<void> {
    return new Promise((resolve) => {
      this.#sleepers.push(resolve)
      // The buffered output is flushed at the end of this event loop turn, without a drain event.
      if (this.#target.output.queued) this.#deps.defer(() => this.wake())
    })
  }

  /** False once the connection has closed or the client has unsubscribed [MQTT-3.10.4-2]. */
  #isWanted({ filter, state }: Job): boolean {
    return !this.#stopped && state !== 'cancelled' && this.#filters.has(filter)
  }

  #isOld(message: Message, { place, options }: Job): boolean {
    return this.#live.supersedes(message, place, this.#copiesEach ? options.subscriptionId : 0)
  }

  get #copiesEach(): boolean {
    return this.#client.session.settings!.overlappingSubscriptions === 'copy-each'
  }

  // Finishing

  /** A part of a job is its read, or an unsent message. Both the held messages and the stored mark wait for it. */
  #beginPart({ filter, place }: Job): void {
    place.unfinished++
    this.pending.begin(filter)
  }

  #endPart({ filter, place }: Job): void {
    this.pending.end(filter)
    this.order.finish(place)
    this.#idle()
  }

  #endRead(job: Job, state: 'read' | 'cancelled'): void {
    if (job.state !== 'cancelled') job.state = state
    job.scan?.close()
    if (!this.#jobs.delete(job)) return
    this.#target.output.memory.charge(-JOB_BYTES - job.filter.length)
    this.#endPart(job)
  }

  #endPending(filter: string): void {
    this.pending.end(filter)
    this.#idle()
  }

  #idle(): void {
    if (this.#current !== null || this.#stopped || !this.order.isEmpty || !this.pending.isEmpty) return
    this.#live.clear()
    this.#target.retainedEnded(this)
  }
}
