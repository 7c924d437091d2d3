import type { BalancerPlugin } from '../../plugin/index.ts'
import { ServiceDirectory } from '../../rpc/index.ts'
import type { NodeParts } from '../node-parts.ts'
import { TrafficRulesAdmin } from './admin.ts'
import { TrafficBalancer } from './balancer.ts'
import { followRules } from './records.ts'
import { trafficRoutes } from './routes.ts'

export interface NodeTraffic {
  balancer: BalancerPlugin
  directory: ServiceDirectory
}

/**
 * Sets up the traffic rules, which direct tenants to particular nodes. The returned `balancer` applies them to
 * connecting clients.
 */
export function openTraffic({ cluster, ranges, plugins, log }: NodeParts): NodeTraffic {
  const directory = new ServiceDirectory(cluster.registry, 'mqtt')
  followRules(ranges.meta, directory, log)
  return { directory, balancer: new TrafficBalancer({ directory, plugin: plugins.balancer, tags: cluster.tags }) }
}

export function wireTraffic({
  cluster: { names },
  ranges,
  traffic: { directory },
  log,
}: NodeParts & { traffic: NodeTraffic }) {
  return trafficRoutes(
    new TrafficRulesAdmin({ meta: ranges.metaRanges, state: () => ranges.meta.state, directory, names, log }),
  )
}
