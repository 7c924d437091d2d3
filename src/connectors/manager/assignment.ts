import { hashText, murmurFinish, pickByRendezvous } from '../../base/hash.ts'
import type { NodeId } from '../../base/ids.ts'

/**
 * Assigns each partition of a connector to a node, or to null if there is none. All nodes that see the same `nodes` get
 * the same result. It is rendezvous hashing in rounds: no node gets a further partition until every node has as many,
 * so the partitions are spread evenly even if there are only two.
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
