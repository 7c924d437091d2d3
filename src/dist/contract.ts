import type { InboxId, TenantId } from '../domain/ids.ts'
import type { QoS } from '../domain/message.ts'
import type { SharedFilter } from '../domain/topic.ts'

/**
 * The `dist` service stores subscription routes and matches topics against them.
 *
 * A route maps a topic filter to a receiver: a node that has clean-session subscribers for the filter, a persistent
 * session's queue (an inbox), a member of a shared group, or a plugin's subscriber. Connectors and streams use inbox
 * routes with reserved names.
 */
export interface Dist {
  /**
   * Adds a subscription to the routing table, or removes it. Resolves once every later publish is certain to see the
   * change. Repeating a change is safe. Changes are versioned per subscriber (`incarnation`), so an old change never
   * removes a newer subscription.
   */
  change(change: RouteChange): Promise<void>
  /**
   * Adds or removes one route like {@link change}, but reports the result to a callback, which avoids allocating a
   * promise per route.
   */
  changeWith(change: RouteChange, done: (error: Error | null) => void): void
  /** Whether this node's route table has exactly this route, including its options and incarnation. */
  has(route: Route): boolean
  /**
   * Returns all receivers that match a topic name, synchronously and from memory. The result is cached: the same object
   * is returned until a matching route changes. Its `alive` flag then turns false and the next call builds a new entry.
   */
  match(tenant: TenantId, topic: string): TopicEntry
  /**
   * Whether this node's route table is guaranteed to contain every route change acknowledged anywhere in the cluster.
   * Check it after a QoS 1 or 2 publish has arrived, in the same event loop turn as the call to {@link match}. If it is
   * false, wait with {@link awaitMatchLease}.
   */
  hasMatchLease(tenant: TenantId): boolean
  /**
   * Waits until the local route table is known to be up to date. Calls `done` in an event loop turn in which {@link
   * hasMatchLease} is true, or with NO_QUORUM within 5 s. `bytes` is the size of the waiting publish. If too many bytes
   * are already waiting, the call fails immediately.
   */
  awaitMatchLease(tenant: TenantId, bytes: number, done: (error: Error | null) => void): void
  /**
   * True during start-up, while this node's routing table may be empty or stale, so that even QoS 0 publishes must
   * wait. Start-up ends when the table is first confirmed as current, or when waiting for that first times out.
   */
  isStarting?(tenant: TenantId): boolean
  /**
   * Invalidates the cached match results of all topics that `filter` matches. Call it when the local subscribers of
   * that filter change.
   */
  touch(tenant: TenantId, filter: string): void
  /**
   * Adds `bytes` to the recorded size of a cached topic match, so that the cache stays within its memory limit. Call it
   * after storing extra data in `entry.derived`.
   */
  addCacheCost(entry: TopicEntry, bytes: number): void
  readonly routeMemory: RouteMemory
  /**
   * Returns one page of a tenant's subscription routes, read from the ranges that store them. The page ends once the
   * total size of its keys reaches `bytesMax`.
   */
  routes(
    tenant: TenantId,
    options: { after?: string; limit: number; bytesMax?: number },
  ): Promise<{ routes: Route[]; next: string | null }>
  stats(): DistStats
}

/**
 * A stream of the changes to one tenant's subscription routes. It reports each change that this node applies after the
 * stream is opened.
 */
export interface RouteWatch {
  /**
   * Waits for changes to the tenant's routes and returns them in order, or null after `close`. Rejects with OVERLOADED
   * if too many unread changes have accumulated, and with UNAVAILABLE if changes may have been missed. Only one call
   * may be pending.
   */
  next(): Promise<RouteChange[] | null>
  close(): void
}

export interface SharedGroup extends SharedFilter {
  tenant: TenantId
}

/** Reports which shared subscription groups have a persistent queue, according to this node's route table. */
export interface GroupQueues {
  /**
   * Calls `listener` whenever a shared subscription's queue is created or deleted, and immediately if the queue exists.
   * The argument identifies that instance of the queue, and is null after a deletion. Returns a function that stops
   * watching.
   */
  watch(group: SharedGroup, listener: (incarnation: number | null) => void): () => void
  /** Lists the tenant's shared subscriptions that have a stored queue. */
  list(tenant: TenantId): SharedGroup[]
}

export interface Route {
  tenant: TenantId
  /** The topic filter, without the `$share/group/` prefix. */
  filter: string
  receiver: Receiver
  /**
   * A version number that orders conflicting changes to this subscription: the higher one wins. It increases when, for
   * example, the subscriber's node restarts or its session is created again.
   */
  incarnation: number
}

export type RouteChange = Route & { op: 'add' | 'remove' }

export type Receiver =
  | { kind: 'node'; node: string }
  | { kind: 'inbox'; inbox: InboxId; options: SubscriptionOptions }
  | { kind: 'group'; group: string; ordered: boolean; member: GroupMember }
  | { kind: 'plugin'; broker: string; receiver: string }

