import type { Health } from '../../base/health.ts'
import type { BalancingProgress } from '../../kv/balance/index.ts'
import type { FailureTolerance } from '../../kv/controller/availability.ts'

/** A node's status, as `GET /status` shows it. Nodes of older releases omit the optional fields. */
export interface NodeStatus {
  name: string
  hostId: string
  version: string
  connections: number
  tags: readonly string[]
  cluster: ClusterSummary
  listeners: readonly { name: string; type: string; address: string }[]
  health: Omit<Health, 'degraded'> & { degraded?: boolean | undefined }
  tolerance?: FailureTolerance | undefined
  balancing?: BalancingProgress | undefined
}

export interface ClusterSummary {
  name: string
  /** Null until the node has joined a cluster. */
  id: string | null
  members: number
  alive: number
  stopped?: number | undefined
}
