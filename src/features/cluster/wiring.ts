import type { NodeParts } from '../../node/wiring/parts.ts'
import type { NodeStatus } from './node-service/status.ts'
import { clusterRoutes } from './routes.ts'

export function wireCluster({ cluster, status }: NodeParts & { status(): NodeStatus }) {
  return clusterRoutes(cluster, status)
}
