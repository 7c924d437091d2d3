import { NodeNames } from '../../admin/node-names.ts'
import { followRules } from '../../admin/traffic-rules/records.ts'
import { TrafficBalancer } from '../../admin/traffic-rules/traffic-balancer.ts'
import { TrafficRulesAdmin } from '../../admin/traffic-rules/traffic-rules-admin.ts'
import type { ApiRoute } from '../../api/index.ts'
import { trafficRoutes } from '../../api/v1/traffic-rules.ts'
import type { Logger } from '../../base/logging.ts'
import type { BalancerPlugin } from '../../plugin/index.ts'
import { ServiceDirectory } from '../../rpc/index.ts'
import type { ClusterNode } from '../cluster-node.ts'
import type { RangeNode } from '../range-node.ts'

export interface TrafficParts {
  cluster: ClusterNode
  ranges: RangeNode
  /** The configured balancer plugin, which may redirect connecting clients to other nodes. */
  plugin: BalancerPlugin
  log: Logger
}

/**
 * Sets up the traffic rules, which direct tenants to particular nodes. The returned `balancer` applies them to
 * connecting clients.
 */
export function openTraffic({ cluster, ranges, plugin, log }: TrafficParts): {
  balancer: BalancerPlugin
  routes: ApiRoute[]
} {
  const directory = new ServiceDirectory(cluster.registry, 'mqtt')
  followRules(ranges.meta, directory, log)
  const names = new NodeNames(() => cluster.memberList.list().members)
  return {
    balancer: new TrafficBalancer({ directory, plugin, tags: cluster.tags }),
    routes: trafficRoutes(new TrafficRulesAdmin({ meta: ranges.metaRanges, directory, names, log })),
  }
}
