import { thresholds } from '../../../domain/thresholds.ts'
import type { FeedEntry, FeedMemory } from '../../contract.ts'
import type { Outbox } from './effects.ts'
import { HeldQos0 } from './held-qos0.ts'

/** The entries that a member sends next, in order. Unstored QoS 0 messages join them behind the entries they follow. */
export class MemberBatch {
  readonly entries: FeedEntry[] = []
  readonly qos0: HeldQos0
  readonly #outbox: Outbox<unknown>
  #takenUpTo = 0

  constructor(outbox: Outbox<unknown>, bytesMax: number, memory?: FeedMemory) {
    this.#outbox = outbox
    this.qos0 = new HeldQos0(bytesMax, memory)
  }

  /** Records that a queue entry no longer delays QoS 0 messages. */
  taken(sequence: number): void {
    this.#takenUpTo = Math.max(this.#takenUpTo, sequence)
  }

  /** Appends the QoS 0 messages that wait for no entry above `upTo`. The `hold` timer runs while others remain. */
  release(upTo = this.#takenUpTo): void {
    const { length } = this.qos0
    if (length === 0) return
    this.qos0.release(upTo, this.entries)
    if (this.qos0.length < length) {
      this.#outbox.wantsRun = true
      this.#outbox.stopTimer('hold')
    }
    if (this.qos0.length > 0) this.#outbox.startTimer('hold', thresholds.groupQos0HoldMsMax)
  }
}
