import { TenantFairQueue } from '../../base/collections/fair-queue.ts'
import { coalesce } from '../../base/scheduling/coalesce.ts'
import { QueueingDelay } from '../../base/scheduling/queueing-delay.ts'
import type { Clock } from '../../base/time/clock.ts'

/** The bounds of a window: the total cost of its reads in flight. */
const WINDOW_BYTES_MIN = 256 * 1024
const WINDOW_BYTES_MAX = 1024 * 1024
/**
 * With a round trip above `NEAR_MS`, the smallest window is larger in proportion, so that distance does not lower the
 * rate. It may then exceed the usual maximum.
 */
const NEAR_MS = 10
const DISTANT_WINDOW_BYTES_MAX = 4 * 1024 * 1024
/** The reads that start in one event loop turn add up to this part of one window. */
const STEP_SHARE = 1 / 4
/** A requester that has read this much goes to the back of the queue. */
const TURN_BYTES_MAX = 1024 * 1024
/** A window shrinks when its reads queue for longer than this, or when this node's writes, which are live traffic, do. */
const DELAY_TARGET_MS = { reads: 10, writes: 2 }
/** A read that takes this long resets its window to the minimum. */
const STALLED_MS = 400

export interface ScheduledRead {
  /** The node that is expected to respond. */
  readonly source: string
  /** The expected cost, as bytes to return or scan. */
  readonly bytes: number
  /** Settles when the page has been read and handed to its reader. Never rejects for a failed read. */
  readonly finished: Promise<void>
  /**
   * Suspends further reads from the same range, which lets a stalled read leave its window. Without this function the
   * read stays, so that further reads wait here instead of timing out on a slow node.
   */
  stalled?(): void
}

export interface ReadRequester {
  readonly tenant: string
  /** Starts one read, preferably of at most `bytesMax`. Returns null if none is needed, which ends the requester's turn. */
  beginRead(bytesMax: number): ScheduledRead | null
}

interface ReadSchedulerParts {
  clock: Pick<Clock, 'monotonic' | 'after'>
  defer(callback: () => void): void
  /** The queueing delay of this node's writes. */
  delay: Pick<QueueingDelay, 'longestMs'>
}

/** Reads that may wait for each other, and the limit on those in flight. */
class ReadWindow {
  readonly waiting = new TenantFairQueue<ReadRequester>()
  readonly delay = new QueueingDelay()
  /** The duration of the fastest read from each node, which is its round trip without any queueing. */
  readonly roundTripsMs = new Map<string, number>()
  bytesMax = WINDOW_BYTES_MIN
  activeBytes = 0
  #current: ReadRequester | null = null
  #turnBytes = 0

  /** Starts the next read. Returns null if the window is full, or if no requester needs one. */
  beginRead(): ScheduledRead | null {
    const stepBytes = this.bytesMax * STEP_SHARE
    while (this.activeBytes < this.bytesMax) {
      if (this.#current === null || this.#turnBytes >= TURN_BYTES_MAX) {
        if (this.#current !== null) this.waiting.push(this.#current)
        if (this.waiting.count === 0) break
        this.#current = this.waiting.take()
        this.#turnBytes = 0
      }
      const read = this.#current.beginRead(stepBytes)
      if (read !== null) {
        this.activeBytes += read.bytes
        // A read that fills the step ends the turn. Otherwise its reader would have the next one ready for the next step.
        this.#turnBytes += read.bytes >= stepBytes ? TURN_BYTES_MAX : read.bytes
        return read
      }
      this.#current = null
    }
    return null
  }
}

/**
 * Paces a process's reads of stored queues and streams. After an outage, thousands of consumers catch up together, and
 * would otherwise delay each acknowledgement to a publisher by a second (benchmark `long`).
 *
 * Windows take turns, and so do the tenants in a window and the requesters of a tenant. Live traffic waits for about a
 * quarter of one window of reading per event loop turn. There are no pauses: a lone consumer is limited only by its round
 * trips, and under overload the smallest window still completes once per round trip.
 */
export class ReadScheduler {
  readonly #parts: ReadSchedulerParts
  /** The first entry is served next. */
  readonly #windows = new Map<string, ReadWindow>()
  readonly #stepSoon: () => void

  constructor(parts: ReadSchedulerParts) {
    this.#parts = parts
    this.#stepSoon = coalesce(parts.defer, () => this.#step())
  }

  /** Queues a requester for one turn in the named window. Slow reads hold up no other window. */
  add(window: string, requester: ReadRequester): void {
    if (!this.#windows.has(window)) this.#windows.set(window, new ReadWindow())
    this.#windows.get(window)!.waiting.push(requester)
    this.#stepSoon()
  }

  #step(): void {
    let share = 0
    for (const [name, window] of this.#windows) {
      const read = window.beginRead()
      if (read === null) continue
      this.#track(window, read)
      // The window moves to the end of the map, where this loop reaches it again.
      this.#windows.delete(name)
      this.#windows.set(name, window)
      share += read.bytes / window.bytesMax
      if (share >= STEP_SHARE) return this.#stepSoon()
    }
  }

  #track(window: ReadWindow, read: ScheduledRead): void {
    const { clock } = this.#parts
    const beganMs = clock.monotonic()
    let isActive = true
    const release = (tookMs: number): void => {
      if (!isActive) return
      isActive = false
      cancelTimer?.()
      window.activeBytes -= read.bytes
      window.bytesMax = this.#sizeAfter(window, read, tookMs)
      this.#stepSoon()
    }
    const onStall = (): void => {
      release(STALLED_MS)
      read.stalled!()
    }
    const cancelTimer = read.stalled && clock.after(STALLED_MS, onStall)
    void read.finished.then(() => release(clock.monotonic() - beganMs))
  }

  #sizeAfter({ delay, roundTripsMs, bytesMax }: ReadWindow, { source, bytes }: ScheduledRead, tookMs: number): number {
    const nowMs = this.#parts.clock.monotonic()
    if (tookMs >= STALLED_MS) return WINDOW_BYTES_MIN
    delay.record(source, tookMs, nowMs)
    const isDelayed =
      delay.longestMs(nowMs) > DELAY_TARGET_MS.reads || this.#parts.delay.longestMs(nowMs) > DELAY_TARGET_MS.writes
    const roundTripMs = Math.min(tookMs, roundTripsMs.get(source) ?? tookMs)
    roundTripsMs.set(source, roundTripMs)
    const bytesMin = Math.min(DISTANT_WINDOW_BYTES_MAX, WINDOW_BYTES_MIN * Math.max(1, roundTripMs / NEAR_MS))
    // Over one window of reads, the window halves or grows by an eighth.
    return Math.max(bytesMin, Math.min(WINDOW_BYTES_MAX, bytesMax + (isDelayed ? -bytes / 2 : bytes / 8)))
  }
}
