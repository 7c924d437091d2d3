import { shortLived } from '../base/bytes/slab.ts'
import { BrokerError } from '../base/errors.ts'
import type { Logger } from '../base/logging.ts'
import { backoffMs } from '../base/scheduling/backoff.ts'
import type { Scheduler } from '../base/scheduling/scheduler.ts'
import { type Clock, type Random, systemRandom } from '../base/time/clock.ts'
import type { Gate } from '../cluster/feature-gates.ts'
import type { SubscriptionOptions } from '../dist/index.ts'
import { compareBytes } from '../kv/engine/bytes.ts'
import type { ReadBudget } from '../kv/flow/read-budget.ts'
import type { ReadScheduler } from '../kv/flow/read-scheduler.ts'
import type { RangeDescriptor } from '../kv/range/coprocessor.ts'
import type { TenantFences } from '../kv/remote/tenant-fence.ts'
import type { InboxId, TenantId } from '../model/ids.ts'
import { PRESENCE_GATE, type PresenceState } from '../model/presence.ts'
import type { Peers } from '../rpc/index.ts'
import { QUEUE_LIMITS_GATE } from '../tenant/index.ts'
import { ConnectorInboxClient } from './connectors/connector-inboxes.ts'
import type {
  Attached,
  AttachRequest,
  DetachRequest,
  Feed,
  FeedEntry,
  FeedOptions,
  FeedSink,
  GroupJoined,
  GroupKey,
  GroupLeft,
  Inbox,
  InboxHead,
  InboxKey,
  InboxLimits,
  InboxPage,
  InboxStats,
  InboxSubscription,
  InboxUsageByTenant,
  Insert,
  PresenceChange,
  PresencePublisher,
  PublishNumber,
  QueueSize,
  SessionHandle,
  StreamPosition,
  SubscribeOutcome,
  TransientQueues,
  Will,
  WillPublisher,
} from './contract.ts'
import { conflict } from './errors.ts'
import {
  DELIVERY_WINDOWS,
  KEY_HANDOVER,
  QUEUE_UPKEEP,
  RECENT_PUBLISHERS,
  SESSION_LOOKUPS,
  SESSION_OWNERS,
  SUBSCRIPTION_SETTINGS,
  TRANSIENT_MEMBERS,
  WILL_LISTENER,
  WILL_SENDER,
} from './features.ts'
import { FeedScheduler } from './feed/feed-scheduler.ts'
import { GroupFeed } from './feed/group-feed.ts'
import { MemberFeeds, type MemberFeedsOptions } from './feed/member-feeds.ts'
import { PacketIdBarrier } from './feed/packet-id-barrier.ts'
import type { FeedUpdate } from './feed/remote/codec.ts'
import { Qos0Forwarder } from './feed/remote/qos0-forwarder.ts'
import { FeedWatchClient } from './feed/remote/watch-client.ts'
import { FeedWatchServer } from './feed/remote/watch-server.ts'
import { SessionFeed } from './feed/session-feed.ts'
import type { InboxRanges, RunningFeed } from './feed/types.ts'
import { DeclaredQueues } from './groups/declared-queues.ts'
import { GroupMemberGc } from './groups/group-member-gc.ts'
import { NO_MEMBER } from './groups/store/group-record.ts'
import { transientQueuesIn } from './groups/transient-queues.ts'
import type { LeaseWatch } from './leases/contract.ts'
import type { NodeLeases } from './leases/node-leases.ts'
import { groupsOf, type InboxObserver } from './observer.ts'
import { joinPartitions } from './partitions/join.ts'
import { PartitionRouter } from './partitions/router.ts'
import { partitionStart } from './partitions/store/partitions.ts'
import { mutatePartitions, throughPartitions } from './partitions/tree.ts'
import type { PresenceRecord } from './presence/store/presence-record.ts'
import { FullQueues } from './queue/full-queues.ts'
import { type InsertDone, insertAll, type UpkeptInsert } from './queue/insert.ts'
import { InsertFeedback } from './queue/insert-feedback.ts'
import { LimitReviews } from './queue/limit-reviews.ts'
import { Qos0Router } from './queue/qos0-router.ts'
import { decodeEntry } from './queue/store/queue-entry-codec.ts'
import { SessionLookups } from './sessions/session-lookups.ts'
import { SessionOwnership } from './sessions/session-ownership.ts'
import { SubscriptionConfirmer } from './sessions/subscription-confirmer.ts'
import type { Command, DetachCommand, Fenced, InboxQueryResult, JoinCommand, Response } from './store/command.ts'
import { decodeWill, NO_CONNECTION, type StoredWill } from './store/records.ts'
import {
  GROUP_MARK,
  groupInbox,
  inboxStart,
  isTransientMember,
  keyOf,
  nameOf,
  pageBounds,
  parseStart,
  transientConnection,
  transientMember,
} from './store/schema.ts'

