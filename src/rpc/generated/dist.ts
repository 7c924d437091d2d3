// Generated from proto/flockmq/dist/v1/dist.proto by `npm run proto`. Do not edit.

import type { CallContext, ProtoService } from '../services/contract.ts'

/** Dist reads the subscription routes of the cluster. A route maps a topic filter to a receiver. */
export interface DistRpc {
  /** Returns the receivers that would get a message published to the topic on the responding node. */
  match(request: MatchRequest, call: CallContext): Promise<MatchResponse>
  /** Lists a tenant's routes page by page, ordered by filter. */
  listRoutes(request: ListRoutesRequest, call: CallContext): Promise<ListRoutesResponse>
  /**
   * Streams a snapshot of a tenant's routes, and then every change. The stream fails with RESOURCE_EXHAUSTED if the
   * caller reads too slowly, and with UNAVAILABLE if the node stops or reloads its routes. Call it again for a new
   * snapshot.
   */
  watchRoutes(request: WatchRoutesRequest, call: CallContext): AsyncIterable<WatchRoutesResponse>
  /** Returns some routes that almost match a topic. Only nodes may call it. */
  findNearMisses(request: FindNearMissesRequest, call: CallContext): Promise<FindNearMissesResponse>
}

export const DIST_PROTO: ProtoService<DistRpc> = {
  name: 'flockmq.dist.v1.Dist',
  file: 'flockmq/dist/v1/dist.proto',
  methods: {
    match: 'unary',
    listRoutes: 'unary',
    watchRoutes: 'stream',
    findNearMisses: 'unary',
  },
}

export interface FindNearMissesRequest {
  tenant: string
  /** A topic name, without wildcards. */
  topic: string
  /** If true, other tenants' routes that match the topic are returned too. */
  otherTenants: boolean
}

export interface FindNearMissesResponse {
  nearMisses: readonly NearMiss[]
  /** False if the search reached one of its limits. */
  complete: boolean
}

/** A route that would match the topic, were it not for its tenant or the differences named here. */
export interface NearMiss {
  tenant: string
  route: Route
  /** Only one of the filter and the topic begins with a slash. */
  leadingSlash: boolean
  /** The filter spells some letters in another case. */
  letterCase: boolean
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
  /** False if the responding node cannot confirm that its route table is current. Receivers may then be missing. */
  complete: boolean
  nodes: readonly MatchedNode[]
  sessions: readonly MatchedSession[]
  groups: readonly MatchedGroup[]
  plugins: readonly MatchedPlugin[]
  /** The number of receivers and filters that were left out because of a limit. */
  more: number
  connectors: readonly MatchedConnector[]
  streams: readonly MatchedStream[]
}

/** A stream that records the topic. */
export interface MatchedStream {
  name: string
  /** The partition that records this topic, from 0. */
  partition: number
  filters: readonly string[]
}

/** A connector with matching outbound rules. */
export interface MatchedConnector {
  name: string
  /** A connector's topics are divided among its partitions. This is the number of this topic's partition, from 0. */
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

/** A topic filter that matches the topic. It belongs to a persistent session's subscription or to a connector's rule. */
export interface MatchedSubscription {
  filter: string
  qos: number
}

/** A matching shared subscription. One of its members gets each message. */
export interface MatchedGroup {
  group: string
  /** The topic filter, without the $share/group/ prefix. */
  filter: string
  /** True for an ordered shared subscription ($oshare), which sends all messages of one publisher to the same client. */
  ordered: boolean
  members: readonly GroupMember[]
}

/**
 * One destination of a shared subscription's messages. It is either a node with subscribed clean sessions, or the
 * stored queue that all subscribed persistent sessions share.
 */
export interface GroupMember {
  /** The id of the node with the clean sessions. Absent if this destination is the persistent sessions' queue. */
  nodeId: string | null
  /** The number of subscribed clean sessions on the node. 0 if this destination is the persistent sessions' queue. */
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

/**
 * One batch of route changes in the WatchRoutes stream. Apply the changes in order. A change made while the initial
 * snapshot is being sent may be reported again afterwards.
 */
export interface WatchRoutesResponse {
  changes: readonly RouteChange[]
  /** True in the response that ends the initial snapshot of the routes, and false in all others. */
  snapshotComplete: boolean
}

/** A route that was added, replaced or removed. */
export interface RouteChange {
  route: Route
  /** True if the route was removed. False if it was added or replaced, or is part of the initial snapshot. */
  removed: boolean
}

/** Maps a topic filter to one receiver of the matching messages. */
export interface Route {
  /** The topic filter, without the $share/group/ prefix. */
  filter: string
  /**
   * Distinguishes successive instances of the same receiver, such as the sessions of one client id. Of two changes to a
   * route, the one with the higher incarnation wins.
   */
  incarnation: number
  node: NodeReceiver | null
  session: SessionReceiver | null
  group: GroupReceiver | null
  plugin: PluginReceiver | null
  connector: ConnectorReceiver | null
  stream: StreamReceiver | null
}

/** A stream. It has one route for each of its filters. */
export interface StreamReceiver {
  name: string
}

/**
 * One partition of a connector to a remote system. Every partition has a route for each of the connector's filters, but
 * receives only its own share of the matching topics.
 */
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
  /** True for an ordered shared subscription ($oshare), which sends all messages of one publisher to the same client. */
  ordered: boolean
  member: GroupMember
}

/** A subscriber that a plugin manages. */
export interface PluginReceiver {
  broker: string
  receiver: string
}
