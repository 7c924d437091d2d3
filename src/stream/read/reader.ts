import { assert } from '../../base/assert.ts'
import { Fifo } from '../../base/collections/fifo.ts'
import type { ReadRequester, ReadScheduler, ScheduledRead } from '../../kv/flow/read-scheduler.ts'
import type { ReaderOptions, StreamPosition, StreamReader, StreamRecord, TakenRecord } from '../contract.ts'
import { offsetsBetween } from '../span.ts'
import { stampOf } from '../stamp.ts'
import { CatchUp, type CatchUpOwner } from './catch-up.ts'
import type { Feed } from './feed.ts'
import type { MemoryHolder, SharedRecord } from './memory.ts'
import { MergedFifo } from './merged-fifo.ts'
import type { Tail, TailParts } from './tail.ts'

/** Maximum memory of the live records that one reader buffers. An empty buffer accepts a record of any size. */
const LIVE_BYTES_MAX = 2 * 1024 * 1024

export interface ReaderParts extends TailParts {
  readScheduler: ReadScheduler
  missed(reader: Reader, count: number): void
  closed(reader: Reader): void
}

/** The counters of one stream's readers on this node. */
export interface ReaderCounts {
  delivered: number
  missed: number
}

/**
 * One subscription's way through a stream.
 *
 * The reader attaches to its tails first, which fixes the offsets at which its live records begin. It then reads the
 * stored records up to those offsets, while live ones wait in a buffer. If that buffer fills, the reader detaches, and
 * starts over in the same way once it has consumed what it has. Each offset is thus covered by exactly one of the two.
 *
 *     settled | unsettled | head | catch-up | live buffer | #offsets (detached) or the tails' offsets (attached)
 *
 * An ordered reader of several partitions merges the catch-up and the live buffer by stamp, and holds each record until
 * all its tails are closed beyond it.
 */
export class Reader implements StreamReader, CatchUpOwner, ReadRequester, MemoryHolder {
  readonly options: ReaderOptions
  missed = 0
  lastActive: number
  readonly #parts: ReaderParts
  readonly #counts: ReaderCounts
  /** Null while the stream does not exist or is being restored. */
  #feed: Feed | null = null
  #tails: readonly Tail[] = []
  #id: string
  /** Records below these offsets are consumed, or belong to the catch-up or the live buffer. */
  #offsets: number[]
  /** True if the reader began at offset 0 of a new stream, where records that have already expired are not missed. */
  #isFromFirst = false
  #isAttached = false
  #catchUp: CatchUp | null = null
  #live: Fifo<SharedRecord> | MergedFifo<SharedRecord> = new Fifo()
  /** For an ordered reader: the catch-up and the live buffer have all unconsumed records with an earlier time. */
  #closedMs = 0
  /** The same for each of `#tails`, as of the detach. Null unless the reader merges partitions and has detached. */
  #detachedClosedMs: number[] | null = null
  #liveBytes = 0
  #head: StreamRecord | null = null
  /** The taken records that are not settled, oldest first. The caller bounds their number. */
  readonly #unsettled = new Set<TakenRecord>()
  #isWaiting = true
  #hasTurn = false
  #lastTimeMs: number | null = null

  constructor(options: ReaderOptions, counts: ReaderCounts, parts: ReaderParts) {
    this.options = options
    this.#counts = counts
    this.#parts = parts
    this.#id = options.position.id
    this.#offsets = [...options.position.offsets]
    this.lastActive = parts.memory.activity
  }

  get tenant(): string {
    return this.options.tenant
  }

  peek(): StreamRecord | null {
    this.#head ??= this.#pull()
    this.#isWaiting = this.#head === null
    return this.#head
  }

