/** Part of a quota that is spread over all nodes whatever they use, so that whoever begins finds something. */
const RESERVE = 0.03

/**
 * What one node may use of a quota, by what each node would use: nobody gets less than a quota shared evenly unless it
 * wants less, and what nobody wants is spread evenly on top. The shares of all nodes that see the same are the quota.
 *
 * Source: max-min fairness, Bertsekas and Gallager, "Data Networks", 6.5.2.
 * @param wanted of each node, this one among them; more than `quota` counts as `quota`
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
