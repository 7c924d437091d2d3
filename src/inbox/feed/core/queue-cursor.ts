import type { ReadBudget } from '../../../kv/flow/read-budget.ts'
import type { FeedEntry } from '../../contract.ts'
import { decodeEntry, packetIdOf } from '../../queue/store/queue-entry-codec.ts'
import type { InboxQueryResult } from '../../store/tables.ts'
import type { SizedEntry } from './read-ahead.ts'
import { SessionBuffer } from './session-buffer.ts'

type QueuePosition = Extract<InboxQueryResult, { type: 'feed' }>

/**
 * A feed's position in its session's queue. `session-buffer.ts` draws the parts. Ready entries ascend, and {@link next}
 * never returns to an entry that was taken from them.
 */
export class QueueCursor {
  /** The last entry known to be in the queue. */
  tail = 0
  /** The last entry that may be sent. This limit is replicated with the session, in `QueueState.window`. */
  window = 0
  /** Every entry up to this one has been sent, is ready in the buffer, or does not exist. */
  loadedUpTo = 0
  /** True from the request of a page to its outcome. `loadedUpTo` stays fixed meanwhile, because the page follows it. */
  isReading = false
  /** Entries up to this one may have been sent to an earlier connection. */
  #sentUpTo = 0
  /** Of those after this one, only retained messages may. */
  #overtakenAfter = 0
  /** Reports of appended entries up to this one are outdated: the entries may have been sent or dropped. */
  #staleUpTo = 0
  /** Created for the first entry, because most devices receive few messages. */
  #buffer: SessionBuffer | null = null
  readonly #budget: ReadBudget

  constructor(budget: ReadBudget) {
    this.#budget = budget
  }

  get buffer(): SessionBuffer {
    return (this.#buffer ??= new SessionBuffer(this.#budget))
  }

  /** The next entry to send. */
  get next(): number {
    return this.#buffer?.ready.peek()?.sequence ?? this.loadedUpTo + 1
  }

  get hasUnsent(): boolean {
    return this.next <= this.tail
  }

  /** The number of unsent entries that the committed window has space for. */
  get reserved(): number {
    return this.buffer.ready.length + this.window - this.loadedUpTo
  }

  start({ head, window, sentUpTo, overtakenAfter = sentUpTo }: QueuePosition, tailAtAttach: number): void {
    this.loadedUpTo = head - 1
    this.window = window
    this.#sentUpTo = sentUpTo
    this.#overtakenAfter = overtakenAfter
    // A lagging replica may have reported entries from before the attach as new, after the client had acknowledged
    // them or an operator had deleted them.
    this.#forget(Math.max(sentUpTo, tailAtAttach))
  }

  mayHaveSent({ sequence, standing, released }: FeedEntry): boolean {
    return sequence <= (standing || released ? this.#sentUpTo : this.#overtakenAfter)
  }

  /** @param hasCredit whether the client may be sent an entry now */
  appended(sized: SizedEntry, storageWindow: number, hasCredit: boolean): void {
    this.tail = sized.entry.sequence
    const isSentNow = hasCredit && this.tail === this.next && this.tail <= this.window
    if (this.tail > this.#staleUpTo) this.buffer.offer(sized, storageWindow, isSentNow)
  }

  promote(): void {
    if (!this.isReading) this.loadedUpTo = this.buffer.promote(this.loadedUpTo, this.window)
  }

  /** Makes the entries of a page ready. */
  load({ sequences, values, examined }: Extract<InboxQueryResult, { type: 'entries' }>): void {
    for (let i = 0; i < sequences.length; i++) {
      const sequence = sequences[i]!
      if (sequence <= this.loadedUpTo) continue
      const entry = decodeEntry(sequence, packetIdOf(sequence), false, values[i]!)
      entry.dup = this.mayHaveSent(entry)
      if (entry.qos === 0) entry.packetId = 0
      this.buffer.ready.push({ entry, bytes: values[i]!.length })
      this.loadedUpTo = sequence
    }
    this.loadedUpTo = Math.max(this.loadedUpTo, examined)
  }

  extend(window: number, droppedTo: number): void {
    if (droppedTo > this.window) this.#forget(droppedTo)
    this.window = window
  }

  /** Frees the memory of the unsent entries. They are read again if needed. */
  clear(): void {
    this.loadedUpTo = this.next - 1
    this.#buffer?.clear()
  }

  #forget(upTo: number): void {
    this.#staleUpTo = Math.max(this.#staleUpTo, upTo)
    this.#buffer?.discardAppended(upTo)
  }
}
