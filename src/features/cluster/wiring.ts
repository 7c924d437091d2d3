import type { NodeParts } from '../node-parts.ts'
import type { NodeStatus } from './node-service/status.ts'
import { clusterRoutes } from './routes.ts'

export function wireCluster({ cluster, nodeClient, status }: NodeParts & { status(): NodeStatus }) {
  const { memberList, registry } = cluster
  return clusterRoutes({ memberList, registry, nodes: nodeClient }, status)
}
