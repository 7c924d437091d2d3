// Generated from proto/flockmq/mqtt/v1/mqtt.proto by `npm run proto`. Do not edit.

import type { CallContext, ProtoService } from '../services/contract.ts'
import type { Message } from './message.ts'

/**
 * Manages the MQTT clients of the cluster and publishes messages. Every node with the `mqtt` role serves it and responds
 * for the whole cluster. The methods with `Local` in their name cover only the called node, and only nodes may call them.
 */
export interface MqttRpc {
  /** Returns a connected client. Fails with NOT_FOUND if it is not connected to any node that responds. */
  getClient(request: GetClientRequest, call: CallContext): Promise<Client>
  /** Lists a tenant's connected clients, ordered by the UTF-8 bytes of their ids. */
  listClients(request: ListClientsRequest, call: CallContext): Promise<ListClientsResponse>
  /** Closes a client's connection and keeps its persistent session. Fails with NOT_FOUND if it is not connected. */
  disconnectClient(request: DisconnectClientRequest, call: CallContext): Promise<DisconnectClientResponse>
  /** Lists the subscriptions of a connected client or an offline session, ordered by filter. */
  listSubscriptions(request: ListSubscriptionsRequest, call: CallContext): Promise<ListSubscriptionsResponse>
  /**
   * Subscribes a connected client or an offline session as if the client had sent SUBSCRIBE, and returns the granted
   * subscription. The tenant's settings and quotas apply, and so do the ACLs of a connected client.
   */
  subscribe(request: SubscribeRequest, call: CallContext): Promise<Subscription>
  /** Removes a subscription of a connected client or an offline session. Fails with NOT_FOUND if there is none. */
  unsubscribe(request: UnsubscribeRequest, call: CallContext): Promise<UnsubscribeResponse>
  /** Publishes a message under the tenant's settings and quotas. At QoS 1 and 2, it returns once the message is persisted. */
  publish(request: PublishRequest, call: CallContext): Promise<PublishResponse>
  /** Publishes up to 1,000 messages in order. A rejected message does not stop the others. */
  publishBatch(request: PublishBatchRequest, call: CallContext): Promise<PublishBatchResponse>
  /** Returns a client if it is connected to this node. */
  getLocalClient(request: GetClientRequest, call: CallContext): Promise<GetLocalClientResponse>
  /** Lists a tenant's clients on this node. */
  listLocalClients(request: ListClientsRequest, call: CallContext): Promise<ListLocalClientsResponse>
  /** Closes a client's connection if it is connected to this node. Without a redirect, also drops its waiting publishes. */
  disconnectLocalClient(request: DisconnectClientRequest, call: CallContext): Promise<DisconnectLocalClientResponse>
  /** Lists a client's subscriptions if it is connected to this node. */
  listLocalSubscriptions(request: ListSubscriptionsRequest, call: CallContext): Promise<ListLocalSubscriptionsResponse>
  /** Subscribes a client if it is connected to this node. */
  subscribeLocal(request: SubscribeRequest, call: CallContext): Promise<SubscribeLocalResponse>
  /** Unsubscribes a client if it is connected to this node. */
  unsubscribeLocal(request: UnsubscribeRequest, call: CallContext): Promise<UnsubscribeLocalResponse>
  /** Lists the clean sessions on this node that subscribe to each of the given filters. */
  listLocalSubscribers(request: ListLocalSubscribersRequest, call: CallContext): Promise<ListLocalSubscribersResponse>
  /** Lists the tenants that have clients on this node. */
  listLocalTenants(request: ListLocalTenantsRequest, call: CallContext): Promise<ListLocalTenantsResponse>
  /** Samples this node's traffic for one second, and returns its busiest and slowest clients. */
  sampleLocalTraffic(request: SampleLocalTrafficRequest, call: CallContext): Promise<SampleLocalTrafficResponse>
}

export const MQTT_PROTO: ProtoService<MqttRpc> = {
  name: 'flockmq.mqtt.v1.Mqtt',
  file: 'flockmq/mqtt/v1/mqtt.proto',
  methods: {
    getClient: 'unary',
    listClients: 'unary',
    disconnectClient: 'unary',
    listSubscriptions: 'unary',
    subscribe: 'unary',
    unsubscribe: 'unary',
    publish: 'unary',
    publishBatch: 'unary',
    getLocalClient: 'unary',
    listLocalClients: 'unary',
    disconnectLocalClient: 'unary',
    listLocalSubscriptions: 'unary',
    subscribeLocal: 'unary',
    unsubscribeLocal: 'unary',
    listLocalSubscribers: 'unary',
    listLocalTenants: 'unary',
    sampleLocalTraffic: 'unary',
  },
}

