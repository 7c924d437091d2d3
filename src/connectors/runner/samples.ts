import { remainingExpirySeconds } from '../../domain/message.ts'
import type { OutboundMessage, PartitionQueue } from '../contract.ts'

/** Hands out each message beyond a paused sender's look-ahead once, in order. Only one page of them is in memory. */
export class Samples {
  readonly #queue: PartitionQueue
  readonly #readIds: () => ReadonlySet<string>
  readonly #onLoaded: () => void
  #page: OutboundMessage[] = []
  #afterId: string | null = null
  #isLoading = false

  /** @param readIds returns the ids of the messages that the sender holds, which are no samples */
  constructor(queue: PartitionQueue, readIds: () => ReadonlySet<string>, onLoaded: () => void) {
    this.#queue = queue
    this.#readIds = readIds
    this.#onLoaded = onLoaded
  }

  /** Returns the next sample. If none is in memory, it loads the next page, and calls `onLoaded` if there is one. */
  take(nowMs: number): OutboundMessage | undefined {
    while (this.#page.length > 0) {
      const sample = this.#page.shift()!
      if (remainingExpirySeconds(sample.message, nowMs) !== 0) return sample
    }
    if (!this.#isLoading) void this.#load()
    return undefined
  }

  putBack(sample: OutboundMessage): void {
    this.#page.unshift(sample)
  }

  async #load(): Promise<void> {
    this.#isLoading = true
    // If the query fails, the next round repeats it.
    const messages = await this.#queue.peek(this.#afterId).catch(() => [])
    this.#isLoading = false
    if (messages.length === 0) return
    const readIds = this.#readIds()
    this.#afterId = messages.at(-1)!.id
    this.#page = messages.filter(({ id }) => !readIds.has(id))
    this.#onLoaded()
  }
}
