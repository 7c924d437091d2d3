import { cpuTimeMs } from '../../process/busy-time.ts'
import { History } from '../../telemetry/history.ts'
import { settingsStatus } from '../config/agreed/wiring.ts'
import type { NodeParts } from '../node-parts.ts'
import type { RangeAdmins } from '../ranges/routes.ts'
import { Monitor } from './monitor.ts'
import { clusterBalancing, clusterTolerance } from './placement.ts'
import { monitorRoutes } from './routes.ts'
import { MONITOR_SERVICE, MonitorServer } from './service.ts'

/**
 * Starts recording the traffic history, and serves the `Monitor` gRPC service.
 */
export function startMonitor(
  parts: NodeParts,
  { stores }: RangeAdmins,
): { monitor: Monitor; usage: MonitorServer['usage'] } {
  const { cluster, ranges, dataPlane, plugins, clock, stops } = parts
  const { readiness, storeReports } = ranges
  const history = new History({
    traffic: dataPlane.parts.traffic,
    drops: plugins.events.drops,
    storedByTenant: dataPlane.storedByTenant,
    cpuMs: cpuTimeMs,
    clock,
  })
  history.start()
  dataPlane.parts.states.onDeleted((tenant) => history.forget(tenant))
  stops.push(async () => history.stop())
  const server = new MonitorServer({
    history,
    members: cluster.members,
    failedLinks: () => readiness.failedLinks(),
    workers: () => parts.workers?.reports.map(({ usage }) => usage) ?? [],
    clock,
  })
  cluster.services.serve(MONITOR_SERVICE, server)
  const monitor = new Monitor({
    monitors: cluster.services.client(MONITOR_SERVICE),
    status: (node, deadlineMs) => parts.nodeClient.status(node, { deadlineMs }),
    members: () => cluster.memberList.list(),
    names: cluster.names,
    stores,
    diskBytes: (node) => storeReports.store(node)?.diskBytes || null,
    settings: () => settingsStatus(parts),
    slowNodes: () => ranges.slowNodes.list(),
    tolerance: (down) => clusterTolerance(ranges, cluster.names, down),
    isCutOff: () => readiness.isCutOff(),
    balancing: () => clusterBalancing(ranges, cluster.names, clock.now()),
    clock,
  })
  return { monitor, usage: () => server.usage() }
}

export function wireOverview({ monitor }: { monitor: Monitor }) {
  return monitorRoutes(monitor)
}
