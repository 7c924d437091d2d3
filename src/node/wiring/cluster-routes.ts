import type { ApiRoute } from '../../api/index.ts'
import { MEMBER_STATUS, MEMBERS, SERVICES, STATUS } from '../../api/v1/cluster-schemas.ts'
import { BrokerError } from '../../base/errors.ts'
import { ROLES, servicesOf } from '../../cluster/roles.ts'
import type { ClusterNode } from '../cluster-node.ts'

/** API routes for members and services. `status` returns the status of this node. */
export function clusterRoutes(cluster: ClusterNode, status: () => object): ApiRoute[] {
  const { memberList, registry, nodes } = cluster
  const common = { method: 'GET', role: 'read', tag: 'cluster' } as const
  return [
    {
      ...common,
      path: '/status',
      summary: 'Show the listeners, cluster and health of the responding node.',
      result: STATUS,
      handle: status,
    },
    {
      ...common,
      path: '/members',
      summary: 'List the cluster members as the responding node sees them.',
      result: MEMBERS,
      handle: () => memberList.list(),
    },
    {
      ...common,
      path: '/members/:id',
      summary: 'Show one member and the status that it reports.',
      result: MEMBER_STATUS,
      handle: async ({ params }) => {
        const found = memberList.list().members.find(({ id }) => id === params.id)
        if (found === undefined) throw new BrokerError('NOT_FOUND', `There is no node "${params.id}"`)
        return { ...found, status: await nodes.status(found.id) }
      },
    },
    {
      ...common,
      path: '/services',
      summary: 'List the nodes that run each internal gRPC service.',
      result: SERVICES,
      handle: () => {
        const names = servicesOf(ROLES)
        return { services: Object.fromEntries(names.map((name) => [name, registry.instances(name)])) }
      },
    },
  ]
}
