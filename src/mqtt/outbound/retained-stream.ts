import { Fifo } from '../../base/collections/fifo.ts'
import { BrokerError, ERRORS, errorMessage, isTemporary } from '../../base/errors.ts'
import { sleep } from '../../base/time/clock.ts'
import { hlcToMs } from '../../base/time/hlc.ts'
import type { SubscriptionOptions } from '../../dist/index.ts'
import {
  type Feed,
  type FeedEntry,
  type FilterProgress,
  type OwedRetained,
  type RetainedRun,
  StorageWindow,
  servingBoth,
} from '../../inbox/index.ts'
import { type Message, messageBytes, type QoS } from '../../model/message.ts'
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
import type { KeptPages } from './kept-pages.ts'
import { LiveTopics } from './live-topics.ts'
import { memoryQueueBytesOf } from './memory-queue.ts'
import { ALL_TOPICS, isUpTo, PendingFilters } from './pending-filters.ts'
import { QueuedRetained } from './queued-retained.ts'
import { FIRST_PAGE, RetainedScan } from './retained-scan.ts'
import { type Ordered, type Place, SendOrder, UNQUEUED } from './send-order.ts'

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

/** Maximum retained messages that wait for acknowledgements, while those at QoS 0 pass them. */
const BLOCKED_MAX = { messages: 128, bytes: FIRST_PAGE.bytesMax }

/** The memory of a tracked topic without its name, and of a subscription that waits for its retained messages. */
const LIVE_TOPIC_BYTES = 240
const JOB_BYTES = 500
/** A retained message that enters a session's queue counts as one surplus write for each of this many bytes. */
const WRITE_BYTES = 2_048
const NO_IDS: readonly number[] = []

/** A read can finish without any I/O, so the stream yields after this many filters. */
const FILTERS_PER_TURN = 64

export type RetainedServices = Services<'clock' | 'defer' | 'events' | 'inbox' | 'retain' | 'router' | 'scheduler'>

/** The sending side of a client's connection, to which retained messages are written. */
export interface RetainedTarget {
  readonly outbound: Pick<Outbound, 'sendMessage' | 'hasUnsentRetained'>
  readonly output: Readonly<Pick<WriteBuffer, 'waitingBytes' | 'queued' | 'memory'>>
  readonly outputBytesMax: number
  /**
   * Called when the stream has nothing left to send, and can be dropped. Until then, every message of the client's own
   * subscriptions must go through {@link RetainedStream.passes} or {@link RetainedStream.deliverEntry}.
   */
  retainedEnded(stream: RetainedStream): void
  /** Delivers the pending broadcasts, which a retained message must not overtake. */
  catchUp(): void
}

/** The topic filters to which a client is currently subscribed. */
export interface SubscribedFilters {
  has(filter: string): boolean
  /** For a persistent session: stores that the retained messages of these filters are sent. */
  confirm?(filters: readonly string[]): void
  /** For a persistent session: stores how far this connection has come, for subscriptions that stay pending. */
  noteProgress?(progress: readonly FilterProgress[]): void
  /** For a persistent session: whether its next connection would retransmit this entry of its queue, in its stored place. */
  keepsPlaceOf?(sequence: number): boolean
  /** For a persistent session: whether its queue has entries that are not delivered yet. */
  readonly hasBacklog?: boolean
  /** For a persistent session: whether its feed has postponed delivered entries. */
  readonly hasPostponed?: boolean
}

interface Job {
  filter: string
  options: SubscriptionOptions
  place: Place
  scan?: RetainedScan
  /** True once its place no longer waits for it. */
  isFinished?: boolean
  /** True after an UNSUBSCRIBE. A later subscription to the same filter has its own job. */
  isCancelled?: boolean
}

/** A retained message, as one subscription gets it. */
interface Copy {
  message: Message
  qos: QoS
  ids: readonly number[]
  job: Job
  /** The failed writes to a persistent session's queue. */
  failures: number
}

