import type { Logger } from '../base/logging.ts'
import type { Clock } from '../base/time/clock.ts'
import { isConnectorInbox } from '../domain/connector-inbox.ts'
import { parseSharedFilter } from '../domain/topic.ts'
import type { EndedSession } from '../events/index.ts'
import { equalKeys, subtract, within } from '../kv/engine/bytes.ts'
import type { Bounds } from '../kv/engine/engine.ts'
import type { Applied, RangeDescriptor, RangeObserver, Reader } from '../kv/range/coprocessor.ts'
import { BacklogIndex, kindOf } from './backlog/backlog-index.ts'
import { ExpiringQueues } from './backlog/expiring-queues.ts'
import { LocalQueueSizes } from './backlog/local-sizes.ts'
import type { GroupKey, InboxKey, InboxStats, InboxSubscription, SessionHandle, WillPublisher } from './contract.ts'
import type { FeedScheduler } from './feed/feed-scheduler.ts'
import type { GroupFeed } from './feed/group-feed.ts'
import type { PacketIdBarrier } from './feed/packet-id-barrier.ts'
import type { FeedUpdate } from './feed/remote/codec.ts'
import type { FeedWatchServer, ForwardedEffect } from './feed/remote/watch-server.ts'
import type { Grown, SessionFeed } from './feed/session-feed.ts'
import { HolderIndex } from './fencing/holder-index.ts'
import type { ObservedHolders } from './fencing/indexed-sweep.ts'
import { partitionIn, sequenceBase } from './partitions/store/partitions.ts'
import { type QueueState, storedBytes } from './queue/store/queue-record.ts'
import type { ContendedEffect, CountEffect, Effect, EndedEffect, NodeEffect, QueueChange } from './store/effects.ts'
import { inboxStart, isTransientMember, nameOf, ownerNameOf, parseStart } from './store/schema.ts'
import { InboxUsageScan, InboxUsageTracker, type ScheduleScan } from './tenants/tenant-usage.ts'
import { type ConfirmWill, WillAttempts } from './wills/will-attempts.ts'

/**
 * Maximum number of session notifications that are buffered until {@link InboxObserver.start} is called. Further ones
 * are dropped. No will message is lost that way, because a timer repeats the request to publish a will until it is
 * confirmed.
 */
const EARLY_MAX = 10_000

type StoredStats = Omit<
  InboxStats,
  'watching' | 'leasesHeld' | 'leaseClosed' | 'selfFenced' | 'fences' | 'fencedSessions'
>
type Claim = Extract<FeedUpdate, { type: 'attached' }>
type LeaderEffect = Extract<Effect, { type: 'will' | 'ended' | 'dropped' | 'presence' }>

/**
 * Reacts to changes of persistent sessions as their Raft log entries are applied. It triggers the delivery of queued
 * messages to this node's clients and, on the leader, the publishing of wills.
 */
export class InboxObserver implements RangeObserver<Effect>, ObservedHolders {
  /** The readers that deliver stored queues to the persistent sessions on this node, by queue name. */
  readonly feeds = new Map<string, SessionFeed>()
  /** The readers that deliver a shared subscription's stored queue to its members on this node, by group name. */
  readonly groups = new Map<string, GroupFeed[]>()
  /** For each session on this node, the readers that deliver the stored queues of its shared subscriptions. */
  readonly members = new Map<string, PacketIdBarrier<GroupFeed>>()
  readonly stored = new InboxUsageTracker()
  readonly holders = new HolderIndex()
  readonly backlogs = new BacklogIndex()
  readonly sizes = new LocalQueueSizes(this.backlogs)
  readonly expiring = new ExpiringQueues()
  /** The names of the group partitions that may need a periodic check. `GroupMemberGc` removes those that do not. */
  readonly groupsToCheck = new Set<string>()
  readonly wills: WillAttempts
  /** The running background scans that count each tenant's stored sessions and messages. */
  #counts: InboxUsageScan[] = []
  /** Those of the scans that may find inboxes which `holders` lacks. A split alone adds none. */
  #filling: InboxUsageScan[] = []
  /** For each range, the fenced incarnations that it has reported since its bounds last changed, by node. */
  readonly #fences = new Map<string, Map<string, number>>()
  #inserts = 0
  #drops = 0
  #wills = 0
  #expired = 0
  readonly #log: Logger
  readonly #scheduleScan: ScheduleScan
  /** The ranges that are open on this node, by id. */
  readonly #open = new Map<string, RangeDescriptor>()
  /** Ids of the open ranges that have a replica on another node. */
  readonly #replicated = new Set<string>()
  readonly #readers = new Map<string, Reader>()
  #scheduler: FeedScheduler | null = null
  #watchServer: FeedWatchServer | null = null
  #publisher: WillPublisher | null = null
  /**
   * Called when a persistent session has been detached from its connection and is now offline. `name` identifies the
   * session.
   */
  freed: (name: string) => void = () => {}
  /** Called on the leader when a partition of a group's queue has changed. */
  groupChanged: (name: string) => void = () => {}
  /** Called on the leader when an undeclared group has ended with `count` messages in a partition. */
  groupAbandoned: (key: Uint8Array, count: number) => void = () => {}
  /** Called on the leader when a session has ended with a backlog. */
  backlogEnded: (session: EndedSession) => void = () => {}
  nodeChanged: (range: string, effect: NodeEffect) => void = () => {}
  contended: (range: string, effect: ContendedEffect) => void = () => {}
  presenceChanged: (effect: Extract<Effect, { type: 'presence' }>) => void = () => {}
  #early: LeaderEffect[] = []

