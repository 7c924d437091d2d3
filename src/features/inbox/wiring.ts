import { INBOX_SERVICE, InboxClient, InboxServer } from '../../inbox/index.ts'
import { StoredSubscriptions } from '../../mqtt/index.ts'
import { toStoredMessage } from '../messages/proto.ts'
import type { NodeParts } from '../node-parts.ts'

/**
 * Starts the RPC service for persistent sessions (Inbox), and returns a client for it. It runs on nodes with the
 * `inbox` role, which store the sessions. It also runs on nodes with the `mqtt` role, because only those can enforce
 * the tenants' quotas.
 */
export function startInbox({ config, cluster, dataPlane, plugins, clock }: NodeParts): InboxClient {
  const { roles } = config.node
  const { inbox, table } = dataPlane.parts
  const editor = new StoredSubscriptions({
    ...dataPlane.parts,
    clock,
    auth: plugins.auth,
    settings: plugins.settings,
    quotas: table.quotas,
    memory: table.memory,
  })
  const server = new InboxServer({
    inbox,
    editor,
    quotaEnforcers: roles.includes('mqtt') ? null : cluster.services.client({ ...INBOX_SERVICE, role: 'mqtt' }),
    present: (message) => toStoredMessage(message, clock, true),
    clock,
  })
  if (roles.includes('inbox') || roles.includes('mqtt')) cluster.services.serve(INBOX_SERVICE, server)
  return new InboxClient(cluster.services)
}
