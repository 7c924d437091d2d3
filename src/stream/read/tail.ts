import { backoffMs } from '../../base/scheduling/backoff.ts'
import type { Clock, Random } from '../../base/time/clock.ts'
import type { FilterIndex } from '../../domain/filter-index.ts'
import type { Jump, PartitionPage, StreamRef, StreamStore } from '../contract.ts'
import { BOUNDS_ONLY } from '../span.ts'
import type { LongPolls } from './long-poll.ts'
import { type ReaderMemory, type SharedRecord, share } from './memory.ts'

const PAGE_MESSAGES_MAX = 1_024
const PAGE_BYTES_MAX = 256 * 1024
/** A page is cut after this many deliveries to readers, which bounds one event loop turn. */
const OFFERS_MAX = 4_096
/** The safety net for a lost notification, such as after a change of leader. */
const POLL_MS = 2_000
/** Minimum time between two reads that reach the end, so that a busy partition is read in batches. */
const INTERVAL_MS = 2
const INTERVAL_MS_PER_PARTITION = 0.25
/** The same while no reader follows, and only the end of the partition is tracked. */
const UNFOLLOWED_INTERVAL_MS = 50
/** Ordered readers wait this long for a partition, which covers an election, and then continue without it. */
const HOLD_MS_MAX = 5_000
const RETRY_MS_MIN = 50
const RETRY_MS_MAX = 2_000
const TRUNCATED = 'The partition ends before the position of a reader, as after a recovery: replaying it from its start'

/** A reader, as its tails see it. */
export interface Follower {
  /** Receives a matching record. It must not call its client. */
  offer(record: SharedRecord): void
  /** Stops following, and continues with page reads. */
  detach(): void
  /** Called after a page of offers, and when a tail on which the follower is parked becomes available. */
  wake(): void
  /** Continues at an earlier offset of a partition, because a recovery has moved its end below the position. */
  rewind(tail: Tail, offset: number): void
}

export interface TailParts {
  store: Pick<StreamStore, 'read' | 'watch' | 'leader'>
  longPolls: LongPolls
  memory: ReaderMemory
  clock: Clock
  random: Random
  defer(callback: () => void): void
  readFailed(stream: StreamRef, partition: number, error: unknown): void
}

/**
 * Reads the new records of one partition once, and offers each to the readers on this node whose filter it matches. It
 * also probes an unavailable partition for all of them, so a reader needs no timer.
 */
export class Tail {
  readonly partition: number
  /** Every record below this offset has been offered. It is -1 until the first read. */
  next = -1
  /** The highest known end of the partition. */
  end = 0
  /** The partition's jumps, as of the last read. */
  jumps: readonly Jump[] | undefined
  /** The end that the last read found. A later jump is not in `jumps` yet. */
  readEnd = 0
  /** The readers that need this partition, and those of them that follow it now. */
  users = 0
  followers = 0
  isAvailable = false
  readonly #stream: StreamRef
  readonly #index: FilterIndex<Follower>
  readonly #parts: TailParts
  readonly #parked = new Set<Follower>()
  /** The positions beyond the known end. `isDue` once a read has begun that must find an end at or after them. */
  readonly #ahead = new Map<Follower, { offset: number; isDue: boolean }>()
  readonly #unwatch: () => void
  #timer: { atMs: number; cancel(): void } | null = null
  #poll: { node: string; cancel(): void } | null = null
  /** Every record with an earlier time has been offered. Infinite if the leader is too old to report that. */
  #closedMs = 0
  /** The value of `#closedMs` that ordered readers wait for. */
  #wantedMs = 0
  /** Set while they wait. */
  #hold: { untilMs: number; sinceMs: number; cancel(): void } | null = null
  #isOverdue = false
  #isReading = false
  #isStopped = false
  #messagesMax = PAGE_MESSAGES_MAX
  #readAtMs = Number.NEGATIVE_INFINITY
  #failures = 0
  #suspensions = 0
  #suspendedUntilMs = 0

  constructor(stream: StreamRef, partition: number, index: FilterIndex<Follower>, parts: TailParts) {
    this.partition = partition
    this.#stream = stream
    this.#index = index
    this.#parts = parts
    this.#unwatch = parts.store.watch(stream, partition, (end) => this.#grew(end))
    this.#readIn(0)
  }

  follow(): void {
    if (++this.followers === 1) this.#grew(this.end)
  }