  constructor(log: Logger, scheduleScan: ScheduleScan, clock: Pick<Clock, 'after'>) {
    this.#log = log
    this.wills = new WillAttempts(log, clock)
    this.#scheduleScan = scheduleScan
  }

  /**
   * True if the sessions stored on this node have no replica on any other node. Local reads of them are then never
   * stale.
   */
  get isOnlyReplica(): boolean {
    return this.#replicated.size === 0
  }

  get isScanning(): boolean {
    return this.#filling.some(({ ended }) => !ended)
  }

  reportedFence(boundary: Bounds, node: string): number {
    for (const range of this.#open.values()) {
      if (isSameBound(range.start, boundary.start) && isSameBound(range.end, boundary.end))
        return this.#fences.get(range.id)?.get(node) ?? 0
    }
    return 0
  }

  /**
   * Returns the object that delivers a persistent session's queued messages to the connection `owner.connection`, or
   * undefined if there is none.
   */
  feedOf(owner: SessionHandle): SessionFeed | undefined {
    const feed = this.feeds.get(nameOf(inboxStart(owner.tenant, owner.inbox)))
    return feed?.owner.connection === owner.connection ? feed : undefined
  }

  /**
   * Supplies the dependencies that are not available at construction.
   * @param scheduler schedules the delivery of queued messages to clients
   * @param confirm records that a will message was published
   * @param source notifies other nodes of newly queued messages
   */
  connect(scheduler: FeedScheduler, confirm: ConfirmWill, source: FeedWatchServer): void {
    this.#scheduler = scheduler
    this.wills.confirm = confirm
    this.#watchServer = source
  }

  get heldWills(): number {
    return this.#publisher?.heldWills ?? 0
  }

  get routeRemovals(): number {
    return this.#publisher?.routeRemovals ?? 0
  }

  start(publisher: WillPublisher): void {
    this.#publisher = publisher
    const early = this.#early
    this.#early = []
    for (const effect of early) this.#act(effect, publisher)
  }

  /**
   * Called when a replica that stores sessions opens on this node. Its data may have changed while it was closed, so
   * its sessions and messages are recounted, and their delivery is resynchronized.
   */
  opened(range: RangeDescriptor, reader: Reader): void {
    this.#setBounds(range)
    this.#recordReplicas(range)
    this.#readers.set(range.id, reader)
    this.backlogs.deleteWithin(range)
    this.sizes.deleteWithin(range)
    this.expiring.deleteWithin(range)
    this.#countStored(range, reader)
    this.#resubscribe(range)
  }

  /**
   * After a range split, moves the counts of the sessions and messages that were split off from the parent range to the
   * new range.
   */
  split(parent: RangeDescriptor, child: RangeDescriptor, reader: Reader): void {
    this.#setBounds(parent)
    this.#setBounds(child)
    this.#recordReplicas(child)
    this.#readers.set(child.id, reader)
    this.#countStored(child, reader, parent.id)
    this.#watchServer?.split(parent, child)
  }

