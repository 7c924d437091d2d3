import { ConnectorAdmin } from '../../admin/connectors/connector-admin.ts'
import { ConnectorMetrics } from '../../admin/connectors/metrics.ts'
import { CONNECTORS_SERVICE, connectorsServer } from '../../admin/connectors/service.ts'
import type { ApiRoute } from '../../api/index.ts'
import { connectorRoutes } from '../../api/v1/connectors.ts'
import type { ConnectorControl } from '../../connectors/contract.ts'
import type { NodeParts } from './parts.ts'

/**
 * Starts the RPC service that reports the status of the connectors running on this node. Returns the HTTP API routes
 * and the metrics for connectors.
 */
export function startConnectorAdmin(
  control: ConnectorControl,
  { config, cluster, clock, log }: NodeParts,
): {
  routes: ApiRoute[]
  metrics: ConnectorMetrics
} {
  if (config.node.roles.includes('mqtt')) cluster.services.serve(CONNECTORS_SERVICE, connectorsServer(control))
  const nodes = cluster.services.client(CONNECTORS_SERVICE)
  const { names } = cluster
  const metrics = new ConnectorMetrics({ control, nodes, clock, log })
  metrics.start()
  return { routes: connectorRoutes(new ConnectorAdmin({ control, nodes, names, clock, log })), metrics }
}
