import { collectNodeStats, type NodeStats, sumOf } from '../../../telemetry/node-stats.ts'
import type { Drain } from '../../maintenance/drain.ts'
import type { LogLevels } from '../../maintenance/log-levels.ts'
import type { Rebalance } from '../../maintenance/rebalance.ts'
import { createMaintenance } from '../../maintenance/wiring.ts'
import type { NodeParts } from '../../node-parts.ts'
import type { RangeAdmins } from '../../ranges/routes.ts'
import { localShares } from '../../tenant/full-quotas.ts'
import { QuotaAdmin } from '../../tenant/quota-admin.ts'
import { NodeServer, type NodeServerParts } from './server.ts'
import { NODE_SERVICE } from './service.ts'
import type { NodeStatus } from './status.ts'

export interface NodeServiceParts extends NodeParts {
  rangeAdmin: RangeAdmins
  rebalance: Rebalance
  status(): NodeStatus
}

/** Serves the `Node` gRPC service. Returns the state that it shares with the HTTP API. */
export function serveNodeService(parts: NodeServiceParts): {
  drain: Drain
  logLevels: LogLevels
  statistics(): NodeStats
} {
  const { config, cluster, dataPlane, plugins, rebalance, status, clock } = parts
  const { collector, rangeAdmin, names } = parts.rangeAdmin
  const { quotas, settings, events } = plugins
  const { traffic, retain, table } = dataPlane.parts
  const nodes = parts.nodeClient
  const { logLevels, drain } = createMaintenance(parts, (node) => rebalance.redirectTargetsFor(node))
  const startedMs = clock.monotonic()
  const statistics = () => {
    const counts = { cleanMembers: table.members, sockets: parts.mqtt?.acceptedSockets ?? 0 }
    const own = collectNodeStats(
      { traffic, stored: dataPlane.stored, events, ...counts },
      (clock.monotonic() - startedMs) / 1_000,
    )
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
  return { drain, logLevels, statistics }
}
