// Generated from proto/flockmq/dist/v1/dist.proto by `npm run proto`. Do not edit.

import type { CallContext, ProtoService } from '../services/contract.ts'

/** Dist reads the subscription routes of the cluster. A route maps a topic filter to a receiver. */
export interface DistRpc {
  /** Returns the receivers of a topic, as a publish on the responding node would find them. */
  match(request: MatchRequest, call: CallContext): Promise<MatchResponse>
  /** Lists a tenant's routes page by page, ordered by filter. */
  listRoutes(request: ListRoutesRequest, call: CallContext): Promise<ListRoutesResponse>
  /**
   * Streams a snapshot of a tenant's routes, and then every change. The stream fails with RESOURCE_EXHAUSTED if the
   * caller reads too slowly, and with UNAVAILABLE if the node stops or reloads its routes. Call it again for a new
   * snapshot.
   */
  watchRoutes(request: WatchRoutesRequest, call: CallContext): AsyncIterable<WatchRoutesResponse>
}

export const DIST_PROTO: ProtoService<DistRpc> = {
  name: 'flockmq.dist.v1.Dist',
  file: 'flockmq/dist/v1/dist.proto',
  methods: {
    match: 'unary',
    listRoutes: 'unary',
    watchRoutes: 'stream',
  },
}

export interface MatchRequest {
  tenant: string
  /** A topic name, without wildcards. */
  topic: string
  /** Maximum receivers of each kind, and maximum filters per receiver. Default 100, at most 1,000. */
  limit: number
}

export interface MatchResponse {
  /** The id of the node whose route table was searched. */
  nodeId: string
  /** False if that node cannot confirm that its route table is current. Receivers may then be missing. */
  complete: boolean
  nodes: readonly MatchedNode[]
  sessions: readonly MatchedSession[]
  groups: readonly MatchedGroup[]
  plugins: readonly MatchedPlugin[]
  /** The number of receivers and filters that were left out because of a limit. */
  more: number
  connectors: readonly MatchedConnector[]
}

/** A connector with matching outbound rules. */
export interface MatchedConnector {
  name: string
  /** The partition that queues the topic's messages, from 0. */
  partition: number
  subscriptions: readonly MatchedSubscription[]
}

/** A node with matching clean-session subscribers. */
export interface MatchedNode {
  nodeId: string
  filters: readonly string[]
}

/** A persistent session with matching subscriptions. */
export interface MatchedSession {
  clientId: string
  subscriptions: readonly MatchedSubscription[]
}

/** One matching subscription of a persistent session, or rule of a connector. */
export interface MatchedSubscription {
  filter: string
  qos: number
}

/** A matching shared subscription. One of its members gets each message. */
export interface MatchedGroup {
  group: string
  /** The topic filter, without the $share/group/ prefix. */
  filter: string
  /** True for $oshare. */
  ordered: boolean
  members: readonly GroupMember[]
}

/** The clean-session members of a shared subscription on one node, or the queue that its persistent members share. */
export interface GroupMember {
  /** The id of the node. Absent for the queue. */
  nodeId: string | null
  /** The number of members on the node. 0 for the queue. */
  count: number
}

/** A matching subscriber that a plugin manages. */
export interface MatchedPlugin {
  broker: string
  receiver: string
  filter: string
}

export interface ListRoutesRequest {
  tenant: string
  /** The `next` value of the previous page, or empty for the first page. */
  after: string
  /** Maximum routes. Default 100, at most 1,000. */
  limit: number
}

export interface ListRoutesResponse {
  routes: readonly Route[]
  /** The cursor of the next page. Absent after the last page. */
  next: string | null
}

export interface WatchRoutesRequest {
  tenant: string
}

/** One step of a watch. Apply the changes in order. A change made during the snapshot may be reported again after it. */
export interface WatchRoutesResponse {
  changes: readonly RouteChange[]
  /** True in the one response that ends the snapshot. */
  snapshotComplete: boolean
}

/** A route that was added, replaced or removed. */
export interface RouteChange {
  route: Route
  /** False if the route was added or replaced, or is part of the snapshot. */
  removed: boolean
}

/** A topic filter with one receiver. */
export interface Route {
  /** The topic filter, without the $share/group/ prefix. */
  filter: string
  /** The version of the receiver. Of two changes to a route, the one with the higher incarnation wins. */
  incarnation: number
  node: NodeReceiver | null
  session: SessionReceiver | null
  group: GroupReceiver | null
  plugin: PluginReceiver | null
  connector: ConnectorReceiver | null
}

/** One partition of a connector. Every partition has a route for each filter, and receives its share of the topics. */
export interface ConnectorReceiver {
  name: string
  partition: number
  qos: number
}

/** The clean-session subscribers on one node. */
export interface NodeReceiver {
  nodeId: string
}

/** A persistent session, with the options of its subscription. */
export interface SessionReceiver {
  clientId: string
  qos: number
  noLocal: boolean
  retainAsPublished: boolean
  /** The MQTT 5 Subscription Identifier, or 0 for none. */
  subscriptionId: number
}

/** A member of a shared subscription. */
export interface GroupReceiver {
  group: string
  /** True for $oshare. */
  ordered: boolean
  member: GroupMember
}

/** A subscriber that a plugin manages. */
export interface PluginReceiver {
  broker: string
  receiver: string
}
