import { Rebalance, type RebalanceSettings } from '../../admin/rebalance/rebalance.ts'
import type { Clock } from '../../base/clock.ts'
import type { Health } from '../../base/health.ts'
import type { Logger } from '../../base/logging.ts'
import type { MqttServer } from '../../mqtt/index.ts'
import type { ClusterNode } from '../cluster-node.ts'
import { nodeClientOf } from './node-client.ts'

export interface RebalanceParts {
  cluster: ClusterNode
  /** The MQTT server, or null if this node lacks the `mqtt` role and so accepts no clients. */
  mqtt: MqttServer | null
  health(): Health
  settings: RebalanceSettings
  clock: Clock
  log: Logger
}

/** Starts connection rebalancing on this node. It is triggered by the API, by other nodes, or automatically. */
export function startRebalance(parts: RebalanceParts): Rebalance {
  const { cluster, mqtt, health, settings, clock, log } = parts
  const rebalance = new Rebalance({
    nodes: nodeClientOf(cluster),
    redirector: mqtt?.redirector ?? null,
    health,
    settings,
    clock,
    log,
    members: () => cluster.memberList.list().members,
    connections: () => mqtt?.connections ?? 0,
  })
  rebalance.start()
  return rebalance
}
