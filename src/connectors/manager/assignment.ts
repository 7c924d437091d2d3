import { hashText, murmurFinish, pickByRendezvous } from '../../base/hash.ts'
import type { NodeId } from '../../base/ids.ts'

/**
 * Assigns each partition of a connector to a node, or to null if `nodes` is empty. The same `nodes` give the same
 * result on every node. It uses rendezvous hashing in rounds, and each node gets at most one partition per round. This
 * spreads even a few partitions evenly.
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
