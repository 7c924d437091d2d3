import { compareUtf8 } from '../base/collections/top-k.ts'
import { BrokerError } from '../base/errors.ts'
import { type TimeSource, toCivil } from '../base/time/civil-time.ts'
import type { Clock } from '../base/time/clock.ts'
import type { SubscriptionOptions } from '../dist/index.ts'
import type { InboxId, TenantId } from '../domain/ids.ts'
import type { Message, QoS } from '../domain/message.ts'
import { isValidTopicFilter, parseSharedFilter } from '../domain/topic.ts'
import type * as proto from '../rpc/generated/inbox.ts'
import type { StoredMessage } from '../rpc/generated/message.ts'
import type { ServiceClient } from '../rpc/index.ts'
import { invalidField, pageLimit } from '../rpc/services/validate.ts'
import type { Inbox, InboxHead, InboxKey } from './contract.ts'
import { NEVER_SECONDS } from './sessions/store/session-record.ts'
import { groupInbox, isSessionName } from './store/schema.ts'

const PAGE_MAX = 1_000
/** Maximum bytes in one page of results. A page ends at this size even if it has fewer items than requested. */
const PAGE_BYTES = 1024 * 1024
/** Maximum sessions that one ExpireSessions call checks, so that it responds in time. */
const EXPIRE_MAX = 2_000
/** The number of idle sessions that are checked and deleted concurrently. */
const EXPIRE_SLICE = 200
const SUBSCRIPTION_ID_MAX = 268_435_455

/**
 * Adds and removes the subscriptions of an offline session, and updates the routing table to match. It enforces the
 * tenant's settings and quotas.
 */
export interface SubscriptionEditor {
  subscribe(
    session: InboxHead,
    subscription: SubscriptionOptions & { filter: string; retainHandling: 0 },
  ): Promise<number>
  unsubscribe(session: InboxHead, filter: string): Promise<boolean>
}

export interface InboxServerParts {
  inbox: Pick<Inbox, 'head' | 'list' | 'peek' | 'expire' | 'remove' | 'subscriptionPage' | 'queued'>
  editor: SubscriptionEditor
  /**
   * Forwards Subscribe calls to a node with the `mqtt` role. Only such nodes know a tenant's cluster-wide usage and can
   * enforce its quotas. Null if this node has that role itself.
   */
  quotaEnforcers: Pick<ServiceClient<proto.InboxRpc>, 'alive' | 'remote'> | null
  /** Converts a message to protobuf. */
  present(message: Message): StoredMessage
  clock: Pick<Clock, 'now'>
}

interface OfSession {
  tenant: string
  clientId: string
}

/**
 * Implements the gRPC service `flockmq.inbox.v1.Inbox`, which manages persistent sessions. It works on any session,
 * whichever node leads the range that stores it.
 */
export class InboxServer implements proto.InboxRpc {
  readonly #parts: InboxServerParts

  constructor(parts: InboxServerParts) {
    this.#parts = parts
  }

