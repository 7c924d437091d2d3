import type { FeedEntry } from '../../contract.ts'
import type { Command } from '../../store/command.ts'
import type { Outbox } from './effects.ts'

/** If the latest assignment seemed outdated, the feed fetches its entries again after this many ms. */
const RELIST_MS = 5_000

interface Assignment {
  entry: FeedEntry
  atMs: number
}

/**
 * Orders the two sources of a member's entries: the list in the response to `member-open`, and single assignments.
 * No assignment is admitted while a list is pending, because the list may have older entries.
 */
export class Listing {
  readonly #timers: Pick<Outbox, 'startTimer' | 'stopTimer'>
  #pending: Command | null = null
  #early: Assignment[] = []
  /** The time of the log entry that made the list. A replica that catches up repeats earlier assignments. */
  #listedAtMs = 0

  constructor(timers: Pick<Outbox, 'startTimer' | 'stopTimer'>) {
    this.#timers = timers
  }

  requested(command: Command): void {
    this.#pending = command
    this.#early = []
  }

  responded(command: Command): void {
    if (this.#pending === command) this.#pending = null
  }

  /** Returns the assignments that waited for the list. They must pass {@link admits} again. */
  listed(atMs = this.#listedAtMs): Assignment[] {
    this.#listedAtMs = atMs
    return this.#early.splice(0)
  }

  admits(entry: FeedEntry, atMs: number): boolean {
    if (this.#pending !== null) {
      this.#early.push({ entry, atMs })
      return false
    }
    this.#timers.stopTimer('relist')
    const isNew = atMs >= this.#listedAtMs
    if (isNew) this.#listedAtMs = 0
    // After a merge, a range's time can be slightly earlier, so the assignment may be new after all.
    else this.#timers.startTimer('relist', RELIST_MS)
    return isNew
  }
}
