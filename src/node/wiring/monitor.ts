import { clusterBalancing } from '../../admin/monitor/balancing.ts'
import { Monitor } from '../../admin/monitor/monitor.ts'
import { MONITOR_SERVICE, MonitorServer } from '../../admin/monitor/service.ts'
import { clusterTolerance } from '../../admin/monitor/tolerance.ts'
import type { ApiRoute } from '../../api/index.ts'
import { monitorRoutes } from '../../api/v1/monitor.ts'
import type { RangeAdminServices } from '../../api/v1/ranges.ts'
import { History } from '../../telemetry/history.ts'
import { cpuTimeMs } from '../busy-time.ts'
import type { NodeParts } from './parts.ts'
import { settingsStatus } from './settings.ts'

/**
 * Starts recording the traffic history, and serves the `Monitor` gRPC service. Returns the HTTP API routes that expose
 * the history and the service.
 */
export function startMonitor(
  parts: NodeParts,
  { stores }: RangeAdminServices,
): { routes: ApiRoute[]; usage: MonitorServer['usage'] } {
  const { cluster, ranges, services, plugins, clock, stops } = parts
  const { readiness, storeReports } = ranges
  const history = new History({
    traffic: services.parts.traffic,
    drops: plugins.events.drops,
    storedByTenant: services.storedByTenant,
    cpuMs: cpuTimeMs,
    clock,
  })
  history.start()
  services.parts.states.onDeleted((tenant) => history.forget(tenant))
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
    status: (node, deadlineMs) => cluster.nodes.status(node, { deadlineMs }),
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
  return { routes: monitorRoutes(monitor), usage: () => server.usage() }
}
