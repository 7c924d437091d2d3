import { compareUtf8 } from '../base/collections/top-k.ts'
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

/** Returns one page of a client's subscriptions, sorted by filter. */
export function pageOfFilters(all: readonly Subscribed[], after: string, limit: number): ListSubscriptionsResponse {
  const remaining = all.filter(({ filter }) => compareUtf8(filter, after) > 0)
  remaining.sort((a, b) => compareUtf8(a.filter, b.filter))
  const page = firstPage(remaining, limit, ({ filter }) => filter)
  return {
    subscriptions: page.map(({ filter, options: { qos, noLocal, retainAsPublished, subscriptionId } }) => {
      return { filter, qos, noLocal, retainAsPublished, subscriptionId }
    }),
    next: page.length < remaining.length ? page.at(-1)!.filter : null,
  }
}
