import type { Scheduler } from '../base/scheduling/scheduler.ts'
import { type Random, systemRandom, within } from '../base/time/clock.ts'
import type { SpaceCeilings } from '../domain/space-ceiling.ts'
import { ExpirySweeper } from './backlog/expiry-sweeper.ts'
import { connectorInboxes } from './connectors/connector-inboxes.ts'
import type { Inbox, InboxKey, InboxStats, InboxUsageByTenant, PresencePublisher, WillPublisher } from './contract.ts'
import type { FeedScheduler } from './feed/feed-scheduler.ts'
import { LocalFeeds, type LocalFeedsOptions } from './feed/local-feeds.ts'
import { Qos0Forwarder } from './feed/remote/qos0-forwarder.ts'
import { FeedWatchServer } from './feed/remote/watch-server.ts'
import { groupCalls, transientQueuesIn } from './groups/client.ts'
import { GroupMemberGc } from './groups/group-member-gc.ts'
import type { LeaseWatch } from './leases/contract.ts'
import type { NodeLeases } from './leases/node-leases.ts'
import type { InboxObserver } from './observer.ts'
import { PartitionRouter } from './partitions/router.ts'
import { presenceChange } from './presence/change.ts'
import { queueCalls } from './queue/client.ts'
import { Qos0Router } from './queue/qos0-router.ts'
import { RepeatFilter } from './repeat-filter.ts'
import { qos2Calls, sendConfirm, sessionCalls, subscriptionCalls } from './sessions/client.ts'
import { SessionOwnership } from './sessions/session-ownership.ts'
import { SubscriptionConfirmer } from './sessions/subscription-confirmer.ts'
import { isTransientMember, keyOf, parseStart } from './store/schema.ts'
import { willCalls } from './wills/client.ts'

export interface InboxStoreClientOptions extends LocalFeedsOptions {
  random?: Random
  scheduler: Scheduler
  /** Whether the cluster is large enough to divide a group's queue. By default it is not. */
  mayDivide?: () => boolean
  /** The tenants' ceilings while disk space is short. By default, there are none. */
  ceilings?: SpaceCeilings
}

/** A shutdown that ran out of time can leave a fleet's feeds open. They are closed in the background after this wait. */
const CLOSE_MS_MAX = 250

export type InboxStoreClient = InboxNode & InboxNode['calls']

/** Returns one node's `Inbox`: the calls of all subjects, and the lifecycle that they share. */
export function createStoreClient(options: InboxStoreClientOptions): InboxStoreClient {
  const node = new InboxNode(options)
  return Object.assign(node, node.calls) satisfies Inbox
}

/** Connects the subjects to each other and to the observer, and starts and stops them. */
export class InboxNode {
  readonly calls
  /** The filter of this process, which the clean sessions share. */
  readonly repeats = new RepeatFilter()
  readonly lease: LeaseWatch
  readonly stored: InboxUsageByTenant
  readonly #options: InboxStoreClientOptions
  readonly #observer: InboxObserver
  readonly #leases: NodeLeases
  readonly #scheduler: FeedScheduler
  readonly #watchServer: FeedWatchServer
  readonly #memberGc: GroupMemberGc
  readonly #sweeper: ExpirySweeper
  #publisher: WillPublisher | null = null
  #presence: PresencePublisher | undefined

