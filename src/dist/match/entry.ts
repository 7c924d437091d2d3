import { textBytes } from '../../base/text/text-bytes.ts'
import { isConnectorInbox, partitionOf, queuesTopic } from '../../domain/connector-inbox.ts'
import type { InboxId, TenantId } from '../../domain/ids.ts'
import { isStreamInbox, parseStreamInbox } from '../../domain/stream-inbox.ts'
import { crossed } from '../../domain/thresholds.ts'
import type {
  GroupMember,
  MatchedGroup,
  MatchedInbox,
  MatchedNode,
  MatchedPlugin,
  MatchedStream,
  TopicEntry,
  UnlistedSessions,
} from '../contract.ts'
import { type MergedInbox, mergeRoute } from './merged-inbox.ts'
import { KIND_GROUP_INBOX, KIND_GROUP_NODE, KIND_INBOX, KIND_NODE, type RouteLists } from './routes.ts'
import type { RouteTrie } from './trie.ts'
import { FilterSessions, type OpenWalk } from './unlisted-sessions.ts'

/** Bytes of memory of a cached topic without subscribers. The topic trie counts its levels. */
const ENTRY_BYTES = 240
const NODE_BYTES = 120
const FILTER_BYTES = 40
const INBOX_BYTES = 330
const GROUP_BYTES = 150
const MEMBER_BYTES = 80
const PLUGIN_BYTES = 80
const STREAM_BYTES = 260

/** Empty arrays that all cached topics share. They save allocations, because most topics match no subscription. */
const NO_NODES: MatchedNode[] = []
const NO_INBOXES: MatchedInbox[] = []
const NO_GROUPS: MatchedGroup[] = []
const NO_PLUGINS: MatchedPlugin[] = []
const NO_STREAMS: MatchedStream[] = []

/** A cached topic with its matching subscribers, plus the fields that the cache needs to find and evict it. */
export class CachedTopic implements TopicEntry {
  readonly tenant: TenantId
  readonly topic: string
  alive = true
  nodes: readonly MatchedNode[] = NO_NODES
  inboxes: readonly MatchedInbox[] = NO_INBOXES
  unlisted: UnlistedSessions | null = null
  connectors: readonly MatchedInbox[] = NO_INBOXES
  groups: readonly MatchedGroup[] = NO_GROUPS
  plugins: readonly MatchedPlugin[] = NO_PLUGINS
  streams: readonly MatchedStream[] = NO_STREAMS
  derived: unknown = null
  /**
   * The reference bit of the CLOCK eviction algorithm: set on a cache hit, and cleared when the eviction scan passes
   * this entry.
   */
  used = false
  /** The entry's index in the circular list that cache eviction scans, or -1 if the entry is not cached. */
  slot = -1
  /** Cached topics are indexed in a trie. This is the number of the trie node for this topic's last level. */
  end = 0
  /** Approximate memory that this cached topic uses, in bytes, including the cache's bookkeeping. */
  bytes: number

  constructor(tenant: TenantId, topic: string) {
    this.tenant = tenant
    this.topic = topic
    this.bytes = ENTRY_BYTES + textBytes(topic)
  }

  /**
   * Frees the subscriber lists of this cached topic once they are out of date. A connection may still reference this
   * object, which would otherwise keep the lists in memory.
   */
  empty(): void {
    this.nodes = NO_NODES
    this.inboxes = NO_INBOXES
    this.unlisted = null
    this.connectors = NO_INBOXES
    this.groups = NO_GROUPS
    this.plugins = NO_PLUGINS
    this.streams = NO_STREAMS
    this.derived = null
  }
}

type MergedNode = { node: string; filters: string[] }
type MergedGroup = { group: string; filter: string; ordered: boolean; members: GroupMember[] }

/**
 * Builds a topic's subscriber list from the subscriptions of all filters that matched it, merging overlapping
 * subscriptions.
 * @param count the number of valid elements in `trie.matched`
 */
export function buildEntry(
  trie: RouteTrie,
  tenant: TenantId,
  topic: string,
  count: number,
  { sessionsMax, openWalk }: { sessionsMax: number; openWalk: OpenWalk },
): CachedTopic {
  const entry = new CachedTopic(tenant, topic)
  if (count === 0) return entry
  const merger = new RouteMerger(trie.routes, tenant, topic)
  let isBroadcast = false
  for (let i = 0; i < count; i++) isBroadcast ||= trie.routes.sessions(trie.head(trie.matched[i]!)) > sessionsMax
  for (let i = 0; i < count; i++) {
    const list = trie.matched[i]!
    merger.read(trie.head(list), trie.filterOf(list), !isBroadcast)
  }
  if (isBroadcast) {
    crossed('broadcastSessionsMax')
    const lists = [...trie.matched.subarray(0, count)].filter((list) => trie.routes.sessions(trie.head(list)) > 0)
    entry.unlisted = new FilterSessions(trie, tenant, lists, openWalk)
  }
  // The lists are copied to their exact size, because V8 grows an empty array to 17 slots on the first push.
  if (merger.nodes.length > 0) entry.nodes = merger.nodes.slice()
  if (merger.hasConnectors) {
    entry.inboxes = merger.inboxes.filter(({ inbox }) => !isConnectorInbox(inbox)).slice()
    entry.connectors = merger.inboxes.filter(({ inbox }) => isConnectorInbox(inbox)).slice()
  } else if (merger.inboxes.length > 0) entry.inboxes = merger.inboxes.slice()
  if (merger.groups.length > 0) entry.groups = merger.groups.slice()
  if (merger.plugins.length > 0) entry.plugins = merger.plugins.slice()
  entry.streams = merger.streams
  entry.bytes += merger.bytes
  return entry
}

