import type { FeedEntry } from '../../contract.ts'
import type { OpenedResponse } from '../../groups/store/types.ts'
import type { Command } from '../../store/tables.ts'
import type { Outbox } from './effects.ts'

/** If the latest assignment seemed outdated, the feed fetches its entries again after this many ms. */
const RELIST_MS = 5_000

interface Assignment {
  entry: FeedEntry
  atMs: number
}

/**
 * Orders the two sources of a member's entries: the list in the response to `member-open`, and single assignments.
 *
 *     pending ── list ──► catching-up ── an assignment that is certainly newer ──► current
 *
 * Assignments wait while a list is pending, because it may have older entries. After the list, they can still be older
 * than it, and name entries that have been trimmed since. Only another list tells those from a reassignment.
 */
export class Listing {
  readonly #timers: Pick<Outbox, 'startTimer' | 'stopTimer'>
  #state: 'pending' | 'catching-up' | 'current' = 'pending'
  #request: Command | null = null
  #early: Assignment[] = []
  /** The time of the log entry that made the list, if the range has reported it. */
  #listedAtMs: number | undefined
  /** The highest sequence number that either source has named. */
  #highest = 0

  constructor(timers: Pick<Outbox, 'startTimer' | 'stopTimer'>) {
    this.#timers = timers
  }

  get isPending(): boolean {
    return this.#state === 'pending'
  }

  requested(command: Command): void {
    this.#state = 'pending'
    this.#request = command
    this.#early = []
  }

  responded(command: Command, { owed, listedAtMs }: OpenedResponse): void {
    for (const { sequence } of owed) this.#highest = Math.max(this.#highest, sequence)
    if (this.#request !== command) return
    this.#state = 'catching-up'
    this.#request = null
    this.#listedAtMs = listedAtMs
  }

  /** Returns the assignments that waited for the list. They must be classified again. */
  takeEarly(): Assignment[] {
    return this.isPending ? [] : this.#early.splice(0)
  }

  classify(entry: FeedEntry, atMs: number): 'new' | 'deferred' | 'outdated' | 'ambiguous' {
    if (this.#state === 'pending') {
      this.#early.push({ entry, atMs })
      return 'deferred'
    }
    if (this.#state === 'catching-up') {
      const sinceListMs = Number.isFinite(atMs) ? atMs - (this.#listedAtMs ?? atMs) : 0
      this.#timers.stopTimer('relist')
      if (sinceListMs < 0) {
        // After a merge, a range's time can be slightly earlier, so the assignment may be new after all.
        this.#timers.startTimer('relist', RELIST_MS)
        return 'outdated'
      }
      if (sinceListMs === 0 && entry.sequence <= this.#highest) return 'ambiguous'
      this.#state = 'current'
    }
    if (entry.sequence > this.#highest) this.#highest = entry.sequence
    return 'new'
  }
}
