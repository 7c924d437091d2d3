import { ConnectorAdmin } from '../../admin/connectors/connector-admin.ts'
import { ConnectorMetrics } from '../../admin/connectors/metrics.ts'
import { CONNECTORS_SERVICE, connectorsServer } from '../../admin/connectors/service.ts'
import { NodeNames } from '../../admin/node-names.ts'
import type { ApiRoute } from '../../api/index.ts'
import { connectorRoutes } from '../../api/v1/connectors.ts'
import type { Clock } from '../../base/clock.ts'
import type { Logger } from '../../base/logging.ts'
import type { ConnectorControl } from '../../connectors/contract.ts'
import type { ClusterNode } from '../cluster-node.ts'

export interface ConnectorAdminWiring {
  control: ConnectorControl
  cluster: ClusterNode
  /** The roles of this node, from the `node.roles` setting. */
  roles: readonly string[]
  clock: Clock
  log: Logger
}

/** Serves the status of this node's connector partitions, and returns the connectors' API routes and running metrics. */
export function startConnectorAdmin({ control, cluster, roles, clock, log }: ConnectorAdminWiring): {
  routes: ApiRoute[]
  metrics: ConnectorMetrics
} {
  if (roles.includes('mqtt')) cluster.services.serve(CONNECTORS_SERVICE, connectorsServer(control))
  const nodes = cluster.services.client(CONNECTORS_SERVICE)
  const names = new NodeNames(() => cluster.memberList.list().members)
  const metrics = new ConnectorMetrics({ control, nodes, clock, log })
  metrics.start()
  return { routes: connectorRoutes(new ConnectorAdmin({ control, nodes, names, clock, log })), metrics }
}
