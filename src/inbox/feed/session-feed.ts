/**
 * Delivers the queued messages of one persistent session to the client's connection.
 * The feed reserves and reads entries ahead of the client, so an acknowledgement releases the next one from memory.
 *
 * Hot path (benchmark: `persistent`, online): a message that was just queued on this node is passed on without a
 * storage read. Acknowledged messages are deleted in batches.
 */
import { STALL_MS } from '../../base/client-window.ts'
import { type Message, remainingExpirySeconds } from '../../base/message.ts'
import type { Feed, FeedEntry, FeedOptions, FeedSink, InsertTarget, SessionHandle } from '../contract.ts'
import { conflict } from '../errors.ts'
import { DELIVERY_WINDOWS } from '../features.ts'
import { HeldQos0 } from '../held-qos0.ts'
import type { InboxQueryResult, Response, TrimCommand } from '../store/command.ts'
import { decodeEntry, packetIdOf, RELEASED_VALUE, SEQUENCES_MAX, unqueuedEntry } from '../store/queue-entry-codec.ts'
import { keyOf } from '../store/schema.ts'
import { FIRST_WINDOW, reservableOf } from '../store/session.ts'
import { Consumer } from './consumer.ts'
import { LagAccount } from './lag-account.ts'
import { ENTRY_BYTES } from './read-ahead.ts'
import type { FeedUpdate } from './remote/codec.ts'
import type { WatchingFeed } from './remote/watch-client.ts'
import type { FeedScheduler } from './scheduler.ts'
import { SessionBuffer } from './session-buffer.ts'
import { STORAGE_WINDOW_MAX } from './storage-window.ts'

export type Grown = Extract<FeedUpdate, { type: 'grown' }>

/** Maximum number of entries and of bytes in one read from a session's stored queue. */
const PAGE_ENTRIES = 1_024
const PAGE_BYTES = 1024 * 1024
/** Another node may always push this many entries of a session ahead of their delivery to the client. */
const PUSHED_ENTRIES = 512
/**
 * This many acknowledged messages are deleted without waiting for the timer. The sooner a message is deleted, the less
 * likely it is to be written to the queue on disk.
 */
const TRIM_ENTRIES = 64

/** After a client has been silent for this many ms, the feed frees the memory of its read-ahead. */
const PAUSED_MS = 2_000

export class SessionFeed implements Feed, WatchingFeed {
  readonly owner: SessionHandle
  readonly name: string
  readonly watchedAs = ''
  remote = false
  readonly #scheduler: FeedScheduler
  readonly #options: FeedOptions
  readonly #sink: FeedSink
  #state: 'opening' | 'open' | 'closed' = 'opening'
  #messagesMax = 1
  #queuesQos0 = false
  /** Every entry up to this sequence number has been sent, is ready in the buffer, or does not exist. */
  #loadedUpTo = 0
  /** The sequence number of the last entry known to be in the queue. */
  #tail = 0
  /**
   * The sequence number of the last queued message that may be sent to the client. This limit is replicated with the
   * session, in `QueueState.window`.
   */
  #window = 0
  /**
   * How many queued messages were last cleared for sending to the client in one step. The number starts small, because
   * most new sessions receive few messages.
   */
  #width = 0
  #floor = 1
  #sentUpTo = 0
  /** Reports of appended entries up to this sequence number are outdated: the entries may have been sent or dropped. */
  #staleUpTo = 0
  /** Both are created for the first entry, because most devices receive few messages. */
  #lazyBuffer: SessionBuffer | null = null
  #lazyConsumer: Consumer | null = null
  /** Null while the backlog is small. */
  #lag: LagAccount | null = null
  /** The tail when the backlog was last small, or when the feed opened. */
  #settledTail = 0
  #reading = false
  /** True while the feed cannot open, because the local replica has not applied this connection's attach yet. */
  #awaitsAttach = false
  /**
   * The session's queue may be stored in a range that another node leads. That node sends new queue entries to this
   * node, but only up to this sequence number (flow control).
   */
  #allowed = 0
  #outstandingBytes = 0
  /** The part of the outstanding bytes that has left this node and that the client does not seem to acknowledge. */
  #exemptBytes = 0
  #highestAcknowledged = 0
  /** The entries whose packet ids are in use, by id. Kept only while they span more sequence numbers than there are ids. */
  #idHolders: Map<number, number> | null = null
  #cancelCheck: (() => void) | null = null
  #acknowledged: number[] = []
  #acknowledgedBytes = 0
  #trim: TrimCommand | null = null
  #trimFailed = false
  #trims = 0
  /** The number of the last committed request to delete acknowledged messages from the session's queue. */
  trimmed = 0
  /** The last entry that was sent with a spare packet id. The connection does not know that it came from this queue. */
  spareUpTo = 0
  #batch: FeedEntry[] = []
  /** QoS 0 messages that wait until the session's earlier queued messages have been sent, or null if there are none. */
  #held: HeldQos0 | null = null

