import { Drain, type DrainOptions } from '../../admin/maintenance/drain.ts'
import { LogLevels } from '../../admin/maintenance/log-levels.ts'
import { eventLevel } from '../../telemetry/logging.ts'
import type { NodeParts } from './parts.ts'

/** Wires draining and log level changes for this node. */
export function createMaintenance(
  { config, cluster, ranges, mqtt, plugins, log }: NodeParts,
  redirectTargetsFor: DrainOptions['redirectTargetsFor'],
): { logLevels: LogLevels; drain: Drain } {
  const { nodes, names } = cluster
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