  /**
   * After a range merge, adds up both ranges' counts of stored sessions and messages. A recount could include the
   * writes of later Raft log entries, which would then be counted twice.
   */
  merged(left: RangeDescriptor, right: RangeDescriptor, reader: Reader): void {
    this.stored.join(left.id, right.id)
    for (const count of this.#counts) count.moved(right.id, left.id)
    this.#forget(right)
    this.#setBounds(left)
    this.#readers.set(left.id, reader)
    this.#watchServer?.merged(left, right)
  }

  /** Leaves the wills that wait for their tenant's rates to the next leader. They are still stored. */
  dropThrottledWills(bounds: Bounds = {}): void {
    this.wills.dropThrottled(bounds)
  }

  closed(range: RangeDescriptor): void {
    this.#forget(range)
    this.dropThrottledWills(range)
    for (const bounds of subtract(range, [...this.#open.values()])) {
      this.holders.deleteWithin(bounds)
      this.backlogs.deleteWithin(bounds)
      this.sizes.deleteWithin(bounds)
      this.expiring.deleteWithin(bounds)
    }
    this.#watchServer?.follows(range)
    this.#resubscribe(range)
  }

  applied(range: RangeDescriptor, { effects, leader, nowMs }: Applied<Effect>): void {
    const source = this.#watchServer !== null && this.#watchServer.watched > 0 ? this.#watchServer : null
    if (!leader) source?.follows(range)
    this.#recordReplicas(range)
    for (const effect of effects) {
      if (effect.type === 'count') this.#count(range.id, effect, leader)
      else if (effect.type === 'holders') this.holders.set(effect.name, effect.holders)
      else if (effect.type === 'queues') this.#recordQueues(effect.changes, leader, nowMs)
      else if (effect.type === 'connector-size') this.#recordConnector(effect.name, effect.queue)
      else if (effect.type === 'node') this.#recordNode(range.id, effect)
      else if (effect.type === 'contended') this.contended(range.id, effect)
      else {
        this.#apply(effect, leader, nowMs)
        if (source !== null && isForwarded(effect)) source.forward(effect)
      }
    }
    this.#scheduler?.runWoken()
  }

  /** True if this node has a replica of the session's message queue, and so learns of new messages locally. */
  covers(key: Uint8Array): boolean {
    for (const range of this.#open.values()) if (within(key, range)) return true
    return false
  }

  memberFeed(group: string, connection: string): GroupFeed | undefined {
    return this.groups.get(group)?.find(({ member }) => member.connection === connection)
  }

  /** Returns a storage reader for each of `ranges` that has an open replica on this node. */
  readers(ranges: readonly RangeDescriptor[]): { bounds: RangeDescriptor; reader: Reader }[] {
    const open = ranges.filter(({ id }) => this.#open.has(id))
    return open.map((bounds) => ({ bounds, reader: this.#readers.get(bounds.id)! }))
  }

  /** Returns a storage reader for each open replica. */
  replicas(): { bounds: RangeDescriptor; reader: Reader }[] {
    return this.readers([...this.#open.values()])
  }

  /** Handles a queue update from a range leader on another node, by passing it to the local reader of that queue. */
  onRemoteUpdate(update: FeedUpdate): void {
    if (update.type === 'tail') {
      const feed = this.feeds.get(update.name)
      if (feed === undefined) return
      feed.tailIs(update.sequence, update.incarnation)
      this.#scheduler!.touch(feed)
    } else if (update.type === 'ended') this.#end(update)
    else if (update.type !== 'watching' && update.type !== 'lost') this.#apply(update, false)
  }

  /**
   * Counts queued messages that were dropped while being read for delivery, such as expired ones. No log entry records
   * these drops.
   */
  countDrops(drops: number): void {
    this.#drops += drops
  }

  /**
   * Returns the totals of stored sessions and messages. They are too low after startup, until the stored data has been
   * counted in the background.
   */
  stats(led?: ReadonlySet<string>): StoredStats {
    const { sessions, attached, messages, bytes, subscriptions, members } = this.stored.sum(led)
    return {
      sessions,
      attached,
      queuedMessages: messages,
      queuedBytes: bytes,
      subscriptions,
      members,
      expired: this.#expired,
      inserts: this.#inserts,
      drops: this.#drops,
      willsFired: this.#wills,
      watched: this.#watchServer?.watched ?? 0,
      pushed: this.#watchServer?.pushed ?? 0,
      malformed: this.#watchServer?.malformed ?? 0,
    }
  }

  #recordQueues(changes: readonly QueueChange[], leader: boolean, nowMs: number): void {
    this.backlogs.apply(changes, nowMs)
    for (const { name, queue } of changes) {
      this.expiring.set(name, queue)
      if (kindOf(name) !== 'group') continue
      if (queue === null) this.groupsToCheck.delete(name)
      else this.groupsToCheck.add(name)
      if (leader) this.groupChanged(name)
    }
  }

  #recordConnector(name: string, queue: QueueState | null): void {
    const isScanning = this.#counts.some(({ ended }) => !ended)
    this.sizes.setConnector(name, queue === null ? 0 : storedBytes(queue), isScanning)
    this.expiring.set(name, queue)
  }

  #recordReplicas({ id, replicas }: RangeDescriptor): void {
    if (replicas.length > 1) this.#replicated.add(id)
    else this.#replicated.delete(id)
  }

  #setBounds(range: RangeDescriptor): void {
    this.#open.set(range.id, range)
    this.#fences.set(range.id, new Map())
  }

  #recordNode(range: string, effect: NodeEffect): void {
    this.#fences.get(range)?.set(effect.node, effect.fenced)
    this.nodeChanged(range, effect)
  }

  #forget(range: RangeDescriptor): void {
    this.#fences.delete(range.id)
    this.#replicated.delete(range.id)
    this.#open.delete(range.id)
    this.#readers.delete(range.id)
    for (const count of this.#counts) count.moved(range.id, null)
    this.stored.close(range.id)
  }

  /**
   * Requests notifications of new messages again, for all queues in `range` that this node delivers to clients. They
   * come from the local replica if there is one, and otherwise from the Raft leader.
   */
  #resubscribe(range: RangeDescriptor): void {
    for (const feed of [...this.feeds.values()]) if (within(feed.key, range)) this.#scheduler!.listen(feed)
    for (const feeds of [...this.groups.values()]) {
      for (const feed of [...feeds]) if (within(feed.key, range)) this.#scheduler!.listen(feed)
    }
  }

  /**
   * Starts a background scan that counts each tenant's usage in a range.
   * @param from the id of the parent range, if this range was just created by a split
   */
  #countStored({ id: range }: RangeDescriptor, reader: Reader, from: string | null = null): void {
    this.stored.open(range)
    const count = new InboxUsageScan(
      reader,
      {
        tracker: this.stored,
        holders: this.holders,
        backlogs: this.backlogs,
        sizes: this.sizes,
        expiring: this.expiring,
        groups: this.groupsToCheck,
        range,
        from,
      },
      this.#scheduleScan,
    )
    if (from === null || this.isScanning) this.#filling = [...this.#filling, count].filter(({ ended }) => !ended)
    this.#counts = [...this.#counts, count].filter(({ ended }) => !ended)
  }

  #apply(
    effect:
      | Exclude<Effect, CountEffect | NodeEffect | ContendedEffect | { type: 'holders' | 'queues' | 'connector-size' }>
      | Grown
      | Claim,
    leader: boolean,
    nowMs?: number,
  ): void {
    switch (effect.type) {
      case 'freed':
        return this.freed(effect.name)
      case 'edited':
        return this.#endEdited(effect.name, effect.connection)
      case 'abandoned':
        return leader ? this.groupAbandoned(effect.key, effect.count) : undefined
      case 'deleted-with-tenant':
        return leader ? this.#reportBacklog(effect.key, 'tenant-deleted', effect.count) : undefined
      case 'dead-letter':
        return leader ? this.#logDeadLetter(effect) : undefined
      case 'divided':
        return this.memberFeed(effect.name, effect.connection)?.rejoin()
      case 'grown': {
        const feed = this.feeds.get(effect.name)
        if (feed === undefined) return
        feed.grown(effect)
        this.#scheduler!.touch(feed)
        return
      }
      case 'assigned':
        for (const feed of this.groups.get(effect.name) ?? []) {
          if (feed.member.inbox === effect.member && feed.member.connection === effect.connection) {
            // Only a local replica gives a time. The leader's updates can still arrive after that has replaced it.
            if (nowMs === undefined && !feed.remote) continue
            feed.assigned(effect.entry, nowMs)
            this.#scheduler!.touch(feed)
          }
        }
        return
      case 'attached': {
        const feed = this.feeds.get(effect.name)
        if (feed !== undefined && displaces(effect, feed.owner)) feed.lost('taken-over')
        else if (feed?.owner.connection === effect.connection) feed.attachApplied()
        const gate = this.members.get(effect.name)
        if (gate !== undefined && displaces(effect, gate.owner)) gate.lost('taken-over')
        return
      }
      default:
        if (effect.type === 'ended') this.#end(effect)
        if (effect.type === 'ended' && leader && effect.messages > 0)
          this.#reportBacklog(effect.key, effect.reason, effect.messages)
        if (leader) this.#onLeader(effect)
        else if (effect.type === 'will') this.wills.takenOver(effect)
    }
  }

  #reportBacklog(key: Uint8Array, reason: EndedSession['reason'], count: number): void {
    const { tenant, inbox: clientId } = parseStart(key)
    if (!isConnectorInbox(clientId)) this.backlogEnded({ tenant, clientId, reason, count })
  }

  #logDeadLetter({ key, sequence, failure }: Extract<Effect, { type: 'dead-letter' }>): void {
    const { tenant, inbox } = parseStart(key)
    const { attempts, reason, client: clientId } = failure
    const position = { queue: ownerNameOf(inbox), sequence: sequenceBase(partitionIn(inbox)) + sequence }
    this.#log.warn(
      { tenant, ...position, attempts, reason, clientId },
      'Message moved to the dead letters of its group',
    )
  }

  /** A persistent member loses its session's feed, so that its connection closes and leaves all of its groups in order. */
  #endEdited(name: string, connection: string): void {
    const member = this.memberFeed(name, connection)
    const session = member === undefined ? this.feeds.get(name) : this.feedOf(member.member)
    if (session?.owner.connection === connection) session.lost('edited')
    else if (member !== undefined && isTransientMember(member)) member.lost('edited')
  }

  #end(effect: Pick<EndedEffect, 'name' | 'incarnation' | 'reason'>): void {
    const feed = this.feeds.get(effect.name)
    if (feed === undefined || feed.owner.incarnation !== effect.incarnation) return
    const reason = effect.reason === 'replaced' ? 'taken-over' : effect.reason
    feed.lost(reason)
    this.members.get(effect.name)?.lost(reason)
  }

  #onLeader(effect: LeaderEffect): void {
    if (this.#publisher !== null) this.#act(effect, this.#publisher)
    else if (this.#early.length < EARLY_MAX) this.#early.push(effect)
  }

  #act(effect: LeaderEffect, publisher: WillPublisher): void {
    if (effect.type === 'will') return this.wills.begin(effect, publisher)
    if (effect.type === 'presence') return this.presenceChanged(effect)
    const key = parseStart(effect.key)
    if (effect.type === 'dropped') return publisher.dropped(key, effect.reason, effect.count)
    const { incarnation, subscriptions, reason, messages } = effect
    if (messages > 0) publisher.dropped(key, 'session-ended', messages)
    if (reason === 'replaced') return
    publisher.sessionEnded(key, incarnation, subscriptions, groupsOf(key, subscriptions), reason)
  }

  #count(range: string, effect: CountEffect, leader: boolean): void {
    this.stored.add(range, effect.tenant, effect)
    if (!leader) return
    this.#inserts += effect.inserts
    this.#drops += effect.drops
    this.#wills += effect.wills
    this.#expired += effect.expired
  }
}

