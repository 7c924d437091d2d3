// Generated from proto/flockmq/inbox/v1/inbox.proto by `npm run proto`. Do not edit.

import type { CallContext, ProtoService } from '../services/contract.ts'
import type { StoredMessage } from './message.ts'

/**
 * Inbox reads and changes persistent sessions, online or offline. Clean sessions are not stored, and are managed
 * through the Mqtt service.
 */
export interface InboxRpc {
  /** Returns one session, or fails with NOT_FOUND. */
  getSession(request: GetSessionRequest, call: CallContext): Promise<Session>
  /** Lists a tenant's sessions page by page, ordered by client id. */
  listSessions(request: ListSessionsRequest, call: CallContext): Promise<ListSessionsResponse>
  /** Returns the queued messages of a session, oldest first, without removing them. */
  peekMessages(request: PeekMessagesRequest, call: CallContext): Promise<PeekMessagesResponse>
  /** Deletes the sessions that have been offline for a given time. Repeat the call until `next` is absent. */
  expireSessions(request: ExpireSessionsRequest, call: CallContext): Promise<ExpireSessionsResponse>
  /** Deletes a session with its queue and subscriptions, without publishing its will. Its client is disconnected. */
  deleteSession(request: DeleteSessionRequest, call: CallContext): Promise<DeleteSessionResponse>
  /** Lists the subscriptions of a session page by page, ordered by filter. Fails with NOT_FOUND if there is no session. */
  listSubscriptions(request: ListSubscriptionsRequest, call: CallContext): Promise<ListSubscriptionsResponse>
  /**
   * Adds a subscription to an offline session, within the tenant's settings and quotas. Fails with ABORTED if the
   * client is connected.
   */
  subscribe(request: SubscribeRequest, call: CallContext): Promise<SubscribeResponse>
  /** Removes a subscription from an offline session. Fails with ABORTED if the client is connected. */
  unsubscribe(request: UnsubscribeRequest, call: CallContext): Promise<UnsubscribeResponse>
  /** Returns the size of the queue that the persistent members of a shared subscription share, or fails with NOT_FOUND. */
  getGroupQueue(request: GetGroupQueueRequest, call: CallContext): Promise<GroupQueue>
}

export const INBOX_PROTO: ProtoService<InboxRpc> = {
  name: 'flockmq.inbox.v1.Inbox',
  file: 'flockmq/inbox/v1/inbox.proto',
  methods: {
    getSession: 'unary',
    listSessions: 'unary',
    peekMessages: 'unary',
    expireSessions: 'unary',
    deleteSession: 'unary',
    listSubscriptions: 'unary',
    subscribe: 'unary',
    unsubscribe: 'unary',
    getGroupQueue: 'unary',
  },
}

/** A persistent session. */
export interface Session {
  clientId: string
  /** A number that distinguishes this session from earlier and later sessions of the same client id. */
  incarnation: number
  /** The connection that owns the session. Absent while the session is offline. */
  connection: SessionConnection | null
  /** The user of the most recent connection. */
  user: string
  /** The address of the most recent connection. */
  address: string
  /** The protocol level of the most recent connection: 3 (MQTT 3.1), 4 (3.1.1) or 5. */
  protocol: number
  /** The Session Expiry Interval. 4294967295 means that the session never expires. */
  expirySeconds: number
  /** When the session went offline, as Unix time in ms. Absent while a client is connected. */
  disconnectedAtMs: number | null
  /** The number of subscriptions. */
  subscriptions: number
  /** The number of queued messages, including those in flight. */
  queuedMessages: number
  queuedBytes: number
  /** When the offline session expires, as Unix time in ms. Absent if it is online or never expires. */
  expiresAtMs: number | null
  /** The number of messages that were dropped because the queue was full. */
  droppedMessages: number
}

/** The connection that owns a session. */
export interface SessionConnection {
  /** A connection id that is never reused. */
  id: string
  /** The id of the node that the client is connected to. */
  nodeId: string
}

export interface GetSessionRequest {
  tenant: string
  clientId: string
}

export interface ListSessionsRequest {
  tenant: string
  /** The `next` value of the previous page, or empty for the first page. */
  after: string
  /** Maximum sessions. Default 100, at most 1,000. */
  limit: number
  /** Lists only the client ids that start with this prefix. */
  prefix: string
  /** Lists only offline sessions. */
  offlineOnly: boolean
}

export interface ListSessionsResponse {
  sessions: readonly Session[]
  /** The cursor of the next page. Absent after the last page. A page may be short or empty and still have a next one. */
  next: string | null
}

export interface PeekMessagesRequest {
  tenant: string
  clientId: string
  /** The `next` value of the previous page, or 0 for the first page. */
  after: number
  /** Maximum messages. Default 100, at most 1,000. A page also ends once it holds 1 MiB. */
  limit: number
}

export interface PeekMessagesResponse {
  messages: readonly QueuedMessage[]
  /** The cursor of the next page. That page may have no messages. Absent after the last page. */
  next: number | null
}

/** An entry in a session's queue. */
export interface QueuedMessage {
  /** The position in the queue. It increases with every entry. */
  sequence: number
  /**
   * The message, with the QoS and RETAIN flag that it is delivered with. Absent if the client has received this QoS 2
   * message and only PUBREL and PUBCOMP remain.
   */
  stored: StoredMessage | null
}

export interface ExpireSessionsRequest {
  tenant: string
  /** Deletes only the sessions that have been offline for at least this long. Required. 0 deletes every offline session. */
  idleSeconds: number | null
  /** The `next` value of the previous response, or empty for the first call. */
  after: string
}

export interface ExpireSessionsResponse {
  /** The number of sessions deleted. */
  expired: number
  /** The cursor for the next call. Absent once all sessions have been checked. */
  next: string | null
}

export interface DeleteSessionRequest {
  tenant: string
  clientId: string
}

export interface DeleteSessionResponse {
  /** False if there was no session. */
  removed: boolean
}

/** A subscription of a persistent session. */
export interface Subscription {
  /** The topic filter, including the $share/group/ prefix of a shared subscription. */
  filter: string
  qos: number
  noLocal: boolean
  retainAsPublished: boolean
  /** The MQTT 5 Subscription Identifier, or 0 for none. */
  subscriptionId: number
}

export interface ListSubscriptionsRequest {
  tenant: string
  clientId: string
  /** The `next` value of the previous page, or empty for the first page. */
  after: string
  /** Maximum subscriptions. Default 100, at most 1,000. */
  limit: number
}

export interface ListSubscriptionsResponse {
  subscriptions: readonly Subscription[]
  /** The cursor of the next page. Absent after the last page. */
  next: string | null
}

export interface SubscribeRequest {
  tenant: string
  clientId: string
  subscription: Subscription
}

export interface SubscribeResponse {
  /** The SUBACK reason code: the granted QoS, or 128 and above if the subscription was rejected. */
  reasonCode: number
}

export interface UnsubscribeRequest {
  tenant: string
  clientId: string
  filter: string
}

export interface UnsubscribeResponse {
  /** False if the session had no such subscription. */
  existed: boolean
}

export interface GetGroupQueueRequest {
  tenant: string
  group: string
  /** The topic filter, without the $share/group/ prefix. */
  filter: string
  /** True for an ordered shared subscription ($oshare), which sends all messages of one publisher to the same client. */
  ordered: boolean
}

/** The size of a shared subscription's queue. */
export interface GroupQueue {
  queuedMessages: number
  queuedBytes: number
}
