import { hashText, murmurFinish, pickByRendezvous } from '../../base/hash.ts'
import type { NodeId } from '../../base/ids.ts'

/**
 * Chooses the node that runs each partition of a connector (null if `nodes` is empty). A partition handles a subset of
 * the connector's topics. The result is deterministic, so all nodes agree on it.
 *
 * Partitions are assigned by rendezvous hashing. No node gets a further partition until all nodes have equally many,
 * which spreads even a few partitions evenly.
 */
export function assignPartitions(connectorId: string, partitions: number, nodes: readonly NodeId[]): (NodeId | null)[] {
  let free: readonly NodeId[] = []
  return Array.from({ length: partitions }, (_, partition) => {
    if (free.length === 0) free = nodes
    const node = pickByRendezvous(free, murmurFinish(hashText(`${connectorId}/${partition}`)), scoreOf, (a, b) => a < b)
    free = free.filter((other) => other !== node)
    return node
  })
}

function scoreOf(node: NodeId, keyHash: number): number {
  return murmurFinish(hashText(node, keyHash))
}
