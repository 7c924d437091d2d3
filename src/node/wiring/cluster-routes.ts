import type { ApiRoute, Schema } from '../../api/index.ts'
import { BrokerError } from '../../base/errors.ts'
import { ROLES, servicesOf } from '../../cluster/roles.ts'
import type { ClusterNode } from '../cluster-node.ts'

const member: Schema = {
  type: 'object',
  properties: {
    name: { type: 'string' },
    id: { type: 'string' },
    state: { enum: ['alive', 'suspect', 'dead', 'left'] },
    stopped: { type: 'boolean', description: 'the node was stopped cleanly and has not failed; its state is `dead`' },
    since: { type: 'string', format: 'date-time' },
    version: { type: 'string', description: 'FlockMQ version, as VERSION or VERSION+BUILD' },
    zone: { type: ['string', 'null'] },
    roles: { type: 'array', items: { type: 'string' } },
    self: { type: 'boolean', description: 'true for the responding node' },
  },
}

/** API routes for members and services. `status` returns the status of this node. */
export function clusterRoutes(cluster: ClusterNode, status: () => object): ApiRoute[] {
  const { memberList, registry, nodes } = cluster
  const common = { method: 'GET', role: 'read', tag: 'cluster' } as const
  return [
    {
      ...common,
      path: '/status',
      summary: 'Show the listeners, cluster and health of the responding node.',
      handle: status,
    },
    {
      ...common,
      path: '/members',
      summary: 'List the cluster members as the responding node sees them.',
      result: {
        type: 'object',
        properties: { cluster: { type: 'object' }, members: { type: 'array', items: member } },
      },
      handle: () => memberList.list(),
    },
    {
      ...common,
      path: '/members/:id',
      summary: 'Show one member and the status that it reports.',
      handle: async ({ params }) => {
        const found = memberList.list().members.find(({ id }) => id === params.id)
        if (found === undefined) throw new BrokerError('NOT_FOUND', `There is no node "${params.id}"`)
        return { ...found, status: await nodes.status(found.id) }
      },
    },
    {
      ...common,
      path: '/services',
      summary: 'List the nodes that run each service of the broker.',
      handle: () => {
        const names = servicesOf(ROLES)
        return { services: Object.fromEntries(names.map((name) => [name, registry.instances(name)])) }
      },
    },
  ]
}
