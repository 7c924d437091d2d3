import { NodeClient } from '../../admin/node-service/client.ts'
import { legacyNodeAdapter } from '../../admin/node-service/legacy.ts'
import type { ClusterNode } from '../cluster-node.ts'

/** Creates a client of the Node service. Clients hold no state, so each user may have its own. */
export function nodeClientOf({ services, control }: Pick<ClusterNode, 'services' | 'control'>): NodeClient {
  return new NodeClient(services, legacyNodeAdapter(control))
}
