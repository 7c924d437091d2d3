import { Fifo } from '../../../base/collections/fifo.ts'
import type { FeedEntry, FeedMemory } from '../../contract.ts'
import { HeldQos0 } from './held-qos0.ts'

/**
 * The entries that a feed has read past an estimated window, to reach the retained messages of a SUBSCRIBE. When that is
 * finished, they wait here in the order of the connection's output, until the window has space.
 */
export class PostponedEntries {
  readonly #queued = new Fifo<FeedEntry>()
  /** The messages that have bypassed the queue. Each waits for the number of queued ones that were added before it. */
  readonly #unqueued: HeldQos0
  #taken = 0

  constructor(bytesMax: number, memory?: FeedMemory) {
    this.#unqueued = new HeldQos0(bytesMax, memory)
  }

  get isEmpty(): boolean {
    return this.#queued.length === 0 && !this.hasUnqueued
  }

  get hasUnqueued(): boolean {
    return this.#unqueued.length > 0
  }

  add(entry: FeedEntry): void {
    if (entry.sequence === 0) this.#unqueued.add(entry, this.#taken + this.#queued.length)
    else this.#queued.push(entry)
  }

  /**
   * Removes and returns the entries that may be sent now.
   * @param credit the free places in the client's window
   * @param mayOvertake true if the unqueued messages need not wait for the others
   */
  take(credit: number, mayOvertake: boolean): FeedEntry[] {
    const due: FeedEntry[] = []
    this.#unqueued.release(mayOvertake ? Number.POSITIVE_INFINITY : this.#taken, due)
    let left = credit
    for (let entry = this.#queued.peek(); entry !== undefined; entry = this.#queued.peek()) {
      if (entry.qos > 0 && left-- <= 0) break
      due.push(this.#queued.shift()!)
      this.#unqueued.release(++this.#taken, due)
    }
    return due
  }
}