/** A connected client. */
export interface Client {
  clientId: string
  /** The authenticated user name. */
  user: string
  /** The client's IP address. */
  address: string
  /** The name of the listener that accepted the connection. */
  listener: string
  /** The protocol level: 3 for MQTT 3.1, 4 for 3.1.1 and 5 for 5.0. */
  protocol: number
  /** Whether the session's subscriptions and queue outlive the connection. */
  persistent: boolean
  /** When the client connected, as Unix time in ms. */
  connectedAtMs: number
  /** The keep-alive interval. 0 means none. */
  keepAliveSeconds: number
  /** The Session Expiry Interval. 4294967295 means that the session never expires. */
  expirySeconds: number
  /** The number of subscriptions. */
  subscriptions: number
  /** Messages waiting in memory to be sent. It excludes the stored queue of a persistent session. */
  waitingMessages: number
  /** Bytes waiting in memory to be sent. */
  waitingBytes: number
  /** QoS 1 and 2 messages that were sent and are not fully acknowledged. */
  inFlight: number
  /** Bytes received on this connection. */
  bytesIn: number
  /** Bytes sent on this connection. */
  bytesOut: number
  /** Messages dropped because the client was too slow or they exceeded its maximum packet size. */
  lost: number
  /** The name of the node that the client is connected to. The `Local` methods leave it empty. */
  node: string
  /** PUBLISH packets received on this connection. */
  messagesIn: number | null
  /** PUBLISH packets sent on this connection. */
  messagesOut: number | null
  /** The client's verified certificate. Absent if it has none. */
  certificate: ClientCertificate | null
  /** Absent if nothing holds the client's publishes. */
  backpressure: ClientBackpressure | null
}

/** Why the broker holds a client's publishes. */
export interface ClientBackpressure {
  /** A name such as `queue-full`. Later releases may add names. */
  reason: string
  /** The reason as a sentence. */
  description: string
  /** The client id or shared filter of the queue that causes it, if any. */
  queue: string | null
}

/** A client certificate. Fields that a proxy does not report are empty. */
export interface ClientCertificate {
  /** Such as `O=acme, CN=sensor-1`, without repeated fields. */
  subject: string
  issuer: string
  /** Up to 16 subject alternative names, such as `DNS:pump.example.net`. */
  altNames: readonly string[]
  /** The serial number in hexadecimal. */
  serial: string
  /** The expiry in ISO 8601. */
  expiresAt: string | null
  /** SHA-256, in hexadecimal with colons. */
  fingerprint: string
}

export interface GetClientRequest {
  tenant: string
  clientId: string
}

export interface ListClientsRequest {
  tenant: string
  /** The `next` cursor of the previous page. Empty for the first page. */
  after: string
  /** Lists only the client ids that start with this prefix. */
  prefix: string
  /** The page size, at most 1,000. The default is 100. A page also ends at about 1 MiB. */
  limit: number
}

export interface ListClientsResponse {
  clients: readonly Client[]
  /** The `after` value for the next page. Absent on the last page. */
  next: string | null
  /** The nodes that did not respond. Their clients are missing. */
  silent: readonly UnreachableNode[]
}

/** A node that did not respond. */
export interface UnreachableNode {
  /** The node's name. */
  node: string
  /** Why the call to it failed. */
  error: string
}

export interface DisconnectClientRequest {
  tenant: string
  clientId: string
  /** The server that a disconnected MQTT 5 client should use. If absent, it gets reason code 0x98 instead. */
  redirect: Redirect | null
}

/** The server that a disconnected client should use. */
export interface Redirect {
  /** The Server Reference, at most 256 characters. */
  reference: string
  /** Sends reason code 0x9D (Server moved) instead of 0x9C (Use another server). */
  permanent: boolean
}

export type DisconnectClientResponse = Record<string, never>

/** A subscription and its MQTT 5 options. */
export interface Subscription {
  /** The topic filter, including the `$share/...` prefix of a shared subscription. */
  filter: string
  /** The maximum QoS: 0, 1 or 2. */
  qos: number
  /** The No Local option: if true, the client does not receive the messages that it publishes itself. */
  noLocal: boolean
  /** Whether messages keep the RETAIN flag that they were published with. */
  retainAsPublished: boolean
  /** The Subscription Identifier, at most 268435455. 0 means none. */
  subscriptionId: number
}

export interface ListSubscriptionsRequest {
  tenant: string
  clientId: string
  /** The `next` cursor of the previous page. Empty for the first page. */
  after: string
  /** The page size, at most 1,000. The default is 100. A page also ends at about 1 MiB. */
  limit: number
}

export interface ListSubscriptionsResponse {
  subscriptions: readonly Subscription[]
  /** The `after` value for the next page. Absent on the last page. */
  next: string | null
}

export interface SubscribeRequest {
  tenant: string
  clientId: string
  subscription: Subscription
  /** When retained messages are sent: 0 always, 1 only if the subscription is new, 2 never. */
  retainHandling: number
}

export interface UnsubscribeRequest {
  tenant: string
  clientId: string
  /** The topic filter, exactly as it was subscribed. */
  filter: string
}

export type UnsubscribeResponse = Record<string, never>

