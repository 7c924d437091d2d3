/** Computes each node's share of the inbox writes from the nodes' metrics. */

/** By node, and by each inbox range that has a replica there: the commands that the replica accepted as leader. */
export type WriteCounters = ReadonlyMap<string, ReadonlyMap<string, number>>

export interface WriteShare {
  node: string
  replicas: number
  /** Fraction of all inbox writes that the node accepted as leader. */
  led: number
  /** Fraction of all inbox writes that went to ranges with a replica on the node. */
  applied: number
}

/** Extracts the command counters of the given ranges from one node's Prometheus page. */
export function parseCommands(page: string, ranges: ReadonlySet<string>): Map<string, number> {
  const counters = new Map<string, number>()
  for (const [, range, value] of page.matchAll(/^flockmq_range_commands_total\{.*?range="([^"]+)".*?\} (\S+)$/gm)) {
    if (ranges.has(range!)) counters.set(range!, Number(value))
  }
  return counters
}

/** Returns the shares between two samples. A replica that was added in between counts as applying all of them. */
export function writeShares(before: WriteCounters, after: WriteCounters): WriteShare[] {
  const byRange = new Map<string, number>()
  const byNode = new Map<string, number>()
  let total = 0
  for (const [node, counters] of after) {
    for (const [range, count] of counters) {
      const earlier = before.get(node)?.get(range) ?? 0
      // The counter restarts at zero when a replica is reopened.
      const writes = count >= earlier ? count - earlier : count
      byRange.set(range, (byRange.get(range) ?? 0) + writes)
      byNode.set(node, (byNode.get(node) ?? 0) + writes)
      total += writes
    }
  }
  const share = (writes: number) => (total === 0 ? 0 : writes / total)
  return [...after].map(([node, counters]) => ({
    node,
    replicas: counters.size,
    led: share(byNode.get(node) ?? 0),
    applied: share([...counters.keys()].reduce((sum, range) => sum + byRange.get(range)!, 0)),
  }))
}
