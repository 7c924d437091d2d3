import { ClientWindow } from '../../base/client-window.ts'
import type { FeedEntry, FeedOptions, FeedSink } from '../contract.ts'
import { StorageWindow } from './storage-window.ts'

/**
 * A feed's view of its consumer: the entries in flight, and the two windows that follow the consumer's speed. Sessions,
 * group members and connectors share it.
 */
export class Consumer {
  readonly client: ClientWindow
  readonly storage = new StorageWindow()
  /** The unacknowledged entries by sequence number, in the order in which they were sent. The feed chooses the values. */
  readonly inFlight = new Map<number, number>()
  acknowledgedCount = 0
  readonly #options: FeedOptions
  #isDelivering = false
  #hasSkipped = false

  constructor(options: FeedOptions, firstProbeMs?: number) {
    this.client = new ClientWindow(firstProbeMs)
    this.#options = options
  }

  /** Maximum entries in flight at the moment. */
  get limit(): number {
    const { credit, isClient } = this.#options
    return isClient ? Math.min(credit, this.client.limit) : credit
  }

  sent(sequence: number, value: number, nowMs: number): void {
    this.inFlight.set(sequence, value)
    this.client.sent(sequence, this.inFlight.size, nowMs)
  }

  /** Returns the entry's value, or undefined if it was not in flight. */
  acknowledged(sequence: number, nowMs: number): number | undefined {
    const value = this.inFlight.get(sequence)
    if (value === undefined) return undefined
    if (this.#isDelivering) {
      this.#hasSkipped = true
      this.client.skipped()
    } else this.client.acknowledged(sequence, this.inFlight.size, nowMs)
    this.inFlight.delete(sequence)
    this.acknowledgedCount++
    this.storage.acknowledged(nowMs)
    return value
  }

  /**
   * Passes entries to the sink. Returns true if it skipped some, for example as denied or too large, by acknowledging
   * them during the call. The feed then continues immediately, so skipped entries take no place in the client's window.
   */
  deliver(sink: FeedSink, entries: readonly FeedEntry[]): boolean {
    this.#hasSkipped = false
    this.#isDelivering = true
    sink.entries(entries)
    this.#isDelivering = false
    return this.#hasSkipped
  }
}