/** An upper bound of all sequence numbers in a queue. */
const SEQUENCE_MAX = Number.MAX_SAFE_INTEGER - 1

export interface InboxStoreClientOptions {
  ranges: InboxRanges
  observer: InboxObserver
  clock: Clock
  random?: Random
  defer: (callback: () => void) => void
  scheduler: Scheduler
  readScheduler: ReadScheduler
  readBudget: ReadBudget
  log: Logger
  /** The id of this node. */
  node: string
  others: OtherInboxes
  /** This node's leases: time-limited rights to serve sessions. */
  leases: NodeLeases
  /** Returns whether all nodes of the cluster support the named feature, so that it can be used. */
  isOpen: (gate: Gate) => boolean
  /** Whether the cluster is large enough to divide a group's queue. By default it is not. */
  mayDivide?: () => boolean
}

/**
 * What this node needs to receive its clients' queued messages from the nodes that store them, and to forward QoS 0
 * messages to other nodes.
 */
export interface OtherInboxes {
  peers: Peers
  fences?: TenantFences | undefined
  /** Returns the ranges of the session store (`inbox`) that this node leads. */
  led: () => readonly RangeDescriptor[]
}

/** Minimum and maximum interval in ms between polls that check whether a will message has been published. */
const WILL_POLL_MS_MIN = 4
const WILL_POLL_MS_MAX = 250

/**
 * Maximum number of range queries used to fill one page of a session listing. Each query scans a bounded number of
 * sessions.
 */
const LIST_QUERIES_MAX = 20

/**
 * The client of the `inbox` service, which stores persistent sessions. It turns calls from the MQTT layer into range
 * commands and queries, and delivers queued messages to this node's MQTT clients.
 */
export class InboxStoreClient implements Inbox {
  readonly lease: LeaseWatch
  readonly stored: InboxUsageByTenant
  readonly connectors: ConnectorInboxClient
  readonly declared: DeclaredQueues
  readonly fullQueues: FullQueues
  readonly #ranges: InboxRanges
  readonly #observer: InboxObserver
  readonly #log: Logger
  readonly #scheduler: FeedScheduler
  readonly #qos0: Qos0Router
  readonly #feedback: InsertFeedback
  readonly #watchServer: FeedWatchServer
  readonly #isOpen: (gate: Gate) => boolean
  /**
   * The readers that deliver queued messages to connected clients, by tenant and client id. A second index has the same
   * readers by storage key, but a lookup here does not need to build that key.
   */
  readonly #feeds = new Map<TenantId, Map<InboxId, SessionFeed>>()
  #publisher: WillPublisher | null = null
  #presence: PresencePublisher | undefined
  readonly #leases: NodeLeases
  readonly #random: Random
  readonly #ownership: SessionOwnership
  readonly #lookups: SessionLookups
  readonly #confirmer: SubscriptionConfirmer
  readonly #clock: Clock
  readonly #memberGc: GroupMemberGc

