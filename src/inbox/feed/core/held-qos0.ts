import { Fifo } from '../../../base/collections/fifo.ts'
import type { Message } from '../../../domain/message.ts'
import type { FeedEntry, FeedMemory } from '../../contract.ts'

/** Approximate bytes of memory of a waiting QoS 0 message, without its payload. */
const ENTRY_BYTES = 300

/**
 * Holds one client's QoS 0 messages until the earlier messages in its stored queue have been sent to it. They are
 * released in arrival order.
 */
export class HeldQos0 {
  readonly #held = new Fifo<{ entry: FeedEntry; after: number; message: Message | null }>()
  readonly #bytesMax: number
  readonly #memory: FeedMemory | undefined
  #bytes = 0

  /**
   * Creates an empty buffer for QoS 0 messages that must wait for earlier messages.
   * @param bytesMax the buffer's memory limit. Above it, the oldest messages are sent early: out of order, but not
   * lost.
   */
  constructor(bytesMax: number, memory?: FeedMemory) {
    this.#memory = memory
    this.#bytesMax = bytesMax
  }

  get length(): number {
    return this.#held.length
  }

  /** The number of messages, without the empty entries that only mark a turn. */
  get messages(): number {
    return [...this.#held].filter(({ entry }) => entry.message !== null).length
  }

  /**
   * Holds a QoS 0 message back, so that it does not overtake earlier messages in the client's stored queue. It waits
   * until the queue entry with the sequence number `after` has been sent to the client.
   */
  add(entry: FeedEntry, after: number): void {
    const { message } = entry
    if (message !== null) this.#memory?.keep(message)
    this.#held.push({ entry, after, message })
    this.#bytes += bytesOf(entry)
  }

  /**
   * Appends to `batch` the waiting QoS 0 messages that can now be sent without overtaking the session's stored
   * messages. `pushedUpTo` is the sequence number of the last stored message that was sent to the client.
   */
  release(pushedUpTo: number, batch: FeedEntry[]): void {
    for (let first = this.#held.peek(); first !== undefined; first = this.#held.peek()) {
      const isOverLimit = this.#bytes > this.#bytesMax && this.#held.length > 1
      if (first.after > pushedUpTo && !isOverLimit) return
      this.#held.shift()
      this.#bytes -= bytesOf(first.entry)
      if (first.message !== null) this.#memory?.drop(first.message)
      batch.push(first.entry)
    }
  }
}

function bytesOf({ message }: FeedEntry): number {
  return ENTRY_BYTES + (message?.payload.length ?? 0)
}
