import { ClientWindow } from '../../base/client-window.ts'
import type { FeedOptions } from '../contract.ts'
import { StorageWindow } from './storage-window.ts'

/** The client window of a group's member, which the feeds of all partitions share. */
export interface SharedWindow {
  readonly client: ClientWindow
  readonly consumers: Consumer[]
}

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
  readonly #sharers: readonly Consumer[] | undefined
  readonly #base: number

  /** @param shared `base` is added to this feed's sequence numbers, to make them unique in the window */
  constructor(options: FeedOptions, shared?: { window: SharedWindow; base: number }) {
    this.client = shared?.window.client ?? new ClientWindow()
    this.#options = options
    this.#sharers = shared?.window.consumers
    this.#base = shared?.base ?? 0
  }

  /** The number of entries that take a place in the client's window, including those of other partitions. */
  get held(): number {
    if (this.#sharers === undefined) return this.inFlight.size
    let held = 0
    for (const { inFlight } of this.#sharers) held += inFlight.size
    return held
  }

  /** Maximum entries in flight at the moment. */
  get limit(): number {
    const { credit, isClient, isWindowStated, declared } = this.#options
    return Math.min(credit, declared?.window ?? (isClient && !isWindowStated ? this.client.limit : credit))
  }

  sent(sequence: number, value: number, nowMs: number): void {
    this.inFlight.set(sequence, value)
    this.client.sent(this.#base + sequence, this.held, nowMs)
  }

  /** Returns the entry's value, or undefined if it was not in flight. */
  acknowledged(sequence: number, nowMs: number, isSkipped: boolean): number | undefined {
    const value = this.inFlight.get(sequence)
    if (value === undefined) return undefined
    if (isSkipped) this.client.skipped()
    else this.client.acknowledged(this.#base + sequence, this.held, nowMs)
    this.inFlight.delete(sequence)
    this.acknowledgedCount++
    this.storage.acknowledged(nowMs)
    return value
  }
}
