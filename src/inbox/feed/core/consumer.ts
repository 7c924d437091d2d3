import type { FeedOptions } from '../../contract.ts'
import type { QueueLoad } from '../../queue/store/queue-record.ts'
import type { ClientActivity } from './client-activity.ts'
import { BATCH_LIMIT, ClientWindow, OPENING } from './client-window.ts'
import { QueuePressure } from './queue-pressure.ts'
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
  acknowledgedCount = 0
  /** The number of entries in flight between {@link postpone} and {@link resume}. */
  #postponedCount = 0
  /** Those of the acknowledged entries that the broker dropped instead of sending them. */
  #skippedCount = 0
  readonly #estimate: ClientWindow
  readonly #pressure: QueuePressure
  readonly #options: FeedOptions
  readonly #sharers: readonly Consumer[] | undefined
  readonly #base: number

  /** @param shared `base` is added to this feed's sequence numbers, to make them unique in the window */
  constructor(options: FeedOptions, shared?: { window: SharedWindow; base: number }) {
    this.#estimate = shared?.window.client ?? new ClientWindow()
    this.client = this.#estimate.activity
    this.#options = options
    this.#pressure = new QueuePressure(options.keepAliveSeconds)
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
    return Math.min(this.#options.credit, this.#stated ?? Math.max(this.#estimate.limit, this.#pressedWindow))
  }

  /** The limit without what a filling queue adds to it. */
  get usualLimit(): number {
    return Math.min(this.#options.credit, this.#stated ?? this.#estimate.limit)
  }

  /** Whether a stated window has free places. */
  get isBelowStated(): boolean {
    return this.#stated !== null && this.held < this.limit
  }

  /** The queue's latest report, or null before the first. */
  get load(): QueueLoad | null {
    return this.#pressure.load
  }

  /** Whether only the estimate keeps the client from getting more. The feed must then follow its queue's load. */
  get isHeldBack(): boolean {
    return this.#stated === null && this.held >= this.limit && this.held < this.#options.credit
  }

  /** Whether the client must get its whole window, because it is stated or the queue is under pressure. */
  get needsWholeWindow(): boolean {
    return this.#stated !== null || this.#pressure.isFilling
  }

  /** Whether the queue is growing towards its limits. */
  get isPressed(): boolean {
    return this.#pressure.isFilling
  }

  get #stated(): number | null {
    const { credit, isClient, isWindowStated, declared } = this.#options
    return declared?.window ?? (isClient && !isWindowStated ? null : credit)
  }

  get #pressedWindow(): number {
    if (this.#sharers === undefined) return this.#pressure.window
    let window = 0
    for (const sharer of this.#sharers) window += sharer.#pressure.window
    return window
  }

  loadReported(load: QueueLoad, nowMs: number): void {
    this.#pressure.report(load, this.acknowledgedCount - this.#skippedCount, nowMs)
    const isFilling = this.#sharers?.some((sharer) => sharer.#pressure.isFilling) ?? this.#pressure.isFilling
    this.#estimate.pressedMs = isFilling ? this.#pressure.periodMs : 0
    if (this.#sharers === undefined) return
    const messages = this.#sharers.reduce((sum, sharer) => sum + (sharer.load?.messages ?? 0), 0)
    const isDeep = messages >= 2 * BATCH_LIMIT
    this.#estimate.opening = isFilling ? OPENING.filling : isDeep ? OPENING.deep : OPENING.shallow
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
    this.acknowledgedCount++
    if (isSkipped) this.#skippedCount++
    this.storage.acknowledged(nowMs)
    return value
  }
}