interface Live extends Ordered {
  readonly subscriptionIds: readonly number[]
  /** True for a retransmission. The client may have had it before any SUBSCRIBE of this connection. */
  readonly dup?: boolean
}

/** When and how the client got the latest live message on a topic. */
interface Sent {
  /** The number of the last place before it, and the serial number of the last SUBSCRIBE that had begun. */
  readonly position: number
  readonly serial: number
  readonly sequence: number
  readonly publisher: string
  /** The record that it has replaced, if that has the same timestamp. Two processes can give their messages the same one. */
  readonly same: Sent | undefined
  /** Only with `copy-each`. */
  readonly ids: readonly number[]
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
 * In a persistent session, a subscription is marked as pending until all its retained messages are sent. If the
 * connection closes before that, it stores its progress, and the next connection continues there.
 *
 * After a temporary failure, the read or write is retried until it succeeds, because the SUBACK has promised these
 * messages. The connection stays open meanwhile, so that the client still gets newly published messages.
 */
export class RetainedStream {
  readonly order: SendOrder
  /** True once a read has returned a retained message, or an earlier connection has queued one. */
  hasFound = false
  /** Empty for a clean session. */
  readonly pending = new PendingFilters()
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
  /** Has the same topics as {@link #live}. */
  readonly #sent = new Map<string, Sent>()
  #liveBytes = 0
  /** The scans of the unfinished jobs. */
  readonly #scans = new Set<RetainedScan>()
  readonly #blocked = new Fifo<Copy>()
  #blockedBytes = 0
  readonly #waiting = new QueuedRetained()
  readonly #window = new StorageWindow()
  /** The filters that an earlier connection left pending. */
  readonly #resumed: { filter: string; place: Place }[] = []
  /** The last entry that the session's queue has delivered since then. */
  #lastSequence = 0
  /** The places of an earlier connection whose retained messages the queue has yet to deliver, in order. */
  readonly #runs: Place[] = []
  /** The finished SUBSCRIBEs that stay pending until the client acknowledges their {@link Place.lastSequence}. */
  #unconfirmed: Place[] = []
  /** The topics for which an earlier connection has queued a retained message that it did not send. */
  readonly #owedTopics = new Set<string>()
  /** The SUBSCRIBE whose SUBACK is being sent. */
  #acknowledging: Place | null = null
  /** The number of jobs that wait for held messages before their place. */
  #parked = 0
  /** Number of retained messages whose write to the session's queue failed and waits for a retry. */
  #retrying = 0
  #isWaitingToWrite = false
  #running = false
  #current: Job | null = null
  #stopped = false
  #sleepers: (() => void)[] = []

  constructor(client: Client, target: RetainedTarget, filters: SubscribedFilters, services: RetainedServices) {
    this.#client = client
    this.#target = target
    this.#filters = filters
    this.#services = services
    // The held messages are delivered in one turn, so they must fit into the output buffer and into the queue.
    const bytesMax = Math.min(target.outputBytesMax, memoryQueueBytesOf(client.session.settings!)) / 2
    this.order = new SendOrder(services.clock, bytesMax, target.output.memory)
  }

