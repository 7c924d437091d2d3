import { hashText, murmurFinish, pickByRendezvous } from '../../base/bytes/hash.ts'
import type { NodeId } from '../../domain/ids.ts'

/**
 * A connector's topics are divided into partitions. Returns the node that runs each partition (null if `nodes` is
 * empty). The result is deterministic, so all nodes agree on it.
 *
 * Partitions are assigned by rendezvous hashing, in rounds in which each node gets at most one. This spreads even a few
 * partitions evenly.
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
