import { compareUtf8, sortsAfter, TopKStrings } from '../base/collections/top-k.ts'
import type { ListSubscriptionsResponse } from '../rpc/generated/mqtt.ts'
import type { Subscribed } from './subscriptions/subscriptions.ts'

/** Maximum clients, subscriptions or tenants per page. */
export const PAGE_MAX = 1_000
export const PAGE_DEFAULT = 100
/**
 * Maximum total size of the strings in one page of a listing. Limiting only the number of items is not enough, because
 * one client id or filter can have 65,535 bytes.
 */
const PAGE_BYTES = 1024 * 1024

/**
 * Returns the leading items that fit in one page. A page ends after `limit` items, or once the strings that `textOf`
 * returns total `PAGE_BYTES`.
 */
export function firstPage<Item>(items: readonly Item[], limit: number, textOf: (item: Item) => string): Item[] {
  const page: Item[] = []
  let bytes = 0
  for (const item of items) {
    if (page.length === limit || bytes >= PAGE_BYTES) break
    page.push(item)
    bytes += Buffer.byteLength(textOf(item))
  }
  return page
}

/** Returns the first `count` subscriptions that `accepts` selects, in the order of their filters. It sorts no others. */
export function firstFilters(
  all: readonly Subscribed[],
  count: number,
  accepts: (filter: string) => boolean,
): Subscribed[] {
  const first = new TopKStrings(count)
  for (const { filter } of all) if (accepts(filter)) first.add(filter)
  const chosen = new Set(first.finish().texts)
  return all.filter(({ filter }) => chosen.has(filter)).sort((a, b) => compareUtf8(a.filter, b.filter))
}

/** Returns one page of a client's subscriptions, sorted by filter. */
export function pageOfFilters(all: readonly Subscribed[], after: string, limit: number): ListSubscriptionsResponse {
  const remaining = firstFilters(all, limit + 1, sortsAfter(after))
  const page = firstPage(remaining, limit, ({ filter }) => filter)
  return {
    subscriptions: page.map(({ filter, options: { qos, noLocal, retainAsPublished, subscriptionId } }) => {
      return { filter, qos, noLocal, retainAsPublished, subscriptionId }
    }),
    next: page.length < remaining.length ? page.at(-1)!.filter : null,
  }
}
