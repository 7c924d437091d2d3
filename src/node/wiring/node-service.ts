import type { LogLevels } from '../../admin/maintenance/log-levels.ts'
import { serveLegacyNodes } from '../../admin/node-service/legacy.ts'
import { NodeServer, type NodeServerParts } from '../../admin/node-service/server.ts'
import { NODE_SERVICE } from '../../admin/node-service/service.ts'
import type { NodeStatus } from '../../admin/node-service/status.ts'
import type { Rebalance } from '../../admin/rebalance/rebalance.ts'
import { localShares } from '../../admin/tenants/full-quotas.ts'
import { QuotaAdmin } from '../../admin/tenants/quota-admin.ts'
import type { ApiRoute } from '../../api/index.ts'
import { maintenanceRoutes } from '../../api/v1/maintenance.ts'
import type { RangeAdminServices } from '../../api/v1/ranges.ts'
import { collectNodeStats, type NodeStats, sumOf } from '../../telemetry/node-stats.ts'
import { createMaintenance, createStopPermission } from './maintenance.ts'
import type { NodeParts } from './parts.ts'

export interface NodeServiceParts extends NodeParts {
  rangeAdmin: RangeAdminServices
  rebalance: Rebalance
  status(): NodeStatus
}

/**
 * Serves the `Node` gRPC service. Returns the node's log levels and the HTTP API routes, which work on the same state
 * as the service.
 */
export function serveNodeService(parts: NodeServiceParts): {
  routes: ApiRoute[]
  logLevels: LogLevels
  statistics(): NodeStats
} {
  const { config, cluster, services, plugins, rebalance, status, clock } = parts
  const { collector, rangeAdmin, names } = parts.rangeAdmin
  const { quotas, settings, events } = plugins
  const { traffic, retain } = services.parts
  const { nodes } = cluster
  const { logLevels, drain } = createMaintenance(parts, (node) => rebalance.redirectTargetsFor(node))
  const startedMs = clock.monotonic()
  const statistics = () => {
    const own = collectNodeStats({ traffic, stored: services.stored, events }, (clock.monotonic() - startedMs) / 1_000)
    return sumOf([own, ...(parts.workers?.reports.map((report) => report.statistics) ?? [])])
  }
  const retained = () => retain.tenants(new Set(parts.ranges.led('retain').map(({ id }) => id)))
  const server: NodeServerParts = {
    nodes,
    names,
    status,
    collector,
    rangeAdmin,
    drain,
    logLevels,
    rebalance,
    quotas: new QuotaAdmin({ nodes, quotas, settings, retain }),
    storedShares: () => localShares({ quotas, settings, retained }),
    statistics: () => ({
      ...statistics(),
      publishes: config.mqtt.sys.enabled && !parts.ranges.isEvicted(),
    }),
  }
  cluster.services.serve(NODE_SERVICE, new NodeServer(server))
  serveLegacyNodes(cluster.control, server)
  const stopPermission = createStopPermission(parts, parts.rangeAdmin)
  return { routes: maintenanceRoutes(logLevels, drain, stopPermission), logLevels, statistics }
}