  constructor({
    ranges,
    observer,
    clock,
    random = systemRandom,
    defer,
    scheduler,
    readScheduler,
    readBudget,
    log,
    node,
    others,
    leases,
    isOpen,
    mayDivide = () => false,
  }: InboxStoreClientOptions) {
    this.#isOpen = isOpen
    this.#leases = leases
    this.lease = leases.holder
    this.#random = random
    this.#ownership = new SessionOwnership({ ranges, clock, random, scheduler, leases: leases.holder })
    this.connectors = new ConnectorInboxClient({ ranges, ownership: this.#ownership, node })
    this.declared = new DeclaredQueues(ranges, isOpen, (name) => {
      for (const feed of [...(observer.groups.get(name) ?? [])]) feed.membership.renew?.()
    })
    const reviews = new LimitReviews(ranges)
    this.fullQueues = new FullQueues({ ranges, reviews, clock, random, log, hasUpkeep: () => this.acceptsQueueUpkeep })
    this.#feedback = new InsertFeedback(this.fullQueues, reviews)
    this.#lookups = new SessionLookups(ranges, clock)
    this.#ranges = ranges
    this.#observer = observer
    this.stored = observer.stored
    this.#log = log
    this.#clock = clock
    const done = () => this.#scheduler.runWoken()
    const onUpdate = (update: FeedUpdate) => observer.onRemoteUpdate(update)
    const watches = new FeedWatchClient({ ...others, ranges, clock, onUpdate, done })
    this.#scheduler = new FeedScheduler({
      ranges,
      clock,
      defer,
      log,
      node,
      readScheduler,
      readBudget,
      watches,
      busyMs: () => others.peers.busyMs?.() ?? 0,
      isOpen,
      lease: this.lease,
      nodeIncarnation: () => leases.holder.incarnation,
      covers: (key) => observer.covers(key),
      expired: (key, count) => this.#countDropped(key, 'expired', count),
      undelivered: (key, count) => this.#countDropped(key, 'offline', count),
      closed: (feed) => this.#forget(feed),
      isMember: (group, connection) => observer.memberFeed(group, connection) !== undefined,
      countClosing: (count) => {
        leases.holder.owners.changing += count
      },
    })
    this.#confirmer = new SubscriptionConfirmer({
      feedOf: (owner) => observer.feedOf(owner),
      tickLater: (lazy) => this.#scheduler.tickLater(lazy),
      send: (owner, filters) => this.#confirm(owner, filters),
    })
    const refused = (messages: readonly { name: string }[]) => {
      for (const { name } of messages) this.#countDropped(parseStart(keyOf(name)), 'offline')
    }
    this.#qos0 = new Qos0Router({
      ranges,
      partitions: new PartitionRouter(ranges, mayDivide),
      observer,
      scheduler: this.#scheduler,
      defer,
      forwarder: new Qos0Forwarder(others.peers, refused),
      feedOf: (tenant, inbox) => this.#feeds.get(tenant)?.get(inbox),
      isOpen,
      dropped: (key) => this.#countDropped(key, 'offline'),
    })
    this.#watchServer = new FeedWatchServer({ ...others, clock, onQos0: (request) => this.#qos0.received(request) })
    const confirm = (key: Uint8Array, number: number) =>
      new Promise<void>((resolve) => ranges.mutateWith(key, { type: 'fired', key, number }, () => resolve()))
    this.#memberGc = new GroupMemberGc({
      clock,
      scheduler,
      ranges,
      names: observer.groupsToCheck,
      replicas: () => observer.replicas(),
      led: () => others.led(),
      unclaimed: (group) => this.declared.onUnclaimed(group),
      found: async (session, incarnation, group) => this.#publisher?.memberLost(session, incarnation, group),
    })
    observer.connect(this.#scheduler, confirm, this.#watchServer)
    observer.freed = (name) => this.#ownership.freed(name)
    observer.presenceChanged = ({ name, record }) => this.#presence?.announce(presenceChange(ranges, name, record))
    observer.contended = (range, effect) => leases.leaders.contended(range, effect)
    observer.nodeChanged = (range, effect) => {
      leases.leaders.applied(range, effect)
      if (effect.isFence) this.#ownership.fenced()
    }
  }

  async head(key: InboxKey, msMax?: number, willPending?: () => void): Promise<InboxHead | null> {
    const start = startOf(key)
    const options: { deadlineMs?: number } = msMax === undefined ? {} : { deadlineMs: msMax }
    if (willPending !== undefined) {
      if (msMax !== undefined && this.#isOpen(SESSION_LOOKUPS)) {
        const untilMs = this.#clock.monotonic() + msMax
        if (!(await this.#lookups.mayExist(start, untilMs, msMax))) return null
        options.deadlineMs = Math.max(1, untilMs - this.#clock.monotonic())
      }
      const response = await this.#ranges.query(start, { type: 'head', key: start, wills: true }, options)
      if (response !== 'will-pending') return response as InboxHead | null
      willPending()
    }
    return (await this.#ranges.query(start, { type: 'head', key: start }, options)) as InboxHead | null
  }

  async whenWillPublished(key: InboxKey, msMax: number): Promise<void> {
    const start = startOf(key)
    const untilMs = this.#clock.monotonic() + msMax
    for (let polls = 1; ; polls++) {
      const deadlineMs = untilMs - this.#clock.monotonic()
      if (deadlineMs <= 0) return
      const query = { type: 'head', key: start, wills: true } as const
      if ((await this.#ranges.query(start, query, { deadlineMs }).catch(() => null)) !== 'will-pending') return
      // A slow response means that the leader is busy, and more polls would only delay the will.
      const leftMs = untilMs - this.#clock.monotonic()
      const tookMs = deadlineMs - leftMs
      const pauseMs = Math.max(backoffMs(polls, WILL_POLL_MS_MIN, WILL_POLL_MS_MAX), Math.min(tookMs, leftMs))
      await new Promise<void>((resolve) => void this.#clock.after(pauseMs, resolve))
    }
  }

  async attach(request: AttachRequest): Promise<Attached> {
    const { tenant, inbox, client, connection, node, cleanStart, expirySeconds } = request
    const limits = this.#storable(request.limits)
    if (inbox === '' || inbox.startsWith(GROUP_MARK)) {
      throw new BrokerError(
        'INVALID_ARGUMENT',
        `Cannot open session "${inbox}": this name is reserved for shared subscriptions and connectors`,
      )
    }
    const key = startOf(request)
    const will = request.will === null ? null : copyWill(request.will)
    const listener = request.will?.listener
    if (listener !== undefined && this.#isOpen(WILL_LISTENER)) will!.listener = listener
    if (will !== null && client.user !== '' && this.#isOpen(WILL_SENDER)) will.sender = client.user
    const { presenceRetentionSeconds } = request
    const presence = presenceRetentionSeconds === undefined ? null : { presenceRetentionSeconds }
    const owned = request.ownsClientId && this.#isOpen(SESSION_OWNERS) ? ({ ownsClientId: true } as const) : null
    const response = await this.#ownership.attach(
      {
        type: 'attach',
        key,
        connection,
        node,
        cleanStart,
        expirySeconds,
        will,
        ...client,
        limits,
        ...(expirySeconds > 0 && this.#isOpen(DELIVERY_WINDOWS) && { reportsLag: true }),
        ...presence,
        ...owned,
      },
      request,
    )
    const { incarnation, attachment, sessionPresent, subscriptions, received, ended, previous, tail = 0 } = response
    const owner: SessionHandle = { tenant, inbox, incarnation, connection, attachment, tailAtAttach: tail }
    return {
      owner,
      sessionPresent,
      subscriptions,
      received,
      previous,
      ...(response.isInherited && { isInherited: true }),
      ...(response.willPending && { willPending: true }),
      groups: groupsOf(request, subscriptions),
      ended: ended === null ? null : { groups: groupsOf(request, ended.subscriptions), ...ended },
    }
  }

  get recordsPresence(): boolean {
    return this.#isOpen(PRESENCE_GATE)
  }

  async detach({ owner, expirySeconds, discardWill, sentUpTo, reason }: DetachRequest): Promise<void> {
    const fence = fenceOf(owner)
    const name = nameOf(fence.key)
    // Stop delivering queued messages first, because that also stores the client's pending acknowledgements. Commands
    // for one session are applied in order, so they take effect before the session is marked offline.
    const feed = this.#observer.feedOf(owner)
    feed?.close()
    this.#confirmer.flush(owner)
    const members = this.#observer.members.get(name)
    if (members?.owner.connection === owner.connection) for (const group of [...members.feeds]) group.close()
    const command: DetachCommand = { type: 'detach', ...fence, expirySeconds, discardWill, sentUpTo }
    command.sentUpTo = Math.max(sentUpTo, feed?.spareUpTo ?? 0)
    if (reason !== undefined) command.reason = reason
    const outcome = await this.#ownership.detach(command)
    if (outcome === 'conflict') throw conflict(owner)
  }

  async ready(key: InboxKey, msMax: number): Promise<void> {
    await this.#leases.holder.ready(startOf(key), msMax)
  }

  async remove(key: InboxKey, incarnation?: number): Promise<boolean> {
    const start = startOf(key)
    const command = { type: 'remove', key: start, incarnation: incarnation ?? null } as const
    return (await this.#ranges.mutate(start, command)) === 'done'
  }

  async expire(key: InboxKey, incarnation: number, sinceMs: number): Promise<boolean> {
    const start = startOf(key)
    return (await this.#ranges.mutate(start, { type: 'expire', key: start, incarnation, sinceMs })) === 'done'
  }

  async subscribe(owner: SessionHandle, subscriptions: readonly InboxSubscription[]): Promise<SubscribeOutcome[]> {
    this.#confirmer.flush(owner)
    const response = await this.#fenced(owner, { type: 'subscribe', ...fenceOf(owner), subscriptions })
    return (response as Extract<Response, { type: 'subscribed' }>).outcomes
  }

  confirm(owner: SessionHandle, filters: readonly string[]): void {
    this.#confirmer.add(owner, filters)
  }

  async advance(owner: SessionHandle, filter: string, position: StreamPosition): Promise<void> {
    await this.#fenced(owner, { type: 'advance', ...fenceOf(owner), filter, position })
  }

  async unsubscribe(owner: SessionHandle, filters: readonly string[]): Promise<boolean[]> {
    this.#confirmer.flush(owner)
    const response = await this.#fenced(owner, { type: 'unsubscribe', ...fenceOf(owner), filters })
    return (response as Extract<Response, { type: 'unsubscribed' }>).existed
  }

  insert(tenant: TenantId, given: Insert, done: InsertDone): void {
    const keepsRecent = given.dedup !== null && this.#isOpen(RECENT_PUBLISHERS)
    const insert: UpkeptInsert = keepsRecent ? { ...given, dedup: { keepsRecent, ...given.dedup! } } : given
    const hasUpkeep = insert.isAdmitted === true && this.acceptsQueueUpkeep
    if (hasUpkeep) insert.limitsAtMs = insert.limits?.changedAtMs(tenant) ?? 0
    insertAll(
      this.#qos0,
      tenant,
      insert,
      (target, later) => this.#qos0.deliverQos0(tenant, insert, target, later),
      hasUpkeep ? this.#feedback.track(tenant, insert, done) : done,
    )
  }

  get acceptsQueueUpkeep(): boolean {
    return this.#isOpen(QUEUE_UPKEEP)
  }

  get acceptsQueueLimits(): boolean {
    return this.#isOpen(QUEUE_LIMITS_GATE)
  }

  async setLimits(queue: SessionHandle, limits: InboxLimits): Promise<void> {
    const fence = fenceOf(queue)
    await mutatePartitions(this.#ranges, { type: 'set-limits', ...fence, limits })
  }

  #storable(limits: InboxLimits): InboxLimits {
    return limits.dropPolicy !== 'refuse' || this.acceptsQueueLimits ? limits : { ...limits, dropPolicy: 'newest' }
  }

  whenSent(done: () => void): void {
    this.#qos0.whenSent(done)
  }

  open(owner: SessionHandle, options: FeedOptions, sink: FeedSink): Feed {
    const name = nameOf(startOf(owner))
    // The replaced feed stops receiving effects, which may include the attach that displaces it, so report the loss here.
    this.#observer.feeds.get(name)?.lost('taken-over')
    const feed = new SessionFeed(this.#scheduler, name, owner, options, sink)
    this.#observer.feeds.set(name, feed)
    let feeds = this.#feeds.get(owner.tenant)
    if (feeds === undefined) this.#feeds.set(owner.tenant, (feeds = new Map()))
    feeds.set(owner.inbox, feed)
    feed.open()
    return feed
  }

  async receive(owner: SessionHandle, packetId: number, digest: number | null = null): Promise<PublishNumber> {
    const fence = fenceOf(owner)
    const response = await this.#fenced(
      owner,
      digest === null ? { type: 'receive', ...fence, packetId } : { type: 'again', ...fence, packetId, digest },
    )
    const { number, repeated, floor } = response as Extract<Response, { type: 'number' }>
    return { number, repeated, floor }
  }

  async refuse(owner: SessionHandle, packetId: number, digest: number): Promise<void> {
    await this.#fenced(owner, { type: 'refuse', ...fenceOf(owner), packetId, digest })
  }

  async release(owner: SessionHandle, packetId: number): Promise<boolean> {
    return (await this.#fenced(owner, { type: 'release', ...fenceOf(owner), packetId })) === 'done'
  }

  async joinGroup(
    group: GroupKey,
    member: SessionHandle,
    options: SubscriptionOptions,
    own: InboxLimits,
  ): Promise<GroupJoined> {
    const inbox = groupInbox(group)
    const key = inboxStart(group.tenant, inbox)
    const limits = { ...this.#storable(own), filtersMax: own.groupMembersMax ?? 0 }
    const command: JoinCommand = {
      type: 'join',
      key,
      member: member.inbox,
      incarnation: member.incarnation,
      options,
      limits,
    }
    if (this.#isOpen(QUEUE_UPKEEP)) command.evicts = true
    if (command.evicts && member.connection !== NO_CONNECTION) command.isConnected = true
    const response = await joinPartitions(this.#ranges, this.#random, command)
    if (response === 'quota') {
      const text = `Cannot join shared group "${group.group}": it has reached its limit of ${own.groupMembersMax} sessions (groupMembersMax)`
      throw new BrokerError('QUOTA_EXCEEDED', text)
    }
    const { incarnation, created } = response as Extract<Response, { type: 'joined' }>
    return { inbox, incarnation, created }
  }

  async leaveGroup(group: GroupKey, member: InboxKey, incarnation?: number): Promise<GroupLeft> {
    const inbox = groupInbox(group)
    const key = inboxStart(group.tenant, inbox)
    const command = { type: 'leave', key, member: member.inbox, incarnation: incarnation ?? null } as const
    const [root, ...others] = await throughPartitions(key, (each) =>
      this.#ranges.mutate(each, { ...command, key: each }),
    )
    const { endedIncarnation } = root!.result as Extract<Response, { type: 'left' }>
    for (const { partition } of endedIncarnation === null ? [] : others) {
      const start = partitionStart(key, partition)
      await this.#ranges.mutate(start, { ...command, key: start, member: NO_MEMBER })
    }
    return { ended: endedIncarnation === null ? null : { inbox, incarnation: endedIncarnation } }
  }

  openGroup(group: GroupKey, member: SessionHandle, options: FeedOptions, sink: FeedSink): Feed {
    const key = inboxStart(group.tenant, groupInbox(group))
    const name = nameOf(key)
    const open = this.#observer.memberFeed(name, member.connection)?.membership
    if (open !== undefined) {
      open.rejoin()
      return open
    }
    return this.#openMember(key, { owner: member, options, sink, barrier: this.#barrierOf(member) })
  }

  get acceptsSubscriptionSettings(): boolean {
    return this.#isOpen(SUBSCRIPTION_SETTINGS)
  }

  get acceptsTransientMembers(): boolean {
    return this.#isOpen(TRANSIENT_MEMBERS)
  }

  get transientQueues(): TransientQueues | undefined {
    return this.#isOpen(KEY_HANDOVER) ? transientQueuesIn(this.#ranges) : undefined
  }

  openTransient(group: GroupKey, id: string, options: FeedOptions, sink: FeedSink, clientId = ''): Feed {
    const connection = transientConnection(id, clientId)
    const owner: SessionHandle = { tenant: group.tenant, inbox: transientMember(id), incarnation: 0, connection }
    const key = inboxStart(group.tenant, groupInbox(group))
    // A clean session has no messages to resend, so this shared subscription can start delivering immediately. Those of
    // a persistent session must wait until the packet ids of all messages to resend are reserved.
    return this.#openMember(key, { owner, options, sink, barrier: new PacketIdBarrier(owner) })
  }

  #openMember(key: Uint8Array, member: Omit<MemberFeedsOptions, 'register'>): Feed {
    const { groups } = this.#observer
    const register = (feed: GroupFeed): void => {
      if (groups.get(feed.name)?.push(feed) === undefined) groups.set(feed.name, [feed])
    }
    return new MemberFeeds(this.#scheduler, key, { register, ...member })
  }

  async list(tenant: TenantId, page: InboxPage): Promise<{ heads: InboxHead[]; next: InboxId | null }> {
    const { limit, prefix = '', detached = false } = page
    const bounds = pageBounds(tenant, prefix, page.after ?? null)
    const heads: InboxHead[] = []
    let from: Uint8Array | null = compareBytes(bounds.start, bounds.end) < 0 ? bounds.start : null
    let last = page.after ?? null
    let queries = 0
    while (from !== null && heads.length < limit && queries < LIST_QUERIES_MAX) {
      const query = { type: 'list', from, to: bounds.end, limit: limit - heads.length, detached } as const
      const response = (await this.#ranges.query(from, query)) as Extract<InboxQueryResult, { type: 'list' }>
      heads.push(...response.heads)
      if (response.last !== null) {
        last = response.last
        queries++
      }
      from = response.next
    }
    return { heads, next: from === null ? null : last }
  }

  async subscriptions(key: InboxKey): Promise<InboxSubscription[]> {
    const start = startOf(key)
    const response = await this.#ranges.query(start, { type: 'filters', key: start })
    return (response as Extract<InboxQueryResult, { type: 'filters' }>).subscriptions
  }

  async will(key: InboxKey): Promise<StoredWill | null | 'unknown'> {
    const start = startOf(key)
    const response = await this.#ranges.query(start, { type: 'head', key: start, withWill: true })
    if (response === null) return null
    if (typeof response !== 'object' || !('value' in response)) return 'unknown'
    return response.value && decodeWill(response.value)
  }

  async isOnline(key: InboxKey, incarnation: number): Promise<boolean> {
    const start = startOf(key)
    const response = await this.#ranges.query(start, { type: 'qos0', key: start, incarnation })
    return response !== null && typeof response === 'object' && 'nodes' in response
  }

  async queued(key: InboxKey, msMax?: number, membersMax?: number): Promise<QueueSize | null> {
    const options = msMax === undefined ? {} : { deadlineMs: msMax }
    const members = membersMax === undefined ? {} : { membersMax }
    const results = await throughPartitions(startOf(key), (each) =>
      this.#ranges.query(each, { type: 'queue', key: each, ...members }, options),
    )
    const [size, ...others] = results.map(({ result }) => result as QueueSize | null)
    for (const other of others) if (other !== null) addSize(size!, other)
    return size ?? null
  }

  async peek(
    session: InboxKey & { incarnation: number },
    { after, limit, bytesMax }: { after: number; limit: number; bytesMax: number },
  ): Promise<{ entries: FeedEntry[]; next: number | null }> {
    const key = startOf(session)
    const { incarnation } = session
    const query = { type: 'entries', key, incarnation, from: after + 1, to: SEQUENCE_MAX, limit, bytesMax } as const
    const response = await this.#ranges.query(key, query)
    const { sequences, values, examined } = response as Extract<InboxQueryResult, { type: 'entries' }>
    const entries = sequences.map((sequence, i) => decodeEntry(sequence, 0, false, values[i]!))
    return { entries, next: examined === SEQUENCE_MAX ? null : examined }
  }

  /**
   * Removes a node's subscriptions from the routing table after the node has lost the right to serve sessions.
   * Subscriptions from runs of that node later than `incarnation` are kept.
   */
  async nodeGone(node: string, incarnation: number): Promise<void> {
    await this.#publisher?.nodeGone(node, incarnation)
  }

  async renewed(incarnation: number): Promise<void> {
    // While this node had lost the right to serve sessions, its clean-session clients were removed from their shared
    // subscriptions. They are still connected, so notify their connections of the removal.
    for (const feed of [...this.#observer.groups.values()].flat()) if (isTransientMember(feed)) feed.lost('removed')
    await this.#publisher?.renewed(incarnation)
  }

  announcePresenceTo(publisher: PresencePublisher): void {
    this.#presence = publisher
  }

  start(publisher: WillPublisher): void {
    this.#publisher = publisher
    this.#observer.start(publisher)
    this.#memberGc.start()
    this.#leases.start(this.#ranges)
  }

  async leave(msMax: number): Promise<void> {
    this.#observer.dropThrottledWills()
    await Promise.all([
      this.#leases.leave(),
      this.#observer.wills.settled(this.#clock, msMax),
      this.#presence?.settled(msMax),
    ])
  }

  stats(led?: ReadonlySet<string>): InboxStats {
    const { holder, leaders } = this.#leases
    return {
      ...this.#observer.stats(led),
      watching: this.#scheduler.watching,
      leasesHeld: holder.held,
      leaseClosed: holder.closed,
      selfFenced: holder.fenced,
      fences: leaders.fences,
      fencedSessions: leaders.sessions,
    }
  }

  async close(): Promise<void> {
    this.fullQueues.close()
    this.#memberGc.stop()
    this.#scheduler.stop()
    this.#watchServer.stop()
    for (const feed of [...this.#observer.feeds.values()]) feed.lost('closed')
    for (const feeds of [...this.#observer.groups.values()]) for (const feed of [...feeds]) feed.lost('closed')
  }

  async #fenced(owner: SessionHandle, command: Extract<Command, Fenced>): Promise<Response> {
    const response = await this.#ranges.mutate(command.key, command)
    if (response === 'conflict') throw conflict(owner)
    return response
  }

  #confirm(owner: SessionHandle, filters: readonly string[]): void {
    const fence = fenceOf(owner)
    this.#ranges.mutateWith(fence.key, { type: 'confirm', ...fence, filters }, (error) => {
      // A failure here loses nothing. The subscriptions stay marked as pending in storage, and are added to the routing
      // table again when the client next connects.
      if (error !== null)
        this.#log.warn(
          { err: error, inbox: owner.inbox },
          "Cannot mark a session's subscriptions as active in storage: they will be added to the routing table again when its client reconnects",
        )
    })
  }

  #barrierOf(member: SessionHandle): PacketIdBarrier<GroupFeed> {
    const session = nameOf(startOf(member))
    const known = this.#observer.members.get(session)
    if (known?.owner.connection === member.connection) return known
    known?.lost('taken-over')
    const gate = new PacketIdBarrier<GroupFeed>(member)
    this.#observer.members.set(session, gate)
    return gate
  }

  #forget(feed: RunningFeed): void {
    if (feed instanceof GroupFeed) {
      const feeds = this.#observer.groups.get(feed.name)?.filter((each) => each !== feed) ?? []
      if (feeds.length === 0) this.#observer.groups.delete(feed.name)
      else this.#observer.groups.set(feed.name, feeds)
      const session = nameOf(startOf(feed.member))
      if (this.#observer.members.get(session)?.feeds.size === 0) this.#observer.members.delete(session)
    } else if (feed instanceof SessionFeed && this.#observer.feeds.get(feed.name) === feed) {
      this.#observer.feeds.delete(feed.name)
      const feeds = this.#feeds.get(feed.owner.tenant)
      feeds?.delete(feed.owner.inbox)
      if (feeds?.size === 0) this.#feeds.delete(feed.owner.tenant)
    }
  }

  #countDropped({ tenant, inbox }: InboxKey, reason: 'expired' | 'offline', count = 1): void {
    this.#observer.countDrops(count)
    this.#publisher?.dropped({ tenant, inbox }, reason, count)
  }
}

function startOf({ tenant, inbox }: InboxKey): Buffer {
  return inboxStart(tenant, inbox)
}

function addSize(total: QueueSize, { messages, bytes, members }: QueueSize): void {
  total.messages += messages
  total.bytes += bytes
  const inFlight = new Map(members?.listed.map((member) => [member.client, member.inFlight]))
  for (const member of total.members?.listed ?? []) member.inFlight += inFlight.get(member.client) ?? 0
}

function presenceChange(ranges: InboxRanges, name: string, record: PresenceRecord): PresenceChange {
  const { tenant, inbox: clientId } = parseStart(keyOf(name))
  const { version, timeMs, user, reason, retentionSeconds } = record
  const state: PresenceState = { clientId, online: reason === null, version, timeMs, user }
  if (reason !== null) state.reason = reason
  const confirm = () => {
    const key = keyOf(name)
    // If this fails, the state is published again.
    ranges.mutateWith(key, { type: 'presence-published', key, version }, () => {})
  }
  return { name, tenant, state, retentionSeconds, confirm }
}

function fenceOf(owner: SessionHandle): Fenced {
  return { key: startOf(owner), incarnation: owner.incarnation, connection: owner.connection }
}

/**
 * Copies a will so that it can outlive its CONNECT packet. The original's payload and properties are views into that
 * packet's buffer.
 */
function copyWill({ message, delaySeconds }: Will): Will {
  const { payload, properties } = message
  return {
    message: { ...message, payload: shortLived.copy(payload), properties: shortLived.copy(properties) },
    delaySeconds,
  }
}
