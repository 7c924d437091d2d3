/**
 * The fraction of a quota that is spread over all nodes regardless of demand, so that an idle node can serve new
 * traffic.
 */
const RESERVE = 0.03

/**
 * Computes one node's share of a quota from the demand of all nodes. A node gets at least an even share unless it wants
 * less, and any surplus is divided evenly. Given the same input, the shares of all nodes add up to the quota.
 *
 * Source: max-min fairness, Bertsekas and Gallager, "Data Networks", 6.5.2.
 * @param wanted the demand of each node, capped at `quota`
 * @param own this node's index in `wanted`
 */
export function fairShare(quota: number, wanted: readonly number[], own: number): number {
  const least = (quota * RESERVE) / wanted.length
  const bounded = wanted.map((amount) => Math.min(quota, Math.max(least, amount)))
  let left = quota
  let nodes = bounded.length
  for (const amount of [...bounded].sort((a, b) => a - b)) {
    const even = left / nodes
    if (amount >= even) return Math.min(bounded[own]!, even)
    left -= amount
    nodes--
  }
  return bounded[own]! + left / bounded.length
}
