import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import { describeClaim } from '../../cluster/underlay/shell/event-log.ts'
import { hasCurrentMetadata, type NodeParts } from '../../features/node-parts.ts'
import type { Barrier } from '../../mqtt/index.ts'

const CHECK_MS = 1_000
const REJOINING = 'Refusing clients until this node has the metadata of the cluster that it has joined'

/**
 * Disconnects and refuses all clients while an older cluster claims this node: see `ClusterIdentity.claimed`. If they
 * leave no data behind, the node then joins that cluster. Any node that has dissolved its own cluster refuses clients
 * until it has the metadata of the other.
 */
export function followClaim({ cluster, ranges, dataPlane, workers, clock, stops }: NodeParts): void {
  const checks = new BackgroundTask(clock, () => {
    const { claimedBy } = cluster
    const notice =
      claimedBy !== null ? describeClaim(claimedBy) : hasCurrentMetadata({ cluster, ranges }) ? null : REJOINING
    const barriers = notice === null ? [] : [barrierOf(notice)]
    dataPlane.parts.barriers.set('cluster', barriers)
    workers?.setNodeBarriers(barriers)
    if (claimedBy !== null) cluster.updateUserData()
    return notice === null ? null : CHECK_MS
  })
  if (cluster.claimedBy !== null) checks.run()
  const unwatch = cluster.underlay.on(({ type }) => {
    if (type === 'claimed' || (type === 'adopted' && ranges.hasAbandonedMetadata)) checks.run()
  })
  stops.push(() => checks.stop(), unwatch)
}

function barrierOf(notice: string): Barrier {
  const cause = 'this node is separated from its cluster'
  return { kind: 'cluster', tenants: { except: [] }, filters: null, refusesClients: true, cause, notice }
}
