import { countQueues, countStored, type MatchedInbox, type TopicEntry } from '../../../dist/index.ts'
import type { TenantId } from '../../../domain/ids.ts'
import { crossed, thresholds } from '../../../domain/thresholds.ts'
import type { InsertTarget, RepeatFilter } from '../../../inbox/index.ts'
import type { RateQuota } from '../../../tenant/index.ts'
import type { CleanBroadcasts } from '../broadcast/clean-broadcasts.ts'
import { merge } from '../clean/local-targets.ts'
import type { NodeRoute, OtherNodes } from '../clean/remote-route.ts'
import { type LocalTarget, type Subscriber, toTarget } from '../clean/subscriber.ts'
import type { LocalTable, MessageWatch } from './local-table.ts'

/** The subscriptions that match a topic, as found by a local lookup or reported by another node. */
export type FanoutEntry = Omit<TopicEntry, 'alive' | 'derived'>

/**
 * Estimated memory in bytes of a topic's cached subscriber lists: the fixed overhead, each subscriber, and each
 * additional matching subscription of the same subscriber.
 */
const FANOUT_BYTES = 400
const TARGET_BYTES = 110
const OVERLAPPING_BYTES = 24
const WITHHELD_BYTES = 12

/** The empty list that all topics share. A fleet has several topics per device, and most of their lists are empty. */
const NONE: readonly never[] = []

/**
 * The subscribers of one topic, grouped for fast delivery. The result is cached per topic until the subscriptions
 * change.
 */
export class Fanout {
  /**
   * Subscribers that can all be sent the same encoded QoS 0 PUBLISH without RETAIN. There is one list for MQTT 3 and
   * one for MQTT 5.
   */
  plain3: readonly Subscriber[] = NONE
  plain5: readonly Subscriber[] = NONE
  /** Subscribers that need individual handling for subscription identifiers, No Local or topic aliases. */
  special: readonly LocalTarget[] = NONE
  /**
   * All subscribers of the topic on this node. This includes those that share one encoded packet and those that need
   * their own.
   */
  targets: readonly LocalTarget[] = NONE
  /** The subscribers whose ACL denies the topic. They are listed only for traces. */
  withheld: readonly Subscriber[] = NONE
  /** The matching filters, if their subscribers on this node are too many to list. The lists above are then empty. */
  broadcastFilters: readonly string[] | null = null
  /** The number of subscribers on this node. In a broadcast, each counts once for each of its matching filters. */
  localCount = 0
  /** Routes to the other nodes that have subscribers. */
  remotes: readonly NodeRoute[] = NONE
  /** The ids of the other nodes that this topic's messages are forwarded to, in the same order as {@link remotes}. */
  remoteNodes: readonly string[] = NONE
  readonly tenant: TenantId
  /** The tenant's quota on delivered bytes per second. Deliveries to subscribers on this node count against it. */
  readonly rate: RateQuota
  /** The approximate memory in bytes of this topic's cached subscriber lists, not counting {@link inserts}. */
  bytes = FANOUT_BYTES
  /** Some subscribers are all sent the same encoded packet. This is the smallest Maximum Packet Size among them. */
  packetBytesMax = Number.POSITIVE_INFINITY
  /**
   * True if the topic's only receivers are clean sessions on this node: no persistent session, shared group, plugin,
   * stream or other node.
   */
  readonly localOnly: boolean
  /**
   * True if the topic's only receivers are clean sessions, on any node: no persistent session, shared group, plugin or
   * stream. It is false for a broadcast, whose publisher must wait.
   */
  readonly transientOnly: boolean
  /**
   * True if a message on this topic may have to be sent to another node. That is the case if its receivers include a
   * clean session on another node, a persistent session or a shared subscription.
   */
  readonly mayForward: boolean
  /** True if a message on this topic has no receivers at all. */
  readonly empty: boolean
  /**
   * True if the topic has a very large number of receivers. One message on it then takes as long to deliver as hundreds
   * of messages on ordinary topics.
   */
  readonly wide: boolean
  /**
   * Caches which persistent sessions receive this topic's messages, with one list per combination of QoS and RETAIN.
   * Null if the recipients can differ from message to message, as with shared subscriptions or No Local.
   */
  readonly inserts: (readonly InsertTarget[] | null)[] | null
  /** True if a persistent session matches with several subscriptions, of which at least one has an identifier. */
  readonly overlaps: boolean
  /**
   * Reports whether any event listener wants an event for each delivered message. If so, each subscriber is served
   * individually, instead of all being sent the same encoded packet.
   */
  readonly watch: MessageWatch
  readonly repeats: RepeatFilter
  readonly broadcasts: CleanBroadcasts | null

