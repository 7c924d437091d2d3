import { exceeds, THRESHOLD_DEFAULTS } from '../../model/thresholds.ts'
import { hasWildcard, parseSharedFilter, topicMatches } from '../../model/topic.ts'
import { STREAM_PREFIX } from '../../stream/index.ts'
import type { Subscribe } from '../codec/index.ts'

export const HELD_PACKETS_MAX = THRESHOLD_DEFAULTS.heldPacketsMax
export const HELD_BYTES_MAX = THRESHOLD_DEFAULTS.heldBytesMax
export const PASSING_WILDCARDS_MAX = THRESHOLD_DEFAULTS.passingWildcardsMax
/** Comparing filters with this many characters of topics takes a few milliseconds at most. */
const COMPARED_PER_CHECK = 1_000_000

/** Stands for the topic of a publish that may reach any filter, such as one that a rule changes. */
export const ANY_TOPIC = '#'

/**
 * Decides the order between a client's subscription changes and the publishes in its queue.
 *
 * - A PUBLISH waits for all earlier changes, because a request must not be routed before the subscription to its response.
 * - A SUBSCRIBE passes the waiting publishes if none of them can match its filters. The SUBSCRIBEs of a client that
 *   alternates the two then share a Raft entry, instead of waiting for one each.
 */
export class SubscribeBarrier {
  /** The ticket of the latest change. */
  lastTicket = 0
  readonly #pending = new Set<number>()
  /** All changes with a lower ticket have finished. */
  #firstPending = 1
  #compared = 0
  /** The number of waiting publishes by topic. */
  readonly #topics = new Map<string, number>()

  /** Whether the change with this ticket, or an earlier one, has not finished. */
  isPending(ticket = this.lastTicket): boolean {
    return ticket >= this.#firstPending
  }

  began(): void {
    this.#pending.add(++this.lastTicket)
  }

  ended(ticket: number): void {
    this.#pending.delete(ticket)
    while (this.isPending() && !this.#pending.has(this.#firstPending)) this.#firstPending++
  }

  endAll(): void {
    this.#pending.clear()
    this.#firstPending = this.lastTicket + 1
  }

  /** Counts a publish that begins or ends its wait. */
  count(topic: string, change: 1 | -1): void {
    const count = (this.#topics.get(topic) ?? 0) + change
    if (count === 0) this.#topics.delete(topic)
    else this.#topics.set(topic, count)
  }

  /** Whether a SUBSCRIBE would get none of the waiting publishes if it took effect before them. */
  mayPass({ subscriptions }: Subscribe): boolean {
    const topics = this.#topics
    if (topics.size === 0) return true
    if (topics.has(ANY_TOPIC)) return false
    let wildcards = 0
    for (const subscription of subscriptions) {
      const filter = parseSharedFilter(subscription.filter)?.filter ?? subscription.filter
      if (topics.has(filter) || filter.startsWith(STREAM_PREFIX)) return false
      if (!hasWildcard(filter)) continue
      if (exceeds('passingWildcardsMax', ++wildcards)) return false
      for (const topic of topics.keys()) {
        this.#compared += topic.length
        if (topicMatches(filter, topic)) return false
      }
    }
    return true
  }

  /** Returns true whenever {@link mayPass} has done enough work that the caller should check its time. */
  isCheckDue(): boolean {
    if (this.#compared < COMPARED_PER_CHECK) return false
    this.#compared = 0
    return true
  }
}
