import { route } from '../../api/define-route.ts'
import type { Output } from '../../api/schema.ts'
import { BrokerError } from '../../base/errors.ts'
import { ROLES, servicesOf } from '../../cluster/roles.ts'
import type { NodeId } from '../../domain/ids.ts'
import type { ServiceRegistry } from '../../rpc/index.ts'
import { MEMBER_STATUS, MEMBERS, SERVICES, STATUS } from './schemas.ts'

type Status = Output<typeof STATUS>

export interface ClusterRouteParts {
  memberList: { list(): Output<typeof MEMBERS> }
  registry: Pick<ServiceRegistry, 'instances'>
  nodes: { status(id: NodeId): Promise<Status> }
}

/** API routes for members and services. `status` returns the status of this node. */
export function clusterRoutes({ memberList, registry, nodes }: ClusterRouteParts, status: () => Status) {
  return [
    route('GET /status', {
      role: 'read',
      tag: 'cluster',
      summary: 'Show the listeners, cluster and health of the responding node.',
      result: STATUS,
      handle: status,
    }),
    route('GET /members', {
      role: 'read',
      tag: 'cluster',
      summary: 'List the cluster members as the responding node sees them.',
      result: MEMBERS,
      handle: () => memberList.list(),
    }),
    route('GET /members/{id}', {
      role: 'read',
      tag: 'cluster',
      summary: 'Show one member and the status that it reports.',
      result: MEMBER_STATUS,
      handle: async ({ params }) => {
        const found = memberList.list().members.find(({ id }) => id === params.id)
        if (found === undefined) throw new BrokerError('NOT_FOUND', `There is no node "${params.id}"`)
        return { ...found, status: await nodes.status(found.id as NodeId) }
      },
    }),
    route('GET /services', {
      role: 'read',
      tag: 'cluster',
      summary: 'List the nodes that run each internal gRPC service.',
      result: SERVICES,
      handle: () => {
        const names = servicesOf(ROLES)
        return { services: Object.fromEntries(names.map((name) => [name, registry.instances(name)])) }
      },
    }),
  ]
}
