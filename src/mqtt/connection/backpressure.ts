/**
 * The one way to slow a publisher. A limit holds the client for a named reason, and later releases it.
 *
 * Hot path: a saturated publisher is held and released for every few messages, so neither step allocates.
 */
import type { ClientBackpressure } from '../../rpc/generated/mqtt.ts'
import type { ReadControl } from './read-control.ts'

/** If several reasons hold a client, the first is reported, so causes stand before their effects. */
const DESCRIPTIONS = {
  'queue-full': 'A queue that drops no messages is full.',
  'tenant-rate': 'The tenant is over a rate quota.',
  'client-rate': 'The client is over its own rate limit.',
  authorization: 'A publish waits for the auth plugin.',
  'routing-table': 'The node cannot confirm that its subscriptions are current.',
  'earlier-connection': "The publishes or the will of the client's previous connection have not been routed yet.",
  broadcast: 'A publish waits for a broadcast of its client, or on its topic.',
  'storage-quota': "The tenant's pending writes are large for what is left of a storage quota.",
  'heavy-publish': 'A publish with message rules or many stored copies waits for its turn.',
  memory: 'The node is short of memory, so large packets take turns.',
  'tenant-writes': 'The tenant has too many pending writes.',
  'client-writes': 'The client has too many pending storage requests.',
  burst: 'A burst waits until its first publish is stored.',
  'in-flight': 'The client has too many unacknowledged publishes.',
} as const

export type BackpressureReason = keyof typeof DESCRIPTIONS
export const BACKPRESSURE_REASONS = Object.keys(DESCRIPTIONS) as readonly BackpressureReason[]

/**
 * What a hold stops: the reads from the socket, or only the publishes in the client's queue. In the second case, the hold
 * is only reported here, and the client's pings and acknowledgements are still handled.
 */
export type HoldScope = 'reads' | 'waiting'

/** Holds nest: the client continues once every `hold` has had a `release` with the same reason and scope. */
export interface BackpressureControl {
  hold(reason: BackpressureReason, queue?: string, scope?: HoldScope): void
  release(reason: BackpressureReason, scope?: HoldScope): void
  /** Null or without holds while nothing holds the client. */
  readonly backpressure: Pick<Backpressure, 'has'> | null
}

/** Is notified when the reported reason of a client changes. Null means that the client is not held. */
export interface BackpressureObserver {
  changed(from: BackpressureReason | null, to: BackpressureReason | null): void
}

/** The holds on one client. */
export class Backpressure {
  readonly #reads: ReadControl
  readonly #observer: BackpressureObserver
  /** The number of holds for each reason, in the order of {@link BACKPRESSURE_REASONS}. */
  readonly #counts = BACKPRESSURE_REASONS.map(() => 0)
  #readHolds = 0
  readonly #queues: Partial<Record<BackpressureReason, string>> = {}
  #reason: BackpressureReason | null = null
  #isClosed = false

  constructor(reads: ReadControl, observer: BackpressureObserver) {
    this.#reads = reads
    this.#observer = observer
  }

  get isHeld(): boolean {
    return this.#reason !== null
  }

  has(reason: BackpressureReason): boolean {
    return this.isHeld && this.#counts[BACKPRESSURE_REASONS.indexOf(reason)]! > 0
  }

  get hasRate(): boolean {
    return this.has('tenant-rate') || this.has('client-rate')
  }

  hold(reason: BackpressureReason, queue: string | undefined, scope: HoldScope): void {
    if (queue !== undefined) this.#queues[reason] = queue
    this.#count(reason, 1)
    if (scope === 'reads' && this.#readHolds++ === 0) this.#reads.pause()
  }

  release(reason: BackpressureReason, scope: HoldScope): void {
    this.#count(reason, -1)
    if (scope === 'reads' && --this.#readHolds === 0) this.#reads.resume()
  }

  describe(): ClientBackpressure | null {
    const reason = this.#reason
    return reason && { reason, description: DESCRIPTIONS[reason], queue: this.#queues[reason] ?? null }
  }

  /** Stops reporting a client whose connection has closed. Its remaining publishes are still held. */
  close(): void {
    if (!this.#isClosed && this.#reason !== null) this.#observer.changed(this.#reason, null)
    this.#isClosed = true
  }

  #count(reason: BackpressureReason, change: number): void {
    this.#counts[BACKPRESSURE_REASONS.indexOf(reason)]! += change
    const first = this.#counts.findIndex(Boolean)
    this.#report(first < 0 ? null : BACKPRESSURE_REASONS[first]!)
  }

  #report(reason: BackpressureReason | null): void {
    if (reason !== this.#reason && !this.#isClosed) this.#observer.changed(this.#reason, reason)
    this.#reason = reason
  }
}
