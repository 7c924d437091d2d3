/**
 * Delivers the queued messages of one persistent session to the client's connection.
 *
 * Hot path (benchmark: `persistent`, online): a message that was just queued on this node is passed on without a
 * storage read. Acknowledged messages are deleted in batches.
 */
import { Fifo } from '../../base/fifo.ts'
import { type Message, remainingExpirySeconds } from '../../base/message.ts'
import type { Feed, FeedEntry, FeedOptions, FeedSink, InsertTarget, SessionHandle } from '../contract.ts'
import { conflict } from '../errors.ts'
import { HeldQos0 } from '../held-qos0.ts'
import type { InboxQueryResult, Response, TrimCommand } from '../store/command.ts'
import { decodeEntry, packetIdOf, RELEASED_VALUE, SEQUENCES_MAX, unqueuedEntry } from '../store/queue-entry-codec.ts'
import { keyOf } from '../store/schema.ts'
import { lookaheadOf } from '../store/session.ts'
import type { FeedUpdate } from './remote/codec.ts'
import type { WatchingFeed } from './remote/watch-client.ts'
import type { FeedScheduler } from './scheduler.ts'

export type Grown = Extract<FeedUpdate, { type: 'grown' }>

/** Maximum number of entries and of bytes in one read from a session's stored queue. */
const PAGE_ENTRIES = 256
const PAGE_BYTES = 1024 * 1024
/**
 * Maximum number of new queue entries kept in memory per session while its client cannot accept more messages.
 * Buffering them avoids reading them from storage later.
 */
const AHEAD_ENTRIES = 1_024
/**
 * Maximum number of a session's queued messages that another node may send here ahead of their delivery to the client.
 */
const PUSHED_ENTRIES = 512
/**
 * This many acknowledged messages are deleted without waiting for the timer. The sooner a message is deleted, the less
 * likely it is to be written to the queue on disk.
 */
const TRIM_ENTRIES = 64

/** Stands in for a feed's own map until it pushes its first entry, because most devices receive few messages. */
const NONE_OUTSTANDING = new Map<number, number>()

