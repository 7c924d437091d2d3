import type { ClientActivity } from '../../../base/client-activity.ts'
import { BATCH_LIMIT, ClientWindow, OPENING } from '../../../base/client-window.ts'
import type { FeedOptions } from '../../contract.ts'
import type { QueueLoad } from '../../store/queue-load.ts'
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
  readonly #estimate: ClientWindow
  readonly #pressure = new QueuePressure()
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

  /** The number of entries that take a place in the client's window, including those of other partitions. */
  get held(): number {
    if (this.#sharers === undefined) return this.inFlight.size
    let held = 0
    for (const { inFlight } of this.#sharers) held += inFlight.size
    return held
  }

  /** Maximum entries in flight at the moment. */
  get limit(): number {
    return Math.min(this.#options.credit, this.#stated ?? this.#estimate.limit + this.#extra)
  }

  /** Whether only the estimate keeps the client from getting more. The feed must then follow its queue's load. */
  get isHeldBack(): boolean {
    return this.#stated === null && this.held >= this.limit && this.held < this.#options.credit
  }

  /** Whether the client must get its whole window, because it is stated or the queue is under pressure. */
  get needsWholeWindow(): boolean {
    return this.#stated !== null || this.#extra > 0
  }

  /** Whether the queue is growing towards its limits. */
  get isPressed(): boolean {
    return this.#pressure.extra > 0
  }

  get #stated(): number | null {
    const { credit, isClient, isWindowStated, declared } = this.#options
    return declared?.window ?? (isClient && !isWindowStated ? null : credit)
  }

  get #extra(): number {
    if (this.#sharers === undefined) return this.#pressure.extra
    let extra = 0
    for (const sharer of this.#sharers) extra += sharer.#pressure.extra
    return extra
  }

  loadReported(load: QueueLoad): void {
    this.#pressure.report(load)
    if (this.#sharers === undefined) return
    const messages = this.#sharers.reduce((sum, sharer) => sum + (sharer.#pressure.load?.messages ?? 0), 0)
    if (load.hasSpareMember) this.#estimate.opening = null
    else this.#estimate.opening = messages >= 2 * BATCH_LIMIT ? OPENING.deep : OPENING.shallow
  }

  probe(nowMs: number): void {
    if (this.isHeldBack) this.#estimate.probe(this.held, nowMs)
  }

  sent(sequence: number, value: number, nowMs: number): void {
    this.inFlight.set(sequence, value)
    const observer = this.#stated === null ? this.#estimate : this.client
    observer.sent(this.#base + sequence, this.held, nowMs)
  }

  /** Returns the entry's value, or undefined if it was not in flight. */
  acknowledged(sequence: number, nowMs: number, isSkipped: boolean): number | undefined {
    const value = this.inFlight.get(sequence)
    if (value === undefined) return undefined
    if (isSkipped) this.#estimate.skipped(this.#base + sequence)
    else this.#estimate.acknowledged(this.#base + sequence, this.held, nowMs)
    this.inFlight.delete(sequence)
    this.acknowledgedCount++
    this.storage.acknowledged(nowMs)
    return value
  }
}
