import type { ScheduledRead } from '../../kv/flow/read-scheduler.ts'
import type { PartitionPage, StreamRecord, StreamRef } from '../contract.ts'
import { nextSpan, offsetsBetween, Span } from '../span.ts'
import { compact } from './memory.ts'
import type { Follower, Tail, TailParts } from './tail.ts'

/** Pages start small and double, so that a short gap or a stalled client costs little. */
const PAGE_BYTES_FIRST = 16 * 1024
const PAGE_BYTES_MIN = 4 * 1024
const PAGE_BYTES_MAX = 1024 * 1024
/** The least that a read counts in the scheduler's window, to account for its fixed cost. */
const READ_BYTES_MIN = 16 * 1024
/** The most that the scan for a filter counts in the scheduler's window. */
const SCAN_BYTES_MAX = 256 * 1024
/** A page has at most one record for each this many bytes of its size. */
const BYTES_PER_MESSAGE = 256
/** The offsets that the first read with a filter is assumed to pass. */
const EXAMINED_FIRST = 256
/** Maximum memory of one reader's pages. */
const BYTES_MAX = 4 * 1024 * 1024

export interface CatchUpOwner extends Follower {
  /** Asks the scheduler for a turn. */
  requestTurn(): void
  /** Reports that `count` records from `start` on were deleted before they were read. */
  reportGap(start: number, count: number): void
}

class Lane extends Span {
  readonly tail: Tail
  /** True while a read is queued or in flight. */
  isBusy = false
  pageBytes = PAGE_BYTES_FIRST
  /** The offsets that the last read passed, which predicts the work of the next. */
  examined = EXAMINED_FIRST

  constructor(tail: Tail, start: number) {
    super(tail.partition, start, tail.next)
    this.tail = tail
  }
}

/**
 * Reads the stored records between a reader's offsets and the current offsets of its tails, merged by time. It reads one
 * page ahead in each partition. Hot path: {@link next} allocates nothing.
 */
export class CatchUp {
  readonly #owner: CatchUpOwner
  readonly #stream: StreamRef
  readonly #filter: string | null
  readonly #parts: TailParts
  readonly #lanes: Lane[]
  readonly #queued: Lane[]
  #bytes = 0
  #isClosed = false

