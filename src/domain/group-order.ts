/** Which shared subscriptions keep order, and by which key. Messages with the same key go to one member. */
import type { SharedFilter } from './topic.ts'

/** What a group orders by: the publisher, the topic, or with `BY_TOPIC + n` the topic's level `n`, counted from 1. */
export type OrderBy = number
export const BY_PUBLISHER: OrderBy = 0
export const BY_TOPIC: OrderBy = 1

/** The name of what a group orders by. */
export type OrderKey = 'none' | 'publisher' | 'topic' | `level${number}`

export function orderByOf(key: OrderKey): OrderBy | undefined {
  if (key === 'none') return undefined
  return key === 'publisher' ? BY_PUBLISHER : BY_TOPIC + (key === 'topic' ? 0 : Number(key.slice('level'.length)))
}

export function orderKeyOf(orderBy: OrderBy | undefined): OrderKey {
  if (orderBy === undefined) return 'none'
  return orderBy === BY_PUBLISHER ? 'publisher' : orderBy === BY_TOPIC ? 'topic' : `level${orderBy - BY_TOPIC}`
}

/** An entry of the tenant setting `groupOrderKeys`. */
export const ORDER_KEY_PATTERN = '^([^/+#]{1,128}):(publisher|topic|level([1-9][0-9]?))$'

interface OrderSettings {
  readonly orderedGroups: readonly string[]
  readonly groupOrderKeys: readonly string[]
}

const parsedKeys = new WeakMap<readonly string[], ReadonlyMap<string, OrderBy>>()

/**
 * Returns what a group orders by, or undefined if it keeps no order.
 * @param declared the group's definition, which overrides the tenant's settings
 */
export function orderOf(
  { group, ordered }: Pick<SharedFilter, 'group' | 'ordered'>,
  { orderedGroups, groupOrderKeys }: OrderSettings,
  declared?: { orderKey: OrderKey },
): OrderBy | undefined {
  if (declared !== undefined) return orderByOf(declared.orderKey)
  const listed = groupOrderKeys.length === 0 ? undefined : parse(groupOrderKeys).get(group)
  if (listed !== undefined) return listed
  return ordered || (orderedGroups.length > 0 && orderedGroups.includes(group)) ? BY_PUBLISHER : undefined
}

export function keepsOrder(
  group: Pick<SharedFilter, 'group' | 'ordered'>,
  settings: OrderSettings,
  declared?: { orderKey: OrderKey },
): boolean {
  return orderOf(group, settings, declared) !== undefined
}

/** Returns a message's ordering key. A topic that lacks the level is its own key. */
export function orderingKey(orderBy: OrderBy, { publisher, topic }: { publisher: string; topic: string }): string {
  if (orderBy === BY_PUBLISHER) return publisher
  return orderBy === BY_TOPIC ? topic : (topic.split('/', orderBy - BY_TOPIC)[orderBy - BY_TOPIC - 1] ?? topic)
}

function parse(entries: readonly string[]): ReadonlyMap<string, OrderBy> {
  let keys = parsedKeys.get(entries)
  if (keys === undefined) parsedKeys.set(entries, (keys = new Map(entries.map(parseEntry))))
  return keys
}

function parseEntry(entry: string): [string, OrderBy] {
  const [, group = '', key = 'topic'] = new RegExp(ORDER_KEY_PATTERN, 'u').exec(entry) ?? []
  return [group, orderByOf(key as OrderKey)!]
}
