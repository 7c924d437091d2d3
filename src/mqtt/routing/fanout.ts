import type { SubscriptionOptions, TopicEntry } from '../../dist/index.ts'
import type { InsertTarget } from '../../inbox/index.ts'
import type { RateQuota } from '../../tenant/index.ts'
import type { LocalTable, MessageWatch } from './local-table.ts'
import type { NodeRoute, OtherNodes } from './remote-route.ts'
import { type LocalTarget, type Subscriber, toTarget } from './subscriber.ts'

/** The match result from which a fan-out is built. It is computed locally or received from another node. */
export type FanoutEntry = Pick<TopicEntry, 'tenant' | 'topic' | 'nodes' | 'inboxes' | 'groups' | 'plugins'>

/** Estimated memory of a fan-out itself, of each target, and of each overlapping subscription. */
const FANOUT_BYTES = 400
const TARGET_BYTES = 110
const OVERLAPPING_BYTES = 24

/** Number of receivers from which a topic's fan-out counts as expensive: see {@link Fanout.wide}. */
const WIDE = 1_000

/**
 * The receivers of one topic, arranged for the delivery loop. It is derived from a `TopicEntry` and cached in its
 * `derived` slot, so it is discarded when the routes change.
 */
export class Fanout {
  /** "Plain" subscribers, by protocol version: they can all get the same bytes for a QoS 0 packet without RETAIN. */
  readonly plain3: Subscriber[] = []
  readonly plain5: Subscriber[] = []
  /** Subscribers that need individual handling because of subscription identifiers, No Local or topic aliases. */
  readonly special: LocalTarget[] = []
  /** All subscribers of the topic on this node, whether or not they need individual encoding. */
  readonly targets: LocalTarget[] = []
  /** Routes to the other nodes that have subscribers. */
  readonly remotes: NodeRoute[] = []
  /** The node id for each entry of {@link remotes}. */
  readonly remoteNodes: string[] = []
  /** The tenant's fan-out byte rate, to which local deliveries are charged. */
  readonly rate: RateQuota
  /** Approximate memory of this fan-out in bytes, excluding the cached inbox targets in {@link inserts}. */
  bytes = FANOUT_BYTES
  /** The smallest Maximum Packet Size among the subscribers that share one encoded packet. */
  packetBytesMax = Number.POSITIVE_INFINITY
  /** True if the only receivers are clean sessions on this node: no inbox, group, plugin or other node. */
  readonly localOnly: boolean
  /** True if the only receivers are clean sessions, on any node: no inbox, group or plugin. */
  readonly transientOnly: boolean
  /** True if the message may go to other nodes: for their clean sessions, for an inbox or for a group. */
  readonly mayForward: boolean
  /** True if there are no receivers at all. */
  readonly empty: boolean
  /** True if there are so many receivers that one message takes as long as hundreds of normal ones. */
  readonly wide: boolean
  /**
   * Cached inbox targets for each combination of QoS and RETAIN. Null if groups or No Local make them vary by message.
   */
  readonly inserts: (readonly InsertTarget[] | null)[] | null
  /**
   * Reports whether any listener wants an event for each delivered message. If so, every subscriber is served
   * individually through `deliver`.
   */
  readonly watch: MessageWatch

  constructor(entry: FanoutEntry, table: LocalTable, node: string, others: OtherNodes | null = null) {
    this.watch = table.watch
    this.rate = table.quotas.of(entry.tenant).rates.transientFanoutBytesPerSecond
    let remote = false
    for (const matched of entry.nodes) {
      if (matched.node === node) this.#addLocal(entry, matched.filters, table)
      else {
        remote = true
        if (others === null) continue
        this.remotes.push(others.route(matched.node, entry.tenant, entry.topic, matched.filters))
        this.remoteNodes.push(matched.node)
      }
    }
    this.transientOnly = entry.inboxes.length === 0 && entry.groups.length === 0 && entry.plugins.length === 0
    this.localOnly = !remote && this.transientOnly
    this.mayForward = remote || entry.groups.length > 0 || entry.inboxes.length > 0
    this.empty = this.localOnly && this.targets.length === 0
    this.wide = this.targets.length + entry.inboxes.length + entry.groups.length >= WIDE
    const same = entry.groups.length === 0 && !entry.inboxes.some(({ noLocal }) => noLocal)
    this.inserts = same ? [null, null, null, null, null, null] : null
  }

  #addLocal(entry: FanoutEntry, filters: readonly string[], table: LocalTable): void {
    if (filters.length === 1) {
      const subscribers = table.subscribers(entry.tenant, filters[0]!)
      if (subscribers) for (const [subscriber, options] of subscribers) this.#addTarget(toTarget(subscriber, options))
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
    for (const target of merged.values()) this.#addTarget(target)
  }

  #addTarget(target: LocalTarget): void {
    this.targets.push(target)
    this.bytes += TARGET_BYTES + (target.overlapping?.length ?? 0) * OVERLAPPING_BYTES
    const subscriber = target.subscriber
    if (target.noLocal || target.subscriptionIds.length > 0 || subscriber.individual) {
      this.special.push(target)
      return
    }
    if (subscriber.version === 5) this.plain5.push(subscriber)
    else this.plain3.push(subscriber)
    if (subscriber.clientPacketBytesMax < this.packetBytesMax) this.packetBytesMax = subscriber.clientPacketBytesMax
  }
}

function merge(target: LocalTarget, options: SubscriptionOptions): void {
  target.overlapping ??= [
    {
      qos: target.qos as SubscriptionOptions['qos'],
      noLocal: target.noLocal,
      retainAsPublished: target.retainAsPublished,
      subscriptionId: target.subscriptionIds[0] ?? 0,
    },
  ]
  target.overlapping.push(options)
  target.qos = Math.max(target.qos, options.qos)
  target.noLocal ||= options.noLocal
  target.retainAsPublished ||= options.retainAsPublished
  if (options.subscriptionId === 0) return
  // Append the subscription identifier in place, because one client may have thousands of matching subscriptions. An
  // empty list is a shared constant, so it is replaced instead.
  if (target.subscriptionIds.length === 0) target.subscriptionIds = [options.subscriptionId]
  else target.subscriptionIds.push(options.subscriptionId)
}

/**
 * Returns the target for a client's own message: its matching subscriptions without No Local, merged [MQTT-3.8.3-3].
 * Returns null if there are none.
 */
export function withoutNoLocal(target: LocalTarget): LocalTarget | null {
  const left = target.overlapping?.filter((options) => !options.noLocal) ?? []
  if (left.length === 0) return null
  const reduced = toTarget(target.subscriber, left[0]!)
  for (const options of left.slice(1)) merge(reduced, options)
  return reduced
}
