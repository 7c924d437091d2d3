import type { FeedOptions } from '../../contract.ts'
import type { QueueLoad } from '../../queue/store/queue-record.ts'
import type { ClientActivity } from './client-activity.ts'
import { BATCH_LIMIT, ClientWindow, OPENING } from './client-window.ts'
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
  readonly client: ClientActivity
  readonly storage = new StorageWindow()
  /** The unacknowledged entries by sequence number, in the order in which they were sent. The feed chooses the values. */
  readonly inFlight = new Map<number, number>()
  /** The latest report of a group's queue, or null before the first. */
  load: QueueLoad | null = null
  /** The number of entries in flight between {@link postpone} and {@link resume}. */
  #postponedCount = 0
  readonly #estimate: ClientWindow
  readonly #options: FeedOptions
  readonly #sharers: readonly Consumer[] | undefined
  readonly #base: number

  /** @param shared `base` is added to this feed's sequence numbers, to make them unique in the window */
  constructor(options: FeedOptions, shared?: { window: SharedWindow; base: number }) {
    this.#estimate = shared?.window.client ?? new ClientWindow()
    this.client = this.#estimate.activity
    this.#options = options
    this.#sharers = shared?.window.consumers
    this.#base = shared?.base ?? 0
  }

  /**
   * The number of entries that take a place in the client's window, including those of other partitions. Those that
   * wait behind a SUBSCRIBE, or are postponed, take none.
   */
  get held(): number {
    if (this.#sharers === undefined)
      return this.inFlight.size - this.#postponedCount - (this.#options.heldEntries?.() ?? 0)
    let held = 0
    for (const { inFlight } of this.#sharers) held += inFlight.size
    return held
  }

  /** Maximum entries in flight at the moment. */
  get limit(): number {
    return Math.min(this.#options.credit, this.#stated ?? this.#estimate.limit)
  }

  get isStated(): boolean {
    return this.#stated !== null
  }

  /** Whether a stated window has free places. */
  get isBelowStated(): boolean {
    return this.#stated !== null && this.held < this.limit
  }

  /** Whether only the estimate keeps the client from getting more. A member must then follow its queue's load. */
  get isHeldBack(): boolean {
    return this.#stated === null && this.held >= this.limit && this.held < this.#options.credit
  }

  get #stated(): number | null {
    const { credit, isClient, isWindowStated, declared } = this.#options
    return declared?.window ?? (isClient && !isWindowStated ? null : credit)
  }

  loadReported(load: QueueLoad): void {
    this.load = load
    if (this.#sharers === undefined) return
    const messages = this.#sharers.reduce((sum, sharer) => sum + (sharer.load?.messages ?? 0), 0)
    this.#estimate.opening = messages >= 2 * BATCH_LIMIT ? OPENING.deep : OPENING.shallow
  }

  probe(nowMs: number): void {
    if (this.isHeldBack) this.#estimate.probe(this.held, nowMs)
  }

  sent(sequence: number, value: number, nowMs: number): void {
    this.inFlight.set(sequence, value)
    const observer = this.#stated === null ? this.#estimate : this.client
    observer.sent(this.#base + sequence, this.held, nowMs)
  }

  /** Records that the client has not been sent this entry after all. Its wait says nothing about the client's speed. */
  postpone(sequence: number): void {
    this.#postponedCount++
    this.#estimate.skipped(this.#base + sequence)
  }

  resume(sequence: number, nowMs: number): void {
    this.#postponedCount--
    this.#estimate.sent(this.#base + sequence, this.held, nowMs)
  }

  /** Returns the entry's value, or undefined if it was not in flight. */
  acknowledged(sequence: number, nowMs: number, isSkipped: boolean): number | undefined {
    const value = this.inFlight.get(sequence)
    if (value === undefined) return undefined
    if (isSkipped) this.#estimate.skipped(this.#base + sequence)
    else this.#estimate.acknowledged(this.#base + sequence, this.held, nowMs)
    this.inFlight.delete(sequence)
    this.storage.acknowledged(nowMs)
    return value
  }
}
