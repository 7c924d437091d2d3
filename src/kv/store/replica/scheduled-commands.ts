import type { CommandBatch } from '../../client/transport.ts'
import type { ErasedRange } from '../erased-types.ts'
import type { RaftGroup } from './raft-group.ts'

/**
 * Minimum interval between polls for a range's next deadline, and so the maximum delay added to a deadline. A poll
 * reads the disk, which is too costly to do after every log entry.
 */
const POLL_MS = 20
/** Delay before time-triggered commands are proposed again after a rejection. */
const RETRY_MS = 100

/** Tracks when a range's scheduled commands, such as expiry and wills, are due while this replica leads. */
export class ScheduledCommands {
  /** The next deadline in ms since 1970; Infinity if none is known. */
  dueMs = Number.POSITIVE_INFINITY
  readonly #range: ErasedRange
  readonly #group: RaftGroup
  /** Set if the service reported a deadline in the past but returned no commands to run. */
  #idle = false
  #polledMs = Number.NEGATIVE_INFINITY
  /** Set if `dueMs` is only the time of the next poll for deadlines, not a real deadline. */
  #pollPending = false
  /**
   * Set after time-triggered commands were proposed. The next deadline is then polled as soon as an entry is applied,
   * because more commands may be due.
   */
  #inFlight = false
  #takenMs = 0

  constructor(range: ErasedRange, group: RaftGroup) {
    this.#range = range
    this.#group = group
  }

  /**
   * Whether time-triggered commands may be due. Also true if the clock was set back since the last poll, which makes
   * the cached deadline unreliable.
   */
  isDue(nowMs: number): boolean {
    return this.dueMs <= nowMs || nowMs < this.#polledMs
  }

  /** Polls the service's state machine for its next deadline. */
  schedule(nowMs: number): void {
    this.#polledMs = nowMs
    this.#pollPending = false
    const dueMs = this.#group.leads ? this.#range.nextDueMs() : null
    this.dueMs = dueMs ?? Number.POSITIVE_INFINITY
    // Avoid a busy loop if the service reports a deadline in the past but has no commands to run.
    if (this.#idle && this.dueMs <= nowMs) this.dueMs = nowMs + 1_000
    this.#idle = false
  }

  /**
   * Schedules a rate-limited poll for the next deadline after a log entry was applied, because the entry may have added
   * an earlier one.
   */
  scheduleSoon(nowMs: number): void {
    const pollsNow = this.#inFlight || Math.abs(nowMs - this.#polledMs) >= POLL_MS
    this.#inFlight = false
    if (pollsNow) return this.schedule(nowMs)
    const pollMs = this.#polledMs + POLL_MS
    if (!this.#group.leads || pollMs >= this.dueMs) return
    this.dueMs = pollMs
    this.#pollPending = true
  }

  /** Clears the deadline when this replica stops leading. */
  stop(): void {
    this.dueMs = Number.POSITIVE_INFINITY
  }

  /**
   * Called when proposed time-triggered commands complete; schedules a retry if they failed. For example, proposals are
   * rejected during a leadership transfer, and this replica stays leader if the transfer fails.
   */
  readonly onCompleted = (error: Error | null): void => {
    if (error !== null && this.#group.leads) this.dueMs = Math.min(this.dueMs, this.#takenMs + RETRY_MS)
  }

  /** Returns the commands that are due now, or null if there are none. */
  take(nowMs: number, commandsMax: number): CommandBatch<unknown> | null {
    if (!this.isDue(nowMs)) return null
    if (this.#pollPending) {
      this.schedule(nowMs)
      if (!this.isDue(nowMs)) return null
    }
    const commands = this.#range.due(nowMs, commandsMax)
    this.dueMs = Number.POSITIVE_INFINITY
    if (commands.length === 0) {
      this.#idle = true
      this.schedule(nowMs)
      return null
    }
    this.#inFlight = true
    this.#takenMs = nowMs
    const run = { stream: '', previous: 0, first: 0, count: commands.length, answered: 0 }
    // Use the latest applied range descriptor: the due commands were read under that descriptor and will be checked
    // against it.
    const { id, epoch } = this.#range.latest
    return { range: id, epochVersion: epoch.version, run, keys: [], commands, bytes: 0, early: false }
  }
}