/**
 * A destination for a shared subscription's messages: either a node with `count` clean-session subscribers, or the
 * group's stored queue. That queue exists if a persistent session is in the group.
 */
export type GroupMember =
  { kind: 'node'; node: string; count: number } | { kind: 'inbox'; inbox: InboxId; incarnation: number }

export interface SubscriptionOptions {
  qos: QoS
  noLocal: boolean
  retainAsPublished: boolean
  /** The MQTT 5 Subscription Identifier, or 0 if there is none. */
  subscriptionId: number
}

/**
 * The subscribers that match one topic. The arrays are never null and never mutated, so results may share one empty
 * array.
 */
export interface TopicEntry {
  readonly tenant: TenantId
  readonly topic: string
  /**
   * False once a subscription that matches the topic has changed. The caller must then match the topic again, because
   * this result's subscriber lists are emptied after the current event loop turn.
   */
  alive: boolean
  /** The nodes that have matching clean-session subscribers, each with the filters that matched. */
  readonly nodes: readonly MatchedNode[]
  /**
   * The persistent sessions that subscribe to the topic, one element per session. Overlapping subscriptions are merged
   * (highest QoS, all identifiers).
   */
  readonly inboxes: readonly MatchedInbox[]
  /** Set instead of `inboxes` if the sessions are too many to list, which makes the topic's messages broadcasts. */
  readonly unlisted: UnlistedSessions | null
  /** The connector queues that receive the topic. They are stored like inboxes, but never listed in `inboxes`. */
  readonly connectors: readonly MatchedInbox[]
  /** The matching shared subscriptions, one element per pair of group and filter. */
  readonly groups: readonly MatchedGroup[]
  readonly plugins: readonly MatchedPlugin[]
  /** The streams that record the topic, one element per stream. Their routes are never listed in `inboxes`. */
  readonly streams: readonly MatchedStream[]
  /**
   * The MQTT layer caches this topic's subscribers here, grouped for fast delivery. Null initially, and after a
   * subscription change has invalidated this match result.
   */
  derived: unknown
}

/** The persistent sessions of a topic that has too many to list. */
export interface UnlistedSessions {
  /** The number of matching subscriptions. It exceeds that of the sessions if their filters overlap. */
  readonly subscriptions: number
  /** Counts the sessions that have a matching subscription with at least this QoS. The first call may read all of them. */
  count(qosMin: 0 | 1): number
  find(inbox: InboxId): MatchedInbox | undefined
  walk(): SessionWalk
}

/** Yields each session once, with the subscriptions that it had when the walk was opened. A walk must be closed. */
export interface SessionWalk {
  readonly isDone: boolean
  /** Returns up to `limit` further sessions. The result may be empty before the end. */
  next(limit: number): MatchedInbox[]
  close(): void
}

export interface MatchedNode {
  node: string
  filters: readonly string[]
}

export interface MatchedInbox {
  inbox: InboxId
  incarnation: number
  /** All of the session's subscriptions that match the topic. There is more than one only if filters overlap. */
  subscriptions: readonly (SubscriptionOptions & { filter: string })[]
  /** The highest QoS among the matching subscriptions. */
  qos: QoS
  /**
   * True if any matching subscription has the No Local option. Such subscriptions must be ignored for messages that
   * this session's own client published.
   */
  noLocal: boolean
  retainAsPublished: boolean
  subscriptionIds: readonly number[]
}

export interface MatchedStream {
  tenant: TenantId
  name: string
  id: string
  partitions: number
  /** The partition that records this topic. */
  partition: number
  /** The stream's filters that match the topic. */
  filters: readonly string[]
  /** The highest incarnation among the matching routes, which is a version of the stream's definition. */
  version: number
}

export interface MatchedGroup extends SharedFilter {
  members: readonly GroupMember[]
}

/** A route that matches the topic and whose subscriber is managed by a plugin. */
export interface MatchedPlugin {
  broker: string
  receiver: string
  filter: string
  incarnation: number
}

/** A route that would match a topic, were it not for its tenant or the differences named here. */
export interface NearMiss {
  route: Route
  leadingSlash: boolean
  letterCase: boolean
}

export interface NearMisses {
  readonly found: readonly NearMiss[]
  /** False if the search reached one of its limits. */
  readonly complete: boolean
}

/** The estimated memory of this process's copy of the routes. */
export interface RouteMemory {
  readonly bytes: number
  /** The part of it that is on the JavaScript heap. */
  readonly heapBytes: number
  bytesOf(tenant: TenantId): number
}

export interface DistStats {
  routes: number
  filters: number
  /** Approximate memory in bytes used by the trie of topic filters and by the cache of match results. */
  trieBytes: number
  cacheEntries: number
  cacheHits: number
  cacheMisses: number
  invalidations: number
  /**
   * Counts of publishes that had to wait for this node's routing table to be confirmed as current: waiting now, waited
   * in total, and rejected.
   */
  publishesWaiting: number
  publishesWaited: number
  publishesRefused: number
}
