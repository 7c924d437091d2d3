import type { Clock } from '../../base/time/clock.ts'
import type { InboxId, TenantId } from '../../model/ids.ts'
import { QueueFull } from '../../model/refusals.ts'
import type { InboxKey } from '../contract.ts'
import { ownerNameOf } from '../store/schema.ts'

/** A congested queue gets one message at this interval, whose result shows whether it is still congested. */
const PROBE_MS = 100
/** Maximum pending inserts of waiting publishers, for one queue. It bounds what the queue gets above its threshold. */
const IN_FLIGHT_MAX = 2_048
/** Maximum congested queues that are tracked for one tenant. */
const QUEUES_MAX = 1_024

/**
 * Paces the publishers of a queue as TCP's slow start does. Each insert that finds the queue uncongested admits two more
 * messages, and any other admits none.
 */
export class CongestionWindow {
  /** The callbacks of the waiting publishers, in the order of their turns. */
  readonly waiters = new Set<() => void>()
  #credit = 0
  #inFlight = 0
  #wasCongested = true

  get isOpen(): boolean {
    return this.#credit > 0 && this.#inFlight < IN_FLIGHT_MAX
  }

  sent(): void {
    this.#credit = Math.max(0, this.#credit - 1)
    this.#inFlight++
  }

  settled(isStored: boolean): void {
    this.#inFlight--
    if (!isStored) return
    this.#credit = Math.min(IN_FLIGHT_MAX, this.#credit + 2)
    this.#release()
  }

  congested(): void {
    this.#credit = 0
    this.#wasCongested = true
  }

  /** Admits one message. Returns false if the window is no longer needed. */
  probe(): boolean {
    const isNeeded = this.#wasCongested || this.waiters.size + this.#inFlight > 0
    this.#wasCongested = false
    this.#credit ||= 1
    this.#release()
    return isNeeded
  }

  #release(): void {
    // A publisher may spend its credit later, as when a rule runs first.
    let turns = this.#credit
    for (const retry of this.waiters) {
      if (!this.isOpen || turns-- === 0) break
      this.waiters.delete(retry)
      retry()
    }
  }
}

/**
 * The queues that the broker fills faster than it delivers them: see `queue-grace.ts`. An MQTT publish waits before it is
 * routed, so a million devices that send one message each are slowed too. Such a queue refuses no publish.
 */
export class CongestedQueues {
  readonly #clock: Pick<Clock, 'after'>
  readonly #windows = new Map<TenantId, Map<InboxId, CongestionWindow>>()

  constructor(clock: Pick<Clock, 'after'>) {
    this.#clock = clock
  }

  watches(tenant: TenantId): boolean {
    return this.#windows.size > 0 && this.#windows.has(tenant)
  }

  watched(tenant: TenantId): Iterable<InboxId> {
    return this.#windows.get(tenant)?.keys() ?? []
  }

  windowOf({ tenant, inbox }: InboxKey): CongestionWindow | undefined {
    return this.#windows.get(tenant)?.get(inbox)
  }

  /** Returns what a publish must wait for, or null if it may be routed to this queue now. */
  obstacle(key: InboxKey): QueueFull | null {
    const window = this.windowOf(key)
    if (window === undefined || window.isOpen) return null
    const error = new QueueFull(ownerNameOf(key.inbox), true)
    error.reason = 'queue-congested'
    error.wait = (retry) => {
      window.waiters.add(retry)
      return () => void window.waiters.delete(retry)
    }
    return error
  }

  /** Records that an insert has found a queue congested. */
  report(key: InboxKey): void {
    const windows = this.#windows.get(key.tenant) ?? new Map<InboxId, CongestionWindow>()
    const known = windows.get(key.inbox)
    if (known !== undefined) return known.congested()
    if (windows.size >= QUEUES_MAX) return
    const window = new CongestionWindow()
    this.#windows.set(key.tenant, windows.set(key.inbox, window))
    const probe = () => {
      if (window.probe()) return void this.#clock.after(PROBE_MS, probe)
      windows.delete(key.inbox)
      if (windows.size === 0) this.#windows.delete(key.tenant)
    }
    this.#clock.after(PROBE_MS, probe)
  }
}
