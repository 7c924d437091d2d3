import { BrokerError } from '../../base/errors.ts'
import { BY_PUBLISHER, type OrderBy } from '../../base/group-order.ts'
import type { Message } from '../../base/message.ts'
import { remainingExpirySeconds } from '../../base/message.ts'
import type { Feed, FeedEntry, FeedOptions, FeedSink, InsertTarget, SessionHandle } from '../contract.ts'
import { conflict } from '../errors.ts'
import { DELIVERY_WINDOWS, GROUP_SELECTION } from '../features.ts'
import { HeldQos0 } from '../held-qos0.ts'
import type { Command, MemberDemand, MemberTrimCommand, OpenedResponse, Response } from '../store/command.ts'
import { ASSIGN_MAX, forMember } from '../store/group-entries.ts'
import { unqueuedEntry } from '../store/queue-entry-codec.ts'
import { isOrderedGroup, isTransientMember, nameOf, parseStart } from '../store/schema.ts'
import { AckTimeout, NO_TIMEOUT } from './ack-timeout.ts'
import type { Consumer } from './consumer.ts'
import { MemberWindow } from './member-window.ts'
import type { PacketIdBarrier } from './packet-id-barrier.ts'
import type { WatchingFeed } from './remote/watch-client.ts'
import type { FeedScheduler } from './scheduler.ts'

/**
 * The number of acknowledged messages at which they are deleted from the queue without waiting for the timer, unless
 * more are still unacknowledged. They are also deleted early once they reach a quarter of the member's credit.
 */
const TRIM_MIN = 64
/** A trim assigns a bounded number of new entries, so it never waits for more than this many acknowledgements. */
const TRIM_MAX = 512
/** Interval in ms at which a member that holds messages is checked for a change of speed. */
const CHECK_MS = 100
/** A member that has been silent for this many ms is checked ten times less often. */
const DORMANT_MS = 10_000
/** If the latest assignment seemed outdated, the feed fetches its entries again after this many ms. */
const RELIST_MS = 5_000

/**
 * Maximum QoS 0 messages that are buffered for a shared group member while it is still being registered with its group.
 */
const EARLY_MAX = 1_024
/**
 * Maximum time in ms that a QoS 0 message waits for an earlier queued message to be delivered. The wait is bounded
 * because that message may have been reassigned to another group member.
 */
const HOLD_MS_MAX = 2_000

/** What the feeds of one member have in common. `member-feeds.ts` implements it. */
export interface Membership extends Feed {
  readonly owner: SessionHandle
  readonly options: FeedOptions
  readonly barrier: PacketIdBarrier<GroupFeed>
  rejoin(): void
  /** Opens the children that the response names. */
  opened(feed: GroupFeed, response: OpenedResponse): void
  /** The client has stopped acknowledging, so it must leave all partitions. */
  fellSilent(): void
  /** The feed's partition has ended, or does not list the member. */
  absent(feed: GroupFeed): void
  lost: FeedSink['lost']
}

export interface FedPartition {
  key: Uint8Array
  consumer: Consumer
  sink: Pick<FeedSink, 'entries'>
  /** The feed of the partition from which this one was divided. Its entries up to `cut` are older, and are sent first. */
  parent: GroupFeed | null
  cut: number
}

/** A QoS 2 queue entry, and the packet id chosen for delivering it to the client. */
interface Binding {
  entry: FeedEntry
  packetId: number
}

/**
 * Sends one client its share of the messages in one partition of a group's queue. The queue assigns entries ahead of the
 * client, up to the credit that each trim reports, and the feed returns those that the client will not reach soon. If
 * the MQTT layer provides packet ids, a QoS 2 message is sent only after its id is committed through Raft.
 */
