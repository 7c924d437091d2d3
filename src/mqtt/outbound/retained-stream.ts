import { Fifo } from '../../base/collections/fifo.ts'
import { isTemporary } from '../../base/errors.ts'
import { coalesce } from '../../base/scheduling/coalesce.ts'
import { hlcToMs } from '../../base/time/hlc.ts'
import type { SubscriptionOptions } from '../../dist/index.ts'
import { FilterIndex } from '../../domain/filter-index.ts'
import { type Message, messageBytes, type QoS } from '../../domain/message.ts'
import { isShared, topicMatches } from '../../domain/topic.ts'
import { type Feed, type FeedEntry, StorageWindow } from '../../inbox/index.ts'
import { REASON } from '../codec/index.ts'
import type { Client } from '../connection/client-info.ts'
import { failureReason } from '../session/refusals.ts'
import { memoryQueueBytesOf } from './memory-queue.ts'
import { PendingFilters } from './pending-filters.ts'
import { type Live, type Place, UNQUEUED } from './place.ts'
import { type Copy, QueuedRetained } from './queued-retained.ts'
import type { RetainedDependencies, RetainedTarget, SubscribedFilters } from './retained-parts.ts'
import { RetainedScan, type ScanOwner } from './retained-scan.ts'
import { ScanQueue } from './scan-queue.ts'
import { SendOrder } from './send-order.ts'

/** Maximum retained messages that wait for acknowledgements, while those at QoS 0 pass them. */
const BLOCKED_MAX = { messages: 128, bytes: 128 * 1024 }

type Subscribed = Pick<RetainedScan, 'filter' | 'place'>

/**
 * Sends a client the retained messages for its new subscriptions. Its scans read them page by page, as fast as the client
 * takes them, so that a million matches neither stall the node nor fill its memory. This class decides what happens to
 * each message, and never awaits anything.
 *
 * A subscription is active before its first page is read, so newly published messages arrive in between. They wait in
 * the {@link order}, behind the place of the SUBSCRIBE. A page waits for the live messages that were routed before its
 * own. A retained message is skipped if the client gets that message live, or a newer one has overtaken it.
 *
 * In a persistent session, a subscription stays {@link pending} until the client has acknowledged its retained messages.
 * If the connection ends before that, the next one reads them again from the start.
 */