  constructor(scheduler: FeedScheduler, name: string, owner: SessionHandle, options: FeedOptions, sink: FeedSink) {
    this.#scheduler = scheduler
    this.name = name
    this.owner = owner
    this.#options = options
    this.#sink = sink
  }

  get key(): Uint8Array {
    return keyOf(this.name)
  }

  /**
   * Whether a new QoS 0 message may bypass the session's stored queue. False while that queue may hold an unsent QoS 0
   * message, which the new one would overtake.
   */
  get acceptsQos0(): boolean {
    return this.#state !== 'closed' && (!this.#queuesQos0 || this.#next > this.#tail)
  }

  get isOpen(): boolean {
    return this.#state === 'open'
  }

  /**
   * The number of the deletion request that will remove all messages acknowledged so far from the session's queue.
   * Requests are numbered consecutively, and this one may not have been sent yet.
   */
  get nextTrim(): number {
    return this.#acknowledged.length > 0 ? this.#trims + 1 : this.#trims
  }

  get #buffer(): SessionBuffer {
    return (this.#lazyBuffer ??= new SessionBuffer(this.#scheduler.budget))
  }

  /** The values of its entries in flight are their stored sizes. */
  get #consumer(): Consumer {
    return (this.#lazyConsumer ??= new Consumer(this.#options))
  }