export class GroupFeed implements WatchingFeed {
  readonly member: SessionHandle
  readonly key: Uint8Array
  readonly name: string
  readonly membership: Membership
  readonly parent: GroupFeed | null
  remote = false
  readonly #cut: number
  readonly #scheduler: FeedScheduler
  readonly #options: FeedOptions
  readonly #sink: FedPartition['sink']
  readonly #barrier: PacketIdBarrier<GroupFeed>
  /**
   * The state of delivery to this shared group member. `silent` means that the client has stopped acknowledging, and
   * other members get its messages until it resumes.
   */
  #state: 'opening' | 'open' | 'silent' | 'closed' = 'opening'
  /**
   * The queued messages that wait to be sent to the client, in order. A QoS 2 message, and all those behind it, must
   * wait until its packet id is committed through Raft.
   */
  #batch: FeedEntry[] = []
  /**
   * QoS 2 entries that cannot be pushed to the client yet, because their packet id is not committed to the Raft log.
   */
  readonly #unbound = new Set<FeedEntry>()
  readonly #held: HeldQos0
  /** The highest sequence number among the shared group's queue entries that were assigned to this member. */
  #takenUpTo = 0
  #cancelHold: (() => void) | null = null
  readonly #onOpen: (() => void)[] = []
  /** The `member-open` command whose response will list all assigned entries, or null if none is in flight. */
  #listing: Command | null = null
  /** The assignments that arrived meanwhile. They wait for that response, because it may carry older entries. */
  #early: { entry: FeedEntry; atMs: number }[] = []
  /** The time of the log entry that listed all assigned entries. A replica that catches up repeats earlier assignments. */
  #listedAtMs = 0
  #cancelRelisting: (() => void) | null = null
  /**
   * The queued messages that are assigned to this subscriber, as a map from sequence number to packet id (0 if it has
   * none). A message stays here until its deletion from the queue is committed.
   */
  readonly #known = new Map<number, number>()
  readonly #consumer: Consumer
  readonly #window: MemberWindow
  readonly #ackTimeout: AckTimeout
  /** The credit and progress that the group was last given. The progress is null if that is unknown. */
  #credit = 0
  #progress: MemberDemand['progress'] | null = 'steady'
  /** The number of `member-open` and `member-trim` commands in flight. */
  #proposals = 0
  /** QoS 2 messages whose PUBREC is being committed. Their successors' packet ids are committed at the same time. */
  #receiving = 0
  /**
   * True after a silent member of an ordered group has returned its read-ahead. Late assignments were returned with it,
   * so the feed ignores them, and opens again when the client has capacity.
   */
  #isParked = false
  #cancelCheck: (() => void) | null = null
  #acknowledged: number[] = []
  /**
   * Whether the client has acknowledged a message since {@link #watchClient} started the timer that detects an
   * unresponsive client.
   */
  #hasAcknowledged = false
  #unwatch: (() => void) | null = null
  /**
   * True once the connection has stopped consuming from the shared group. The group assigns it no more messages, but
   * deliveries in flight are completed [MQTT-3.10.4-3].
   */
  #left = false
  /**
   * QoS 2 messages that cannot be sent yet, because it is unknown whether their packet id was committed through Raft.
   * The id stays reserved and is proposed again. Later messages also wait here, to keep the order.
   */
  #retrying: Binding[] = []
  /** The {@link orderBy} of the latest `member-open` command, or null before the first. */
  #openedOrder: OrderBy | undefined | null = null

  constructor(scheduler: FeedScheduler, membership: Membership, { key, consumer, sink, parent, cut }: FedPartition) {
    this.#scheduler = scheduler
    this.key = key
    this.name = nameOf(key)
    this.membership = membership
    this.member = membership.owner
    this.parent = parent
    this.#cut = cut
    this.#options = membership.options
    this.#sink = sink
    this.#barrier = membership.barrier
    this.#held = new HeldQos0(membership.options.bytesMax)
    this.#consumer = consumer
    this.#window = new MemberWindow(this.#consumer, scheduler.budget)
    this.#ackTimeout = new AckTimeout(this.#consumer)
  }

  get watchedAs(): string {
    return this.member.connection
  }

  /**
   * Whether this shared group member can take a QoS 0 message: it is ready, or it is still being registered and has
   * space to buffer the message.
   */
  get acceptsQos0(): boolean {
    return this.#state === 'open' || (this.#state === 'opening' && this.#held.length < EARLY_MAX)
  }

  /** The name of the shared group member to which this object delivers messages. */
  get inbox(): string {
    return this.member.inbox
  }

  get isOpening(): boolean {
    return this.#state === 'opening'
  }

  get isClosed(): boolean {
    return this.#state === 'closed'
  }

  /** What the group orders by, or undefined if it keeps no order. */
  get orderBy(): OrderBy | undefined {
    const { orderBy = BY_PUBLISHER, isListedOrdered } = this.#options
    if (isListedOrdered !== true && !isOrderedGroup(this.key)) return undefined
    // A configuration file can have the setting before its gate is open.
    return orderBy === BY_PUBLISHER || this.#scheduler.options.isOpen(GROUP_SELECTION) ? orderBy : BY_PUBLISHER
  }