  async getSession(request: proto.GetSessionRequest): Promise<proto.Session> {
    return sessionOf(await this.#head(request), this.#parts.clock)
  }

  async listSessions(request: proto.ListSessionsRequest): Promise<proto.ListSessionsResponse> {
    const { tenant, after, limit, prefix, offlineOnly: detached } = request
    const page = { ...cursorOf(after), limit: pageLimit(limit, PAGE_MAX), prefix, detached }
    const { heads, next } = await this.#parts.inbox.list(tenant as TenantId, page)
    const kept = fitting(heads, ({ inbox, user }) => inbox + user)
    const sessions = kept.map((head) => sessionOf(head, this.#parts.clock))
    return { sessions, next: kept.length < heads.length ? kept.at(-1)!.inbox : next }
  }

  async peekMessages(request: proto.PeekMessagesRequest): Promise<proto.PeekMessagesResponse> {
    const { inbox, present } = this.#parts
    if (request.after >= 2 ** 52) throw invalidField('after', 'the "next" value of the previous page')
    const page = { after: request.after, limit: pageLimit(request.limit, PAGE_MAX), bytesMax: PAGE_BYTES }
    const { entries, next } = await inbox.peek(await this.#head(request), page)
    const messages = entries.map(({ sequence, message, qos, retain }) => {
      return { sequence, stored: message === null ? null : present({ ...message, qos, retain }) }
    })
    return { messages, next }
  }

  async expireSessions(request: proto.ExpireSessionsRequest): Promise<proto.ExpireSessionsResponse> {
    const { inbox, clock } = this.#parts
    if (request.idleSeconds === null) throw invalidField('idle_seconds', 'set (0 deletes every offline session)')
    const sinceMs = clock.now() - request.idleSeconds * 1_000
    let after: string | null = request.after
    let expired = 0
    for (let done = 0; after !== null && done < EXPIRE_MAX; done += EXPIRE_SLICE) {
      const page = { ...cursorOf(after), limit: EXPIRE_SLICE, detached: true }
      const { heads, next }: { heads: InboxHead[]; next: string | null } = await inbox.list(
        request.tenant as TenantId,
        page,
      )
      const idle = heads.filter(({ detachedAtMs }) => (detachedAtMs ?? sinceMs + 1) <= sinceMs)
      const ended = await Promise.all(idle.map((head) => inbox.expire(head, head.incarnation, sinceMs)))
      expired += ended.filter(Boolean).length
      after = next
    }
    return { expired, next: after }
  }

  async deleteSession(request: proto.DeleteSessionRequest): Promise<proto.DeleteSessionResponse> {
    return { removed: await this.#parts.inbox.remove(keyOf(request)) }
  }

  async listSubscriptions(request: proto.ListSubscriptionsRequest): Promise<proto.ListSubscriptionsResponse> {
    const limit = pageLimit(request.limit, PAGE_MAX)
    const { after } = request
    const stored = await this.#parts.inbox.subscriptionPage(await this.#head(request), { after, limit: limit + 1 })
    const remaining = stored.subscriptions.filter(({ filter }) => compareUtf8(filter, after) > 0)
    const page = fitting(remaining.slice(0, limit), ({ filter }) => filter)
    return {
      subscriptions: page.map(({ filter, options }) => ({ filter, ...options })),
      next: page.length < remaining.length ? page.at(-1)!.filter : null,
    }
  }

  async subscribe(request: proto.SubscribeRequest): Promise<proto.SubscribeResponse> {
    const { editor, quotaEnforcers } = this.#parts
    const { filter, qos, noLocal, retainAsPublished, subscriptionId } = request.subscription
    checkFilter(filter)
    if (qos > 2) throw invalidField('qos', '0, 1 or 2')
    if (subscriptionId > SUBSCRIPTION_ID_MAX) throw invalidField('subscription_id', `at most ${SUBSCRIPTION_ID_MAX}`)
    const head = await this.#offlineHead(request)
    if (quotaEnforcers !== null && quotaEnforcers.alive().length > 0)
      return await quotaEnforcers.remote.subscribe(request)
    const options = { qos: qos as QoS, noLocal, retainAsPublished, subscriptionId }
    return { reasonCode: await editor.subscribe(head, { filter, ...options, retainHandling: 0 }) }
  }

  async unsubscribe(request: proto.UnsubscribeRequest): Promise<proto.UnsubscribeResponse> {
    checkFilter(request.filter)
    return { existed: await this.#parts.editor.unsubscribe(await this.#offlineHead(request), request.filter) }
  }

  async getGroupQueue({ tenant, group, filter, ordered }: proto.GetGroupQueueRequest): Promise<proto.GroupQueue> {
    if (parseSharedFilter(`$share/${group}/${filter}`)?.group !== group) {
      throw invalidField('group', 'a group name, and "filter" a topic filter without the $share prefix')
    }
    const key = { tenant: tenant as TenantId, group, filter, ordered }
    const queued = await this.#parts.inbox.queued({ tenant: key.tenant, inbox: groupInbox(key) })
    if (queued === null)
      throw new BrokerError(
        'NOT_FOUND',
        'The shared subscription has no queue: none of its members has a persistent session',
      )
    return { queuedMessages: queued.messages, queuedBytes: queued.bytes }
  }

  async #head(request: OfSession): Promise<InboxHead> {
    const head = await this.#parts.inbox.head(keyOf(request))
    if (head === null) throw new BrokerError('NOT_FOUND', `There is no session of client "${request.clientId}"`)
    return head
  }

  async #offlineHead(request: OfSession): Promise<InboxHead> {
    const head = await this.#head(request)
    if (head.connection === null) return head
    throw new BrokerError(
      'CONFLICT',
      `Client "${head.inbox}" is connected: change its subscriptions through the gRPC service "Mqtt" instead`,
    )
  }
}

function keyOf({ tenant, clientId }: OfSession): InboxKey {
  if (!isSessionName(clientId)) throw invalidField('client_id', 'an MQTT client id that is not empty')
  return { tenant: tenant as TenantId, inbox: clientId as InboxId }
}

function cursorOf(after: string): { after?: InboxId } {
  return after === '' ? {} : { after: after as InboxId }
}

function checkFilter(filter: string): void {
  if (!isValidTopicFilter(filter)) throw invalidField('filter', 'a topic filter, such as "a/+/b" or "$share/group/a/#"')
}

/**
 * Returns as many items from the start of the list as fit in one response page, measured by `textOf`. The first item is
 * always included.
 */
function fitting<Item>(items: readonly Item[], textOf: (item: Item) => string): Item[] {
  let bytes = 0
  return items.filter((item, i) => (bytes += Buffer.byteLength(textOf(item))) <= PAGE_BYTES || i === 0)
}

function sessionOf(head: InboxHead, clock: TimeSource): proto.Session {
  const { incarnation, user, address, protocol, expirySeconds, subscriptions, queuedMessages, queuedBytes } = head
  const expires = head.detachedAtMs !== null && expirySeconds !== NEVER_SECONDS
  return {
    clientId: head.inbox,
    incarnation,
    connection: head.connection === null ? null : { id: head.connection, nodeId: head.node! },
    user,
    address,
    protocol,
    expirySeconds,
    disconnectedAtMs: head.detachedAtMs === null ? null : toCivil(clock, head.detachedAtMs),
    expiresAtMs: expires ? toCivil(clock, head.detachedAtMs! + expirySeconds * 1_000) : null,
    subscriptions,
    queuedMessages,
    queuedBytes,
    droppedMessages: head.droppedMessages ?? 0,
  }
}
