import { hasMatchingRole } from '../../cluster/roles.ts'
import { createDistClient, DIST_SERVICE, type DistClient, DistServer, legacyDist } from '../../dist/index.ts'
import { toStoredMessage } from '../../features/messages/proto.ts'
import { INBOX_SERVICE, InboxClient, InboxServer, legacyInbox, serveLegacyInbox } from '../../inbox/index.ts'
import { StoredSubscriptions } from '../../mqtt/index.ts'
import type { NodeParts } from './parts.ts'

/**
 * Starts the Dist (subscription routing) service and returns its client. A node serves it only if it has the `dist`
 * role or keeps a copy of the routing table.
 */
export function startDist({ config, cluster, services }: NodeParts): DistClient {
  const { roles } = config.node
  const { members, names } = cluster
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
 * Starts the RPC service for persistent sessions (Inbox), and returns a client for it. It runs on nodes with the
 * `inbox` role, which store the sessions. It also runs on nodes with the `mqtt` role, because only those can enforce
 * the tenants' quotas.
 */
export function startInbox({ config, cluster, services, plugins, clock }: NodeParts): InboxClient {
  const { roles } = config.node
  const { inbox, table } = services.parts
  const editor = new StoredSubscriptions({
    ...services.parts,
    clock,
    settings: plugins.settings,
    quotas: table.quotas,
    memory: table.memory,
  })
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