  /** Call this before a filter of a SUBSCRIBE is stored or can match a message. */
  addFilter(place: Place, filter: string): void {
    this.order.addFilter(place, filter)
    if (this.#client.persistent) this.pending.add(filter, place)
  }

  /** Runs `sendSuback`, which calls {@link add} for each filter that gets retained messages. */
  acknowledge(place: Place, sendSuback: () => void): void {
    this.order.acknowledge(place)
    this.#acknowledging = place
    sendSuback()
    this.#acknowledging = null
  }

  /** Reports that no further filter of a SUBSCRIBE will be added, or that another part of its work is done. */
  finish(place: Place): void {
    const wasFinished = place.isFinished
    const isUnconfirmed = !wasFinished && place.unfinished === 1 && !this.#stopped && !this.#confirm(place)
    if (isUnconfirmed) this.#unconfirmed.push(place)
    this.order.finish(place)
    // The client may take long to acknowledge. After a crash, the next connection would then send the messages again.
    if (isUnconfirmed && !place.isResumed && place.late === 0 && !this.#stopped)
      this.#filters.noteProgress!(
        this.pending.progress(place.filters).filter(({ sentUpTo }) => sentUpTo === ALL_TOPICS),
      )
    if (wasFinished) this.acknowledged()
    this.#idle()
  }

  /** Returns false while the next connection would need the place: to retransmit in this order, or to skip a late message. */
  #confirm(place: Place): boolean {
    if (this.#client.persistent && (place.late > 0 || (place.isFinished && place.unfinished > 0))) return false
    const needsPlace = place.hasOvertaken || this.#target.outbound.hasUnsentRetained
    if (needsPlace && this.#filters.keepsPlaceOf!(place.lastSequence)) return false
    const sent = this.pending.finish(place)
    if (sent.length > 0) this.#filters.confirm!(sent)
    return true
  }

  /** Called when the client has acknowledged a message, or a late one has been handled. */
  acknowledged(): void {
    if (this.#unconfirmed.length === 0 || this.#stopped) return
    this.#unconfirmed = this.#unconfirmed.filter((place) => !this.#confirm(place))
    this.#idle()
  }

  /**
   * Takes the place of a SUBSCRIBE whose retained messages an earlier connection did not all send. Call this and
   * {@link resumeRun} in the order of `earlierUpTo`.
   */
  resume(filter: string, owed: OwedRetained): Place {
    const { earlierUpTo, sentUntilMs = Number.POSITIVE_INFINITY, sentUpTo, qos0SentUpTo } = owed
    const place = this.#takePlace(earlierUpTo, [filter])
    this.pending.willRead(filter, place)
    this.#resumed.push({ filter, place })
    place.sentUntilMs = sentUntilMs
    place.sentUpTo = sentUpTo
    place.qos0SentUpTo = qos0SentUpTo
    this.pending.beginRead(filter, place)
    this.pending.sentAtQos0(filter, place, qos0SentUpTo ?? null)
    return place
  }

  /** Takes the place at which an earlier connection has sent retained messages, to retransmit them there. */
  resumeRun({ earlierUpTo, lastSequence }: RetainedRun, filters: readonly string[]): void {
    const place = this.#takePlace(earlierUpTo, filters)
    place.lastSequence = lastSequence
    place.hasOvertaken = true
    this.#runs.push(place)
    this.hasFound = true
    // The client may have acknowledged them all.
    queueMicrotask(() => this.#services.inbox.awaitQos0Turn(this.#client.owner!, () => this.#endRuns(lastSequence)))
  }

  #takePlace(earlierUpTo: number, filters: readonly string[]): Place {
    const place = this.order.begin(true)
    this.order.locate(place, earlierUpTo)
    this.order.acknowledge(place)
    for (const filter of filters) this.addFilter(place, filter)
    return place
  }

  #endRuns(upTo: number): void {
    while (this.#runs.length > 0 && this.#runs[0]!.lastSequence <= upTo) this.finish(this.#runs.shift()!)
  }

  /** Ends the wait for these filters. Returns a promise if their UNSUBACK must follow held messages. */
  unsubscribed(filters: readonly string[]): Promise<void> | null {
    for (const job of [this.#current, ...filters.map((filter) => this.#jobs.get(filter))]) {
      if (!job || this.#isWanted(job)) continue
      job.isCancelled = true
      this.#finishJob(job)
    }
    this.wake()
    return this.order.heldSent(null)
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

  add(filter: string, options: SubscriptionOptions, place = this.#acknowledging!): void {
    if (this.#stopped) return
    if (options.qos > 0) this.pending.confirmWhenFinished(filter)
    const job = { filter, options, place }
    place.unfinished++
    this.#target.output.memory.charge(JOB_BYTES + filter.length)
    const unpark = () => {
      this.#parked--
      this.#start(job)
    }
    // A read that began only after the earlier places would make live messages wait for one read after another.
    if (this.order.bytes > 0 && this.#jobs.size + this.#parked < thresholds.filtersAheadMax)
      this.#scanOf(job).readAhead()
    if (this.order.afterHeld(place, unpark)) this.#parked++
    else this.#start(job)
    if (this.#jobs.size + this.#parked > this.#client.session.settings!.filtersPerSessionMax) {
      // Too many filters are waiting for their retained messages. That happens only if the client keeps subscribing and
      // unsubscribing without reading them, so disconnect it.
      const reason = 'Too many subscriptions are waiting for their retained messages'
      void this.#client.disconnect(REASON.QUOTA_EXCEEDED, reason)
    }
  }

  #start(job: Job): void {
    const replaced = this.#jobs.get(job.filter)
    this.#jobs.set(job.filter, job)
    if (replaced !== undefined && !replaced.isCancelled) {
      job.options = servingBoth(replaced.options, job.options)
      this.#finishJob(replaced)
    }
    if (!this.#running) void this.#run()
  }

  #finishJob(job: Job): void {
    if (job.isFinished) return
    job.isFinished = true
    this.#target.output.memory.charge(-JOB_BYTES - job.filter.length)
    job.scan?.close()
    this.#scans.delete(job.scan!)
    this.finish(job.place)
  }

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
      this.#noteLive(live, position)
      send()
    })
  }

  #noteLive({ topic, timestamp, sequence, subscriptionIds, publisher, dup }: Live, position: number): void {
    const known = this.#live.get(topic) ?? 0
    if (timestamp < known) return
    const same = timestamp === known ? this.#sent.get(topic) : undefined
    const earlierIds = same?.ids ?? NO_IDS
    const ids = this.#copiesEach ? earlierIds.concat(subscriptionIds) : earlierIds
    this.#sent.set(topic, {
      position,
      serial: dup ? 0 : this.order.lastSerial,
      sequence,
      publisher,
      same: same?.publisher === publisher ? same.same : same,
      ids,
    })
    if (timestamp === known) return
    this.#liveUpdates++
    const evicted = this.#live.note(topic, timestamp)
    if (evicted !== null) this.#sent.delete(evicted)
    this.#chargeLive((known === 0 ? liveBytes(topic) : 0) - (evicted === null ? 0 : liveBytes(evicted)))
  }

  #chargeLive(bytes: number): void {
    this.#liveBytes += bytes
    if (bytes !== 0) this.#target.output.memory.charge(bytes)
  }

