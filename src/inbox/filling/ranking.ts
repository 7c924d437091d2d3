import type { InboxKey } from '../contract.ts'

/** Maximum consumers that are named for one tenant, and for all tenants together. */
export const TENANT_CONSUMERS_MAX = 128
export const CONSUMERS_MAX = 1_024

export interface Ranked {
  tenant: string
  /** The messages that the queue has received in the last seconds. */
  arrivals: number
  /** How far the queue is behind: see `scoreOf`. */
  score: number
}

/** A persistent session whose queue is filling, or the queue of one of its groups. */
export interface FillingConsumer extends InboxKey, Omit<Ranked, 'tenant'> {
  /** The address of its latest connection, or null if another range stores its session. */
  address: string | null
}

/** The response to the query `filling` (since 0.4.0). */
export interface FillingResult {
  type: 'filling'
  consumers: FillingConsumer[]
}

/**
 * Keeps the items whose queues fill fastest, within the limits. Depth only breaks ties, so that the full queues of
 * abandoned devices displace no back end. Tenants take turns, so that none displaces another.
 */
export function mostUrgent<Item extends Ranked>(items: readonly Item[]): Item[] {
  const counts = new Map<string, number>()
  const turns: Item[][] = []
  for (const item of [...items].sort((a, b) => b.arrivals - a.arrivals || b.score - a.score)) {
    const turn = counts.get(item.tenant) ?? 0
    counts.set(item.tenant, turn + 1)
    if (turn < TENANT_CONSUMERS_MAX) (turns[turn] ??= []).push(item)
  }
  return turns.flat().slice(0, CONSUMERS_MAX)
}
