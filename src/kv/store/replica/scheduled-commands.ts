import type { CommandBatch } from '../../client/transport.ts'
import type { ErasedRange } from '../erased-types.ts'
import type { RaftGroup } from './raft-group.ts'

/**
 * Minimum interval between polls for the next deadline, and so the maximum added delay. A poll reads the disk, which is
 * too costly for every entry.
 */
const POLL_MS = 20
/** Delay before rejected commands are retried. */
const RETRY_MS = 100

/** Tracks when a range's scheduled commands, such as expiry and wills, are due while this replica leads. */
export class ScheduledCommands {
  /** The next deadline in ms since 1970; Infinity if none is known. */
  dueMs = Number.POSITIVE_INFINITY
  readonly #range: ErasedRange
  readonly #group: RaftGroup
  /** Set if the coprocessor reported a past deadline but returned no commands. */
  #idle = false
  #polledMs = Number.NEGATIVE_INFINITY
  /** Set if `dueMs` is only the time of the next poll, not a real deadline. */
  #pollPending = false
  /** Set after commands were proposed, because more may be due. */
  #inFlight = false
  #takenMs = 0

  constructor(range: ErasedRange, group: RaftGroup) {
    this.#range = range
    this.#group = group
  }

  /** Also true if the clock was set back since the last poll, which makes the cached deadline unreliable. */
  isDue(nowMs: number): boolean {
    return this.dueMs <= nowMs || nowMs < this.#polledMs
  }

  /** Polls the coprocessor for its next deadline. */
  schedule(nowMs: number): void {
    this.#polledMs = nowMs
    this.#pollPending = false
    const dueMs = this.#group.leads ? this.#range.nextDueMs() : null
    this.dueMs = dueMs ?? Number.POSITIVE_INFINITY
    // Avoid a busy loop if the coprocessor reports a past deadline but has nothing to do.
    if (this.#idle && this.dueMs <= nowMs) this.dueMs = nowMs + 1_000
    this.#idle = false
  }

  /** Schedules a rate-limited poll after an entry, which may have added an earlier deadline. */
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
   * Completion callback that schedules a retry after an error. Proposals are rejected during a leadership transfer,
   * which may then fail.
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
    // Use the latest applied descriptor: the commands were read under it and will be checked against it.
    const { id, epoch } = this.#range.latest
    return { range: id, epochVersion: epoch.version, run, keys: [], commands, bytes: 0, early: false }
  }
}