  /** Calls `send` when it is the turn of an entry of the session's own feed, or skips the entry. */
  deliverEntry(feed: Feed, entry: FeedEntry, send: () => void): void {
    if (entry.message === null) send()
    else this.#deliverMessage(feed, entry, entry.message, send)
    this.#endRuns(entry.sequence)
    if (this.#resumed.length === 0) return
    this.#lastSequence = Math.max(this.#lastSequence, entry.sequence)
    this.#idle()
  }

  #deliverMessage(feed: Feed, entry: FeedEntry, message: Message, send: () => void): void {
    const { standing, dup, subscriptionIds } = entry
    const { tailAtAttach = 0 } = this.#client.owner!
    const arrived = standing && entry.sequence > tailAtAttach ? this.#waiting.arrived(message) : null
    if (arrived !== null) {
      const { filter, place } = arrived.pop()!
      // Their subscriptions stay marked as incomplete, so that the next connection sends the messages again.
      for (const dropped of arrived) {
        this.pending.abandon(dropped.filter)
        this.finish(dropped.place)
      }
      this.#countSent()
      this.#noteQueued(place, entry)
      this.pending.sent(filter, place, message.topic)
      const deliver = () => {
        if (this.#isOld(message, subscriptionIds[0] ?? 0, place)) feed.acknowledge(entry.sequence)
        else send()
      }
      if (!this.#afterOlder(message, place, deliver) && !this.order.afterHeld(place, deliver)) deliver()
      this.wake()
      return this.finish(place)
    }
    const live = {
      topic: message.topic,
      timestamp: message.timestamp,
      sequence: entry.sequence || UNQUEUED,
      subscriptionIds,
      publisher: message.publisher,
      awaitsAck: entry.qos > 0,
      dup,
    }
    const run = this.#runs.find(({ lastSequence }) => entry.sequence <= lastSequence)
    const place = standing && (run ?? this.#resumed.find(({ filter }) => topicMatches(filter, message.topic))?.place)
    if (place && place !== run && !dup) {
      // An earlier connection has queued it, and this one reads the filter again.
      this.#owedTopics.add(message.topic)
      return feed.acknowledge(entry.sequence)
    }
    if (!standing) this.#waiting.otherArrived(message)
    if (place) {
      // It is retransmitted at the place of its SUBSCRIBE, ahead of the held entries that it had overtaken.
      const isOvertaken =
        (this.#live.get(message.topic) ?? 0) > message.timestamp &&
        this.#sent.get(message.topic)!.position >= place.number
      if (isOvertaken && entry.qos === 1) return feed.acknowledge(entry.sequence)
      // A PUBREL frees the packet id at the client, whether or not it has the message.
      if (isOvertaken) Object.assign(entry, { message: null, released: true })
      if (place !== run) this.#noteLive(live, 0)
      this.#noteQueued(place, entry)
      if (!this.#afterOlder(message, place, send) && !this.order.afterHeld(place, send)) send()
    } else if (this.passes(live)) send()
    else this.hold(live, message, send)
    this.wake()
  }

  #noteQueued(place: Place, { sequence }: FeedEntry): void {
    place.hasOvertaken ||= this.order.entries > 0
    place.lastSequence = Math.max(place.lastSequence, sequence)
  }

  /** Resumes sending retained messages after the client acknowledged a message or the socket drained. */
  wake(): void {
    if (this.#sleepers.length > 0) for (const resume of this.#sleepers.splice(0)) resume()
  }

  stop(): void {
    this.#stopped = true
    this.order.close()
    for (const scan of this.#scans) scan.close()
    this.wake()
  }

  async #run(): Promise<void> {
    this.#running = true
    let finished = 0
    for (const [filter, job] of this.#jobs) {
      this.#jobs.delete(filter)
      this.#current = job
      if (Math.min(finished, this.#jobs.size) > thresholds.filtersAheadMax) crossed('filtersAheadMax')
      this.#readFiltersAhead(Math.min(finished++, thresholds.filtersAheadMax))
      try {
        await this.#stream(job)
      } catch (error) {
        this.#failed(filter, error)
      }
      this.#finishJob(job)
      if (finished % FILTERS_PER_TURN === 0) await this.#services.scheduler.turn('background', this.#client.tenant)
      if (this.#stopped) return
    }
    this.#running = false
    this.#current = null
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
    const read = (request: RetainPageRequest, pages: KeptPages) => this.#readPage(job, request, pages)
    // A page may be sent only while all live messages that have followed its read are still tracked.
    const watch = () => {
      const updatesMax = this.#liveUpdates + thresholds.liveTopicsMax / 2
      return () => this.#liveUpdates < updatesMax
    }
    job.scan = new RetainedScan(
      { read, watch },
      this.#client.session.settings!.retainMatchMax || Number.POSITIVE_INFINITY,
      this.#target.output.memory,
    )
    if (!job.isFinished) this.#scans.add(job.scan)
    return job.scan
  }

  /**
   * Stops sending the retained messages of a filter after an error. If the error is temporary, the connection is
   * closed, and the client's next connection gets the messages.
   */
  #failed(filter: string, error: unknown): void {
    this.#report(filter, error)
    if (!isTemporary(error)) this.pending.abandon(filter)
    else void this.#client.disconnect(failureReason(error), 'Retained messages are temporarily unavailable')
  }

  #report(filter: string, error: unknown): void {
    const { tenant, clientId } = this.#client
    const message = errorMessage(error)
    this.#services.events.report('retain.failed', tenant, clientId, 0, { reason: 'match', topic: filter, message })
  }

  async #readPage(job: Job, request: RetainPageRequest, pages: KeptPages): Promise<RetainPage> {
    const { tenant } = this.#client
    const { clock, retain } = this.#services
    for (let failures = 1; this.#isWanted(job); failures++) {
      try {
        const beganMs = clock.monotonic()
        const page = await retain.match(tenant, job.filter, request)
        if (this.#isWanted(job)) pages.keep(page.messages)
        this.hasFound ||= page.messages.length > 0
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
  #earlierMessages(messages: readonly Message[], { options, place }: Job): Promise<unknown> | null {
    const { tenant, persistent, owner } = this.#client
    const { router, inbox } = this.#services
    const arrived = router.liveBarrier.arrived(tenant, messages, persistent ? 'persistent' : 'clean')
    if (!persistent || messages.length === 0) return arrived
    // At QoS 1 and 2, the session's queue keeps the order. At QoS 0, the message bypasses the queue. After a resume, the
    // queue may have the message already.
    if (!place.isResumed && !messages.some(({ qos }) => Math.min(qos, options.qos) === 0)) return arrived
    // A turn follows all that the queue has when it is requested, so that must not wait for the client's backlog.
    const turn = () => new Promise((resolve) => inbox.awaitQos0Turn(owner!, resolve))
    return Promise.resolve(arrived)
      .then(turn)
      .then(() => this.order.heldSent(place)?.then(turn) ?? (this.#filters.hasPostponed && turn()))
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
      for (const message of messages) {
        if (end - count + this.#blocked.length <= this.#windowSize) scan.readAhead()
        const copy = this.#copyOf(message, job)
        while (copy !== null && this.#isWanted(job) && !this.#offer(copy)) await this.#waitForCapacity()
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

  /**
   * Whether the retained messages of a filter should still be sent. False once the connection has closed or the client
   * has unsubscribed [MQTT-3.10.4-2].
   */
  #isWanted({ filter, isCancelled }: Job): boolean {
    return !this.#stopped && !isCancelled && this.#filters.has(filter)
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

  /** Returns null if the subscription does not get this retained message. */
  #copyOf(message: Message, job: Job): Copy | null {
    const { options, place } = job
    if (options.noLocal && message.publisher === this.#client.clientId) return null // No Local [MQTT-3.8.3-3]
    const qos = Math.min(message.qos, options.qos) as QoS
    if (qos === 0 ? this.#mayBeRepeat(message, place) : isUpTo(message.topic, place.sentUpTo)) return null
    return { message, qos, ids: options.subscriptionId === 0 ? [] : [options.subscriptionId], job, failures: 0 }
  }

  /** Whether an earlier connection may have sent a retained message at QoS 0, which allows no repeat. */
  #mayBeRepeat({ topic, timestamp }: Message, { sentUntilMs, qos0SentUpTo }: Place): boolean {
    if (hlcToMs(timestamp) >= sentUntilMs || this.#owedTopics.has(topic)) return false
    return qos0SentUpTo === undefined || isUpTo(topic, qos0SentUpTo)
  }

  /** Sends a retained message, or keeps it until the client has acknowledged others. Returns false if neither is possible. */
  #offer(copy: Copy): boolean {
    if (copy.qos === 0) {
      const isDone = this.#send(copy)
      if (isDone) this.pending.sentAtQos0(copy.job.filter, copy.job.place, copy.message.topic)
      return isDone
    }
    if (this.#blocked.length === 0 && this.#send(copy)) return true
    if (this.#blocked.length >= BLOCKED_MAX.messages || this.#blockedBytes >= BLOCKED_MAX.bytes) return false
    this.#block(copy)
    return true
  }

  #block(copy: Copy): void {
    this.#blocked.push(copy)
    this.#blockedBytes += messageBytes(copy.message)
    this.#target.output.memory.keep(copy.message)
    copy.job.place.unfinished++
    if (this.#blocked.length === 1) void this.#sendBlocked()
  }

  async #sendBlocked(): Promise<void> {
    for (let copy = this.#blocked.peek(); copy !== undefined; copy = this.#blocked.peek()) {
      while (this.#isWanted(copy.job) && !this.#send(copy)) await this.#waitForCapacity()
      this.#blocked.shift()
      this.#blockedBytes -= messageBytes(copy.message)
      this.#target.output.memory.drop(copy.message)
      this.finish(copy.job.place)
      this.wake()
    }
  }

  /** Sends, queues or skips one retained message. Returns false if flow control requires waiting first. */
  #send(copy: Copy): boolean {
    const { message, qos, ids, job } = copy
    const { output, outbound, outputBytesMax } = this.#target
    const { persistent, session } = this.#client
    const { permissions } = session.identity!
    if (this.#isOld(message, job.options.subscriptionId, job.place)) return true
    if (!permissions.all && !permissions.receive(message.topic)) return true
    if (this.#afterOlder(message, job.place, () => this.#sendLate(copy))) {
      job.place.late++
      return true
    }
    if (qos > 0 && persistent) {
      if (this.#retrying > 0 || !this.#waiting.accepts(message, this.#windowSize, session.settings!)) return false
      if (writesOf(message) > 0 && this.#awaitsWriteTurn()) return false
      this.#enqueue(copy)
      return true
    }
    if (output.waitingBytes > Math.min(outputBytesMax / 4, output.memory.shareBytes)) return false
    const isSent = outbound.sendMessage(message, qos, true, ids) // [MQTT-3.3.1-8]: RETAIN is set
    if (isSent) this.#countSent()
    return isSent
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
    this.#window.consumed(1, this.#services.clock.monotonic())
  }

  /** Sends a retained message between held ones, which do not wait for it. */
  #sendLate(copy: Copy): void {
    if (this.#isWanted(copy.job) && !this.#send(copy)) this.#block(copy)
    copy.job.place.late--
    this.acknowledged()
  }

  /** Returns true if a large message must wait, because the tenant's sessions could otherwise fill their range's queue. */
  #awaitsWriteTurn(): boolean {
    const { heavy } = this.#services.router
    if (!heavy.isFull(this.#client.tenant)) return false
    if (!this.#isWaitingToWrite) {
      heavy.wait(this.#client.tenant, () => {
        this.#isWaitingToWrite = false
        this.wake()
      })
    }
    return (this.#isWaitingToWrite = true)
  }

  #enqueue(write: Copy): void {
    const { message, qos, ids, job } = write
    const queued = this.#waiting.add(message, job)
    job.place.unfinished++
    const { clock, router } = this.#services
    const beganMs = clock.monotonic()
    // For a persistent session, write a retained message of QoS 1 or 2 to the session's stored queue instead of sending
    // it directly. The queue assigns the packet id.
    const { tenant, inbox, incarnation } = this.#client.owner!
    const target = { inbox, incarnation, qos, retain: true, standing: true, subscriptionIds: ids }
    const allowance = 'reserve'
    const writes = writesOf(message)
    if (writes > 0) router.heavy.add(tenant, writes)
    this.#services.inbox.insert(tenant, { message, targets: [target], dedup: null, allowance }, (error, results) => {
      if (writes > 0) router.heavy.remove(tenant, writes)
      this.#window.committed(clock.monotonic() - beganMs)
      const isMissing = results?.[0] !== 'ok' && this.#waiting.remove(queued)
      if (error !== null) this.#enqueueFailed(write, error)
      else if (results![0] === 'full') this.#enqueueFailed(write, new QueueFull(inbox))
      // The session's queue is full, so this retained message was not queued. The subscription stays marked as
      // incomplete, so that its retained messages are sent again when the client reconnects.
      else if (isMissing) this.pending.abandon(job.filter)
      if (isMissing) this.finish(job.place)
      this.wake()
      this.#idle()
    })
  }

  /**
   * Handles a failure to write a retained message to the session's queue. The write is retried only if the error proves
   * that it was not applied. Otherwise a retry could deliver a QoS 2 message twice.
   */
  #enqueueFailed(write: Copy, error: Error): void {
    if (!this.#isWanted(write.job)) return
    this.pending.deferred(write.job.filter)
    const { clock } = this.#services
    const isUnapplied = error instanceof BrokerError && ERRORS[error.code].retry === 'always'
    if (!isUnapplied) return this.#failed(write.job.filter, error)
    if (++write.failures === 1) this.#report(write.job.filter, error)
    this.#retrying++
    write.job.place.unfinished++
    clock.after(retryDelayMs(write.failures), () => {
      this.#retrying--
      if (this.#isWanted(write.job) && !this.#isOld(write.message, write.job.options.subscriptionId, write.job.place))
        this.#enqueue(write)
      this.wake()
      this.finish(write.job.place)
    })
  }

  #waitForCapacity(): Promise<void> {
    const { output } = this.#target
    return new Promise((resolve) => {
      this.#sleepers.push(resolve)
      // The client's buffered output is flushed at the end of this event loop turn, so check again then whether there
      // is space for more retained messages.
      if (output.queued) this.#services.defer(() => this.wake())
    })
  }

  #isOld({ topic, timestamp, qos, publisher }: Message, subscriptionId: number, place: Place): boolean {
    const live = this.#live.get(topic)
    if (live === undefined) return false
    const sent = this.#sent.get(topic)!
    const { position, serial, sequence, ids } = sent
    // A resumed subscription has matched that message, and so it has every newer one too, unless it missed that at QoS 0.
    if (place.isResumed) return sequence > place.earlierUpTo! && (qos > 0 || live >= timestamp)
    const isSame = live === timestamp && hasPublisher(sent, publisher)
    if (!isSame) return live >= timestamp && place.number > 0 && position >= place.number
    // The client has this very message, but perhaps only under the identifier of an earlier subscription.
    return serial >= place.serial && (subscriptionId === 0 || !this.#copiesEach || ids.includes(subscriptionId))
  }

  get #windowSize(): number {
    return this.#window.size(this.#services.clock.monotonic())
  }

  get #copiesEach(): boolean {
    return this.#client.session.settings!.overlappingSubscriptions === 'copy-each'
  }

  #idle(): void {
    if (this.#running || this.#stopped || !this.order.isEmpty || this.#unconfirmed.length > 0) return
    // The queue may still hold retained messages of the earlier connection, which are outdated.
    const isEarlier = this.#resumed.length > 0 && this.#lastSequence < (this.#client.owner!.tailAtAttach ?? 0)
    if (isEarlier && this.#filters.hasBacklog) return
    if (this.#blocked.length + this.#waiting.length + this.#retrying > 0) return
    this.#chargeLive(-this.#liveBytes)
    this.#target.retainedEnded(this)
  }
}

function writesOf({ payload, properties }: Message): number {
  return Math.floor((payload.length + properties.length) / WRITE_BYTES)
}

function liveBytes(topic: string): number {
  return LIVE_TOPIC_BYTES + topic.length
}

function hasPublisher(sent: Sent | undefined, publisher: string): boolean {
  for (let each = sent; each !== undefined; each = each.same) if (each.publisher === publisher) return true
  return false
}

function retryDelayMs(failures: number): number {
  return Math.min(failures * RETRY_DELAY_MS, RETRY_DELAY_MS_MAX)
}
