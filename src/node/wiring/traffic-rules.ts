import { followRules } from '../../admin/traffic-rules/records.ts'
import { TrafficBalancer } from '../../admin/traffic-rules/traffic-balancer.ts'
import { TrafficRulesAdmin } from '../../admin/traffic-rules/traffic-rules-admin.ts'
import type { ApiRoute } from '../../api/index.ts'
import { trafficRoutes } from '../../api/v1/traffic-rules.ts'
import type { BalancerPlugin } from '../../plugin/index.ts'
import { ServiceDirectory } from '../../rpc/index.ts'
import type { NodeParts } from './parts.ts'

/**
 * Sets up the traffic rules, which direct tenants to particular nodes. The returned `balancer` applies them to
 * connecting clients.
 */
export function openTraffic({ cluster, ranges, plugins, log }: NodeParts): {
  balancer: BalancerPlugin
  routes: ApiRoute[]
} {
  const directory = new ServiceDirectory(cluster.registry, 'mqtt')
  followRules(ranges.meta, directory, log)
  const { names } = cluster
  return {
    balancer: new TrafficBalancer({ directory, plugin: plugins.balancer, tags: cluster.tags }),
    routes: trafficRoutes(
      new TrafficRulesAdmin({ meta: ranges.metaRanges, state: () => ranges.meta.state, directory, names, log }),
    ),
  }
}