  get #isOrdered(): boolean {
    return this.orderBy !== undefined
  }

  mayReceive({ topic }: Message): boolean {
    return this.#options.mayReceive?.(topic) !== false
  }

  /** Without the feature gate, the credit is fixed, and every assigned entry is sent immediately. */
  get #reportsDemand(): boolean {
    return this.#options.isClient === true && this.#scheduler.options.isOpen(DELIVERY_WINDOWS)
  }

  get #limit(): number {
    return this.#reportsDemand ? this.#consumer.limit : Number.POSITIVE_INFINITY
  }

  open(): void {
    this.#scheduler.listen(this)
  }

  whenOpen(done: () => void): void {
    if (this.#state === 'opening') this.#onOpen.push(done)
    else done()
  }

  /**
   * Marks this client as online in its shared subscription group, and fetches the queued messages assigned to it.
   * Called when delivery to the client starts, and whenever notifications of new assignments may have been missed.
   */
  resync(): void {
    this.#proposeOpen(false)
  }

  /** Repeats the registration of an open member, as after a second SUBSCRIBE, without fetching its entries again. */
  rejoin(): void {
    this.#proposeOpen(this.#state === 'open' && this.#reportsDemand)
  }

  #proposeOpen(isUpToDate: boolean): void {
    if (this.#state === 'closed' || this.#state === 'silent') return
    const { incarnation, attachment = 0 } = this.member
    // One entry is fetched ahead. Without a response to its first PUBACK, a client that uses Nagle's algorithm holds
    // the others for 40 ms.
    if (!isUpToDate) this.#credit = Math.min(this.#limit + 1, this.#wantedCredit(this.#scheduler.nowMs()))
    const command: Command = {
      type: 'member-open',
      ...this.#names(),
      incarnation,
      attachment,
      node: this.#scheduler.options.node,
      nodeIncarnation: this.#scheduler.options.nodeIncarnation(),
      credit: this.#credit,
    }
    const { orderBy } = this
    this.#openedOrder = orderBy
    if (this.#options.isListedOrdered) command.isListedOrdered = true
    if (orderBy) command.orderBy = orderBy
    if (isUpToDate) command.isUpToDate = true
    else {
      this.#listing = command
      this.#early = []
      const held = this.#heldByClient()
      if (held.length > 0) command.held = held
    }
    this.#proposals++
    this.#scheduler.ranges.mutateWith(this.key, command, (error, response) => {
      this.#proposals--
      if (this.#state === 'closed') return
      if (error !== null) return this.#scheduler.retry(this, () => this.resync(), error)
      if (this.#listing === command) this.#listing = null
      if (typeof response === 'object' && response?.type === 'opened') this.#opened(response)
      else if (response === 'conflict') this.lost('taken-over')
      else if (response === 'edited') this.lost(response)
      else if (response === 'quota') this.lost('removed')
      else {
        // Mark this shared subscription as ended, because its queue could not be opened. Otherwise the client's other
        // shared subscriptions would wait indefinitely for this one to load its in-flight messages.
        this.#end()
        if (!isTransientMember(this))
          this.#scheduler.refused(this, 'the session is not a member of the shared subscription group')
        this.membership.absent(this)
      }
    })
  }

  /**
   * Returns the entries that are known to be both assigned to this member and at its client. Fetching them again after
   * each change of leader would make every replica read the client's whole window.
   */
  #heldByClient(): number[] {
    const held: number[] = []
    if (this.#state !== 'open' || !this.#reportsDemand) return held
    for (const [sequence, sentMs] of this.#consumer.inFlight) {
      if (sentMs !== NO_TIMEOUT && this.#known.has(sequence)) held.push(sequence)
    }
    return held
  }

  renew(): void {
    if (this.#openedOrder === null || this.#openedOrder === this.orderBy) return
    this.rejoin()
    if (this.#consumer.inFlight.size > 0) this.#watchClient()
  }

  /** @param atMs the time of the log entry, if the assignment comes from a local replica */
  assigned(entry: FeedEntry, atMs = Number.POSITIVE_INFINITY): void {
    if (this.#state === 'opening' || this.#listing !== null) return void this.#early.push({ entry, atMs })
    this.#cancelRelisting?.()
    this.#cancelRelisting = null
    if (atMs >= this.#listedAtMs) {
      this.#listedAtMs = 0
      return this.#add(entry)
    }
    // After a merge, a range's time can be slightly earlier, so the assignment may be new after all.
    this.#cancelRelisting = this.#scheduler.options.clock.after(RELIST_MS, () => this.resync())
  }

  #add(entry: FeedEntry): void {
    const { sequence } = entry
    if (this.#state !== 'open' || this.#isParked || this.#known.has(sequence)) return
    this.#known.set(sequence, 0)
    const { inFlight } = this.#consumer
    // An entry that timed out can come back to the client that still has it.
    if (inFlight.has(sequence)) inFlight.set(sequence, this.#scheduler.nowMs())
    else this.#window.add(this.#adapt(entry))
  }

  /**
   * Delivers a QoS 0 message without storing it in the queue. To keep the order, it first waits until the queued
   * message with the sequence number `after` has been sent to the client.
   */
  deliverQos0(message: Message, target: Omit<InsertTarget, 'inbox'>, after: number): void {
    this.#held.add(this.#adapt(unqueuedEntry(message, target)), after)
    this.#release(this.#takenUpTo)
    this.#scheduler.wake(this)
  }

  acknowledge(sequence: number): void {
    const sentMs = this.#consumer.acknowledged(sequence, this.#scheduler.nowMs())
    if (sentMs === undefined) return
    this.#ackTimeout.acknowledged(sentMs)
    this.recordActivity()
    if (this.#state === 'closed') return this.#free(sequence)
    // An entry that has timed out is deleted too. Otherwise a job that takes longer than the timeout would never end.
    if (!this.#known.has(sequence)) this.#known.set(sequence, 0)
    this.#queueForTrim(sequence)
    this.#scheduler.wake(this)
  }

  received(sequence: number, packetId: number, done: (error: Error | null) => void): void {
    if (this.#left) return done(null)
    this.recordActivity()
    const command = { type: 'member-bind', ...this.#names(), sequence, packetId, released: true } as const
    this.#receiving++
    this.#scheduler.wake(this)
    this.#scheduler.ranges.mutateWith(this.key, command, (error, response) => {
      this.#receiving--
      if (this.#left) return done(null)
      if (error !== null && this.#state !== 'closed') {
        return this.#scheduler.retry(this, () => this.received(sequence, packetId, done), error)
      }
      // For a clean session, report success even if the PUBREC could not be recorded. The message is deleted from the
      // shared subscription's queue anyway when the client leaves the group.
      if (error === null && isTransientMember(this)) return done(null)
      done(error === null && response === 'conflict' ? conflict(this.member) : error)
    })
  }

  run(): void {
    if (this.#state !== 'open') return
    if (this.#isParked && this.#consumer.held < this.#limit) return this.#reopen()
    const nowMs = this.#scheduler.nowMs()
    do this.#takeFetched(nowMs)
    while (this.#deliver(nowMs) && this.#state === 'open')
    if (this.#state !== 'open') return
    if (this.#isTrimDue()) this.#trim()
    this.#checkLater()
  }

  /** Whether acknowledged entries are deleted without waiting for the timer, so that the group assigns more. */
  #isTrimDue(): boolean {
    const { length } = this.#acknowledged
    if (length === 0) return false
    // A commit costs as much as hundreds of entries, so a member that has enough of them waits for a full batch.
    if (this.#window.fetched.length >= ASSIGN_MAX) return length >= ASSIGN_MAX
    return (length >= TRIM_MIN && length >= this.#known.size / 2) || length >= Math.min(TRIM_MAX, this.#credit / 4)
  }

  tick(): void {
    if (this.#acknowledged.length > 0 && this.#state === 'open') this.#trim()
  }

  close(): void {
    if (this.#state === 'closed') return
    this.#unbindUnsent()
    this.#end()
    this.#left = true
    if (this.#acknowledged.length > 0) this.#trim()
    this.#scheduler.options.countClosing(1)
    this.#leave()
  }

  /**
   * Returns unsent QoS 2 messages to the shared subscription's other members. Such a message may already have a packet
   * id, which ties it to this member, so the id is removed.
   */
  #unbindUnsent(): void {
    for (const { qos, dup, sequence } of this.#batch) {
      if (qos !== 2 || dup) continue
      const command = { type: 'member-bind', ...this.#names(), sequence, packetId: 0, released: false } as const
      this.#scheduler.ranges.mutateWith(this.key, command, () => {})
    }
  }

  /**
   * Marks this client as offline in its shared subscription group, so that the group stops assigning it messages.
   * Retries until the change is committed, or until the connection starts consuming from the group again.
   */
  #leave(): void {
    this.#scheduler.ranges.mutateWith(this.key, { type: 'member-close', ...this.#names() }, (error, response) => {
      if (hasEnded(response)) this.membership.absent(this)
      if (error === null || (error instanceof BrokerError && error.code === 'CLOSED'))
        return this.#scheduler.options.countClosing(-1)
      const again = () => (this.#scheduler.isMember(this) ? this.#scheduler.options.countClosing(-1) : this.#leave())
      this.#scheduler.retry(this, again, error)
    })
  }

  lost(reason: Parameters<FeedSink['lost']>[0]): void {
    if (this.#state === 'closed') return
    // The client is no longer a member of the shared subscription. A clean session stays connected, so let its
    // in-flight messages complete. For a persistent session, end delivery immediately.
    if (isTransientMember(this) && reason !== 'closed') this.close()
    else this.#end()
    this.membership.lost(reason)
  }

  #names() {
    return { key: this.key, member: this.member.inbox, connection: this.member.connection }
  }

  #opened(response: OpenedResponse): void {
    const { owed } = response
    this.#state = 'open'
    // The children join the packet id barrier before this feed leaves it.
    this.membership.opened(this, response)
    for (const entry of owed) if (entry.packetId > 0 && !this.#known.has(entry.sequence)) this.#push(entry)
    for (const { sequence } of this.#batch) this.#takenUpTo = Math.max(this.#takenUpTo, sequence)
    // Some QoS 2 entries already have a packet id from an earlier delivery. Push them first, so that the MQTT layer
    // reserves their ids before it allocates new ones.
    this.run()
    this.#barrier.opened(this)
    for (const entry of owed) this.#add(entry)
    this.#listedAtMs = response.listedAtMs ?? this.#listedAtMs
    for (const { entry, atMs } of this.#early.splice(0)) this.assigned(entry, atMs)
    this.#release(this.#takenUpTo)
    this.run()
    this.#notifyOpen()
    if (this.#acknowledged.length > 0) this.#scheduler.tickLater(this)
  }

  /**
   * Starts the timer that detects a client that has stopped acknowledging. In an ordered shared subscription, all
   * messages of a publisher go to one member, so such a client would hold them up indefinitely.
   */
  #watchClient(): void {
    const { silenceMs = 0 } = this.#options
    if (silenceMs === 0 || this.#unwatch !== null) return
    this.#hasAcknowledged = false
    this.#unwatch = this.#scheduler.options.clock.after(silenceMs, () => {
      this.#unwatch = null
      if (this.#state !== 'open' || this.#consumer.inFlight.size === 0 || this.#options.silenceMs === 0) return
      // The acknowledgement timer has expired. Treat the client as unresponsive only if it acknowledged nothing in that
      // time, and nothing waits for a commit. Otherwise restart the timer.
      if (this.#hasAcknowledged || this.#unbound.size + this.#acknowledged.length + this.#proposals > 0)
        this.#watchClient()
      else this.#onSilence()
    })
  }

  #onSilence(): void {
    this.run()
    if (this.#state !== 'open') return this.#watchClient()
    this.#scheduler.silent(this, this.#consumer.held)
    this.membership.fellSilent()
  }

  fallSilent(): void {
    if (this.#state !== 'open') return
    this.#state = 'silent'
    this.#progress = null
    this.#unbindUnsent()
    for (const { sequence } of this.#batch.splice(0)) this.#free(sequence)
    for (const sequence of this.#window.fetched.truncate(0)) this.#free(sequence)
    this.#releaseShare()
  }

  #releaseShare(): void {
    if (this.#state !== 'silent') return
    this.#scheduler.ranges.mutateWith(this.key, { type: 'member-close', ...this.#names() }, (error) => {
      if (error !== null && this.#state === 'silent') this.#scheduler.retry(this, () => this.#releaseShare(), error)
    })
  }

  /**
   * Records that the client has acknowledged a message. If the client was excluded from the shared subscription as
   * unresponsive, it now rejoins. Messages that it already has are not sent again.
   */
  recordActivity(): void {
    this.#hasAcknowledged = true
    if (this.#state === 'silent') this.#reopen()
  }

  #reopen(): void {
    this.#isParked = false
    this.#state = 'opening'
    this.resync()
  }

  #notifyOpen(): void {
    for (const done of this.#onOpen.splice(0)) done()
  }

  #adapt(entry: FeedEntry): FeedEntry {
    const options = this.#options.subscription?.()
    return options === undefined ? entry : forMember(entry, { options })
  }

  /**
   * Sends the QoS 0 messages that were delayed so as not to overtake earlier messages in the stored queue.
   * @param takenUpTo the sequence number up to which queued messages no longer delay them
   */
  #release(takenUpTo: number): void {
    if (this.#held.length === 0 || this.#state !== 'open') return
    const before = this.#held.length
    this.#held.release(takenUpTo, this.#batch)
    if (this.#held.length < before) {
      this.#scheduler.wake(this)
      this.#cancelHold?.()
      this.#cancelHold = null
    }
    if (this.#held.length === 0) return
    this.#cancelHold ??= this.#scheduler.options.clock.after(HOLD_MS_MAX, () => {
      this.#cancelHold = null
      this.#release(Number.POSITIVE_INFINITY)
    })
  }

  /** Whether an ancestor has an unsent entry that is older than those of this partition. */
  get #waitsForParent(): boolean {
    const { parent } = this
    if (parent === null) return false
    const next = parent.#batch[0] ?? parent.#window.fetched.peek()
    return (next !== undefined && next.sequence > 0 && next.sequence <= this.#cut) || parent.#waitsForParent
  }

  /** Moves fetched entries into the batch, as far as the client's window allows. */
  #takeFetched(nowMs: number): void {
    const { fetched } = this.#window
    const { held } = this.#consumer
    const free = this.#waitsForParent ? 0 : this.#limit - held
    for (let next = fetched.peek(); next !== undefined; next = fetched.peek()) {
      if (this.#batch.length >= free + (next.qos === 2 ? this.#receiving : 0)) break
      this.#take(fetched.shift().entry, nowMs)
    }
    // QoS 0 messages do not wait for a client whose Receive Maximum is exhausted.
    const isExhausted = fetched.length > 0 && held >= this.#options.credit
    this.#release(isExhausted ? Number.POSITIVE_INFINITY : this.#takenUpTo)
  }

  /** Sends the batch up to the first entry that must wait. Returns true if it sent any. */
  #deliver(nowMs: number): boolean {
    const consumer = this.#consumer
    const limit = this.#reportsDemand ? this.#options.credit : Number.POSITIVE_INFINITY
    let count = 0
    for (const entry of this.#batch) {
      // A resent entry does not wait here, because the connection must reserve its packet id.
      if (this.#unbound.has(entry) || (entry.qos > 0 && !entry.dup && consumer.held >= limit)) break
      if (entry.qos > 0) consumer.sent(entry.sequence, entry.qos === 1 ? nowMs : NO_TIMEOUT, nowMs)
      else if (entry.sequence > 0) this.#skip(entry.sequence, nowMs)
      count++
    }
    if (count === 0) return false
    if (consumer.inFlight.size > 0) this.#watchClient()
    consumer.deliver(this.#sink, this.#batch.splice(0, count))
    return true
  }

  #skip(sequence: number, nowMs: number): void {
    this.#consumer.storage.consumed(1, nowMs)
    this.#queueForTrim(sequence)
  }

  #take(entry: FeedEntry, nowMs: number): void {
    const { message } = entry
    this.#release(entry.sequence - 1)
    this.#takenUpTo = Math.max(this.#takenUpTo, entry.sequence)
    if (
      message !== null &&
      message.expirySeconds >= 0 &&
      remainingExpirySeconds(message, this.#scheduler.options.clock.now()) === 0
    ) {
      this.#scheduler.options.expired(this.member, 1)
      this.#skip(entry.sequence, nowMs)
    } else if (message !== null && !this.mayReceive(message) && this.#scheduler.options.isOpen(GROUP_SELECTION)) {
      this.#decline(entry.sequence, () => this.#options.denied?.(message.topic, entry.qos))
      this.#consumer.storage.consumed(1, nowMs)
    } else if (entry.qos === 2 && this.#options.packetIds !== undefined) {
      const { packetIds } = this.#options
      this.#unbound.add(entry)
      this.#batch.push(entry)
      this.#barrier.whenOpen(() => this.#bind(entry, packetIds))
    } else this.#push(entry)
  }

  /** Gives an entry that this member may not receive to another one. */
  #decline(sequence: number, onDropped: () => void): void {
    this.#known.delete(sequence)
    this.#scheduler.ranges.mutateWith(
      this.key,
      { type: 'member-decline', ...this.#names(), sequence },
      (error, response) => {
        if (response === 'dropped') onDropped()
        // The entry may still be assigned to this member. The response to `member-open` lists it.
        if (error !== null) this.resync()
      },
    )
  }

  #bind(entry: FeedEntry, packetIds: NonNullable<FeedOptions['packetIds']>): void {
    if (this.#state !== 'open') return
    const binding = { entry, packetId: packetIds.take() }
    if (this.#retrying.length > 0) this.#retrying.push(binding)
    else this.#commit(binding)
  }

  /** Commits a QoS 2 entry's packet id to the Raft log, which must happen before the entry is sent with that id. */
  #commit(binding: Binding): void {
    const { entry, packetId } = binding
    const { sequence } = entry
    const command = { type: 'member-bind', ...this.#names(), sequence, packetId, released: false } as const
    this.#scheduler.ranges.mutateWith(this.key, command, (error, response) => {
      if (error === null && response !== 'done') this.#options.packetIds?.free(packetId)
      // Do not send the QoS 2 message if delivery to this client stopped while its packet id was being committed. It is
      // sent with that id when delivery resumes.
      if (this.#state !== 'open') return
      if (error !== null) return this.#retryBinding(binding, error)
      if (response === 'done') {
        entry.packetId = packetId
        this.#push(entry)
      } else if (this.#unbound.delete(entry)) {
        this.#batch.splice(this.#batch.indexOf(entry), 1)
        this.#known.delete(sequence)
      }
      this.#scheduler.wake(this)
      if (this.#retrying[0] !== binding) return
      this.#retrying.shift()
      this.#commitNext()
    })
  }

  #retryBinding(binding: Binding, error: Error): void {
    if (this.#retrying[0] !== binding) this.#retrying.push(binding)
    if (this.#retrying[0] === binding) this.#scheduler.retry(this, () => this.#commitNext(), error)
  }

  /**
   * Commits the oldest QoS 2 packet id assignment that awaits a retry. Assignments are retried one at a time, to keep
   * their order.
   */
  #commitNext(): void {
    const [next] = this.#retrying
    if (next !== undefined) this.#commit(next)
  }

  #push(entry: FeedEntry): void {
    this.#known.set(entry.sequence, entry.packetId)
    if (!this.#unbound.delete(entry)) this.#batch.push(entry)
  }

  /** Schedules the deletion of an entry. Deletions wait for a timer, unless {@link run} finds enough of them. */
  #queueForTrim(sequence: number): void {
    this.#acknowledged.push(sequence)
    this.#scheduler.tickLater(this)
  }

  #wantedCredit(nowMs: number): number {
    if (!this.#reportsDemand) return this.#options.credit
    if (this.#isParked || this.#ackTimeout.isExcluded(nowMs)) return 0
    // Entries that timed out are no longer assigned, but still take their place in the client's window.
    return Math.max(0, this.#window.credit(nowMs) - Math.max(0, this.#consumer.inFlight.size - this.#known.size))
  }

  /** An idle member has no timer. */
  #checkLater(): void {
    if (this.#cancelCheck !== null || !this.#reportsDemand) return
    const isIdle = this.#known.size + this.#consumer.inFlight.size === 0
    if (isIdle && this.#credit > 0 && this.#progress !== 'stalled' && this.#progress !== null) return
    const isDormant = !isIdle && this.#consumer.client.silenceMs(this.#scheduler.nowMs()) >= DORMANT_MS
    this.#cancelCheck = this.#scheduler.options.clock.after(isDormant ? 10 * CHECK_MS : CHECK_MS, () => {
      this.#cancelCheck = null
      if (this.#state !== 'open') return
      this.#check(this.#scheduler.nowMs())
      this.#scheduler.wake(this)
    })
  }

  /** Reports a change of the client's speed that no acknowledgement has shown, and returns entries to the group. */
  #check(nowMs: number): void {
    const { client, held } = this.#consumer
    client.probe(held, nowMs)
    const isOrdered = this.#isOrdered
    const overdue = isOrdered ? [] : this.#ackTimeout.takeOverdue(this.#options.ackTimeoutMs ?? 0, nowMs)
    if (overdue.length > 0) {
      this.#scheduler.timedOut(this, overdue.length)
      // The credit is 0 for a moment, so that other members get these entries.
      return this.#trim(overdue, 0)
    }
    if (this.#proposals > 0) return
    // Entries return only once the group has stopped assigning more, which would overtake them.
    const mayReturn = this.#credit <= this.#known.size && !(isOrdered && this.#batch.length > 0)
    const surplus = mayReturn ? this.#window.takeSurplus(nowMs, isOrdered) : []
    if (isOrdered && surplus.length > 0) this.#isParked = true
    const credit = this.#wantedCredit(nowMs)
    const hasChanged =
      this.#progress !== this.#window.progress(nowMs, isOrdered) ||
      (credit > this.#credit && this.#known.size >= this.#credit && this.#progress !== 'steady') ||
      credit > 2 * this.#credit ||
      (credit < this.#credit && this.#window.fetched.length > 0)
    if (surplus.length > 0 || hasChanged) this.#trim(surplus)
  }

  #trim(returned: readonly number[] = [], credit?: number): void {
    // The feature gate may have opened since this member joined, and no change of the settings reports that.
    if (this.#state === 'open') this.renew()
    const sequences = this.#acknowledged
    this.#acknowledged = []
    for (const sequence of returned) this.#known.delete(sequence)
    const nowMs = this.#scheduler.nowMs()
    const command: MemberTrimCommand = { type: 'member-trim', ...this.#names(), sequences }
    if (this.#reportsDemand) {
      this.#credit = this.#state === 'closed' ? 0 : (credit ?? this.#wantedCredit(nowMs))
      this.#progress = this.#window.progress(nowMs, this.#isOrdered)
      command.demand = { credit: this.#credit, progress: this.#progress, returned }
    }
    this.#proposals++
    this.#scheduler.ranges.mutateWith(this.key, command, (error, response) => {
      this.#proposals--
      this.#consumer.storage.committed(this.#scheduler.nowMs() - nowMs)
      if (error !== null) {
        this.#progress = null
        this.#scheduler.wake(this)
        // The returned entries may still be assigned to this member. The response to `member-open` lists them.
        if (returned.length > 0) this.resync()
      }
      this.#trimmed(sequences, error, response)
    })
  }

  #trimmed(sequences: readonly number[], error: Error | null, response: Response | null): void {
    if (error !== null && this.#state !== 'closed') {
      for (const sequence of sequences) this.#acknowledged.push(sequence)
      this.#scheduler.tickLater(this)
      return
    }
    if (response === 'edited') return this.lost(response)
    if (response !== 'conflict' || isTransientMember(this)) for (const sequence of sequences) this.#free(sequence)
    if (response === 'conflict') this.lost('taken-over')
    else if (hasEnded(response)) this.membership.absent(this)
  }

  #free(sequence: number): void {
    const packetId = this.#known.get(sequence) ?? 0
    this.#known.delete(sequence)
    if (packetId > 0) this.#options.packetIds?.free(packetId)
  }

  #end(): void {
    this.#state = 'closed'
    this.#batch = []
    this.#retrying = []
    this.#window.fetched.truncate(0)
    this.#cancelCheck?.()
    this.#cancelRelisting?.()
    if (this.#held.length > 0) this.#scheduler.options.undelivered(parseStart(this.key), this.#held.length)
    this.#held.release(Number.POSITIVE_INFINITY, [])
    this.#cancelHold?.()
    this.#notifyOpen()
    this.#unwatch?.()
    this.#barrier.remove(this)
    this.#scheduler.closed(this)
  }
}

/**
 * True if the response reports that a shared subscription's queue was deleted. A queue is deleted when it is empty and
 * no subscriber with a persistent session remains.
 */
function hasEnded(response: Response | null): boolean {
  return typeof response === 'object' && response?.type === 'left'
}
