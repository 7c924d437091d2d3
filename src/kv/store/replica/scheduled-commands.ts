import type { CommandBatch } from '../../client/transport.ts'
import type { ErasedRange } from '../erased-types.ts'
import type { RaftGroup } from './raft-group.ts'

/**
 * Minimum interval between checks of when a range's next time-triggered command (such as an expiry) is due. A command
 * can therefore run this much late. Checking after every log entry would be too costly, because each check reads the
 * disk.
 */
const POLL_MS = 20
/** Delay before time-triggered commands are proposed again after a rejection. */
const RETRY_MS = 100

/** Tracks when a range's scheduled commands, such as expiry and wills, are due while this replica leads. */
export class ScheduledCommands {
  /** When the range's next time-triggered command is due, in ms since 1970; Infinity if none is known. */
  dueMs = Number.POSITIVE_INFINITY
  readonly #range: ErasedRange
  readonly #group: RaftGroup
  /**
   * True if the state machine said that a time-triggered command (such as an expiry) was due, but then returned none.
   * It is then asked again only after a delay, to avoid a busy loop.
   */
  #idle = false
  #polledMs = Number.NEGATIVE_INFINITY
  /**
   * False if a scheduled command, such as an expiry, is known to be due at `dueMs`. True if `dueMs` is merely the time
   * to look up the next deadline.
   */
  #pollPending = false
  /**
   * True if time-triggered commands, such as expiries, have just been proposed. More of them may already be due. So
   * when the next log entry is applied, check for them immediately.
   */
  #inFlight = false
  #takenMs = 0

  constructor(range: ErasedRange, group: RaftGroup) {
    this.#range = range
    this.#group = group
  }

  /**
   * Whether time-triggered commands, such as expiries, may be due. Also true if the clock was set back since their due
   * time was last read, because that cached time is then unreliable.
   */
  isDue(nowMs: number): boolean {
    return this.dueMs <= nowMs || nowMs < this.#polledMs
  }

  /** Polls the key space's state machine for its next deadline. */
  schedule(nowMs: number): void {
    this.#polledMs = nowMs
    this.#pollPending = false
    const dueMs = this.#group.leads ? this.#range.nextDueMs() : null
    this.dueMs = dueMs ?? Number.POSITIVE_INFINITY
    // The state machine may say that a time-triggered command is overdue, yet return none to run. Wait a second before
    // asking again, to avoid a busy loop.
    if (this.#idle && this.dueMs <= nowMs) this.dueMs = nowMs + 1_000
    this.#idle = false
  }

  /**
   * Called after a log entry was applied, because the entry may have added an earlier deadline, such as an expiry.
   * Schedules a poll of the state machine for its next deadline. These polls are rate limited.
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

  /** Stops scheduling time-triggered commands. Called when this replica loses leadership. */
  stop(): void {
    this.dueMs = Number.POSITIVE_INFINITY
  }

  /**
   * Called with the result of proposing timed commands, such as expiries. Schedules a retry if the proposal failed and
   * this replica still leads. That happens, for example, during a leadership transfer that is then aborted.
   */
  readonly onCompleted = (error: Error | null): void => {
    if (error !== null && this.#group.leads) this.dueMs = Math.min(this.dueMs, this.#takenMs + RETRY_MS)
  }

  /**
   * Returns a batch of the time-triggered commands (such as expiries and wills) that are due now, or null if there are
   * none.
   */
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
    // Propose these scheduled commands with the range's latest epoch (the version of its boundaries), because they were
    // computed from its latest applied state.
    const { id, epoch } = this.#range.latest
    return { range: id, epochVersion: epoch.version, run, keys: [], commands, bytes: 0, early: false }
  }
}