export interface PublishRequest {
  tenant: string
  /**
   * The message to publish. Its `client_id` counts as the publisher, so that client's No Local subscriptions do not
   * receive it.
   */
  message: Message
  /** Set by a node that forwards the request of a token that is restricted to the tenant. Ignored from other callers. */
  byTenantToken: boolean
}

export interface PublishResponse {
  /** The PUBACK reason code: 0, or 16 if no subscriber matched. */
  reasonCode: number
  /** The name of the reason code. */
  reason: string
  /** What the rules did with the message, if it did not stay on its topic. */
  note: string | null
}

export interface PublishBatchRequest {
  tenant: string
  /** From 1 to 1,000 messages. */
  messages: readonly Message[]
  /** Set by a node that forwards the request of a token that is restricted to the tenant. Ignored from other callers. */
  byTenantToken: boolean
}

export interface PublishBatchResponse {
  /** One outcome per message, in request order. */
  outcomes: readonly PublishOutcome[]
}

/** The result of one message in a batch. */
export interface PublishOutcome {
  /** The reason code that an MQTT client would get. From 128 on, the message was not published. */
  reasonCode: number
  /** The name of the reason code. */
  reason: string
  /** Why the message was not published. Absent on success. */
  error: string | null
  /** The broker's error code, such as QUOTA_EXCEEDED. Absent on success. */
  code: string | null
}

export interface GetLocalClientResponse {
  /** Absent if the client is not connected to this node. */
  client: Client | null
  /** True if a closed connection of the client still has publishes waiting on this node. */
  hasBacklog: boolean
}

export interface ListLocalClientsResponse {
  clients: readonly Client[]
  /** The last client id on this page. Present only if more pages follow. */
  until: string | null
}

export interface DisconnectLocalClientResponse {
  /** False if the client is not connected to this node, and no publishes were dropped. */
  ended: boolean
}

export interface ListLocalSubscriptionsResponse {
  /** Absent if the client is not connected to this node. */
  page: ListSubscriptionsResponse | null
}

export interface SubscribeLocalResponse {
  /** The SUBACK reason code. Absent if the client is not connected to this node. */
  reasonCode: number | null
}

export interface UnsubscribeLocalResponse {
  /** Whether the subscription existed. Absent if the client is not connected to this node. */
  existed: boolean | null
}

export interface ListLocalSubscribersRequest {
  tenant: string
  /** At most 1,000 topic filters. */
  filters: readonly string[]
  /** The maximum number of client ids per filter, at most 1,000. The default is 100. */
  limit: number
  /** If not empty, the subscribers' permissions are checked for this topic. */
  topic: string
  /** The client ids of at most 1,000 persistent sessions whose permissions are checked too. */
  sessions: readonly string[]
}

export interface ListLocalSubscribersResponse {
  /** One entry per filter, in request order. */
  subscribers: readonly Subscribers[]
  /** The checked clients that may not receive the topic. */
  withheld: readonly WithheldClient[]
  /** How many were checked: the persistent sessions that are connected here, and the subscribers of each filter. */
  checked: number
}

export interface WithheldClient {
  clientId: string
  /** Names the rule that denies the topic. */
  rule: string
}

/** The clean sessions on one node that subscribe to one filter. */
export interface Subscribers {
  /** The number of sessions. */
  total: number
  /** The client ids of the sessions, up to the requested limit. */
  clients: readonly string[]
}

export interface ListLocalTenantsRequest {
  /** Lists only the tenants that sort after this name. */
  after: string
  /** The page size, at most 1,000. The default is 100. */
  limit: number
}

export interface ListLocalTenantsResponse {
  tenants: readonly TenantConnections[]
  /** The name of the last tenant on this page. Present only if more pages follow. */
  until: string | null
}

/** The number of a tenant's clients on one node. */
export interface TenantConnections {
  tenant: string
  connections: number
}

export interface SampleLocalTrafficRequest {
  /** Absent to sample all tenants. */
  tenant: string | null
  /** The maximum length of each list, at most 1,000. The default is 100. */
  limit: number
}

export interface SampleLocalTrafficResponse {
  /** The clients with the highest byte rates. */
  clients: readonly ClientTraffic[]
  /** The clients with the most dropped messages or the largest buffers. */
  slow: readonly ClientTraffic[]
  /** The tenants with the highest message rates. */
  tenants: readonly TenantTraffic[]
}

/** A client's traffic during a sample. */
export interface ClientTraffic {
  tenant: string
  clientId: string
  /** Bytes buffered for the client at the end of the sample. */
  waitingBytes: number
  /** Bytes received per second. */
  bytesIn: number
  /** Bytes sent per second. */
  bytesOut: number
  /** Messages dropped per second. */
  lost: number
}

/** A tenant's traffic on one node during a sample. */
export interface TenantTraffic {
  tenant: string
  connections: number
  /** Messages received per second. */
  messagesIn: number
  /** Messages sent per second. */
  messagesOut: number
}