  /** The sequence number of the next entry to send. */
  get #next(): number {
    return this.#lazyBuffer?.ready.peek()?.sequence ?? this.#loadedUpTo + 1
  }

  /** The number of unsent entries that the committed window has space for. */
  get #reserved(): number {
    return this.#buffer.ready.length + this.#window - this.#loadedUpTo
  }

  open(): void {
    this.#scheduler.listen(this)
  }

  /**
   * Reads the state of a persistent session's message queue, when delivery starts or updates may have been missed.
   * @param here true to try the local replica first. If that replica is out of date, the Raft leader is queried.
   */
  resync(here = !this.remote): void {
    if (this.#state === 'closed') return
    this.#allowed = 0
    this.#awaitsAttach = false
    if (here || this.#state === 'opening') return void this.#readState(here)
    // After a leader change, all open feeds of the range read again. They take turns, so that live commands do not
    // queue behind a query for each session.
    const { pages, ranges } = this.#scheduler
    const begin = (done: () => void) => {
      if (this.#state === 'closed') return 0
      void this.#readState(false).finally(done)
      return 1
    }
    pages.add({ tenant: this.owner.tenant, source: ranges.leader(this.key), begin })
  }

  /** Called when the local replica has applied this connection's attach. */
  attachApplied(): void {
    if (this.#awaitsAttach) this.resync()
  }

  acknowledge(sequence: number): void {
    const bytes = this.#consumer.acknowledged(sequence, this.#scheduler.nowMs())
    if (bytes === undefined) return
    this.#outstandingBytes -= bytes
    this.#exemptBytes = Math.min(this.#exemptBytes, this.#outstandingBytes)
    this.#highestAcknowledged = Math.max(this.#highestAcknowledged, sequence)
    this.#queueForTrim(sequence, bytes)
    if (this.#state === 'open') this.#scheduler.wake(this)
  }

  received(sequence: number, packetId: number, done: (error: Error | null) => void): void {
    const { incarnation, connection } = this.owner
    const command = { type: 'received', key: this.key, incarnation, connection, sequence } as const
    this.#scheduler.ranges.mutateWith(command.key, command, (error, response) => {
      if (error === null && response === 'conflict') {
        this.lost('taken-over')
        return done(conflict(this.owner))
      }
      // PUBREL is sent only after the client's PUBREC has been stored, so retry if storing failed. The client does not
      // repeat its PUBREC, and would wait indefinitely.
      if (error !== null && this.#state !== 'closed') {
        return this.#scheduler.retry(this, () => this.received(sequence, packetId, done), error)
      }
      const bytes = error === null ? this.#consumer.inFlight.get(sequence) : undefined
      if (bytes !== undefined) {
        this.#consumer.inFlight.set(sequence, RELEASED_VALUE.length)
        this.#outstandingBytes += RELEASED_VALUE.length - bytes
      }
      done(error)
    })
  }

  close(): void {
    if (this.#state === 'closed') return
    this.#end()
    // Delivery is stopping, so delete the remaining acknowledged messages from the session's queue. An earlier deletion
    // may still be in flight, which is harmless because a session's commands are applied in order.
    if (this.#acknowledged.length > 0) this.#sendTrim()
  }

  lost(reason: Parameters<FeedSink['lost']>[0]): void {
    if (this.#state === 'closed') return
    this.#end()
    this.#sink.lost(reason)
  }

  /** Handles a message that was appended to the session's stored queue. */
  grown(effect: Grown): void {
    const { sequence } = effect.entry
    if (sequence <= this.#tail || !this.#isOwn(effect.incarnation)) return
    this.#tail = sequence
    if (sequence > this.#staleUpTo) this.#buffer.offer(effect, this.#consumer.storage.size(this.#scheduler.nowMs()))
  }

  /**
   * Records that a persistent session's queue now ends at `sequence`, as reported by the Raft leader on another node.
   * The new messages themselves are read later.
   */
  tailIs(sequence: number, incarnation: number | undefined): void {
    if (this.#isOwn(incarnation)) this.#tail = Math.max(this.#tail, sequence)
  }

  /**
   * Delivers a QoS 0 message to a persistent session without storing it. To keep the order, it waits for all stored
   * messages known so far, and for those up to the sequence number `after`.
   */
  deliverQos0(message: Message, target: Omit<InsertTarget, 'inbox'>, after: number): void {
    const entry = unqueuedEntry(message, target)
    const last = Math.max(after, this.#tail)
    if (this.#state === 'open' && this.#held === null && last < this.#next) this.#batch.push(entry)
    else (this.#held ??= new HeldQos0(this.#options.bytesMax)).add(entry, last)
    this.#scheduler.wake(this)
  }

  /**
   * Passes the queue entries that are ready to be sent to the client's connection. It is never called from within one
   * of that connection's calls to this object, so the connection is not re-entered.
   */
  run(): void {
    if (this.#state === 'opening') {
      // The session's stored queue is not loaded yet and may hold earlier messages, so QoS 0 messages wait in memory to
      // keep the order. If they exceed their memory limit, send the oldest of them anyway.
      this.#release(-1)
      return void this.#deliver()
    }
    if (this.#state !== 'open') return
    const isIdle = this.#lazyConsumer === null && this.#next > this.#tail
    const nowMs = this.#scheduler.nowMs()
    if (!isIdle && this.#options.isClient) this.#sampleLag(nowMs)
    do {
      if (!isIdle) this.#pump(nowMs)
      // Send the waiting QoS 0 messages whose turn has come. If flow control blocks the session's stored messages, QoS 0
      // messages may overtake them, unless the stored ones may include QoS 0 messages too.
      const keepsOrder = isIdle || this.#queuesQos0 || this.#hasCredit(this.#options.credit)
      this.#release(keepsOrder ? this.#next - 1 : Number.POSITIVE_INFINITY)
    } while (this.#deliver() && this.isOpen)
    if (!this.isOpen) return
    if (!isIdle) this.#prefetch(nowMs)
    if (this.remote) this.#allow(nowMs)
  }

  /**
   * Sends or retries the command that deletes a session's acknowledged queue entries. Called every 100 ms while such a
   * command is pending. It also ends the wait for a lagging replica.
   */
  tick(): void {
    if (this.#awaitsAttach) this.resync(false)
    if (this.#trimFailed) {
      this.#trimFailed = false
      this.#submit(this.#trim!)
    } else if (this.#acknowledged.length > 0) this.#trimNow()
  }

  /**
   * True if a queue notification is for this session, and not for an earlier one with the same client id and sequence
   * numbers. Nodes of earlier releases send no `incarnation` to tell the two apart, so their notifications are always
   * accepted.
   */
  #isOwn(incarnation: number | undefined): boolean {
    return incarnation === undefined || incarnation === this.owner.incarnation
  }

  /** Allows the node that stores the session's queue to push more entries here (flow control). */
  #allow(nowMs: number): void {
    const ahead = Math.max(PUSHED_ENTRIES, this.#lazyConsumer?.storage.size(nowMs) ?? 0)
    const upTo = this.#next - 1 + ahead
    if (upTo - this.#allowed < ahead / 2) return
    this.#allowed = upTo
    this.#scheduler.allow(this, upTo)
  }

  /**
   * The local replica does not know this connection as the owner. A follower usually applies the attach just after the
   * leader has responded, so a new feed waits for that until the next tick, and only then queries the leader.
   */
  #replicaLags(): void {
    const { ranges, options } = this.#scheduler
    if (this.#state !== 'opening' || ranges.leader(this.key) === options.node) return this.resync(false)
    this.#awaitsAttach = true
    this.#scheduler.tickLater(this)
  }

  #readState(here: boolean): Promise<void> {
    const { incarnation, connection } = this.owner
    const { key } = this
    return this.#scheduler.ranges.query(key, { type: 'open', key, incarnation, connection }, { here }).then(
      (response) => (response === 'conflict' && here ? this.#replicaLags() : this.#opened(response)),
      (error: unknown) => this.#scheduler.retry(this, () => this.resync(), error),
    )
  }

  #opened(response: InboxQueryResult): void {
    if (this.#state === 'closed') return
    if (response === null || typeof response === 'string' || !('type' in response) || response.type !== 'feed') {
      return this.lost('taken-over')
    }
    this.#tail = Math.max(this.#tail, response.tail)
    if (this.#state === 'open') return this.run()
    this.#state = 'open'
    this.#settledTail = this.#tail
    this.#floor = response.head
    this.#loadedUpTo = response.head - 1
    this.#window = response.window
    this.#width = response.window - response.head + 1
    this.#sentUpTo = response.sentUpTo
    this.#queuesQos0 = response.queueQos0
    // Discard the buffered entries from before the attach. A lagging replica may have reported them as new after the
    // client had acknowledged them, or an operator had deleted them.
    this.#forget(Math.max(response.sentUpTo, this.owner.tailAtAttach ?? 0))
    this.#messagesMax = response.messagesMax
    this.run()
  }

  /** Moves ready entries into the batch, as far as the client's window allows. */
  #pump(nowMs: number): void {
    const { ready } = this.#buffer
    const consumer = this.#consumer
    if (!this.#reading) this.#loadedUpTo = this.#buffer.promote(this.#loadedUpTo, this.#window)
    let expired = 0
    for (let entry = ready.peek(); entry !== undefined && this.#hasCredit(consumer.limit); entry = ready.peek()) {
      const isExpired = this.#isExpired(entry)
      const awaitsAck = !isExpired && entry.qos > 0
      if (awaitsAck && !this.#claimPacketId(entry)) break
      const { bytes } = ready.shift()
      this.#release(entry.sequence - 1)
      if (isExpired) expired++
      else this.#batch.push(entry)
      if (awaitsAck) {
        consumer.sent(entry.sequence, bytes, nowMs)
        this.#outstandingBytes += bytes
      } else {
        consumer.storage.consumed(1, nowMs)
        this.#queueForTrim(entry.sequence, bytes)
      }
    }
    if (expired > 0) this.#scheduler.options.expired(this.owner, expired)
  }

  #sampleLag(nowMs: number): void {
    const { inFlight, acknowledgedCount: acknowledged } = this.#consumer
    const backlog = this.#tail - this.#next + 1 + inFlight.size
    if (backlog < FIRST_WINDOW && (this.#lag === null || (this.#lag.keepsUp && !this.#lag.hasChanged))) {
      this.#lag = null
      this.#settledTail = this.#tail
      return
    }
    const busyMs = this.#scheduler.options.busyMs()
    const sample = { nowMs, busyMs, tail: this.#tail, backlog, acknowledged }
    if (this.#lag === null) this.#lag = new LagAccount({ ...sample, tail: this.#settledTail })
    else this.#lag.sample(sample, inFlight.size === 0, this.#messagesMax)
  }

  /** Extends the committed window and starts the next read before the client runs out of entries. */
  #prefetch(nowMs: number): void {
    const size = this.#windowSize(nowMs)
    const lowWater = (this.#tail > this.#window ? size : Math.min(this.#width, size)) / 2
    if (this.#reserved < lowWater || this.#acknowledged.length >= TRIM_ENTRIES || this.#lag?.hasChanged) this.#trimNow()
    if (this.#consumer.inFlight.size === 0) this.#lag?.starved()
    if (this.#next > this.#tail) return
    if (!this.#reading && this.#nextPage(nowMs) !== null) {
      this.#reading = true
      const source = this.#scheduler.ranges.leader(this.key)
      this.#scheduler.pages.add({ tenant: this.owner.tenant, source, begin: (done) => this.#read(done) })
    }
    const { inFlight, client } = this.#consumer
    if (inFlight.size === 0) return
    this.#cancelCheck ??= this.#scheduler.options.clock.after(client.checkInMs(nowMs), () => this.#checkClient())
  }

  #windowSize(nowMs: number): number {
    const { storage, limit } = this.#consumer
    const wanted = Math.max(FIRST_WINDOW, 2 * limit, storage.size(nowMs))
    return Math.min(wanted, STORAGE_WINDOW_MAX, reservableOf(this.#messagesMax))
  }

  /** Runs while entries wait behind unacknowledged ones. If the client is silent, it lifts the feed's own limits. */
  #checkClient(): void {
    this.#cancelCheck = null
    const { inFlight, client } = this.#consumer
    const nowMs = this.#scheduler.nowMs()
    const silenceMs = inFlight.size === 0 ? 0 : client.silenceMs(nowMs)
    if (silenceMs >= STALL_MS) {
      const next = this.#buffer.ready.peek()
      const holder = next?.qos === 2 ? this.#idHolders?.get(next.packetId) : undefined
      const isOmitted = holder !== undefined && inFlight.has(holder) && holder < this.#highestAcknowledged
      if (isOmitted && this.#options.blocked !== undefined) return this.#options.blocked(next!.packetId)
      client.probe(inFlight.size, nowMs)
      if (this.#options.isDrained?.()) this.#exemptBytes = this.#outstandingBytes
    }
    if (this.#isPaused(nowMs) && !this.#reading) this.#clearBuffer()
    this.#scheduler.wake(this)
  }

  #isPaused(nowMs: number): boolean {
    const { client, limit } = this.#consumer
    return !this.#hasCredit(limit) && client.silenceMs(nowMs) >= PAUSED_MS
  }

  #clearBuffer(): void {
    this.#loadedUpTo = this.#next - 1
    this.#lazyBuffer?.clear()
  }

  #hasCredit(limit: number): boolean {
    const { size } = this.#consumer.inFlight
    return size < limit && (size === 0 || this.#outstandingBytes - this.#exemptBytes < this.#options.bytesMax)
  }

  /**
   * Returns false if the entry must wait, because an earlier one with its packet id is still stored. If the client has
   * not acknowledged that one, a QoS 1 entry takes a spare id instead. A QoS 2 entry cannot, because its id must be the
   * same after a reconnect.
   */
  #claimPacketId(entry: FeedEntry): boolean {
    if (entry.sequence - this.#floor <= SEQUENCES_MAX) return true
    this.#idHolders ??= this.#findIdHolders()
    const holder = this.#idHolders.get(entry.packetId)
    if (holder === undefined) this.#idHolders.set(entry.packetId, entry.sequence)
    else if (entry.qos === 1 && this.#consumer.inFlight.has(holder)) {
      entry.packetId = 0
      this.spareUpTo = entry.sequence
    } else return false
    return true
  }

  #findIdHolders(): Map<number, number> {
    const holders = new Map<number, number>()
    const ranges = this.#trim?.ranges ?? []
    for (let i = 0; i < ranges.length; i += 2) {
      for (let sequence = ranges[i]!; sequence <= ranges[i + 1]!; sequence++)
        holders.set(packetIdOf(sequence), sequence)
    }
    for (const sequence of this.#acknowledged) holders.set(packetIdOf(sequence), sequence)
    for (const sequence of this.#consumer.inFlight.keys()) holders.set(packetIdOf(sequence), sequence)
    return holders
  }

  #release(pushedUpTo: number): void {
    if (this.#held === null) return
    this.#held.release(pushedUpTo, this.#batch)
    if (this.#held.length === 0) this.#held = null
  }

  /**
   * Whether an entry is skipped as expired. One that may have been sent is not. Nor is a retained message for a new
   * subscription: the client's connection is waiting for it, and drops it itself.
   */
  #isExpired({ sequence, standing, message }: FeedEntry): boolean {
    if (message === null || message.expirySeconds < 0 || standing || sequence <= this.#sentUpTo) return false
    return remainingExpirySeconds(message, this.#scheduler.options.clock.now()) === 0
  }

  #queueForTrim(sequence: number, bytes: number): void {
    this.#acknowledged.push(sequence)
    this.#acknowledgedBytes += bytes
    this.#scheduler.tickLater(this)
  }

  /** Returns true if the connection skipped entries, so that more fit in the client's window. */
  #deliver(): boolean {
    if (this.#batch.length === 0) return false
    const batch = this.#batch
    this.#batch = []
    if (this.#lazyConsumer !== null) return this.#lazyConsumer.deliver(this.#sink, batch)
    this.#sink.entries(batch)
    return false
  }

  /**
   * Returns the bounds of the next read, or null if none is due. What the client can take now is read even if the
   * memory for read-ahead is used up.
   */
  #nextPage(nowMs: number): { to: number; limit: number; bytesMax: number } | null {
    const { ready, firstAppended } = this.#buffer
    const { storage, inFlight, limit } = this.#consumer
    const to = Math.min(this.#tail, this.#window, firstAppended - 1)
    const window = storage.size(nowMs)
    const ahead = Math.max(FIRST_WINDOW, window)
    if (to <= this.#loadedUpTo || ready.length > ahead / 2 || this.#isPaused(nowMs)) return null
    const credit = ready.length === 0 && this.#hasCredit(limit) ? limit - inFlight.size : 0
    if (this.#scheduler.budget.available(ready.bytes, window) >= PAGE_BYTES + PAGE_ENTRIES * ENTRY_BYTES) {
      return { to, limit: Math.min(PAGE_ENTRIES, credit + ahead - ready.length), bytesMax: PAGE_BYTES }
    }
    const bytesMax = Math.min(PAGE_BYTES, this.#options.bytesMax - this.#outstandingBytes + this.#exemptBytes)
    return credit === 0 ? null : { to, limit: Math.min(PAGE_ENTRIES, credit), bytesMax }
  }

  #read(done: () => void): number {
    const page = this.isOpen ? this.#nextPage(this.#scheduler.nowMs()) : null
    if (page === null) {
      this.#reading = false
      return 0
    }
    const { incarnation } = this.owner
    const query = { type: 'entries', key: this.key, incarnation, from: this.#loadedUpTo + 1, ...page } as const
    this.#scheduler.ranges
      .query(query.key, query)
      .finally(done)
      .then(
        (response) => this.#onPage(response),
        (error: unknown) => {
          const again = (): void => {
            this.#reading = false
            this.run()
          }
          this.#scheduler.retry(this, again, error)
        },
      )
    return Math.min(query.limit, query.to - query.from + 1)
  }

  #onPage(response: InboxQueryResult): void {
    this.#reading = false
    if (this.#state !== 'open' || response === null || typeof response === 'string') return
    if (!('type' in response) || response.type !== 'entries') return
    for (let i = 0; i < response.sequences.length; i++) {
      const sequence = response.sequences[i]!
      const value = response.values[i]!
      const entry = decodeEntry(sequence, packetIdOf(sequence), sequence <= this.#sentUpTo, value)
      if (entry.qos === 0) entry.packetId = 0
      this.#buffer.ready.push({ entry, bytes: value.length })
    }
    // Without the feature gate, the window crosses dropped entries in steps. Counting them makes the steps grow.
    if (!this.#scheduler.options.isOpen(DELIVERY_WINDOWS)) {
      const dropped = response.examined - this.#loadedUpTo - response.sequences.length
      this.#consumer.storage.consumed(dropped, this.#scheduler.nowMs())
    }
    this.#loadedUpTo = response.examined
    this.run()
  }

  #trimNow(): void {
    if (this.#trim === null) this.#sendTrim()
  }

  #sendTrim(): void {
    const { incarnation, connection } = this.owner
    const acknowledged = this.#acknowledged
    const first = this.#consumer.inFlight.keys().next().value ?? this.#next
    if (this.isOpen) this.#width = this.#windowSize(this.#scheduler.nowMs())
    const extension = this.isOpen ? Math.max(0, this.#width - this.#reserved) : 0
    // `floor` declares that all queued messages below that sequence number are already deleted. It must not pass
    // the messages of a deletion that is still in flight, because that deletion could fail.
    const floor = Math.min(first, this.#trim?.ranges[0] ?? first)
    const command: TrimCommand = {
      type: 'trim',
      key: this.key,
      incarnation,
      connection,
      number: ++this.#trims,
      ranges: toRanges(acknowledged),
      messages: acknowledged.length,
      bytes: this.#acknowledgedBytes,
      floor,
      window: this.#window + extension,
    }
    const lag = this.#lag?.report() ?? { keepsUp: this.#options.isClient === true, excused: 0 }
    if (this.#scheduler.options.isOpen(DELIVERY_WINDOWS)) command.lag = lag
    this.#acknowledged = []
    this.#acknowledgedBytes = 0
    this.#submit(command)
  }

  #submit(command: TrimCommand): void {
    this.#trim = command
    const proposedMs = this.#scheduler.nowMs()
    this.#scheduler.ranges.mutateWith(command.key, command, (error, response) => {
      this.#consumer.storage.committed(this.#scheduler.nowMs() - proposedMs)
      this.#trimmed(command, error, response)
    })
  }

  #trimmed(command: TrimCommand, error: Error | null, response: Response | null): void {
    if (this.#trim !== command) return
    if (error !== null && this.#state !== 'closed') {
      this.#trimFailed = true
      return this.#scheduler.tickLater(this)
    }
    this.#trim = null
    this.trimmed = command.number
    if (this.#state === 'closed') return
    if (response === 'conflict') return this.lost('taken-over')
    if (response === 'edited') return this.lost(response)
    if (typeof response === 'object' && response?.type === 'trimmed') {
      if (response.droppedTo > this.#window) this.#forget(response.droppedTo)
      this.#window = response.window ?? command.window
      this.#messagesMax = response.messagesMax ?? this.#messagesMax
      this.#idHolders = null
      this.#floor = command.floor
    }
    if (this.#acknowledged.length > 0) this.#scheduler.tickLater(this)
    this.run()
  }

  #end(): void {
    this.#state = 'closed'
    this.#batch = []
    if (this.#held !== null) this.#scheduler.options.undelivered(this.owner, this.#held.length)
    this.#held = null
    this.#clearBuffer()
    this.#cancelCheck?.()
    this.#scheduler.closed(this)
  }

  /**
   * Discards the cached copies of the session's queued messages up to the sequence number `upTo`, because the stored
   * ones may have changed. They are read again if needed.
   */
  #forget(upTo: number): void {
    this.#staleUpTo = Math.max(this.#staleUpTo, upTo)
    this.#lazyBuffer?.discardAppended(upTo)
  }
}

/** Sorts `sequences` in place and returns its consecutive runs as a flat array: [first, last, first, last, ...]. */
export function toRanges(sequences: number[]): number[] {
  const ranges: number[] = []
  let sorted = true
  for (let i = 1; i < sequences.length && sorted; i++) sorted = sequences[i - 1]! < sequences[i]!
  if (!sorted) sequences.sort((a, b) => a - b)
  for (const sequence of sequences) {
    if (ranges.length > 0 && ranges[ranges.length - 1] === sequence - 1) ranges[ranges.length - 1] = sequence
    else ranges.push(sequence, sequence)
  }
  return ranges
}
