import { toStoredMessage } from '../../admin/messages/proto.ts'
import { NodeNames } from '../../admin/node-names.ts'
import type { Clock } from '../../base/clock.ts'
import { hasMatchingRole } from '../../cluster/roles.ts'
import { createDistClient, DIST_SERVICE, type DistClient, DistServer, legacyDist } from '../../dist/index.ts'
import { INBOX_SERVICE, InboxClient, InboxServer, legacyInbox, serveLegacyInbox } from '../../inbox/index.ts'
import { StoredSubscriptions } from '../../mqtt/index.ts'
import type { SettingsSource } from '../../tenant/index.ts'
import type { ClusterNode } from '../cluster-node.ts'
import type { Services } from '../services.ts'

export interface DataServiceParts {
  /** The roles of this node, from the `node.roles` setting. */
  roles: readonly string[]
  cluster: ClusterNode
  services: Services
  settings: SettingsSource
  clock: Clock
}

/** Serves Dist on a node that has a route table or the `dist` role, and returns its client. */
export function startDist({ roles, cluster, services }: DataServiceParts): DistClient {
  const members = () => cluster.memberList.list().members
  const names = new NodeNames(members)
  const idOf = (name: string) =>
    members().find(({ id, state }) => state !== 'left' && names.of(id) === name)?.id ?? name
  const client = createDistClient(cluster.services, legacyDist(cluster.control, idOf))
  const hasTable = hasMatchingRole(roles)
  if (hasTable || roles.includes('dist')) {
    const forwardTo = hasTable ? null : client.remote
    cluster.services.serve(
      DIST_SERVICE,
      new DistServer({ dist: services.parts.dist, node: cluster.underlay.self.id, forwardTo }),
    )
  }
  return client
}

/**
 * Starts the Inbox (persistent session) service and returns its client. Nodes with the `inbox` role serve it. Nodes
 * with the `mqtt` role serve it too, because they enforce the tenants' quotas.
 */
export function startInbox({ roles, cluster, services, settings, clock }: DataServiceParts): InboxClient {
  const { inbox, routes, table } = services.parts
  const editor = new StoredSubscriptions({ inbox, routes, settings, quotas: table.quotas })
  const legacy = legacyInbox(cluster.control, () => server)
  const server: InboxServer = new InboxServer({
    inbox,
    editor,
    quotaEnforcers: roles.includes('mqtt') ? null : cluster.services.client({ ...INBOX_SERVICE, role: 'mqtt' }, legacy),
    present: (message) => toStoredMessage(message, clock, true),
    clock,
  })
  if (roles.includes('inbox') || roles.includes('mqtt')) cluster.services.serve(INBOX_SERVICE, server)
  serveLegacyInbox(cluster.control, editor)
  return new InboxClient(cluster.services, server)
}
