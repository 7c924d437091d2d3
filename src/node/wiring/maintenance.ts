import { Drain } from '../../admin/maintenance/drain.ts'
import { LogLevels } from '../../admin/maintenance/log-levels.ts'
import { NodeNames } from '../../admin/node-names.ts'
import type { ApiRoute } from '../../api/index.ts'
import { maintenanceRoutes } from '../../api/v1/maintenance.ts'
import type { NodeId } from '../../base/ids.ts'
import type { Config } from '../../config/index.ts'
import type { MqttServer, RedirectRequest } from '../../mqtt/index.ts'
import { ClusterBroadcast } from '../../rpc/broadcast.ts'
import { eventLevel, type LeveledLogger } from '../../telemetry/logging.ts'
import type { ClusterNode } from '../cluster-node.ts'
import type { Plugins } from '../plugins.ts'
import type { RangeNode } from '../range-node.ts'

export interface MaintenanceParts {
  config: Config
  cluster: ClusterNode
  ranges: RangeNode
  /** The MQTT server, or null if this node has no mqtt role. */
  mqtt: MqttServer | null
  plugins: Plugins
  redirectTargetsFor(node: NodeId): Promise<RedirectRequest['to'] | null>
  log: LeveledLogger
}

/** Wires draining and log level changes for this node, and returns their API routes. */
export function maintenanceApiRoutes({
  config,
  cluster,
  ranges,
  mqtt,
  plugins,
  redirectTargetsFor,
  log,
}: MaintenanceParts): ApiRoute[] {
  const { control } = cluster
  const members = () => cluster.memberList.list().members
  const broadcast = new ClusterBroadcast(control, members, null)
  const names = new NodeNames(members)
  const levels = new LogLevels({
    control,
    broadcast,
    names,
    log,
    configured: config.log.level,
    changed: (level) => plugins.logEvents(eventLevel(level)),
  })
  const drain = new Drain({
    control,
    names,
    redirectTargetsFor,
    log,
    balanceController: ranges.balanceController,
    redirector: mqtt?.redirector ?? null,
    quorumAtRisk: () => ranges.readiness.rangesNeedingSelf(),
    announce: (draining) => cluster.announce(draining),
    connections: () => mqtt?.connections ?? 0,
    perSecond: config.mqtt.rebalance.perSecond,
  })
  return maintenanceRoutes(levels, drain)
}
