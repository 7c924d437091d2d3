// Generated from proto/flockmq/node/v1/diagnostics.proto by `npm run proto`. Do not edit.

import type { CallContext, ProtoService } from '../services/contract.ts'
import type { Client, Subscription } from './mqtt.ts'

/**
 * Gives access to the client traces and the tenants stored on one node. Every node serves it, because any node may emit
 * events and lead ranges. Only nodes may call it. The HTTP API merges the responses of all nodes.
 */
export interface DiagnosticsRpc {
  /** Starts recording a trace on this node. Fails with RESOURCE_EXHAUSTED if the node has 16 traces and cannot evict one. */
  beginTrace(request: BeginTraceRequest, call: CallContext): Promise<BeginTraceResponse>
  /** Returns the events that this node has recorded for a trace. */
  readTrace(request: ReadTraceRequest, call: CallContext): Promise<ReadTraceResponse>
  /** Stops a trace on this node and discards its events. */
  endTrace(request: EndTraceRequest, call: CallContext): Promise<EndTraceResponse>
  /** Lists a tenant's traces on this node. */
  listTraces(request: ListTracesRequest, call: CallContext): Promise<ListTracesResponse>
  /** Lists the tenants that have their own settings, or have data in the ranges that this node leads. */
  listStoredTenants(request: ListStoredTenantsRequest, call: CallContext): Promise<ListStoredTenantsResponse>
  /** Filters and ranks a tenant's clients on this node. */
  searchClients(request: SearchClientsRequest, call: CallContext): Promise<SearchClientsResponse>
  /** Lists the subscriptions of a tenant's clients on this node, ordered by client id and filter. */
  searchSubscriptions(request: SearchSubscriptionsRequest, call: CallContext): Promise<SearchSubscriptionsResponse>
  /** Returns what this node knows of the given clients. */
  describeClients(request: DescribeClientsRequest, call: CallContext): Promise<DescribeClientsResponse>
  /** Lists up to 1,000 sessions for which this node dropped the most messages because their queues were full. */
  listQueueDrops(request: ListQueueDropsRequest, call: CallContext): Promise<ListQueueDropsResponse>
  /** Returns the latest events of this node. */
  listRecentEvents(request: ListRecentEventsRequest, call: CallContext): Promise<ListRecentEventsResponse>
}

export const DIAGNOSTICS_PROTO: ProtoService<DiagnosticsRpc> = {
  name: 'flockmq.node.v1.Diagnostics',
  file: 'flockmq/node/v1/diagnostics.proto',
  methods: {
    beginTrace: 'unary',
    readTrace: 'unary',
    endTrace: 'unary',
    listTraces: 'unary',
    listStoredTenants: 'unary',
    searchClients: 'unary',
    searchSubscriptions: 'unary',
    describeClients: 'unary',
    listQueueDrops: 'unary',
    listRecentEvents: 'unary',
  },
}

/** The definition of a trace. An event must match every filter field that is present. */
export interface TraceDefinition {
  id: string
  /** When the trace stops recording, in ISO 8601. */
  until: string
  /** Selects the events of this client id. */
  client: string | null
  /** Selects the events whose topic matches this filter. */
  topic: string | null
  /** Selects the clients that have been connected from this IP address since the trace began. */
  address: string | null
}

/** A recorded event. */
export interface TraceEvent {
  /** The position of the event in the trace on the node that recorded it. */
  sequence: number
  /** The event type, such as client.connected. */
  type: string
  clientId: string
  /** When the event occurred, as Unix time in ms. */
  timeMs: number
  /** The MQTT reason code, or 0. */
  reasonCode: number
  /** The fields that depend on the event type. */
  detail: readonly TraceEventField[]
}

/** A named value of an event. */
export interface TraceEventField {
  name: string
  text: string | null
  number: number | null
  flag: boolean | null
}

export interface BeginTraceRequest {
  tenant: string
  info: TraceDefinition
  /** True if the caller's token is restricted to the tenant, so that it may not use the operators' reserve. */
  byTenantToken: boolean
}

export interface BeginTraceResponse {
  /** False if the node already had the trace. */
  began: boolean
}

export interface ReadTraceRequest {
  tenant: string
  /** The id of the trace. */
  id: string
  /** The sequence number of the last event read from each node, by node id. */
  after: Readonly<Record<string, number>>
  /** The maximum number of events, at most 1,000. The default is 100. */
  limit: number
}