  constructor(options: InboxStoreClientOptions) {
    const { ranges, observer, clock, defer, scheduler, log, node, others, leases } = options
    const { random = systemRandom, mayDivide = () => false } = options
    this.#options = options
    this.#observer = observer
    this.#leases = leases
    this.lease = leases.holder
    this.stored = observer.stored
    const ownership = new SessionOwnership({ ranges, clock, random, scheduler, leases: leases.holder })
    const feeds = new LocalFeeds(options, (key, reason, count) => this.#countDropped(key, reason, count))
    this.#scheduler = feeds.scheduler
    const confirmer = new SubscriptionConfirmer({
      feedOf: (owner) => observer.feedOf(owner),
      tickLater: (lazy) => this.#scheduler.tickLater(lazy),
      send: (owner, filters) => sendConfirm(ranges, log, owner, filters),
    })
    const refused = (messages: readonly { name: string }[]) => {
      for (const { name } of messages) this.#countDropped(parseStart(keyOf(name)), 'offline')
    }
    const qos0 = new Qos0Router({
      ranges,
      partitions: new PartitionRouter(ranges, mayDivide),
      observer,
      scheduler: this.#scheduler,
      defer,
      forwarder: new Qos0Forwarder(others.peers, refused),
      feedOf: (tenant, inbox) => feeds.of(tenant, inbox),
      repeats: this.repeats,
      dropped: (key) => this.#countDropped(key, 'offline'),
    })
    const confirm = (key: Uint8Array, number: number) =>
      new Promise<void>((resolve) => ranges.mutateWith(key, { type: 'fired', key, number }, () => resolve()))
    this.calls = {
      ...queueCalls({ ...options, random }, qos0),
      ...sessionCalls(options, ownership, confirmer),
      ...subscriptionCalls(ranges, confirmer),
      ...qos2Calls(ranges),
      ...willCalls({ ranges, clock, confirm, publisher: () => this.#publisher }),
      ...groupCalls({ ...options, random }),
      transientQueues: transientQueuesIn(ranges),
      connectors: connectorInboxes(ranges, ownership, node),
      open: feeds.open.bind(feeds),
      openGroup: feeds.openGroup.bind(feeds),
      openTransient: feeds.openTransient.bind(feeds),
    }
    this.#watchServer = new FeedWatchServer({ ...others, clock, onQos0: (request) => qos0.received(request) })
    this.#memberGc = new GroupMemberGc({
      clock,
      scheduler,
      ranges,
      names: observer.groupsToCheck,
      replicas: () => observer.replicas(),
      led: () => others.led(),
      unclaimed: (group) => this.calls.declared.onUnclaimed(group),
      found: async (session, incarnation, group) => this.#publisher?.memberLost(session, incarnation, group),
    })
    this.#sweeper = new ExpirySweeper({
      index: observer.expiring,
      clock,
      scheduler,
      ranges,
      replicas: () => observer.replicas(),
      led: () => others.led(),
    })
    observer.connect(this.#scheduler, confirm, this.#watchServer)
    observer.freed = (name) => ownership.freed(name)
    observer.presenceChanged = ({ name, record }) => this.#presence?.announce(presenceChange(ranges, name, record))
    observer.contended = (range, effect) => leases.leaders.contended(range, effect)
    observer.nodeChanged = (range, effect) => {
      leases.leaders.applied(range, effect)
      if (effect.isFence) ownership.fenced()
    }
  }

  get hasCurrentDefaults(): boolean {
    return this.#options.isOpen('unlimited-queues')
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
    this.#sweeper.start()
    this.#leases.start(this.#options.ranges)
  }

  async leave(msMax: number): Promise<void> {
    this.#observer.dropThrottledWills()
    await Promise.all([
      this.#leases.leave(),
      this.#observer.wills.running.settled(this.#options.clock, msMax),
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
    this.calls.fullQueues.close()
    this.#memberGc.stop()
    this.#sweeper.stop()
    this.#scheduler.stop()
    this.#watchServer.stop()
    const { scheduler, clock } = this.#options
    const feeds = [...this.#observer.feeds.values(), ...[...this.#observer.groups.values()].flat()]
    const closed = scheduler.forEach('', feeds, (feed) => feed.lost('closed'))
    await within(clock, CLOSE_MS_MAX, closed)
  }

  #countDropped({ tenant, inbox }: InboxKey, reason: 'expired' | 'offline', count = 1): void {
    this.#observer.countDrops(count)
    this.#publisher?.dropped({ tenant, inbox }, reason, count)
  }
}