/**
 * True if the connection that has claimed a session is newer than `owner`, and so takes the session over. A claim can
 * be outdated because it arrived late. Claims from older releases carry no connection number, and count as newer.
 */
function displaces({ connection, incarnation, attachment }: Claim, owner: SessionHandle): boolean {
  if (connection === owner.connection) return false
  if (incarnation !== owner.incarnation) return incarnation > owner.incarnation
  return attachment === undefined || attachment >= (owner.attachment ?? 0)
}

function isSameBound(a: Uint8Array | undefined, b: Uint8Array | undefined): boolean {
  return a === undefined || b === undefined ? a === b : equalKeys(a, b)
}

/** Whether this kind of session event must be forwarded to other nodes that deliver the session's queued messages. */
function isForwarded(effect: Effect): effect is ForwardedEffect {
  return (
    effect.type === 'grown' ||
    effect.type === 'assigned' ||
    effect.type === 'attached' ||
    effect.type === 'ended' ||
    effect.type === 'edited' ||
    effect.type === 'divided'
  )
}

/** Returns the shared subscription groups that a session belongs to, given its subscriptions. */
export function groupsOf({ tenant }: InboxKey, subscriptions: readonly InboxSubscription[]): GroupKey[] {
  const groups: GroupKey[] = []
  for (const { filter } of subscriptions) {
    const shared = parseSharedFilter(filter)
    if (shared !== null) groups.push({ tenant, ...shared })
  }
  return groups
}
