/**
 * Pages of the subscriptions of many clients, ordered by client id and then by filter. A position in that order is the
 * client id followed by U+0000 and a filter, or by U+0001 for the end of that client's subscriptions.
 */
import { compareUtf8 } from '../base/collections/top-k.ts'
import type { ClientSubscription, SearchSubscriptionsRequest } from '../rpc/generated/diagnostics.ts'
import { firstPage } from './paging.ts'
import type { Subscribed } from './subscriptions/subscriptions.ts'

export type SubscriptionQuery = Omit<SearchSubscriptionsRequest, 'tenant'>

/** The fields that order a row. */
interface Positioned {
  clientId: string
  subscription: { filter: string }
}

export function positionOf({ clientId, subscription }: Positioned): string {
  return `${clientId}\0${subscription.filter}`
}

export function positionAfter(clientId: string): string {
  return `${clientId}\x01`
}

export function clientAt(position: string): string {
  return position.includes('\0') ? position.slice(0, position.indexOf('\0')) : position.slice(0, -1)
}

/** Returns null if the position is not within a client's subscriptions. */
export function filterAt(position: string): string | null {
  return position.includes('\0') ? position.slice(position.indexOf('\0') + 1) : null
}

/** Returns a test for whether a subscription matches the query's text and follows its position. */
export function subscriptionMatcher({ text, after }: SubscriptionQuery): (client: string, filter: string) => boolean {
  const wanted = text.toLowerCase()
  return (client, filter) =>
    (wanted === '' || filter.toLowerCase().includes(wanted) || client.toLowerCase().includes(wanted)) &&
    (after === '' || compareUtf8(`${client}\0${filter}`, after) > 0)
}

/**
 * Sorts subscriptions, removes duplicates and returns the first page.
 * @param until the position up to which `found` is complete, or null if it is complete
 */
export function pageOfSubscriptions<Row extends Positioned>(
  found: readonly Row[],
  limit: number,
  until: string | null,
): { subscriptions: Row[]; until: string | null } {
  const sorted = [...new Map(found.map((row) => [positionOf(row), row]))]
    .filter(([position]) => until === null || compareUtf8(position, until) <= 0)
    .sort(([a], [b]) => compareUtf8(a, b))
  const page = firstPage(sorted, limit, ([position]) => position)
  return { subscriptions: page.map(([, row]) => row), until: page.length < sorted.length ? page.at(-1)![0] : until }
}

export function toClientSubscription(clientId: string, { filter, options }: Subscribed): ClientSubscription {
  const { qos, noLocal, retainAsPublished, subscriptionId } = options
  return { clientId, subscription: { filter, qos, noLocal, retainAsPublished, subscriptionId } }
}