export interface ReadTraceResponse {
  /** Absent if the node does not have the trace. */
  info: TraceDefinition | null
  events: readonly TraceEvent[]
  /** The number of events that were evicted before they were read. */
  lost: number
}

export interface EndTraceRequest {
  tenant: string
  /** The id of the trace. */
  id: string
  /** If true, the trace only stops recording, and its events stay readable as after its end. */
  keepsEvents: boolean
}

export interface EndTraceResponse {
  /** False if the node did not have the trace. */
  ended: boolean
}

export interface ListTracesRequest {
  tenant: string
}

export interface ListTracesResponse {
  traces: readonly TraceDefinition[]
}

export interface ListStoredTenantsRequest {
  /** Lists only the tenants that sort after this name. */
  after: string
  /** The page size, at most 1,000. The default is 100. */
  limit: number
}

export interface ListStoredTenantsResponse {
  tenants: readonly StoredTenant[]
  /** The name of the last tenant on this page. Present only if more pages follow. */
  until: string | null
}

/** What one node knows of a tenant. */
export interface StoredTenant {
  tenant: string
  /** The number of persistent sessions in the ranges that the node leads. */
  sessions: number
  /** The number of retained messages in the ranges that the node leads. */
  retained: number
  /** Whether the tenant has its own settings. */
  configured: boolean
}

/** Selects clients. A client must match every field that is present. */
export interface ClientFilter {
  /** Text that the client id, user name or address contains, in any case. */
  text: string
  /** The exact user name. */
  user: string | null
  /** The protocol level: 3, 4 or 5. */
  protocol: number | null
  persistent: boolean | null
}

/** The order of a search. Every order but the first returns only the highest scores above 0. */
export type ClientOrder =
  'CLIENT_ORDER_UNSPECIFIED' | 'CLIENT_ORDER_BACKLOG' | 'CLIENT_ORDER_RATE' | 'CLIENT_ORDER_DROPS'

export interface SearchClientsRequest {
  tenant: string
  filter: ClientFilter
  order: ClientOrder
  /** In the order of client ids, returns only those that sort after this one. */
  after: string
  /** The page size, at most 1,000. The default is 100. A page also ends at about 1 MiB. */
  limit: number
}

export interface SearchClientsResponse {
  matches: readonly ClientMatch[]
  /** The last client id on this page. Present only if more pages follow in the order of client ids. */
  until: string | null
}

export interface ClientMatch {
  client: Client
  /** The value that the client was ranked by. */
  score: number
}

export interface DescribeClientsRequest {
  tenant: string
  /** At most 1,000 client ids. */
  clientIds: readonly string[]
  /** If false, the response has only the drop counts. */
  withConnections: boolean
}

export interface DescribeClientsResponse {
  /** The requested clients that are connected to this node. */
  clients: readonly Client[]
  drops: readonly QueueDropCount[]
}

/** The number of messages that this node has dropped since its start because a session's queue was full. */
export interface QueueDropCount {
  clientId: string
  count: number
}

export interface ListQueueDropsRequest {
  tenant: string
}

export interface ListQueueDropsResponse {
  drops: readonly QueueDropCount[]
}

/** Selects events. An event must match every field that is present. */
export interface ListRecentEventsRequest {
  tenant: string | null
  clientId: string | null
  /** The event type, such as client.disconnected. */
  type: string | null
  /** Text that the client id or a detail contains, in any case. */
  text: string
  /** Selects only failures, refusals, and disconnects that the client did not request. */
  problemsOnly: boolean
  /** Selects the events with a lower sequence number than this, by node id. */
  before: Readonly<Record<string, number>>
  /** The maximum number of events, at most 1,000. The default is 100. */
  limit: number
}

export interface ListRecentEventsResponse {
  /** The events, newest first. */
  events: readonly TenantEvent[]
  /** True if older events match. */
  more: boolean
}

export interface TenantEvent {
  /** Empty if the client did not authenticate. */
  tenant: string
  event: TraceEvent
}

export interface SearchSubscriptionsRequest {
  tenant: string
  /** Selects the subscriptions whose client id or filter contains this text, in any case. */
  text: string
  /** The position after which the page starts. Empty for the first page. */
  after: string
  /** The page size, at most 1,000. The default is 100. A page also ends at about 1 MiB. */
  limit: number
}

export interface SearchSubscriptionsResponse {
  subscriptions: readonly ClientSubscription[]
  /** The position at which this page ends. Present only if more pages may follow. */
  until: string | null
}

/** A subscription and the client that has it. */
export interface ClientSubscription {
  clientId: string
  subscription: Subscription
}