export class RetainedStream implements ScanOwner {
  readonly client: Client
  readonly target: RetainedTarget
  readonly filters: SubscribedFilters
  readonly deps: RetainedDependencies
  readonly order: SendOrder
  readonly pending = new PendingFilters((filter) => this.order.isClosed || this.filters.confirm?.(filter))
  /** True once a read has returned a retained message. */
  hasFound = false
  /** Follows the messages that are really sent, so that no page is read ahead for a client that takes none. */
  readonly window = new StorageWindow()
  readonly #scans = new ScanQueue(this, {
    failed: (scan, error) => this.#failed(scan, error),
    ended: (scan) => this.#scanEnded(scan),
    idle: () => this.#idle(),
  })
  readonly #queued: QueuedRetained
  readonly #blocked = new Fifo<Copy>()
  #blockedBytes = 0
  /** The filters of the retained messages that the session's queue has delivered, by sequence number. */
  readonly #unacknowledged = new Map<number, string>()
  /** The subscriptions that an earlier connection left pending, and those of them that still wait for its entries. */
  readonly #resumed: Subscribed[] = []
  readonly #behindBacklog: string[] = []
  /** The SUBSCRIBE whose SUBACK is being sent. */
  #acknowledging: Place | null = null
  readonly #sleepers: (() => void)[] = []
  readonly #wakeSoon: () => void

  constructor(client: Client, target: RetainedTarget, filters: SubscribedFilters, deps: RetainedDependencies) {
    this.client = client
    this.target = target
    this.filters = filters
    this.deps = deps
    this.#wakeSoon = coalesce(deps.defer, () => this.wake())
    const { memory } = target.output
    // The held messages are delivered in one turn, so they must fit into the output buffer and into the queue.
    const bytesMax = Math.min(target.outputBytesMax, memoryQueueBytesOf(client.session.settings!)) / 2
    this.order = new SendOrder(deps.clock, bytesMax, memory, (place, topics) => this.#holdsOthers(place, topics))
    this.#queued = new QueuedRetained(client, deps, {
      wake: () => this.wake(),
      isDue: ({ message, scan }) => scan.isWanted && !this.#isOld(message, scan),
      lost: (scan, cause) => {
        if (cause === 'dropped') this.pending.abandon(scan.filter)
        else if (cause !== 'obsolete' && scan.isWanted) this.#failed(scan, cause)
        this.#endPart(scan)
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
    if (this.order.isClosed) return
    const scan = new RetainedScan(this, filter, options, place)
    this.#beginPart(scan)
    if (options.qos > 0) this.pending.confirmWhenFinished(filter)
    this.#scans.add(scan)
    // This happens only if the client keeps subscribing without reading the retained messages.
    if (this.#scans.waiting > this.client.session.settings!.filtersPerSessionMax)
      void this.client.disconnect(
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
      const passIfEmpty = () => this.filters.hasBacklog || this.#backlogPassed()
      queueMicrotask(() => this.deps.inbox.awaitQos0Turn(this.client.owner!, passIfEmpty))
    }
    return place
  }

  /** Ends the wait for these filters. Returns a promise if their UNSUBACK must follow held messages. */
  unsubscribed(filters: readonly string[]): Promise<void> | null {
    this.#scans.unsubscribed(filters)
    this.wake()
    return this.order.heldSent(null)
  }

  /** Resumes sending retained messages after the client acknowledged a message or the socket drained. */
  wake(): void {
    if (this.#sleepers.length > 0) for (const resume of this.#sleepers.splice(0)) queueMicrotask(resume)
  }

  afterWake(resume: () => void): void {
    this.#sleepers.push(resume)
    // The buffered output is flushed at the end of this event loop turn, without a drain event.
    if (this.target.output.queued) this.#wakeSoon()
  }

  stop(): void {
    this.order.close()
    this.#scans.close()
    this.wake()
  }

  /** Whether one of these held topics belongs to another subscription than the one that is being served. */
  #holdsOthers(place: Place, topics: Iterable<string>): boolean {
    const scan = this.#queued.firstScan ?? this.#blocked.peek()?.scan ?? this.#scans.current
    const served = new Set(scan === null ? place.filters : [scan.filter])
    const isOther = new FilterIndex<boolean>()
    for (const { filter } of this.filters.list()) if (!isShared(filter)) isOther.add(filter, !served.has(filter))
    return [...topics].some((topic) => {
      const matches = isOther.match(topic)
      return matches.length === 0 || matches.some((each) => each.has(true))
    })
  }

  // The queue of a persistent session

  /** Calls `send` when it is the turn of an entry of the session's own feed, or skips the entry. */
  deliverEntry(feed: Feed, entry: FeedEntry, send: () => void): void {
    if (entry.message === null) send()
    else this.#orderEntry(feed, entry, entry.message, send)
    if (entry.sequence >= (this.client.owner!.tailAtAttach ?? 0)) this.#backlogPassed()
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

  #orderEntry(feed: Feed, entry: FeedEntry, message: Message, send: () => void): void {
    if (entry.standing) {
      const scan = this.#queued.arrived(message, entry.sequence)
      if (scan !== null) {
        this.#countSent()
        this.#inPlace(entry, scan, () => (this.#isOld(message, scan) ? feed.acknowledge(entry.sequence) : send()))
        return this.#endPart(scan)
      }
      const resumed = this.#resumed.find(({ filter }) => topicMatches(filter, message.topic))
      if (resumed !== undefined) return this.#inPlace(entry, resumed, () => this.#retransmit(feed, entry, send))
    } else this.#queued.otherArrived(message)
    const live = liveOf(entry)
    if (this.order.passes(live)) send()
    else this.order.hold(live, message, send)
  }

  /** Handles a queued retained message at the place of its SUBSCRIBE, ahead of the held entries behind that. */
  #inPlace({ sequence, message }: FeedEntry, { filter, place }: Subscribed, handle: () => void): void {
    this.pending.begin(filter)
    this.#unacknowledged.set(sequence, filter)
    if (!this.#afterOlder(message!, place, handle) && !this.order.afterHeld(place, handle)) handle()
  }

  /** Completes the delivery of a retained message that an earlier connection has sent. The new read replaces all others. */
  #retransmit(feed: Feed, entry: FeedEntry, send: () => void): void {
    const live = liveOf(entry)
    const isOutdated = this.order.sent.topics.timestampOf(live.topic) > live.timestamp
    if (!entry.dup || (isOutdated && entry.qos === 1)) return feed.acknowledge(entry.sequence)
    if (isOutdated) {
      // A PUBREL frees the packet id at the client, whether or not it has the message.
      Object.assign(entry, { message: null, released: true })
    } else this.order.sent.note(live, 0, 0)
    send()
  }

  #backlogPassed(): void {
    while (this.#behindBacklog.length > 0) this.#endPending(this.#behindBacklog.pop()!)
  }

  // Sending

  get blockedCount(): number {
    return this.#blocked.length
  }

  /** Sends a retained message, or keeps it until the client has acknowledged others. Returns false if neither is possible. */
  offer(message: Message, scan: RetainedScan): boolean {
    const { noLocal, subscriptionId } = scan.options
    if (noLocal && message.publisher === this.client.clientId) return true // No Local [MQTT-3.8.3-3]
    const qos = Math.min(message.qos, scan.options.qos) as QoS
    const copy = { message, qos, ids: subscriptionId === 0 ? [] : [subscriptionId], scan }
    if (qos === 0) return this.#send(copy)
    if (this.#blocked.length === 0 && this.#send(copy)) return true
    if (this.#blocked.length >= BLOCKED_MAX.messages || this.#blockedBytes >= BLOCKED_MAX.bytes) return false
    this.#block(copy)
    return true
  }

  #block(copy: Copy): void {
    this.#blocked.push(copy)
    this.#blockedBytes += messageBytes(copy.message)
    this.target.output.memory.keep(copy.message)
    this.#beginPart(copy.scan)
    if (this.#blocked.length === 1) this.#sendBlocked()
  }

  #sendBlocked(): void {
    for (let copy = this.#blocked.peek(); copy !== undefined; copy = this.#blocked.peek()) {
      if (copy.scan.isWanted && !this.#send(copy)) return this.afterWake(() => this.#sendBlocked())
      // This can release held messages and block further copies, which must find this loop running.
      this.#endPart(copy.scan)
      this.#blocked.shift()
      this.#blockedBytes -= messageBytes(copy.message)
      this.target.output.memory.drop(copy.message)
      this.wake()
    }
  }

  /** Sends, queues or skips one retained message. Returns false if flow control requires waiting first. */
  #send(copy: Copy): boolean {
    const { message, qos, ids, scan } = copy
    const { output, outbound, outputBytesMax } = this.target
    const { permissions } = this.client.session.identity!
    if (this.#isOld(message, scan) || (!permissions.all && !permissions.receive(message.topic))) return true
    if (this.#afterOlder(message, scan.place, () => this.#sendLate(copy))) this.pending.begin(scan.filter)
    else if (qos > 0 && this.client.persistent) {
      if (!this.#queued.accepts(message)) return false
      this.#beginPart(scan)
      this.#queued.add(copy)
    } else {
      if (output.waitingBytes > Math.min(outputBytesMax / 4, output.memory.shareBytes)) return false
      if (!outbound.sendMessage(message, qos, true, ids)) return false // [MQTT-3.3.1-8]: RETAIN is set
      this.#countSent()
    }
    return true
  }

  /** Sends a retained message between held ones, which do not wait for it. */
  #sendLate(copy: Copy): void {
    if (copy.scan.isWanted && !this.#send(copy)) this.#block(copy)
    this.#endPending(copy.scan.filter)
  }

  /**
   * Calls `action` after the held messages that a retained one must follow. Returns false if there are none. One that
   * precedes its SUBSCRIBE passes the older ones of other publishers, because those are concurrent with it.
   */
  #afterOlder(message: Message, place: Place, action: () => void): boolean {
    const precedes = hlcToMs(message.timestamp) <= place.beganAtMs && !this.filters.hasBacklog
    return this.order.afterOlder(message, precedes, action)
  }

  #countSent(): void {
    this.order.retainedSent++
    this.window.consumed(1, this.deps.clock.monotonic())
  }

  #isOld(message: Message, { place, options }: RetainedScan): boolean {
    const copiesEach = this.client.session.settings!.overlappingSubscriptions === 'copy-each'
    return this.order.sent.supersedes(message, place, copiesEach ? options.subscriptionId : 0)
  }

  // Finishing

  /** A part of a scan is its read, or an unsent message. Both the held messages and the stored mark wait for it. */
  #beginPart({ filter, place }: RetainedScan): void {
    this.order.extend(place)
    this.pending.begin(filter)
  }

  #endPart({ filter, place }: RetainedScan): void {
    this.pending.end(filter)
    this.order.finish(place)
    this.#idle()
  }

  #scanEnded(scan: RetainedScan): void {
    const { output } = this.target
    if (this.client.persistent && scan.options.qos > 0 && scan.count > 0) {
      this.pending.begin(scan.filter)
      this.#endPendingWhenWritten(scan, output.writtenBytes + output.pendingBytes)
    }
    this.#endPart(scan)
  }

  /** Retained messages at QoS 0 have no acknowledgement, so they count as received when they have left this process. */
  #endPendingWhenWritten(scan: RetainedScan, endBytes: number): void {
    const { writtenBytes, unsentBytes, queued, isLost } = this.target.output
    const isWaiting = writtenBytes - unsentBytes < endBytes && (queued || unsentBytes > 0)
    if (scan.isWanted && isWaiting) return this.afterWake(() => this.#endPendingWhenWritten(scan, endBytes))
    if (isLost) this.pending.abandon(scan.filter)
    this.#endPending(scan.filter)
  }

  /** After a temporary error, the connection is closed, and the client's next connection gets the messages. */
  #failed(scan: RetainedScan, error: unknown): void {
    scan.report(error)
    this.pending.abandon(scan.filter)
    if (isTemporary(error))
      void this.client.disconnect(failureReason(error), 'Retained messages are temporarily unavailable')
  }

  #endPending(filter: string): void {
    this.pending.end(filter)
    this.#idle()
  }

  #idle(): void {
    if (this.#scans.current !== null || this.order.isClosed || !this.order.isEmpty || !this.pending.isEmpty) return
    this.order.sent.clear()
    this.target.retainedEnded(this)
  }
}

function liveOf({ message, sequence, subscriptionIds, qos, dup }: FeedEntry): Live {
  const { topic, timestamp, publisher } = message!
  return { topic, timestamp, publisher, subscriptionIds, sequence: sequence || UNQUEUED, awaitsAck: qos > 0, dup }
}
