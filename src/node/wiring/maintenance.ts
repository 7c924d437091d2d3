import { Drain } from '../../admin/maintenance/drain.ts'
import { LogLevels } from '../../admin/maintenance/log-levels.ts'
import { NodeNames } from '../../admin/node-names.ts'
import type { NodeId } from '../../base/ids.ts'
import type { Config } from '../../config/index.ts'
import type { MqttServer, RedirectRequest } from '../../mqtt/index.ts'
import { eventLevel, type LeveledLogger } from '../../telemetry/logging.ts'
import type { ClusterNode } from '../cluster-node.ts'
import type { Plugins } from '../plugins.ts'
import type { RangeNode } from '../range-node.ts'
import { nodeClientOf } from './node-client.ts'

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

/** Wires draining and log level changes for this node. */
export function createMaintenance({
  config,
  cluster,
  ranges,
  mqtt,
  plugins,
  redirectTargetsFor,
  log,
}: MaintenanceParts): { logLevels: LogLevels; drain: Drain } {
  const nodes = nodeClientOf(cluster)
  const members = () => cluster.memberList.list().members
  const names = new NodeNames(members)
  const logLevels = new LogLevels({
    nodes,
    names,
    log,
    configured: config.log.level,
    changed: (level) => plugins.logEvents(eventLevel(level)),
  })
  const drain = new Drain({
    nodes,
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
  return { logLevels, drain }
}
