import type { ConnectorInboxes, ConnectorInboxState } from '../contract.ts'
import { type InboxRanges, inboxKey, propose, queryAt } from '../ranges.ts'
import type { SessionOwnership } from '../sessions/session-ownership.ts'
import { NEVER_SECONDS } from '../sessions/store/session-record.ts'
import { inboxStart } from '../store/schema.ts'
import type { Response } from '../store/tables.ts'

/**
 * Placeholder limits for opening a connector's queue. The command requires limits, but a connector's queue ignores them
 * and keeps its configured ones.
 */
const UNUSED_LIMITS = { messagesMax: 0, bytesMax: 0, dropPolicy: 'newest', filtersMax: 0 } as const

/**
 * The client for the stored queues of connectors. It sends each operation as a command to the range that stores the
 * queue.
 */
export function connectorInboxes(ranges: InboxRanges, ownership: SessionOwnership, node: string): ConnectorInboxes {
  return {
    configure: async (key, setup) =>
      stateOf(await propose(ranges, { type: 'configure', key: inboxKey(key), ...setup })),
    retire: async (key) => stateOf(await propose(ranges, { type: 'retire', key: inboxKey(key) })),
    backlog: (key) => queryAt(ranges, { type: 'backlog', key: inboxKey(key) }),
    async attach(request) {
      const { tenant, inbox, connection } = request
      const { incarnation, attachment } = await ownership.attach(
        {
          type: 'attach',
          key: inboxStart(tenant, inbox),
          connection,
          node: node,
          cleanStart: false,
          expirySeconds: NEVER_SECONDS,
          will: null,
          user: '',
          address: '',
          protocol: 5,
          limits: UNUSED_LIMITS,
        },
        request,
      )
      return { tenant, inbox, incarnation, connection, attachment }
    },
  }
}

function stateOf(response: Response): ConnectorInboxState | null {
  return typeof response === 'object' && response.type === 'configured' ? response : null
}
