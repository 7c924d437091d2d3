import { nullIfNotFound } from '../base/errors.ts'
import type { SubscriptionOptions } from '../dist/index.ts'
import type { InboxId, TenantId } from '../domain/ids.ts'
import type { QoS } from '../domain/message.ts'
import { PAYLOAD_ROLE } from '../rpc/access/api-roles.ts'
import {
  type ExpireSessionsResponse,
  type GroupQueue,
  INBOX_PROTO,
  type InboxRpc,
  type PeekMessagesResponse,
  type Session,
  type Subscription,
} from '../rpc/generated/inbox.ts'
import type { ServiceDefinition, ServiceHost, Stub } from '../rpc/index.ts'
import type { GroupKey, InboxHead, InboxKey, InboxPage } from './contract.ts'
import { isSessionName } from './store/schema.ts'

/**
 * The deadline of a call to the Inbox service. It is longer than a range's wait for a quorum, so that the caller gets
 * the range's error instead of a timeout.
 */
const DEADLINE_MS = 15_000
/**
 * The deadline of the ExpireSessions call. It is long because one call lists and deletes up to ten batches of sessions,
 * one after another.
 */
const EXPIRE_DEADLINE_MS = 60_000

const READ = { tenantField: 'tenant', idempotent: true, deadlineMs: DEADLINE_MS } as const
const CHANGE = { ...READ, idempotent: false } as const

export const INBOX_SERVICE: ServiceDefinition<InboxRpc> = {
  proto: INBOX_PROTO,
  role: 'inbox',
  methods: {
    getSession: { ...READ, access: 'read' },
    listSessions: { ...READ, access: 'read' },
    peekMessages: { ...READ, access: PAYLOAD_ROLE },
    expireSessions: {
      ...CHANGE,
      deadlineMs: EXPIRE_DEADLINE_MS,
      access: 'operate',
    },
    deleteSession: { ...CHANGE, access: 'operate' },
    listSubscriptions: { ...READ, access: 'read' },
    subscribe: { ...CHANGE, access: 'operate' },
    unsubscribe: { ...CHANGE, access: 'operate' },
    getGroupQueue: { ...READ, access: 'read' },
  },
}

/**
 * A client that calls the Inbox (persistent session) service on any node that runs it. If a session name is invalid,
 * the session is treated as missing.
 */
export class InboxClient {
  readonly #inbox: Stub<InboxRpc>

  constructor(host: ServiceHost) {
    this.#inbox = host.client(INBOX_SERVICE).any
  }

  /** Returns a session, or null if there is none. */
  async head({ tenant, inbox: clientId }: InboxKey, deadlineMs?: number): Promise<InboxHead | null> {
    if (!isSessionName(clientId)) return null
    const session = await this.#inbox.getSession({ tenant, clientId }, { deadlineMs }).catch(nullIfNotFound)
    return session === null ? null : headOf(tenant, session)
  }

  async list(tenant: TenantId, page: InboxPage): Promise<{ heads: InboxHead[]; next: InboxId | null }> {
    const { after = '', limit, prefix = '', detached: offlineOnly = false } = page
    const { sessions, next } = await this.#inbox.listSessions({ tenant, after, limit, prefix, offlineOnly })
    return { heads: sessions.map((session) => headOf(tenant, session)), next: next as InboxId | null }
  }

  /** Returns a page of a session's queue, oldest first, or null if there is no such session. */
  async peek(
    { tenant, inbox: clientId }: InboxKey,
    page: { after: number; limit: number },
  ): Promise<PeekMessagesResponse | null> {
    if (!isSessionName(clientId)) return null
    return await this.#inbox.peekMessages({ tenant, clientId, ...page }).catch(nullIfNotFound)
  }

  /** Deletes a session without publishing its will. Resolves to false if there was none. */
  async remove({ tenant, inbox: clientId }: InboxKey): Promise<boolean> {
    return isSessionName(clientId) && (await this.#inbox.deleteSession({ tenant, clientId })).removed
  }

  /**
   * Deletes one batch of the sessions that have been offline for `idleSeconds`. To continue, pass the response's `next`
   * as `after`, until `next` is null.
   */
  expire(tenant: TenantId, parameters: { idleSeconds: number; after: string }): Promise<ExpireSessionsResponse> {
    return this.#inbox.expireSessions({ tenant, ...parameters })
  }

  /** Returns a page of a session's subscriptions, ordered by filter. */
  async subscriptions(
    { tenant, inbox: clientId }: InboxKey,
    page: { after: string; limit: number },
  ): Promise<{ subscriptions: { filter: string; options: SubscriptionOptions }[]; next: string | null }> {
    const { subscriptions, next } = await this.#inbox.listSubscriptions({ tenant, clientId, ...page })
    return {
      subscriptions: subscriptions.map(({ filter, qos, ...rest }) => ({
        filter,
        options: { qos: qos as QoS, ...rest },
      })),
      next,
    }
  }

  /** Subscribes an offline session and resolves with the SUBACK reason code. Fails with CONFLICT if it is online. */
  async subscribe({ tenant, inbox: clientId }: InboxKey, subscription: Subscription): Promise<number> {
    return (await this.#inbox.subscribe({ tenant, clientId, subscription })).reasonCode
  }

  /** Unsubscribes an offline session and resolves with whether the subscription existed. */
  async unsubscribe({ tenant, inbox: clientId }: InboxKey, filter: string): Promise<boolean> {
    return (await this.#inbox.unsubscribe({ tenant, clientId, filter })).existed
  }

  /** Returns the size of a shared subscription's queue, or null if it has none. */
  groupQueue(group: GroupKey, deadlineMs?: number): Promise<GroupQueue | null> {
    return this.#inbox.getGroupQueue(group, { deadlineMs }).catch(nullIfNotFound)
  }
}

/** Unlike in a head from the store, `detachedAtMs` is civil time here. */
function headOf(tenant: TenantId, session: Session): InboxHead {
  const { clientId, connection, protocol, disconnectedAtMs, ...same } = session
  return {
    ...same,
    tenant,
    inbox: clientId as InboxId,
    connection: connection?.id ?? null,
    node: connection?.nodeId ?? null,
    protocol: protocol as InboxHead['protocol'],
    detachedAtMs: disconnectedAtMs,
  }
}
