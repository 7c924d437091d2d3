import { Fifo } from '../../base/collections/fifo.ts'
import { FilterIndex } from '../../model/filter-index.ts'
import { type Message, messageBytes } from '../../model/message.ts'
import type { LocalTarget } from '../routing/subscriber.ts'
import type { FilterOutcome, FilterRequest } from '../session/effects.ts'

/** Estimated memory of a collected message, besides its content. */
const OVERHEAD_BYTES = 200

export interface Collected {
  readonly message: Message
  readonly target: LocalTarget
}

/**
 * A clean session's new subscriptions until their SUBACK, and the messages that they have matched meanwhile. Above the
 * byte limit, the oldest messages are discarded, so that the subscription begins later and has no gap.
 */
export class PendingSubscriptions {
  bytes = 0
  readonly #bytesMax: number
  /** The requests for each filter since it was added. The SUBACK of a request from before an UNSUBSCRIBE starts nothing. */
  readonly #requests = new Map<string, Set<FilterRequest>>()
  readonly #collected = new Fifo<Collected>()

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax
  }

  get isEmpty(): boolean {
    return this.#requests.size === 0
  }

  has(filter: string): boolean {
    return this.#requests.has(filter)
  }

  add(request: FilterRequest): void {
    this.#requests.set(request.filter, (this.#requests.get(request.filter) ?? new Set<FilterRequest>()).add(request))
  }

  delete(filter: string): void {
    this.#requests.delete(filter)
  }

  collect(message: Message, target: LocalTarget): void {
    this.#collected.push({ message, target })
    this.bytes += collectedBytes(message)
    while (this.bytes > this.#bytesMax && this.#collected.length > 1)
      this.bytes -= collectedBytes(this.#collected.shift()!.message)
  }

  /** Removes and returns the pending filters that a SUBACK has granted. */
  grant(outcomes: readonly FilterOutcome[]): string[] {
    const granted: string[] = []
    for (const { request, refusal } of outcomes) {
      if (refusal !== 0 || !this.#requests.get(request.filter)?.has(request)) continue
      this.#requests.delete(request.filter)
      granted.push(request.filter)
    }
    return granted
  }

  /**
   * Removes and returns the messages that match one of the filters, in order. That includes those collected for an
   * overlapping subscription, because the next message on their topic is delivered immediately.
   */
  take(filters: readonly string[]): Collected[] {
    const taken: Collected[] = []
    if (this.#collected.length === 0 || filters.length === 0) return taken
    const index = new FilterIndex<string>()
    for (const filter of filters) index.add(filter, filter)
    for (let left = this.#collected.length; left > 0; left--) {
      const next = this.#collected.shift()!
      if (index.match(next.message.topic).length === 0) this.#collected.push(next)
      else {
        this.bytes -= collectedBytes(next.message)
        taken.push(next)
      }
    }
    return taken
  }
}

export function collectedBytes(message: Message): number {
  return messageBytes(message) + OVERHEAD_BYTES
}
