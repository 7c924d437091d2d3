import { crossed, thresholds } from '../../../domain/thresholds.ts'
import { ASSIGN_MAX } from '../../groups/store/group-entries.ts'
import type { MemberDemand } from '../../groups/store/types.ts'
import { AckTimeout } from './ack-timeout.ts'
import { STALL_MS } from './client-activity.ts'
import type { Consumer } from './consumer.ts'
import type { FeedEnvironment, FeedSettings } from './machine.ts'
import { MemberWindow } from './member-window.ts'

/** A trim assigns a bounded number of new entries, so it never waits for more than this many acknowledgements. */
const TRIM_MAX = 512
/** Interval in ms at which a member that holds messages is checked for a change of speed. */
const CHECK_MS = 100
/** A member that has been silent for this many ms is checked ten times less often. */
const DORMANT_MS = 10_000
/** A member that its estimated window holds back reports at this interval in ms, to get the queue's load in response. */
const LOAD_MS = 500
/** A silent member whose window is not full repeats its request at growing intervals, up to this many ms. */
const REPEAT_MS_MAX = 5_000

/** Decides how many entries a member requests from its group, and when the group needs a new report. */
export class Demand {
  readonly window: MemberWindow
  readonly ackTimeout: AckTimeout
  /** The credit and progress that the group was last given. The progress is null if that is unknown. */
  credit = 0
  #progress: MemberDemand['progress'] | null = 'steady'
  #reportedMs = Number.NEGATIVE_INFINITY
  #addedAtReport = 0
  readonly #options: FeedSettings
  readonly #consumer: Consumer
  readonly #assigned: ReadonlyMap<number, number>

  constructor(
    environment: FeedEnvironment,
    options: FeedSettings,
    consumer: Consumer,
    assigned: ReadonlyMap<number, number>,
  ) {
    this.#options = options
    this.#consumer = consumer
    this.#assigned = assigned
    this.window = new MemberWindow(consumer, environment.budget)
    this.ackTimeout = new AckTimeout(consumer)
  }

  /** False for a member that is no client. Its credit is fixed, and every assigned entry is sent immediately. */
  get isReported(): boolean {
    return this.#options.isClient === true
  }

  /** Maximum entries in flight to the client. */
  get limit(): number {
    return this.isReported ? this.#consumer.limit : Number.POSITIVE_INFINITY
  }

  wanted(nowMs: number): number {
    if (!this.isReported) return this.#options.credit
    if (this.ackTimeout.isExcluded(nowMs)) return 0
    // Entries that timed out are no longer assigned, but still take their place in the client's window.
    return Math.max(0, this.window.credit(nowMs) - Math.max(0, this.#consumer.inFlight.size - this.#assigned.size))
  }

  report(credit: number, returned: readonly number[], isOrdered: boolean, nowMs: number): MemberDemand {
    this.credit = credit
    this.#reportedMs = nowMs
    this.#addedAtReport = this.window.addedCount
    this.#progress = this.window.progress(nowMs, isOrdered)
    return { credit, progress: this.#progress, returned }
  }

  /** Records that the group may not have the latest report. */
  invalidate(): void {
    this.#progress = null
  }

  /** Whether the demand differs enough from the latest report to be worth a command. */
  hasChanged(credit: number, isOrdered: boolean, nowMs: number): boolean {
    return (
      this.#progress !== this.window.progress(nowMs, isOrdered) ||
      (credit > this.credit && this.#assigned.size >= this.credit && this.#progress !== 'steady') ||
      credit > 2 * this.credit ||
      (credit < this.credit && this.window.fetched.length > 0) ||
      this.#isRepeatDue(credit, nowMs)
    )
  }

  /**
   * One command assigns at most {@link ASSIGN_MAX} entries, and a client may acknowledge nothing until it has more. So
   * a member repeats its request until its window is full: promptly while that takes entries from a backlog.
   */
  #isRepeatDue(credit: number, nowMs: number): boolean {
    const { held, limit, load, client } = this.#consumer
    if (held === 0 || held >= limit || this.#assigned.size >= credit) return false
    if (this.window.addedCount > this.#addedAtReport && load?.unassigned !== 0) return true
    const silenceMs = client.silenceMs(nowMs)
    return silenceMs >= STALL_MS && nowMs - this.#reportedMs >= Math.min(REPEAT_MS_MAX, silenceMs / 2)
  }

  needsLoad(nowMs: number): boolean {
    return this.#consumer.isHeldBack && nowMs - this.#reportedMs >= LOAD_MS
  }

  /** Whether `count` acknowledged entries are deleted without waiting for the tick, so that the group assigns more. */
  isTrimDue(count: number): boolean {
    if (count === 0) return false
    // A commit costs as much as hundreds of entries, so a member that has enough of them waits for a full batch.
    if (this.window.fetched.length >= ASSIGN_MAX) return count >= ASSIGN_MAX
    if (count >= Math.min(TRIM_MAX, this.credit / 4)) return true
    if (count < thresholds.memberTrimMin || count < this.#assigned.size / 2) return false
    crossed('memberTrimMin')
    return true
  }

  /** Returns the delay until the next check, or null for an idle member, which has no timer. */
  checkInMs(nowMs: number): number | null {
    if (!this.isReported) return null
    const isIdle = this.#assigned.size + this.#consumer.inFlight.size === 0
    if (isIdle && this.credit > 0 && this.#progress !== 'stalled' && this.#progress !== null) return null
    return !isIdle && this.#consumer.client.silenceMs(nowMs) >= DORMANT_MS ? 10 * CHECK_MS : CHECK_MS
  }
}
