// Generated from proto/flockmq/node/v1/diagnostics.proto by `npm run proto`. Do not edit.

import type { CallContext, ProtoService } from '../services/contract.ts'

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
  },
}

/** The definition of a trace. An event must match every filter field that is present. */
export interface TraceDefinition {
  id: string
  /** When the trace stops recording, in ISO 8601 on the cluster clock. */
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
  /** When the event occurred, as Unix time in ms on the cluster clock. */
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
