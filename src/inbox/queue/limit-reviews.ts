import { heapCapacity } from '../../base/collections/capacity.ts'
import type { InboxKey, LimitsProvider, OfflineQueue } from '../contract.ts'
import type { InboxRanges } from '../ranges.ts'
import { inboxStart } from '../store/schema.ts'

/** Maximum reviews in flight, so that a broadcast to a million offline sessions does not fill the proposal queue. */
const IN_FLIGHT_MAX = 1_024
const WAITING_MAX = 100_000

interface Review {
  key: InboxKey
  queue: OfflineQueue
  provider: LimitsProvider
}

/**
 * Gives offline sessions their current limits: see `limit-review.ts`. A review that fails or is skipped needs no
 * retry, because the queue requests it again with its next message.
 */
export class LimitReviews {
  readonly #ranges: Pick<InboxRanges, 'mutate'>
  readonly #waiting = new Map<string, Review>()
  readonly #inFlight = new Set<string>()

  constructor(ranges: Pick<InboxRanges, 'mutate'>) {
    this.#ranges = ranges
  }

  request(key: InboxKey, queue: OfflineQueue, provider: LimitsProvider): void {
    const name = `${key.tenant}\0${key.inbox}`
    if (this.#inFlight.has(name) || this.#waiting.has(name) || this.#waiting.size >= heapCapacity(WAITING_MAX)) return
    this.#waiting.set(name, { key, queue, provider })
    if (this.#inFlight.size < IN_FLIGHT_MAX) void this.#run()
  }

  async #run(): Promise<void> {
    for (const [name, review] of this.#waiting) {
      this.#waiting.delete(name)
      this.#inFlight.add(name)
      await this.#propose(review).catch(() => {})
      this.#inFlight.delete(name)
    }
  }

  async #propose({ key: { tenant, inbox }, queue, provider }: Review): Promise<void> {
    const limits = provider.limitsOf(tenant, queue)
    if (limits === null) return
    const key = inboxStart(tenant, inbox)
    const { incarnation, attachment, tail } = queue
    const limitsAtMs = provider.changedAtMs(tenant)
    await this.#ranges.mutate(key, { type: 'review-limits', key, incarnation, attachment, tail, limitsAtMs, limits })
  }
}
