import { within } from '../../base/time/clock.ts'
import { eventLevel } from '../../telemetry/logging.ts'
import { connectionsOf, type NodeParts, redirectorOf } from '../node-parts.ts'
import type { RangeAdmins } from '../ranges/routes.ts'
import { Departure } from './departure.ts'
import { Drain, type DrainOptions } from './drain.ts'
import { Eviction } from './eviction.ts'
import { LogLevels } from './log-levels.ts'
import type { Rebalance } from './rebalance.ts'
import { rebalanceRoutes } from './rebalance-routes.ts'
import { maintenanceRoutes } from './routes.ts'
import { StopPermission } from './stop-permission.ts'

/** The longest wait for the MQTT ports to open or close, which a stalled worker can delay. */
const PORTS_MS_MAX = 1_000

/** Returns null if this node has no mqtt role. */
export function createDeparture(parts: NodeParts): Departure | null {
  const { mqtt, config, clock } = parts
  const redirector = redirectorOf(parts)
  if (mqtt === null || redirector === null) return null
  const noticeMs = config.mqtt.rebalance.noticeSeconds * 1_000
  const listen = (isListening: boolean) => within(clock, PORTS_MS_MAX, mqtt.setListening(isListening))
  return new Departure({ redirector, listen, noticeMs, clock })
}

/** Wires draining and log level changes for this node. */
export function createMaintenance(
  parts: NodeParts,
  redirectTargetsFor: DrainOptions['redirectTargetsFor'],
): { logLevels: LogLevels; drain: Drain } {
  const { config, cluster, ranges, plugins, workers, log } = parts
  const nodes = parts.nodeClient
  const { names } = cluster
  const logLevels = new LogLevels({
    nodes,
    names,
    log,
    configured: config.log.level,
    changed: (level) => {
      plugins.logEvents(eventLevel(level))
      workers?.setLogLevel(level)
    },
  })
  const drain = new Drain({
    nodes,
    portProblem: () => parts.mqtt?.portHealth()[0]?.message,
    names,
    redirectTargetsFor,
    log,
    balanceController: ranges.balanceController,
    departure: parts.departure,
    isEvicting: () => ranges.slowNodes.refusesClients,
    quorumAtRisk: () => ranges.readiness.rangesNeedingSelf(),
    announce: (draining) => cluster.announce(draining),
    connections: () => connectionsOf(parts),
    perSecond: config.mqtt.rebalance.perSecond,
  })
  return { logLevels, drain }
}

/** Lets this node move its clients to other nodes when it is slow. */
export function evictWhenSlow(parts: NodeParts): void {
  const { config, cluster, ranges, departure } = parts
  if (departure === null) return
  const others = () => cluster.registry.instances('mqtt').filter(({ node }) => node !== cluster.underlay.self.id)
  const eviction = new Eviction({
    departure,
    connections: () => connectionsOf(parts),
    references: () => others().flatMap(({ draining, reference }) => (draining ? [] : (reference ?? []))),
    announce: (draining) => cluster.announce(draining),
    isDraining: () => ranges.balanceController.draining,
    perSecond: config.mqtt.rebalance.perSecond,
  })
  ranges.slowNodes.evictWith(eviction)
}

function createStopPermission(
  { cluster, ranges, clock, log }: NodeParts,
  { collector, stores }: RangeAdmins,
): StopPermission {
  return new StopPermission({
    self: cluster.underlay.self.id,
    incarnation: cluster.incarnation,
    settings: ranges.metaSettings,
    collector,
    readiness: ranges.readiness,
    draining: () => stores().flatMap(({ id, draining }) => (draining ? [id] : [])),
    names: cluster.names,
    clock,
    log,
  })
}

export function wireRebalance({ rebalance }: { rebalance: Rebalance }) {
  return rebalanceRoutes(rebalance)
}

export function wireMaintenance(parts: NodeParts & { logLevels: LogLevels; drain: Drain; rangeAdmin: RangeAdmins }) {
  return maintenanceRoutes(parts.logLevels, parts.drain, createStopPermission(parts, parts.rangeAdmin))
}
