import type {
  ConnectorBacklog,
  ConnectorInboxes,
  ConnectorInboxSetup,
  ConnectorInboxState,
  ConnectorOwnerRequest,
  InboxKey,
  SessionHandle,
} from '../contract.ts'
import type { InboxRanges } from '../feed/types.ts'
import type { SessionOwnership } from '../sessions/session-ownership.ts'
import type { Response } from '../store/command.ts'
import { NEVER_SECONDS } from '../store/records.ts'
import { inboxStart } from '../store/schema.ts'

/**
 * Placeholder limits for opening a connector's queue. The command requires limits, but a connector's queue ignores them
 * and keeps its configured ones.
 */
const UNUSED_LIMITS = { messagesMax: 0, bytesMax: 0, dropPolicy: 'newest', filtersMax: 0 } as const

/**
 * The client for the stored queues of connectors. It sends each operation as a command to the range that stores the
 * queue.
 */
export class ConnectorInboxClient implements ConnectorInboxes {
  readonly #ranges: InboxRanges
  readonly #ownership: SessionOwnership
  readonly #node: string

  constructor(parts: { ranges: InboxRanges; ownership: SessionOwnership; node: string }) {
    this.#ranges = parts.ranges
    this.#ownership = parts.ownership
    this.#node = parts.node
  }

  async configure({ tenant, inbox }: InboxKey, setup: ConnectorInboxSetup): Promise<ConnectorInboxState | null> {
    const key = inboxStart(tenant, inbox)
    return stateOf(await this.#ranges.mutate(key, { type: 'configure', key, ...setup }))
  }

  async retire({ tenant, inbox }: InboxKey): Promise<ConnectorInboxState | null> {
    const key = inboxStart(tenant, inbox)
    return stateOf(await this.#ranges.mutate(key, { type: 'retire', key }))
  }

  async attach(request: ConnectorOwnerRequest): Promise<SessionHandle> {
    const { tenant, inbox, connection } = request
    const { incarnation, attachment } = await this.#ownership.attach(
      {
        type: 'attach',
        key: inboxStart(tenant, inbox),
        connection,
        node: this.#node,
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
  }

  async backlog({ tenant, inbox }: InboxKey): Promise<ConnectorBacklog | null> {
    const key = inboxStart(tenant, inbox)
    return (await this.#ranges.query(key, { type: 'backlog', key })) as ConnectorBacklog | null
  }
}

function stateOf(response: Response): ConnectorInboxState | null {
  return typeof response === 'object' && response.type === 'configured' ? response : null
}
