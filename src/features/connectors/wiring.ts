import type { ConnectorControl } from '../../connectors/contract.ts'
import { DeadLetterAdmin } from '../dead-letters/admin.ts'
import type { NodeParts } from '../node-parts.ts'
import { ConnectorAdmin } from './connector-admin.ts'
import { ConnectorMetrics } from './metrics.ts'
import { connectorRoutes } from './routes.ts'
import { CONNECTORS_SERVICE, connectorsServer } from './service.ts'

/** Serves the status of the connectors that run on this node, and starts collecting the metrics of all connectors. */
export function startConnectorStatus(
  control: ConnectorControl,
  { config, cluster, clock, log }: NodeParts,
): ConnectorMetrics {
  if (config.node.roles.includes('mqtt')) cluster.services.serve(CONNECTORS_SERVICE, connectorsServer(control))
  const metrics = new ConnectorMetrics({ control, nodes: cluster.services.client(CONNECTORS_SERVICE), clock, log })
  metrics.start()
  return metrics
}

export function wireConnectors({
  cluster,
  connectors: { control },
  dataPlane,
  clock,
  log,
}: NodeParts & { connectors: { control: ConnectorControl } }) {
  const nodes = cluster.services.client(CONNECTORS_SERVICE)
  const { deadLetters } = dataPlane.parts.inbox
  const admin = new ConnectorAdmin({ control, deadLetters, nodes, names: cluster.names, clock, log })
  return connectorRoutes(admin, new DeadLetterAdmin(deadLetters, clock))
}
