import { hasMatchingRole } from '../../cluster/roles.ts'
import { createDistClient, DIST_SERVICE, type DistClient, DistServer } from '../../dist/index.ts'
import type { NodeParts } from '../node-parts.ts'

/**
 * Starts the Dist (subscription routing) service and returns its client. A node serves it only if it has the `dist`
 * role or keeps a copy of the routing table.
 */
export function startDist({ config, cluster, dataPlane }: NodeParts): DistClient {
  const { roles } = config.node
  const client = createDistClient(cluster.services)
  const hasTable = hasMatchingRole(roles)
  if (hasTable || roles.includes('dist')) {
    const forwardTo = hasTable ? null : client.remote
    cluster.services.serve(
      DIST_SERVICE,
      new DistServer({ dist: dataPlane.parts.dist, node: cluster.underlay.self.id, forwardTo }),
    )
  }
  return client
}
