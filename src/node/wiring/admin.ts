import { type Health, type HealthReason, healthFrom, STANDBY_PART } from '../../cluster/health.ts'
import type { NodeStatus } from '../../features/cluster/node-service/status.ts'
import { serveNodeService } from '../../features/cluster/node-service/wiring.ts'
import type { Replacement } from '../../features/cluster/replacement.ts'
import { settingsStatus } from '../../features/config/agreed/wiring.ts'
import { Rebalance } from '../../features/maintenance/rebalance.ts'
import { connectionsOf, type NodeParts, redirectorOf } from '../../features/node-parts.ts'
import { clusterBalancing, clusterTolerance } from '../../features/overview/placement.ts'
import type { RangeAdmins } from '../../features/ranges/routes.ts'
import { createRangeAdmins } from '../../features/ranges/wiring.ts'
import { startTenantDeletion, type TenantDeletion } from '../../features/tenant/deletion/wiring.ts'
import type { DiskPort } from '../../runtime/ports.ts'
import type { StatusPort } from '../contract.ts'
import { openReplacement } from './members.ts'

/** The classes with which operators and other nodes manage this node. */
export interface NodeAdmin extends ReturnType<typeof serveNodeService> {
  rangeAdmin: RangeAdmins
  replacement: Replacement
  rebalance: Rebalance
  deletion: TenantDeletion
  health(): Health
  status(): NodeStatus
}

export function startAdmin(node: NodeParts, disk: DiskPort, endpoints: StatusPort): NodeAdmin {
  const { config, cluster, clock, log, stops } = node
  const rangeAdmin = createRangeAdmins(node)
  const replacement = openReplacement(node, disk.succession, rangeAdmin.decommissioner)
  stops.push(() => replacement.stop())
  const health = () => healthOf(node, [...endpoints.health(), ...replacement.health()])
  const status = () => endpoints.completeStatus(statusOf(node, health()))
  const rebalance = new Rebalance({
    nodes: node.nodeClient,
    members: cluster.members,
    redirector: redirectorOf(node),
    connections: () => connectionsOf(node),
    settings: config.mqtt.rebalance,
    health,
    clock,
    log,
  })
  rebalance.start()
  stops.push(() => rebalance.stop())
  const nodeService = serveNodeService({ ...node, rangeAdmin, rebalance, status })
  return { ...nodeService, rangeAdmin, replacement, rebalance, deletion: startTenantDeletion(node), health, status }
}

function statusOf(parts: NodeParts, health: Health): Omit<NodeStatus, 'listeners'> {
  const { config, context, cluster, ranges } = parts
  const notAlive = cluster.memberList.list().members.flatMap(({ id, state }) => (state === 'alive' ? [] : id))
  return {
    name: config.node.name,
    hostId: context.hostId,
    version: context.version,
    connections: connectionsOf(parts),
    tags: config.node.tags,
    cluster: cluster.summary(),
    health,
    tolerance: clusterTolerance(ranges, cluster.names, notAlive),
    balancing: clusterBalancing(ranges, cluster.names, parts.clock.now()),
    slowNodes: ranges.slowNodes.list(),
    encryption: cluster.encryption(),
    settings: settingsStatus(parts),
  }
}

function healthOf({ dataPlane, cluster, ranges, mqtt, workers }: NodeParts, repairs: HealthReason[]): Health {
  const { ready, reasons } = dataPlane.health()
  const standby = repairs.filter(({ part }) => part === STANDBY_PART)
  const waiting = [...standby, ...cluster.health(), ...(mqtt?.portHealth() ?? [])]
  const all = [
    ...repairs.filter(({ part }) => part !== STANDBY_PART),
    ...cluster.oldPeers(),
    ...cluster.clocks(),
    ...cluster.strays(),
    ...waiting,
    ...cluster.networkFaults(),
    ...reasons,
    ...(workers?.health() ?? []),
  ]
  const barriers = dataPlane.parts.barriers.health()
  all.push(...barriers)
  // The main process waits for its workers to be ready, and reports this for the whole node.
  const isSeparated = barriers.some(({ part }) => part === 'cluster') && !cluster.isWorker(cluster.underlay.self.id)
  all.push(...cluster.rpc.health(), ...(mqtt?.health() ?? []), ...(workers?.overload() ?? []))
  if (!ranges.balanceController.draining)
    return healthFrom(ready && waiting.length === 0 && !isSeparated && !workers?.starting, all)
  const drained = { part: 'node', message: 'The node is draining: clients are moved to other nodes' }
  return { ...healthFrom(false, [drained, ...all]), draining: true }
}
