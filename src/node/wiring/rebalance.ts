import { Rebalance } from '../../admin/rebalance/rebalance.ts'
import type { Health } from '../../cluster/health.ts'
import { connectionsOf, type NodeParts, redirectorOf } from './parts.ts'

/** Starts connection rebalancing on this node. It is triggered by the API, by other nodes, or automatically. */
export function startRebalance(parts: NodeParts, health: () => Health): Rebalance {
  const { config, cluster, clock, log } = parts
  const rebalance = new Rebalance({
    nodes: cluster.nodes,
    redirector: redirectorOf(parts),
    health,
    settings: config.mqtt.rebalance,
    clock,
    log,
    members: cluster.members,
    connections: () => connectionsOf(parts),
  })
  rebalance.start()
  return rebalance
}
