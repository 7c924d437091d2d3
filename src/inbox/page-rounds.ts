import { ByTenant } from '../base/by-tenant.ts'
import type { Clock } from '../base/clock.ts'

/** Entries that are asked for in one round: a few milliseconds of reading and sending. */
const ROUND_ENTRIES = 128
/** A read costs as much as so many entries, whatever it brings. */
const READ_ENTRIES = 4
/** Longest wait for the answers of a round: their range may be far away, or without a leader. */
const ROUND_MS = 4

export interface PageRead {
  readonly tenant: string
  /** Asks the range, and calls `done` with any answer. Returns how many entries it asked for; 0 = it has not asked. */
  begin(done: () => void): number
}

/**
 * Reads of stored queues, a few at a time, tenant after tenant.
 *
 * After an outage thousands of sessions come back to their queues at once. With a page for each in every turn of the event loop, a
 * publisher waited a second for its acknowledgement, for as long as they were catching up (bench: `long`).
 */
export class PageRounds {
  readonly #clock: Pick<Clock, 'after'>
  readonly #waiting = new ByTenant<PageRead>()
  #round = { entries: 0, open: 0 }
  #stopTimer: (() => void) | null = null

  constructor(clock: Pick<Clock, 'after'>) {
    this.#clock = clock
  }

  /** It begins at once where the round has room. */
  add(read: PageRead): void {
    this.#waiting.push(read)
    this.#fill()
  }

  stop(): void {
    this.#stopTimer?.()
    this.#stopTimer = null
  }

  #fill(): void {
    const round = this.#round
    const done = () => {
      if (--round.open === 0 && round === this.#round) this.#next()
    }
    while (this.#waiting.count > 0 && round.entries < ROUND_ENTRIES) {
      const entries = this.#waiting.take().begin(done)
      if (entries === 0) continue
      round.open++
      round.entries += READ_ENTRIES + entries
    }
    if (this.#waiting.count > 0) this.#stopTimer ??= this.#clock.after(ROUND_MS, () => this.#next())
  }

  #next(): void {
    this.stop()
    this.#round = { entries: 0, open: 0 }
    this.#fill()
  }
}
