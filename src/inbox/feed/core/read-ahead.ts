import { Fifo } from '../../../base/fifo.ts'
import type { FeedEntry } from '../../contract.ts'

/** Memory for the entries that all feeds of a process hold ahead of their consumers, and for those of one feed. */
const BUDGET_BYTES = 64 * 1024 * 1024
const FEED_BYTES_MAX = 8 * 1024 * 1024
/** Approximate memory of a decoded entry, without its stored bytes. */
export const ENTRY_BYTES = 400

export interface SizedEntry {
  entry: FeedEntry
  bytes: number
}

/**
 * The memory that all read-ahead shares. Half is only for consumers that have shown a rate, so that a fleet of slow
 * devices cannot starve a back end.
 */
export class ReadAheadBudget {
  usedBytes = 0

  /** Returns how many more bytes a feed may take, given what it holds and the size of its storage window. */
  available(heldBytes: number, window: number): number {
    const budget = window > 0 ? BUDGET_BYTES : BUDGET_BYTES / 2
    return Math.min(FEED_BYTES_MAX - heldBytes, budget - this.usedBytes)
  }
}

/** Entries that wait in memory for a consumer, and count against the budget. */
export class ReadAhead {
  bytes = 0
  readonly #entries = new Fifo<SizedEntry>()
  readonly #budget: ReadAheadBudget

  constructor(budget: ReadAheadBudget) {
    this.#budget = budget
  }

  get length(): number {
    return this.#entries.length
  }

  peek(): FeedEntry | undefined {
    return this.#entries.peek()?.entry
  }

  push(sized: SizedEntry): void {
    this.#entries.push(sized)
    this.#charge(ENTRY_BYTES + sized.bytes)
  }

  shift(): SizedEntry {
    const sized = this.#entries.shift()!
    this.#charge(-ENTRY_BYTES - sized.bytes)
    return sized
  }

  /** Keeps the first `length` entries, and returns the sequence numbers of the others. */
  truncate(length: number): number[] {
    const all = Array.from({ length: this.length }, () => this.shift())
    for (const sized of all.slice(0, length)) this.push(sized)
    return all.slice(length).map(({ entry }) => entry.sequence)
  }

  #charge(bytes: number): void {
    this.bytes += bytes
    this.#budget.usedBytes += bytes
  }
}
