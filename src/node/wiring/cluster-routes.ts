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
    version: { type: 'string', description: 'of the program; behind a +, which build of it' },
    zone: { type: ['string', 'null'] },
    roles: { type: 'array', items: { type: 'string' } },
    self: { type: 'boolean', description: 'the node that answers' },
  },
}

/** What operators see of nodes and their services, over HTTP. `status`: of this node. */
export function clusterRoutes({ roster, registry, control }: ClusterNode, status: () => object): ApiRoute[] {
  const place = { method: 'GET', role: 'read', tag: 'cluster' } as const
  return [
    {
      ...{ ...place, path: '/status', summary: 'Tells of the node that is asked: listeners, cluster, health.' },
      answer: status,
    },
    {
      ...{ ...place, path: '/members', summary: 'Lists the nodes of the cluster, as the one that is asked sees them.' },
      result: {
        type: 'object',
        properties: { cluster: { type: 'object' }, members: { type: 'array', items: member } },
      },
      answer: () => roster.list(),
    },
    {
      ...{ ...place, path: '/members/:id', summary: 'Tells of one node, with the status that it gives of itself.' },
      answer: async ({ params }) => {
        const found = roster.list().members.find(({ id }) => id === params.id)
        if (found === undefined) throw new BrokerError('NOT_FOUND', `There is no node "${params.id}"`)
        return { ...found, status: await control.statusOf(found.id) }
      },
    },
    {
      ...{ ...place, path: '/services', summary: 'Lists the instances of each service.' },
      answer: () => {
        const names = servicesOf(ROLES)
        return { services: Object.fromEntries(names.map((name) => [name, registry.instances(name)])) }
      },
    },
  ]
}
