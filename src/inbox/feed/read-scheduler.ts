import type { Clock } from '../../base/clock.ts'
import { ByTenant } from '../../base/fair-queue.ts'

/** Entries that are asked for in one round: a few milliseconds of reading and sending. */
const ROUND_ENTRIES = 128
/** A read costs as much as so many entries, whatever it brings. */
const READ_ENTRIES = 4
/** Longest wait for the answers of a round: their range may be far away, or without a leader. */
const ROUND_MS = 4
/** Entries that one node may owe: where its disk is slow, further reads wait here, and not beyond their deadline there. */
const OWED_ENTRIES = 2_048

export interface PageRead {
  readonly tenant: string
  /** The node that is thought to answer. */
  readonly source: string
  /** Asks the range, and calls `done` later, with any answer. Returns how many entries it asked for; 0 = it has not asked. */
  begin(done: () => void): number
}

interface Source {
  readonly waiting: ByTenant<PageRead>
  owed: number
}

/**
 * Reads of stored queues, a few at a time: source after source, and of each tenant after tenant.
 *
 * After an outage thousands of sessions come back to their queues at once. With a page for each in every turn of the event loop, a
 * publisher waited a second for its acknowledgement, for as long as they were catching up (bench: `long`).
 */
export class PageRounds {
  readonly #clock: Pick<Clock, 'after'>
  /** Those that owe entries or are waited for; the first one is next. */
  readonly #sources = new Map<string, Source>()
  #round = { entries: 0, open: 0 }
  #stopTimer: (() => void) | null = null

  constructor(clock: Pick<Clock, 'after'>) {
    this.#clock = clock
  }

  /** It begins at once where the round has room. */
  add(read: PageRead): void {
    let source = this.#sources.get(read.source)
    if (source === undefined) this.#sources.set(read.source, (source = { waiting: new ByTenant(), owed: 0 }))
    source.waiting.push(read)
    this.#fill()
  }

  stop(): void {
    this.#stopTimer?.()
    this.#stopTimer = null
  }

  #fill(): void {
    // One that is set again comes again in this loop, behind the others.
    for (const [name, source] of this.#sources) {
      if (source.waiting.count + source.owed === 0) this.#sources.delete(name)
      if (source.waiting.count === 0 || source.owed >= OWED_ENTRIES) continue
      if (this.#round.entries >= ROUND_ENTRIES) {
        this.#stopTimer ??= this.#clock.after(ROUND_MS, () => this.#next())
        return
      }
      this.#sources.delete(name)
      this.#sources.set(name, source)
      this.#begin(source)
    }
  }

  #begin(source: Source): void {
    const round = this.#round
    const entries = source.waiting.take().begin(() => {
      source.owed -= READ_ENTRIES + entries
      if (--round.open === 0 && round === this.#round) this.#next()
      else this.#fill()
    })
    if (entries === 0) return
    round.open++
    round.entries += READ_ENTRIES + entries
    source.owed += READ_ENTRIES + entries
  }

  #next(): void {
    this.stop()
    this.#round = { entries: 0, open: 0 }
    this.#fill()
  }
}
