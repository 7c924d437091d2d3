import type { Clock } from '../../base/clock.ts'
import { coalesce } from '../../base/coalesce.ts'
import { TenantFairQueue } from '../../base/fair-queue.ts'
import { QueueingDelay } from '../../base/queueing-delay.ts'
import type { Scheduler } from '../../base/scheduler.ts'

/** The bounds of the window: the bytes that all catch-up reads in flight may return or scan. */
const WINDOW_BYTES_MIN = 256 * 1024
const WINDOW_BYTES_MAX = 1024 * 1024
/**
 * With a round trip above `NEAR_MS`, the smallest window is larger in proportion, so that distance does not lower the
 * rate. It may then exceed the usual maximum.
 */
const NEAR_MS = 10
const DISTANT_WINDOW_BYTES_MAX = 4 * 1024 * 1024
/** The part of the window that may start in one event loop turn. */
const STEP_SHARE = 1 / 4
/** A read counts as at least this many bytes, to account for its fixed cost. */
const READ_BYTES_MIN = 16 * 1024
/** A requester that has read this much goes to the back of the queue. */
const TURN_BYTES_MAX = 1024 * 1024
/** The window shrinks when reads queue for longer than this, or when this node's writes, which are live traffic, do. */
const DELAY_TARGET_MS = { reads: 10, writes: 2 }
/** A read leaves the window after one to two periods of this length, so an unavailable range holds up no other. */
const STALLED_MS = 250

export interface ScheduledRead {
  /** The node that is expected to respond. */
  readonly source: string
  /** The bytes that the read is expected to return or scan. */
  readonly bytes: number
  /** Settles when the page has been read and handed to its reader. Never rejects for a failed read. */
  readonly finished: Promise<void>
  stalled(): void
}

export interface ReadRequester {
  readonly tenant: string
  /** Starts one read of at most `bytesMax`. Returns null if none is needed, which ends the requester's turn. */
  beginRead(bytesMax: number): ScheduledRead | null
}

export interface SchedulerParts {
  clock: Clock
  scheduler: Scheduler
  /** The queueing delay of this node's writes. */
  delay: Pick<QueueingDelay, 'longestMs'>
}

/**
 * Paces the catch-up reads of a node. Tenants take turns, and so do the readers of each tenant.
 *
 * Reads start only as background work, and only within the window. Live traffic therefore waits for about a quarter
 * of a window of reading per turn, here and on a leader. There are no pauses: a lone replay is limited only by its round
 * trips, and under overload the smallest window still completes once per round trip.
 */
export class CatchUpScheduler {
  readonly #parts: SchedulerParts
  readonly #waiting = new TenantFairQueue<ReadRequester>()
  readonly #readDelay = new QueueingDelay()
  /** The reads in the window, each with the monotonic time at which it began. */
  readonly #active = new Map<ScheduledRead, number>()
  /** The duration of the fastest read from each node, which is its round trip without any queueing. */
  readonly #roundTripsMs = new Map<string, number>()
  readonly #fillSoon: () => void
  #current: ReadRequester | null = null
  #turnBytes = 0
  #activeBytes = 0
  #windowBytes = WINDOW_BYTES_MIN
  #cancelTimer: (() => void) | null = null
  #isStopped = false

  constructor(parts: SchedulerParts) {
    this.#parts = parts
    const addStep = (resume: () => void): void =>
      parts.scheduler.add('background', { tenant: '\0catch-up', continuesAsync: true, resume })
    this.#fillSoon = coalesce(addStep, () => this.#fill())
  }

  /** Queues a requester for one turn. */
  add(requester: ReadRequester): void {
    this.#waiting.push(requester)
    this.#fillSoon()
  }

  stop(): void {
    this.#isStopped = true
    this.#cancelTimer?.()
  }

  #fill(): void {
    const { clock } = this.#parts
    const stepBytes = this.#windowBytes * STEP_SHARE
    const stepEnd = this.#activeBytes + stepBytes
    while (!this.#isStopped && this.#activeBytes < this.#windowBytes) {
      if (this.#activeBytes >= stepEnd) return this.#fillSoon()
      if (this.#current === null || this.#turnBytes >= TURN_BYTES_MAX) {
        if (this.#current !== null) this.#waiting.push(this.#current)
        if (this.#waiting.count === 0) return
        this.#current = this.#waiting.take()
        this.#turnBytes = 0
      }
      const read = this.#current.beginRead(stepBytes)
      if (read === null) {
        this.#current = null
        continue
      }
      this.#active.set(read, clock.monotonic())
      this.#activeBytes += weightOf(read)
      // A read that fills the step ends the turn. Otherwise its reader would have the next one ready for the next step.
      this.#turnBytes += weightOf(read) >= stepBytes ? TURN_BYTES_MAX : weightOf(read)
      this.#cancelTimer ??= clock.after(STALLED_MS, () => this.#releaseStalled())
      void read.finished.then(() => this.#finish(read))
    }
  }

  #finish(read: ScheduledRead): void {
    const beganMs = this.#active.get(read)
    if (beganMs === undefined) return
    const nowMs = this.#parts.clock.monotonic()
    this.#readDelay.record(read.source, nowMs - beganMs, nowMs)
    const isDelayed =
      this.#readDelay.longestMs(nowMs) > DELAY_TARGET_MS.reads ||
      this.#parts.delay.longestMs(nowMs) > DELAY_TARGET_MS.writes
    // Over one window of reads, the window halves or grows by an eighth.
    const step = isDelayed ? -weightOf(read) / 2 : weightOf(read) / 8
    const roundTripMs = Math.min(nowMs - beganMs, this.#roundTripsMs.get(read.source) ?? Number.POSITIVE_INFINITY)
    this.#roundTripsMs.set(read.source, roundTripMs)
    const bytesMin = Math.min(DISTANT_WINDOW_BYTES_MAX, WINDOW_BYTES_MIN * Math.max(1, roundTripMs / NEAR_MS))
    this.#windowBytes = Math.max(bytesMin, Math.min(WINDOW_BYTES_MAX, this.#windowBytes + step))
    this.#release(read)
  }

  #release(read: ScheduledRead): void {
    this.#active.delete(read)
    this.#activeBytes -= weightOf(read)
    this.#fillSoon()
  }

  #releaseStalled(): void {
    const { clock } = this.#parts
    for (const [read, beganMs] of this.#active) {
      if (clock.monotonic() - beganMs < STALLED_MS) break
      this.#windowBytes = WINDOW_BYTES_MIN
      this.#release(read)
      read.stalled()
    }
    this.#cancelTimer = this.#active.size === 0 ? null : clock.after(STALLED_MS, () => this.#releaseStalled())
  }
}

function weightOf(read: ScheduledRead): number {
  return Math.max(READ_BYTES_MIN, read.bytes)
}
