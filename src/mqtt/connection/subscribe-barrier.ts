import { exceeds, THRESHOLD_DEFAULTS } from '../../domain/thresholds.ts'
import { hasWildcard, parseSharedFilter, topicMatches } from '../../domain/topic.ts'
import { STREAM_PREFIX } from '../../stream/index.ts'
import type { Subscribe, Unsubscribe } from '../codec/index.ts'

export const HELD_PACKETS_MAX = THRESHOLD_DEFAULTS.heldPacketsMax
export const HELD_BYTES_MAX = THRESHOLD_DEFAULTS.heldBytesMax
export const PASSING_WILDCARDS_MAX = THRESHOLD_DEFAULTS.passingWildcardsMax
/** Comparing filters with this many characters of topics takes a few milliseconds at most. */
const COMPARED_PER_CHECK = 1_000_000

/** Stands for the topic of a publish that may reach any filter, such as one that a rule changes. */
export const ANY_TOPIC = '#'

/** The tickets of the unfinished changes that name each filter, in ascending order. */
type TicketsByFilter = Map<string, number[]>

/**
 * Decides which of a client's subscription changes and waiting publishes concern each other. Each gets a ticket as it
 * arrives, and waits only for lower tickets.
 *
 * - A SUBSCRIBE or UNSUBSCRIBE waits for the publishes that its filters match. The SUBSCRIBEs of a client that alternates
 *   them with publishes then share a Raft entry, instead of waiting for one each.
 * - A PUBLISH waits for the UNSUBSCRIBEs that match its topic.
 * - A PUBLISH waits for every SUBSCRIBE, because it may be a request whose response goes to any topic.
 */
export class SubscribeBarrier {
  /** The ticket of the change that the session has begun last. */
  begunTicket = 0
  #lastTicket = 0
  /** The unfinished changes by ticket, in ascending order, each with the filters for which publishes wait. */
  readonly #changes = new Map<number, readonly string[]>()
  readonly #exactFilters: TicketsByFilter = new Map()
  readonly #wildcardFilters: TicketsByFilter = new Map()
  /** The ticket of the last waiting publish on each topic. */
  readonly #topics = new Map<string, number>()
  #lastPublish = 0
  /** The ticket of the publish that has left last. They leave in order. */
  #lastLeft = 0
  #compared = 0

  /** Whether a change has not finished. */
  isPending(): boolean {
    return this.#changes.size > 0
  }

  /** Returns the ticket of a publish that begins to wait. */
  publishArrived(topic: string): number {
    this.#lastPublish = ++this.#lastTicket
    this.#topics.set(topic, this.#lastPublish)
    return this.#lastPublish
  }

  publishLeft(topic: string, ticket: number): void {
    this.#lastLeft = Math.max(this.#lastLeft, ticket)
    if (this.#topics.get(topic) === ticket) this.#topics.delete(topic)
  }

  hasLeft(publishTicket: number): boolean {
    return publishTicket <= this.#lastLeft
  }

  /** Whether a publish must wait for an earlier change. */
  holds(topic: string, ticket: number): boolean {
    if (this.#changes.size === 0) return false
    if (topic === ANY_TOPIC) return this.#changes.keys().next().value! < ticket
    const hasEarlier = (tickets: number[] | undefined) => tickets !== undefined && tickets[0]! < ticket
    if (hasEarlier(this.#exactFilters.get(ANY_TOPIC)) || hasEarlier(this.#exactFilters.get(topic))) return true
    for (const [filter, tickets] of this.#wildcardFilters)
      if (hasEarlier(tickets) && this.#matches(filter, topic)) return true
    return false
  }

  /** Returns the ticket of the last waiting publish that a change's filters match, or 0. */
  lastMatch(packet: Subscribe | Unsubscribe): number {
    const topics = this.#topics
    if (topics.size === 0) return 0
    const filters = comparableFilters(packet, 0)
    if (filters === null) return this.#lastPublish
    let last = topics.get(ANY_TOPIC) ?? 0
    for (const filter of filters) {
      if (!hasWildcard(filter)) last = Math.max(last, topics.get(filter) ?? 0)
      else for (const [topic, ticket] of topics) if (ticket > last && this.#matches(filter, topic)) last = ticket
    }
    return last
  }

  /** Returns the ticket of a change, which is unfinished until {@link changeEnded}. */
  changeArrived(packet: Subscribe | Unsubscribe): number {
    const ticket = ++this.#lastTicket
    const own = packet.type === 'unsubscribe' ? comparableFilters(packet, this.#wildcardFilters.size) : null
    const filters = own === null ? [ANY_TOPIC] : [...new Set(own)]
    this.#changes.set(ticket, filters)
    for (const filter of filters) {
      const table = this.#tableOf(filter)
      if (table.has(filter)) table.get(filter)!.push(ticket)
      else table.set(filter, [ticket])
    }
    return ticket
  }

  changeEnded(ticket: number): void {
    for (const filter of this.#changes.get(ticket) ?? []) {
      const table = this.#tableOf(filter)
      const tickets = table.get(filter)!
      tickets.splice(tickets.indexOf(ticket), 1)
      if (tickets.length === 0) table.delete(filter)
    }
    this.#changes.delete(ticket)
  }

  endAll(): void {
    for (const ticket of this.#changes.keys()) this.changeEnded(ticket)
  }

  /** Returns true whenever the comparisons have done enough work that the caller should check its time. */
  isCheckDue(): boolean {
    if (this.#compared < COMPARED_PER_CHECK) return false
    this.#compared = 0
    return true
  }

  #tableOf(filter: string): TicketsByFilter {
    return filter !== ANY_TOPIC && hasWildcard(filter) ? this.#wildcardFilters : this.#exactFilters
  }

  #matches(filter: string, topic: string): boolean {
    this.#compared += topic.length
    return topicMatches(filter, topic)
  }
}

/**
 * Returns a change's filters without their share names. Null means that it concerns every publish: it names a stream, or
 * comparing its filters would take too long.
 * @param wildcards the number of wildcard filters that are compared anyway
 */
function comparableFilters(packet: Subscribe | Unsubscribe, wildcards: number): string[] | null {
  const named = packet.type === 'subscribe' ? packet.subscriptions.map(({ filter }) => filter) : packet.filters
  const filters = named.map((filter) => parseSharedFilter(filter)?.filter ?? filter)
  if (filters.some((filter) => filter.startsWith(STREAM_PREFIX))) return null
  const own = filters.filter(hasWildcard).length
  return own > 0 && exceeds('passingWildcardsMax', wildcards + own) ? null : filters
}