  /** @param ownFilters this node's matching filters that `entry` may lack */
  constructor(
    entry: FanoutEntry,
    table: LocalTable,
    node: string,
    others: OtherNodes | null = null,
    ownFilters: readonly string[] = NONE,
  ) {
    this.watch = table.watch
    this.repeats = table.repeats
    this.broadcasts = table.broadcasts
    this.tenant = entry.tenant
    this.rate = table.quotas.of(entry.tenant).rates.transientFanoutBytesPerSecond
    let remote = false
    let local = ownFilters
    for (const matched of entry.nodes) {
      if (matched.node === node)
        local = local.length === 0 ? matched.filters : [...new Set([...matched.filters, ...local])]
      else {
        remote = true
        if (others === null) continue
        this.remotes = appended(this.remotes, others.route(matched.node, entry.tenant, entry.topic, matched.filters))
        this.remoteNodes = appended(this.remoteNodes, matched.node)
      }
    }
    if (local.length > 0) this.#addLocal(entry, local, table)
    this.transientOnly = countStored(entry) === 0 && entry.plugins.length === 0 && this.broadcastFilters === null
    this.localOnly = !remote && this.transientOnly
    this.mayForward = remote || entry.groups.length > 0 || countQueues(entry) > 0
    this.empty = this.localOnly && this.targets.length === 0
    this.wide = this.localCount + countQueues(entry) + entry.groups.length >= thresholds.wideFanout
    if (this.wide) crossed('wideFanout')
    this.overlaps = entry.inboxes.some(hasOverlap)
    const same = entry.groups.length === 0 && !entry.inboxes.some(({ noLocal }) => noLocal)
    this.inserts = same ? [null, null, null, null, null, null] : null
  }

  #addLocal(entry: FanoutEntry, filters: readonly string[], table: LocalTable): void {
    const sizeOf = (filter: string) => table.subscribers(entry.tenant, filter)?.size ?? 0
    if (filters.some((filter) => sizeOf(filter) > (table.broadcasts?.listedMax ?? Infinity))) {
      crossed('broadcastCleanSessionsMax')
      this.broadcastFilters = filters
      this.localCount = filters.reduce((sum, filter) => sum + sizeOf(filter), 0)
      return
    }
    if (filters.length === 1) {
      const subscribers = table.subscribers(entry.tenant, filters[0]!)
      for (const [subscriber, options] of subscribers ?? NONE)
        this.#addTarget(toTarget(subscriber, options), entry.topic)
      return
    }
    const merged = new Map<Subscriber, LocalTarget>()
    for (const filter of filters) {
      const subscribers = table.subscribers(entry.tenant, filter)
      if (!subscribers) continue
      for (const [subscriber, options] of subscribers) {
        const known = merged.get(subscriber)
        if (known) merge(known, options)
        else merged.set(subscriber, toTarget(subscriber, options))
      }
    }
    for (const target of merged.values()) this.#addTarget(target, entry.topic)
  }

  #addTarget(target: LocalTarget, topic: string): void {
    if (target.subscriber.mayReceive?.(topic) === false) {
      this.withheld = appended(this.withheld, target.subscriber)
      this.bytes += WITHHELD_BYTES
      return
    }
    this.targets = appended(this.targets, target)
    this.localCount++
    this.bytes += TARGET_BYTES + (target.overlapping?.length ?? 0) * OVERLAPPING_BYTES
    const subscriber = target.subscriber
    if (target.noLocal || target.subscriptionIds.length > 0 || subscriber.individual) {
      this.special = appended(this.special, target)
      return
    }
    if (subscriber.version === 5) this.plain5 = appended(this.plain5, subscriber)
    else this.plain3 = appended(this.plain3, subscriber)
    if (subscriber.clientPacketBytesMax < this.packetBytesMax) this.packetBytesMax = subscriber.clientPacketBytesMax
  }
}

function appended<Item>(list: readonly Item[], item: Item): readonly Item[] {
  if (list === NONE) return [item]
  ;(list as Item[]).push(item)
  return list
}

export function hasOverlap({ subscriptions, subscriptionIds }: MatchedInbox): boolean {
  return subscriptions.length > 1 && subscriptionIds.length > 0
}