type Queues = Pick<TopicEntry, 'inboxes' | 'unlisted' | 'connectors'>

/** Returns the number of queues that a topic's messages go to. An unlisted session counts once for each matching filter. */
export function countQueues({ inboxes, unlisted, connectors }: Queues): number {
  return inboxes.length + (unlisted?.subscriptions ?? 0) + connectors.length
}

/** Returns the number of receivers that may store a topic's messages. */
export function countStored(entry: Queues & Pick<TopicEntry, 'groups' | 'streams'>): number {
  return countQueues(entry) + entry.groups.length + entry.streams.length
}

class RouteMerger {
  readonly nodes: MergedNode[] = []
  readonly inboxes: MergedInbox[] = []
  readonly groups: MergedGroup[] = []
  readonly plugins: MatchedPlugin[] = []
  streams: readonly MatchedStream[] = NO_STREAMS
  hasConnectors = false
  bytes = 0
  readonly #routes: RouteLists
  readonly #tenant: TenantId
  readonly #topic: string
  /**
   * The persistent sessions matched so far, by name. Used to merge the subscriptions of a session that several filters
   * match. Created lazily, because a single filter cannot match a session twice.
   */
  #byInbox: Map<string, MergedInbox> | null = null

  constructor(routes: RouteLists, tenant: TenantId, topic: string) {
    this.#tenant = tenant
    this.#routes = routes
    this.#topic = topic
  }

  /** Adds all subscribers of one matching topic filter to the topic's receiver list. */
  read(head: number, filter: string, listsSessions: boolean): void {
    const inboxesBefore = this.inboxes.length
    if (inboxesBefore > 0 && this.#byInbox === null) {
      this.#byInbox = new Map()
      for (const inbox of this.inboxes) this.#byInbox.set(inbox.inbox, inbox)
    }
    /**
     * The shared subscription groups found so far for this filter, by the group's numeric key. It is used to add
     * further members to the same group.
     */
    let byGroup: Map<number, MergedGroup> | null = null
    this.bytes += textBytes(filter) + FILTER_BYTES
    const routes = this.#routes
    for (let id = head; listsSessions && routes.isSession(id); id = routes.next(id)) this.#addInbox(id, filter)
    for (let id = routes.firstOther(head); id !== 0; id = routes.nextOther(id, head)) {
      switch (this.#routes.kind(id)) {
        case KIND_NODE:
          this.#addNode(this.#routes.name(id), filter)
          break
        case KIND_INBOX:
          this.#addInbox(id, filter)
          break
        case KIND_GROUP_NODE:
        case KIND_GROUP_INBOX:
          byGroup ??= new Map()
          this.#addMember(byGroup, id, filter)
          break
        default:
          this.plugins.push({
            broker: this.#routes.owner(id),
            receiver: this.#routes.name(id),
            filter,
            incarnation: this.#routes.incarnation(id),
          })
          this.bytes += PLUGIN_BYTES
      }
    }
    if (this.#byInbox === null) return
    for (let i = inboxesBefore; i < this.inboxes.length; i++)
      this.#byInbox.set(this.inboxes[i]!.inbox, this.inboxes[i]!)
  }

  /**
   * Adds a cluster node that has matching subscribers to the topic's receiver list. The list has at most one element
   * per node, so a linear search is faster than a map.
   */
  #addNode(node: string, filter: string): void {
    this.bytes += NODE_BYTES
    for (const known of this.nodes) {
      if (known.node !== node) continue
      known.filters.push(filter)
      return
    }
    this.nodes.push({ node, filters: [filter] })
  }

  #addInbox(id: number, filter: string): void {
    const inbox = this.#routes.name(id) as InboxId
    if (isStreamInbox(inbox)) return this.#addStream(inbox, this.#routes.incarnation(id), filter)
    // A connector spreads its topics over several queues, but all of them subscribe to the same filters. Skip this
    // queue unless it is the one responsible for the topic.
    if (isConnectorInbox(inbox)) {
      if (!queuesTopic(inbox, this.#topic)) return
      this.hasConnectors = true
    }
    this.bytes += INBOX_BYTES
    const known = this.#byInbox?.get(inbox)
    const merged = mergeRoute(known, inbox, filter, this.#routes.incarnation(id), this.#routes.detail(id))
    if (known === undefined) this.inboxes.push(merged)
  }

  #addStream(inbox: string, version: number, filter: string): void {
    const { name, id, partitions } = parseStreamInbox(inbox)
    const known = this.streams.find((stream) => stream.id === id)
    if (known !== undefined) {
      known.filters = known.filters.concat(filter)
      known.version = Math.max(known.version, version)
      return
    }
    this.bytes += STREAM_BYTES
    const partition = partitionOf(this.#topic, partitions)
    this.streams = this.streams.concat({
      tenant: this.#tenant,
      name,
      id,
      partitions,
      partition,
      filters: [filter],
      version,
    })
  }

  #addMember(byGroup: Map<number, MergedGroup>, id: number, filter: string): void {
    this.bytes += MEMBER_BYTES
    const key = this.#routes.groupKey(id)
    const known = byGroup.get(key)
    if (known !== undefined) {
      known.members.push(this.#routes.member(id))
      return
    }
    const routes = this.#routes
    const added = { group: routes.owner(id), filter, ordered: routes.ordered(id), members: [routes.member(id)] }
    byGroup.set(key, added)
    this.groups.push(added)
    this.bytes += GROUP_BYTES
  }
}
