import { MessageBarred, type QueueFull } from '../../domain/refusals.ts'
import type { WhenFull } from '../../inbox/index.ts'
import type { Entry } from '../routing/waiting/publisher-queue.ts'
import { Wait } from '../routing/waiting/wait.ts'
import { LinkedQueue, type QueueLink } from './client-queue.ts'
import type { PublishAcks, Publisher } from './publish-acks.ts'

/**
 * One client's QoS 1 and 2 publishes while the first waits for space in a receiver. That wait has no end of its own, so
 * they step out of the client's queue, and its QoS 0 messages and requests pass them. The client may be the one that has to
 * empty the receiver. No subscriber has them yet, and the missing acknowledgements slow the client.
 */
export class BlockedPublishes {
  readonly entries: LinkedQueue
  /** The receiver that was last waited for. */
  full: QueueFull | null = null
  readonly #client: Publisher
  readonly #acks: PublishAcks

  constructor(client: Publisher, link: QueueLink, acks: PublishAcks, advanced: () => void) {
    this.#client = client
    this.#acks = acks
    this.entries = new LinkedQueue(link, 'waiting', { waitChanged: () => this.readsPaused(), advanced })
  }

  get isEmpty(): boolean {
    return this.entries.isEmpty
  }

  /** What the first publish does if its receiver is still full. */
  get whenFull(): WhenFull {
    return this.#blocksItself ? 'overfill' : 'wait'
  }

  push(entry: Entry): void {
    this.entries.push(entry)
    // The in-flight limit is higher now.
    if (this.entries.length === 1) queueMicrotask(() => this.#acks.resumeIfBelowLimits())
  }

  /** Returns the wait for a full receiver. */
  await(full: QueueFull): Wait {
    this.full = full
    return new Wait('full-receiver', full.wait!, full.owner)
  }

  /** Called when the client may have reached its in-flight limits. */
  readsPaused(): void {
    if (this.#waitsForSpace && this.#blocksItself) queueMicrotask(() => this.#waitsForSpace && this.entries.retry())
  }

  /** Refuses all of them. The error shows that no subscriber has them. */
  discard(): void {
    this.entries.discard(this.full ?? new MessageBarred('the connection is closed'))
  }

  get #waitsForSpace(): boolean {
    return this.entries.waitsFor === 'full-receiver'
  }

  /** True if the client consumes the full queue, and its acknowledgements are unread behind further publishes. */
  get #blocksItself(): boolean {
    return this.full !== null && this.#acks.isAtLimit && this.#client.consumes(this.full.owner)
  }
}
