import { unpoolMessage } from '../../../domain/message.ts'
import { crossed, thresholds } from '../../../domain/thresholds.ts'
import type { ReadBudget } from '../../../kv/flow/read-budget.ts'
import { availableBytes, ReadAhead, type SizedEntry } from './read-ahead.ts'

/**
 * The unsent entries of a session's queue that are in memory.
 *
 *     sent │ ready │ to be read │ appended │ to be read │
 *     ─────────loadedUpTo──────────────────────────────tail──► sequence
 *
 * Ready entries are within the committed window, so they are certain to exist. Appended entries were reported by the
 * range, and a full queue may still drop them. They are one unbroken run, so that the reads around them stay large.
 */
export class SessionBuffer {
  readonly ready: ReadAhead
  readonly #appended: ReadAhead
  readonly #budget: ReadBudget

  constructor(budget: ReadBudget) {
    this.#budget = budget
    this.ready = new ReadAhead(budget)
    this.#appended = new ReadAhead(budget)
  }

  /** The sequence number at which a read can stop. */
  get firstAppended(): number {
    return this.#appended.peek()?.sequence ?? Number.POSITIVE_INFINITY
  }

  /**
   * Keeps a newly appended entry if it fits. Otherwise the feed reads it later.
   * @param isSentNow true if the feed's next run sends it
   */
  offer(sized: SizedEntry, window: number, isSentNow: boolean): void {
    const { length, bytes } = this.#appended
    if (length > 0 && sized.entry.sequence !== this.firstAppended + length) return
    if (length >= Math.max(thresholds.feedAppendedMin, window)) return crossed('feedAppendedMin')
    // The consumer takes a window's entries soon. Those behind it may wait for long.
    const mayWait = !isSentNow && length + this.ready.length >= window
    if (mayWait && sized.entry.message !== null) unpoolMessage(sized.entry.message)
    if (sized.bytes <= availableBytes(this.#budget, bytes + this.ready.bytes, window)) this.#appended.push(sized)
    else if (sized.bytes + bytes + this.ready.bytes > thresholds.feedBytesMax) crossed('feedBytesMax')
  }

  /** Makes the appended entries ready that follow `loadedUpTo`, up to `window`. Returns the new `loadedUpTo`. */
  promote(loadedUpTo: number, window: number): number {
    this.discardAppended(loadedUpTo)
    let last = loadedUpTo
    for (; last < window && this.firstAppended === last + 1; last++) this.ready.push(this.#appended.shift())
    return last
  }

  discardAppended(upTo: number): void {
    while (this.#appended.length > 0 && this.firstAppended <= upTo) this.#appended.shift()
  }

  clear(): void {
    this.discardAppended(Number.POSITIVE_INFINITY)
    this.ready.truncate(0)
  }
}