  take(): TakenRecord {
    assert(this.#head !== null, 'A record is taken only after peek has returned it')
    const { partition, offset, timeMs } = this.#head
    const taken = { partition, offset, timeMs }
    this.#head = null
    this.#unsettled.add(taken)
    this.#lastTimeMs = timeMs
    this.#counts.delivered++
    this.lastActive = ++this.#parts.memory.activity
    return taken
  }

  settle(record: TakenRecord): void {
    this.#unsettled.delete(record)
  }

  position(): StreamPosition {
    const offsets = [...this.#offsets]
    if (this.#isAttached) this.#raiseToTails(offsets)
    holdBack(offsets, this.#live)
    this.#catchUp?.holdBack(offsets)
    if (this.#head !== null) holdBack(offsets, [this.#head])
    holdBack(offsets, this.#unsettled)
    return { id: this.#id, offsets }
  }

  /** The position stays readable. */
  close(): void {
    this.bind(null)
    this.#parts.closed(this)
  }

  /** Returns how many records follow the position, matching or not, and the time of the oldest if it is known. */
  lag(): { messages: number; timeMs: number | null } {
    const oldest = this.#unsettled.keys().next().value ?? this.#head
    const isIdle = this.#isAttached && oldest === null && this.#catchUp === null && this.#live.length === 0
    const offsets = isIdle ? null : this.position().offsets
    let messages = 0
    if (this.#id === this.#feed?.stream.id)
      for (const tail of this.#tails)
        messages += offsetsBetween(offsets?.[tail.partition] ?? tail.next, tail.readEnd, tail.jumps)
    if (messages === 0 || isIdle) return { messages, timeMs: null }
    const pendingMs = this.#catchUp === null ? this.#live.peek()?.timeMs : this.#catchUp.timeMs
    return { messages, timeMs: oldest?.timeMs ?? pendingMs ?? this.#lastTimeMs }
  }

  /** Switches to the current stream with the reader's name, or to none. Unsettled records of the previous are forgotten. */
  bind(feed: Feed | null): void {
    if (this.#feed !== null) {
      const { offsets } = this.position()
      this.detach()
      this.#dropLive()
      this.#catchUp?.close()
      this.#catchUp = null
      this.#head = null
      this.#unsettled.clear()
      this.#isWaiting = true
      this.#offsets = [...offsets]
      this.#feed.release(this, this.#tails)
    }
    this.#feed = feed
    this.#tails = feed?.acquire(this.options.filter) ?? []
    this.#live = this.#isMerging ? new MergedFifo() : new Fifo()
    this.#resume()
  }

  offer(record: SharedRecord): void {
    if (record.offset < this.#offsets[record.partition]!) return
    if (this.#liveBytes > 0 && this.#liveBytes + record.bytes > LIVE_BYTES_MAX) {
      this.detach()
      // A long replay would hold these records all the while.
      if (this.#catchUp !== null) this.#dropLive()
      return
    }
    this.#live.push(record)
    this.#liveBytes += record.bytes
    this.#parts.memory.hold(record)
  }

  detach(): void {
    if (!this.#isAttached) return
    this.#isAttached = false
    if (this.#isMerging) this.#detachedClosedMs = this.#tails.map((tail) => tail.closedMs)
    this.#raiseToTails(this.#offsets)
    this.#feed!.detach(this, this.options.filter, this.#tails)
  }

  wake(): void {
    if (!this.#isWaiting || this.peek() === null) return
    this.lastActive = ++this.#parts.memory.activity
    this.options.readable()
  }

  rewind(tail: Tail, offset: number): void {
    if (!this.#tails.includes(tail)) return
    const feed = this.#feed
    this.bind(null)
    this.#offsets[tail.partition] = offset
    this.bind(feed)
  }

  evict(): void {
    this.#catchUp?.evict()
    if (this.#live.length === 0) return
    this.detach()
    this.#dropLive()
  }

  requestTurn(): void {
    if (this.#hasTurn) return
    this.#hasTurn = true
    // A turn reads from the leaders of several partitions, so all streams share one window.
    this.#parts.readScheduler.add('streams', this)
  }

  beginRead(bytesMax: number): ScheduledRead | null {
    // Attaching only now keeps the readers that wait for their first turn small.
    if (this.#isDrained() && this.#prepare()) this.#attach()
    const read = this.#catchUp?.beginRead(bytesMax) ?? null
    this.#hasTurn = read !== null
    return read
  }

  reportGap(start: number, count: number): void {
    if (count === 0 || (this.#isFromFirst && start === 0)) return
    this.missed += count
    this.#counts.missed += count
    this.#parts.missed(this, count)
  }

  #pull(): StreamRecord | null {
    if (this.#isMerging) return this.#pullMerged()
    const stored = this.#catchUp?.next() ?? null
    return stored !== null || this.#isCatchingUp() ? stored : this.#pullLive()
  }

  get #isMerging(): boolean {
    return this.options.isOrdered === true && this.#tails.length > 1
  }

  #pullMerged(): StreamRecord | null {
    const stored = this.#catchUp?.peek() ?? null
    if (stored === null && this.#isCatchingUp()) return null
    const live = this.#live.peek()
    if (stored === null) return live === undefined || this.#isInTurn(live) ? this.#pullLive() : null
    if (live !== undefined && stampOf(live) < stampOf(stored) && !this.#catchUp!.covers(live.partition)) {
      return this.#isInTurn(live) ? this.#pullLive() : null
    }
    return this.#isInTurn(stored) ? this.#catchUp!.next() : null
  }

  /** Returns whether no partition can still deliver an earlier record, and otherwise waits for that. */
  #isInTurn(record: StreamRecord): boolean {
    const neededMs = Math.floor(stampOf(record) / 1_000) + 1
    if (neededMs <= this.#closedMs) return true
    let lagging: Tail | null = null
    let closedMs = Number.POSITIVE_INFINITY
    let isIncomplete = false
    for (let at = 0; at < this.#tails.length; at++) {
      const tail = this.#tails[at]!
      if (tail.closedMs < neededMs) (lagging = tail).closeUntil(neededMs)
      // A detached reader lacks nothing of a tail that has not moved. It waits for such a tail instead of starting over,
      // because it could not read its buffered records again from an unavailable partition.
      const hasMoved = !this.#isAttached && tail.next > this.#offsets[tail.partition]!
      const tailMs = hasMoved ? this.#detachedClosedMs![at]! : tail.closedMs
      if (hasMoved && tailMs < neededMs) isIncomplete = true
      closedMs = Math.min(closedMs, tailMs)
    }
    if (isIncomplete) this.#startOver()
    else if (lagging !== null) lagging.park(this)
    else {
      this.#closedMs = Number.isFinite(closedMs) ? closedMs : neededMs
      return true
    }
    return false
  }

  /** Makes a detached reader read its remaining records again, because earlier ones may have been recorded since. */
  #startOver(): void {
    this.#dropLive()
    this.#catchUp?.holdBack(this.#offsets)
    this.#catchUp?.close()
    this.#catchUp = null
    this.#resume()
  }

  /** Ends a finished catch-up, and returns whether one is left. */
  #isCatchingUp(): boolean {
    if (this.#catchUp?.isFinished) {
      this.#catchUp.close()
      this.#catchUp = null
    }
    return this.#catchUp !== null
  }

  #pullLive(): StreamRecord | null {
    const record = this.#live.shift()
    if (record === undefined) {
      this.#resume()
      return null
    }
    this.#liveBytes -= record.bytes
    this.#parts.memory.release(record)
    return record
  }

  #isDrained(): boolean {
    return this.#feed !== null && !this.#isAttached && this.#catchUp === null && this.#live.length === 0
  }

  #resume(): void {
    if (this.#hasTurn || !this.#isDrained() || !this.#prepare()) return
    if (this.#isBehind()) this.requestTurn()
    else this.#attach()
  }

  /** Returns whether every tail knows its offset, and otherwise waits for that. */
  #prepare(): boolean {
    const unknown = this.#tails.findLast((tail) => tail.next < 0)
    unknown?.park(this)
    if (unknown !== undefined) return false
    // The position is replaced only now. A stale copy of the catalog may name a stream whose partitions are deleted.
    const { id, partitions } = this.#feed!.stream
    if (this.#id !== id || this.#offsets.length !== partitions) {
      this.#id = id
      this.#offsets = new Array<number>(partitions).fill(0)
      this.#isFromFirst = true
    }
    return true
  }

  #isBehind(): boolean {
    return this.#tails.some((tail) => this.#offsets[tail.partition]! < tail.next)
  }

  #attach(): void {
    const { filter } = this.options
    const from = { stream: this.#feed!.stream, filter, tails: this.#tails, offsets: this.#offsets }
    if (this.#isBehind()) this.#catchUp = new CatchUp(this, from, this.#parts)
    this.#raiseToTails(this.#offsets)
    for (const tail of this.#tails) tail.confirm(this, this.#offsets[tail.partition]!)
    this.#isAttached = true
    this.#closedMs = 0
    this.#detachedClosedMs = null
    this.#feed!.attach(this, filter, this.#tails)
  }

  /** Only for a detached reader. */
  #dropLive(): void {
    holdBack(this.#offsets, this.#live)
    const first = this.#live.peek()
    if (first !== undefined && this.#detachedClosedMs !== null) {
      const firstMs = Math.floor(stampOf(first) / 1_000)
      this.#closedMs = Math.min(this.#closedMs, firstMs)
      this.#detachedClosedMs = this.#detachedClosedMs.map((closedMs) => Math.min(closedMs, firstMs))
    }
    while (this.#live.length > 0) this.#parts.memory.release(this.#live.shift()!)
    this.#liveBytes = 0
  }

  #raiseToTails(offsets: number[]): void {
    for (const { partition, next } of this.#tails) if (next > offsets[partition]!) offsets[partition] = next
  }
}

function holdBack(offsets: number[], records: Iterable<TakenRecord>): void {
  for (const { partition, offset } of records) if (offset < offsets[partition]!) offsets[partition] = offset
}