  constructor(
    owner: CatchUpOwner,
    from: { stream: StreamRef; filter: string | null; tails: readonly Tail[]; offsets: readonly number[] },
    parts: TailParts,
  ) {
    this.#owner = owner
    this.#stream = from.stream
    this.#filter = from.filter
    this.#parts = parts
    const behind = from.tails.filter((tail) => from.offsets[tail.partition]! < tail.next)
    this.#lanes = behind.map((tail) => new Lane(tail, from.offsets[tail.partition]!))
    this.#queued = [...this.#lanes]
    for (const lane of this.#lanes) lane.isBusy = true
    parts.memory.spans += this.#lanes.length
  }

  get isFinished(): boolean {
    return this.#lanes.every((lane) => lane.isFinished)
  }

  /** The time that the merge has reached, or null if that is unknown. */
  get timeMs(): number | null {
    const rank = nextSpan(this.#lanes)?.rank
    return rank !== undefined && Number.isFinite(rank) ? Math.floor(rank / 1_000) : null
  }

  /** Whether a partition has records left. */
  covers(partition: number): boolean {
    return this.#lanes.some((lane) => lane.partition === partition && !lane.isFinished)
  }

  /** Returns the next record. Returns null if it has not been read yet, or if there is none. */
  peek(): StreamRecord | null {
    return this.#nextLane()?.first ?? null
  }

  /** Like {@link peek}, but consumes the record. */
  next(): StreamRecord | null {
    const lane = this.#nextLane()
    const record = lane?.first ?? null
    if (lane === null || record === null) return null
    const { bytes } = lane
    lane.shift()
    this.#account(lane.bytes - bytes)
    if (lane.pages < 2 && this.#bytes < BYTES_MAX / 2) this.#queue(lane)
    return record
  }

  /** Lowers `offsets` to the first record of each partition that is not consumed. */
  holdBack(offsets: number[]): void {
    for (const lane of this.#lanes) if (!lane.isFinished) offsets[lane.partition] = lane.first?.offset ?? lane.start
  }

  beginRead(bytesMax: number): ScheduledRead | null {
    for (let lane = this.#queued.shift(); lane !== undefined; lane = this.#queued.shift()) {
      if (lane.tail.isAvailable) return this.#read(lane, bytesMax)
      lane.isBusy = false
      lane.tail.park(this.#owner)
    }
    return null
  }

  /** Drops the buffered pages, except those of `kept`. */
  evict(kept: Span | null = null): void {
    for (const lane of this.#lanes) {
      if (lane === kept || lane.pages === 0) continue
      this.#account(-lane.bytes)
      lane.unread()
      lane.pageBytes = PAGE_BYTES_MIN
    }
  }

  close(): void {
    this.#isClosed = true
    this.#account(-this.#bytes)
    this.#parts.memory.spans -= this.#lanes.length
  }

  /** Returns the lane on which the merge continues, and has it read if it is empty. */
  #nextLane(): Lane | null {
    const lane = nextSpan(this.#lanes)
    if (lane?.first === null) this.#queue(lane)
    return lane
  }

  #queue(lane: Lane): void {
    if (lane.isBusy || lane.start >= lane.end) return
    lane.isBusy = true
    this.#queued.push(lane)
    this.#owner.requestTurn()
  }

  #read(lane: Lane, stepBytes: number): ScheduledRead {
    const { store, memory } = this.#parts
    const { partition, start, end, tail } = lane
    const share = Math.min(stepBytes, memory.pageBytes, BYTES_MAX / 4 / this.#lanes.length)
    const bytesMax = Math.floor(Math.max(PAGE_BYTES_MIN, Math.min(lane.pageBytes, share)))
    const messagesMax = Math.floor(bytesMax / BYTES_PER_MESSAGE)
    const read = { filter: this.#filter, start, end, bytesMax, messagesMax, stamps: true }
    const finished = store.read(this.#stream, partition, read).then(
      (page) => this.#received(lane, start, page),
      (error) => this.#failed(lane, error),
    )
    // A filter can make the leader scan much more than it returns.
    const scanBytes = this.#filter === null ? 0 : Math.min(lane.examined, end - start) * BYTES_PER_MESSAGE
    const bytes = Math.max(READ_BYTES_MIN, bytesMax, Math.min(scanBytes, SCAN_BYTES_MAX))
    return { source: store.leader(this.#stream, partition), bytes, finished, stalled: () => tail.suspend() }
  }

  #received(lane: Lane, start: number, page: PartitionPage): void {
    if (this.#isClosed) return
    lane.isBusy = false
    lane.tail.resetBackoff()
    // An eviction during the read has moved the start back, so the page no longer follows it.
    if (lane.start === start) {
      this.#owner.reportGap(start, offsetsBetween(start, Math.min(page.firstOffset, lane.end), page.jumps))
      const { bytes } = lane
      lane.add({ ...page, next: Math.max(page.next, page.firstOffset), records: compact(page.records) })
      lane.examined = lane.start - start
      lane.pageBytes = Math.min(PAGE_BYTES_MAX, 2 * lane.pageBytes)
      this.#account(lane.bytes - bytes)
      if (lane.pages === 0) this.#queue(lane)
      if (this.#bytes > BYTES_MAX) this.evict(nextSpan(this.#lanes))
    }
    this.#owner.wake()
    this.#parts.memory.trim()
  }

  #failed(lane: Lane, error: unknown): void {
    if (this.#isClosed) return
    lane.isBusy = false
    this.#parts.readFailed(this.#stream, lane.partition, error)
    lane.tail.suspend()
    lane.tail.park(this.#owner)
  }

  #account(bytes: number): void {
    this.#bytes += bytes
    this.#parts.memory.budget.streamBytes += bytes
  }
}
