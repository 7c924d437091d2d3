import { Fifo } from '../../../base/collections/fifo.ts'
import { thresholds } from '../../../domain/thresholds.ts'
import type { ReadBudget } from '../../../kv/flow/read-budget.ts'
import type { FeedEntry } from '../../contract.ts'

/** Approximate memory of a decoded entry, without its stored bytes. */
export const ENTRY_BYTES = 400

export interface SizedEntry {
  entry: FeedEntry
  bytes: number
}

/**
 * Returns how many more bytes a feed may take, given what it holds and the size of its storage window. Half of the
 * queues' memory is only for consumers that have shown a rate, so that a fleet of slow devices cannot starve a back end.
 */
export function availableBytes(budget: ReadBudget, heldBytes: number, window: number): number {
  const sharedMax = window > 0 ? budget.queueBytesMax : budget.queueBytesMax / 2
  return Math.min(Math.min(thresholds.feedBytesMax, budget.bytesMax / 4) - heldBytes, sharedMax - budget.queueBytes)
}

/** Entries that wait in memory for a consumer, and count against the budget. */
export class ReadAhead {
  bytes = 0
  readonly #entries = new Fifo<SizedEntry>()
  readonly #budget: ReadBudget

  constructor(budget: ReadBudget) {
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
    this.#budget.queueBytes += bytes
  }
}
