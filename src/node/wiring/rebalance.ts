import { Rebalance } from '../../admin/rebalance/rebalance.ts'
import type { Health } from '../../base/health.ts'
import type { NodeParts } from './parts.ts'

/** Starts connection rebalancing on this node. It is triggered by the API, by other nodes, or automatically. */
export function startRebalance({ config, cluster, mqtt, clock, log }: NodeParts, health: () => Health): Rebalance {
  const rebalance = new Rebalance({
    nodes: cluster.nodes,
    redirector: mqtt?.redirector ?? null,
    health,
    settings: config.mqtt.rebalance,
    clock,
    log,
    members: cluster.members,
    connections: () => mqtt?.connections ?? 0,
  })
  rebalance.start()
  return rebalance
}