export class SessionFeed implements Feed, WatchingFeed {
  readonly owner: SessionHandle
  readonly name: string
  readonly watchedAs = ''
  remote = false
  readonly #scheduler: FeedScheduler
  readonly #options: FeedOptions
  readonly #sink: FeedSink
  #state: 'opening' | 'open' | 'closed' = 'opening'
  #lookahead = 1
  #queuesQos0 = false
  /**
   * `#next` is the sequence number of the next queue entry to push to the client. `#tail` is that of the last entry
   * known to be in the queue.
   */
  #next = 1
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
  readonly #ahead = new Fifo<Grown>()
  #reading = false
  /** True while the feed cannot open, because the local replica has not applied this connection's attach yet. */
  #awaitsAttach = false
  /**
   * The session's queue may be stored in a range that another node leads. That node sends new queue entries to this
   * node, but only up to this sequence number (flow control).
   */
  #allowed = 0
  /** Size in bytes of each queue entry that the client has not acknowledged, in ascending order of sequence number. */
  #outstanding = NONE_OUTSTANDING
  #outstandingBytes = 0
  #acknowledged: number[] = []
  #acknowledgedBytes = 0
  #trim: TrimCommand | null = null
  #trimFailed = false
  #trims = 0
  /** The number of the last committed request to delete acknowledged messages from the session's queue. */
  trimmed = 0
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
    const bytes = this.#outstanding.get(sequence)
    if (bytes === undefined) return
    this.#outstanding.delete(sequence)
    this.#outstandingBytes -= bytes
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
      const bytes = error === null ? this.#outstanding.get(sequence) : undefined
      if (bytes !== undefined) {
        this.#outstanding.set(sequence, RELEASED_VALUE.length)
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
    // Keep the new queue entry in memory if the buffer has space. Otherwise it is read from storage when it is next to
    // be sent.
    if (this.#ahead.length < AHEAD_ENTRIES && this.#scheduler.reserve(effect.bytes)) this.#ahead.push(effect)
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
      return this.#deliver()
    }
    if (this.#state !== 'open') return
    this.#pump()
    // Send the waiting QoS 0 messages whose turn has come. If flow control blocks the session's stored messages, QoS 0
    // messages may overtake them, unless the stored ones may include QoS 0 messages too.
    this.#release(this.#hasCredit() || this.#queuesQos0 ? this.#next - 1 : Number.POSITIVE_INFINITY)
    this.#deliver()
    if (this.remote) this.#allow()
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

  /**
   * Allows the node that stores the session's queue to send more messages here (flow control). It may be {@link
   * PUSHED_ENTRIES} messages ahead of the delivery to the client.
   */
  #allow(): void {
    const upTo = this.#next - 1 + PUSHED_ENTRIES
    if (upTo - this.#allowed < PUSHED_ENTRIES / 2) return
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
    this.#next = this.#floor = response.head
    this.#window = response.window
    this.#width = response.window - response.head + 1
    this.#sentUpTo = response.sentUpTo
    this.#queuesQos0 = response.queueQos0
    // Discard the buffered queue entries that the stored session records as already sent. They may have come from a
    // lagging replica, which reported them as new after the client had acknowledged them.
    this.#forget(response.sentUpTo)
    this.#lookahead = lookaheadOf(response.messagesMax, this.#options.credit)
    this.run()
  }

  #pump(): void {
    while (this.#next <= this.#tail && !this.#reading && this.#hasCredit()) {
      if (this.#next > this.#window) {
        this.#trimNow()
        break
      }
      const first = this.#ahead.peek()
      if (first === undefined || first.entry.sequence > this.#next) {
        this.#reading = true
        const source = this.#scheduler.ranges.leader(this.key)
        this.#scheduler.pages.add({ tenant: this.owner.tenant, source, begin: (done) => this.#read(done) })
        break
      }
      this.#ahead.shift()
      this.#scheduler.release(first.bytes)
      if (first.entry.sequence === this.#next) this.#push(first.entry, first.bytes)
    }
    // Raise the limit on how many queued messages may be sent to the client before that limit is reached. Otherwise
    // delivery would pause, because raising it takes a Raft commit.
    const left = this.#window - this.#next + 1
    const isNarrow = this.#width < this.#lookahead && this.#tail > this.#window
    const isDue = this.#acknowledged.length >= TRIM_ENTRIES
    if (isNarrow || isDue || left < Math.min(this.#width, this.#lookahead) / 2) this.#trimNow()
  }

  #hasCredit(): boolean {
    const { credit, bytesMax } = this.#options
    if (this.#outstanding.size >= credit || this.#next - this.#floor > SEQUENCES_MAX) return false
    return this.#outstandingBytes < bytesMax || this.#outstanding.size === 0
  }

  #release(pushedUpTo: number): void {
    if (this.#held === null) return
    this.#held.release(pushedUpTo, this.#batch)
    if (this.#held.length === 0) this.#held = null
  }

  #push(entry: FeedEntry, bytes: number): void {
    const { sequence, message } = entry
    this.#release(sequence - 1)
    this.#next = sequence + 1
    // Skip expired messages, except retained messages for a new subscription. The client's connection is waiting for
    // those, and drops them itself if they have expired.
    const skips = sequence > this.#sentUpTo && !entry.standing
    if (skips && message !== null && message.expirySeconds >= 0 && this.#isExpired(message)) {
      this.#scheduler.options.expired(this.owner, 1)
      return this.#queueForTrim(sequence, bytes)
    }
    this.#batch.push(entry)
    if (entry.qos === 0) return this.#queueForTrim(sequence, bytes)
    if (this.#outstanding === NONE_OUTSTANDING) this.#outstanding = new Map()
    this.#outstanding.set(sequence, bytes)
    this.#outstandingBytes += bytes
  }

  #isExpired(message: Message): boolean {
    return remainingExpirySeconds(message, this.#scheduler.options.clock.now()) === 0
  }

  #queueForTrim(sequence: number, bytes: number): void {
    this.#acknowledged.push(sequence)
    this.#acknowledgedBytes += bytes
    this.#scheduler.tickLater(this)
  }

  #deliver(): void {
    if (this.#batch.length === 0) return
    const batch = this.#batch
    this.#batch = []
    this.#sink.entries(batch)
  }

  /**
   * Reads the next page of entries from the stored queue. The page size depends on how many more messages the client
   * can accept at that moment.
   */
  #read(done: () => void): number {
    if (this.#state !== 'open') return 0
    const first = this.#ahead.peek()
    const last = first === undefined ? this.#tail : first.entry.sequence - 1
    const { credit, bytesMax } = this.#options
    const query = {
      type: 'entries',
      key: this.key,
      incarnation: this.owner.incarnation,
      from: this.#next,
      to: Math.min(last, this.#window, this.#floor + SEQUENCES_MAX),
      limit: Math.min(PAGE_ENTRIES, credit - this.#outstanding.size),
      bytesMax: Math.min(PAGE_BYTES, bytesMax - this.#outstandingBytes),
    } as const
    this.#scheduler.ranges
      .query(query.key, query)
      .finally(done)
      .then(
        (response) => this.#onPage(response),
        (error: unknown) => {
          this.#reading = false
          this.#scheduler.retry(this, () => this.run(), error)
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
      this.#push(entry, value.length)
    }
    this.#next = Math.max(this.#next, response.examined + 1)
    this.run()
  }

  #trimNow(): void {
    if (this.#trim === null) this.#sendTrim()
  }

  #sendTrim(): void {
    const { incarnation, connection } = this.owner
    const acknowledged = this.#acknowledged
    const first = this.#outstanding.size === 0 ? this.#next : this.#outstanding.keys().next().value!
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
      window: Math.max(this.#window, this.#next - 1 + this.#lookahead),
    }
    this.#acknowledged = []
    this.#acknowledgedBytes = 0
    this.#submit(command)
  }

  #submit(command: TrimCommand): void {
    this.#trim = command
    this.#scheduler.ranges.mutateWith(command.key, command, (error, response) =>
      this.#trimmed(command, error, response),
    )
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
    if (typeof response === 'object' && response?.type === 'trimmed') {
      if (response.droppedTo > this.#window) this.#forget(response.droppedTo)
      this.#width = this.#lookahead
      this.#window = command.window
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
    this.#forget(Number.POSITIVE_INFINITY)
    this.#scheduler.closed(this)
  }

  /**
   * Discards the cached copies of the session's queued messages up to the sequence number `upTo`, because the stored
   * ones may have changed. They are read again if needed.
   */
  #forget(upTo: number): void {
    for (let first = this.#ahead.peek(); first !== undefined && first.entry.sequence <= upTo; ) {
      this.#scheduler.release(first.bytes)
      this.#ahead.shift()
      first = this.#ahead.peek()
    }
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