  /** Ordered readers may deliver the records of other partitions that are older than this. */
  get closedMs(): number {
    return this.#isOverdue ? Number.POSITIVE_INFINITY : this.#closedMs
  }

  /** Polls the partition until {@link closedMs} reaches a time. A parked reader is woken after each read. */
  closeUntil(timeMs: number): void {
    this.#wantedMs = Math.max(this.#wantedMs, timeMs)
    if (this.#hold !== null) return
    this.#beginHold()
    this.#readSoon(0)
  }

  /** Wakes a reader once, when the partition is available. */
  park(follower: Follower): void {
    this.#parked.add(follower)
  }

  unpark(follower: Follower): void {
    this.#parked.delete(follower)
    this.#ahead.delete(follower)
  }

  /** Checks a position beyond the known end. Usually this tail only lags, and otherwise the follower is rewound. */
  confirm(follower: Follower, offset: number): void {
    if (offset <= this.end) return
    this.#ahead.set(follower, { offset, isDue: false })
    if (this.isAvailable) this.#readIn(0)
  }

  /** Reports a failed or stalled page read. Page reads then wait for a backoff, and for a successful read of the tail. */
  suspend(): void {
    if (!this.isAvailable) return
    const delayMs = backoffMs(++this.#suspensions, RETRY_MS_MIN, RETRY_MS_MAX, this.#parts.random)
    this.isAvailable = false
    this.#suspendedUntilMs = this.#parts.clock.monotonic() + delayMs
    this.#readIn(delayMs)
  }

  /** Reports a successful page read. */
  resetBackoff(): void {
    this.#suspensions = 0
  }

  stop(): void {
    this.#isStopped = true
    this.#unwatch()
    this.#timer?.cancel()
    this.#poll?.cancel()
    this.#hold?.cancel()
  }

  #grew(end: number): void {
    if (end > this.end) this.end = end
    if (this.end > this.next) this.#readSoon(0)
  }

  /** Schedules a read after the minimum interval, or after `intervalMsMin` if that is longer. */
  #readSoon(intervalMsMin: number): void {
    if (this.#failures > 0) return
    const busyMs = Math.max(INTERVAL_MS, INTERVAL_MS_PER_PARTITION * this.#stream.partitions)
    const intervalMs = Math.max(intervalMsMin, this.followers === 0 ? UNFOLLOWED_INTERVAL_MS : busyMs)
    this.#readIn(this.#readAtMs + intervalMs - this.#parts.clock.monotonic())
  }

  /** Schedules the next read, unless an earlier one is scheduled. A read in flight schedules its own successor. */
  #readIn(delayMs: number): void {
    const { clock, defer } = this.#parts
    const atMs = clock.monotonic() + Math.max(0, delayMs)
    if (this.#isReading || this.#isStopped || (this.#timer !== null && this.#timer.atMs <= atMs)) return
    this.#timer?.cancel()
    this.#timer = null
    if (delayMs > 0) this.#timer = { atMs, cancel: clock.after(Math.ceil(delayMs), () => this.#read()) }
    else {
      this.#isReading = true
      defer(() => this.#read())
    }
  }

  #read(): void {
    if (this.#isStopped) return
    this.#timer = null
    this.#isReading = true
    this.#readAtMs = this.#parts.clock.monotonic()
    for (const position of this.#ahead.values()) position.isDue = true
    const filter = this.#index.commonFilter
    const isFollowed = this.followers > 0
    const read = isFollowed
      ? { filter, start: this.next, end: null, messagesMax: this.#messagesMax, bytesMax: PAGE_BYTES_MAX, stamps: true }
      : BOUNDS_ONLY
    void this.#parts.store.read(this.#stream, this.partition, read).then(
      // The page lacks the records of a reader that began to follow with another filter during the read.
      (page) => this.#received(page, isFollowed && (filter === null || filter === this.#index.commonFilter)),
      (error) => this.#failed(error),
    )
  }

  #received(page: PartitionPage, isComplete: boolean): void {
    if (this.#isStopped) return
    this.#failures = 0
    this.jumps = page.jumps
    this.readEnd = page.nextOffset
    const beyond = this.#beyond(page.nextOffset)
    const isTruncated = page.nextOffset < this.next
    if (isTruncated) this.next = this.end = page.nextOffset
    this.end = Math.max(this.end, page.nextOffset)
    const woken = new Set<Follower>()
    if (page.firstOffset > this.next && this.followers > 0) {
      // The retention overtook the tail. Each reader counts its own loss when it reads the gap.
      for (const follower of this.#index.items()) woken.add(follower)
      for (const follower of woken) follower.detach()
    }
    if (this.followers === 0) this.next = Math.max(this.next, page.nextOffset)
    else if (isComplete && !isTruncated) this.#dispatch(page, woken)
    this.#noteClosed(page)
    const suspendedMs = this.#suspendedUntilMs - this.#parts.clock.monotonic()
    if (suspendedMs <= 0) {
      this.isAvailable = true
      for (const follower of this.#parked) woken.add(follower)
      this.#parked.clear()
    }
    this.#isReading = false
    this.#readIn(this.next < page.nextOffset ? 0 : this.isAvailable ? POLL_MS : suspendedMs)
    this.#grew(this.end)
    // The interval grows with the wait, so that a slow leader is not flooded.
    if (this.#hold !== null) this.#readSoon((this.#readAtMs - this.#hold.sinceMs) / 4)
    this.#pollLeader()
    if (beyond.length > 0) this.#parts.readFailed(this.#stream, this.partition, new Error(TRUNCATED))
    // The new records may begin at any offset, so only the first one is safe.
    for (const follower of beyond) follower.rewind(this, page.firstOffset)
    for (const follower of woken) follower.wake()
    this.#parts.memory.trim()
  }

  #noteClosed({ nextOffset, closedMs = Number.POSITIVE_INFINITY }: PartitionPage): void {
    const isAtEnd = this.next >= nextOffset
    if (isAtEnd) this.#closedMs = closedMs
    const isReached = this.#closedMs >= this.#wantedMs
    if (isReached) this.#isOverdue = false
    if (this.#hold === null || (isAtEnd && this.#closedMs < this.#hold.untilMs)) return
    this.#hold.cancel()
    this.#hold = null
    // Readers want a later time by now, or the tail is working off a backlog. Neither makes it overdue.
    if (!isReached) this.#beginHold()
  }

  #beginHold(): void {
    const { clock } = this.#parts
    const cancel = clock.after(HOLD_MS_MAX, () => {
      this.#hold = null
      this.#isOverdue = true
      for (const follower of [...this.#parked]) follower.wake()
    })
    this.#hold = { untilMs: this.#wantedMs, sinceMs: clock.monotonic(), cancel }
  }

  /** Returns the followers whose position is beyond the end that a read found. */
  #beyond(end: number): Follower[] {
    const beyond = end < this.next ? [...this.#index.items()] : []
    for (const [follower, { offset, isDue }] of this.#ahead) {
      if (offset > end && isDue) beyond.push(follower)
      if (offset <= end || isDue) this.#ahead.delete(follower)
    }
    return beyond
  }

  #dispatch({ records, next, examinedMs }: PartitionPage, woken: Set<Follower>): void {
    let offers = 0
    for (const [at, record] of records.entries()) {
      // A follower whose buffer is full detaches at this offset.
      this.next = record.offset
      this.#closedMs = record.timeMs
      if (offers >= OFFERS_MAX) {
        this.#messagesMax = at + 1
        return
      }
      const matches = this.#index.match(record.message.topic)
      if (matches.length === 0) continue
      const shared = share(record)
      for (const followers of matches) {
        offers += followers.size
        for (const follower of followers) {
          follower.offer(shared)
          woken.add(follower)
        }
      }
    }
    this.next = Math.max(this.next, next)
    this.#closedMs = examinedMs ?? this.#closedMs
    this.#messagesMax = Math.min(PAGE_MESSAGES_MAX, 2 * this.#messagesMax)
  }

  #failed(error: unknown): void {
    if (this.#isStopped) return
    this.#isReading = false
    this.isAvailable = false
    this.#parts.readFailed(this.#stream, this.partition, error)
    this.#readIn(backoffMs(++this.#failures, RETRY_MS_MIN, RETRY_MS_MAX, this.#parts.random))
  }

  /** A node with a replica polls the leader too, because a follower learns of a commit later. */
  #pollLeader(): void {
    const { longPolls, store } = this.#parts
    if (this.end > this.next) return
    const { partition } = this
    const node = store.leader(this.#stream, partition)
    if (this.#poll?.node === node) return
    this.#poll?.cancel()
    const { tenant, id, partitions } = this.#stream
    const cancel = longPolls.start(node, { tenant, id, partitions, partition, nextOffset: this.next }, (end) => {
      this.#poll = null
      if (end === null) return
      this.#grew(end)
      this.#pollLeader()
    })
    this.#poll = cancel && { node, cancel }
  }
}
