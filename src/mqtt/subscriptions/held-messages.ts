import { FilterIndex } from '../../model/filter-index.ts'
import type { Message } from '../../model/message.ts'
import { THRESHOLD_DEFAULTS } from '../../model/thresholds.ts'
import { type Collected, collectedBytes } from './pending-subscriptions.ts'

export const HOLD_MS_MAX = THRESHOLD_DEFAULTS.retainedHoldMsMax

export interface HoldOwner {
  deliver(collected: Collected): void
  /** Called after the last held message has been delivered. */
  released(filters: readonly string[]): void
}

/**
 * The live messages of a clean session's acknowledged subscriptions, while their retained messages are read. A retained
 * message is skipped after a newer one, so the messages that were collected before the SUBACK would otherwise displace
 * it. Nothing is discarded: at the byte limit, the messages are delivered.
 */
export class HeldMessages {
  bytes = 0
  readonly #bytesMax: number
  readonly #owner: HoldOwner
  readonly #filters: string[] = []
  readonly #index = new FilterIndex<string>()
  readonly #messages: Collected[] = []
  /** The lowest timestamp that is held for each topic. */
  readonly #oldest = new Map<string, number>()
  #isFlushed = false

  constructor(bytesMax: number, owner: HoldOwner) {
    this.#bytesMax = bytesMax
    this.#owner = owner
  }

  addFilter(filter: string): void {
    this.#filters.push(filter)
    this.#index.add(filter, filter)
  }

  matches(topic: string): boolean {
    return this.#index.match(topic).length > 0
  }

  /** Never calls `released`, because routing may be using the subscriber lists that a release invalidates. */
  add(collected: Collected): void {
    const { topic, timestamp } = collected.message
    this.#messages.push(collected)
    this.bytes += collectedBytes(collected.message)
    this.#oldest.set(topic, Math.min(timestamp, this.#oldest.get(topic) ?? timestamp))
    if (this.#isFlushed || this.bytes > this.#bytesMax) this.#flush()
  }

  /** Whether a held message is this retained message, or an older one on its topic. */
  precedes({ topic, timestamp }: Message): boolean {
    return (this.#oldest.get(topic) ?? Number.POSITIVE_INFINITY) <= timestamp
  }

  release(): void {
    this.#flush()
    this.#owner.released(this.#filters)
  }

  #flush(): void {
    this.#isFlushed = true
    this.bytes = 0
    this.#oldest.clear()
    for (const collected of this.#messages.splice(0)) this.#owner.deliver(collected)
  }
}
