import { unpooled } from '../../base/bytes/unpooled.ts'
import type { Logger } from '../../base/logging.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { Gate } from '../../cluster/feature-gates.ts'
import type { InboxId, TenantId } from '../../domain/ids.ts'
import type { ReadBudget } from '../../kv/flow/read-budget.ts'
import type { ReadScheduler } from '../../kv/flow/read-scheduler.ts'
import type { RangeDescriptor } from '../../kv/range/coprocessor.ts'
import type { TenantFences } from '../../kv/remote/tenant-fence.ts'
import type { Peers } from '../../rpc/index.ts'
import type { Feed, FeedCalls, FeedOptions, FeedSink, GroupKey, InboxKey, SessionHandle } from '../contract.ts'
import type { NodeLeases } from '../leases/node-leases.ts'
import type { InboxObserver } from '../observer.ts'
import { type InboxRanges, inboxKey } from '../ranges.ts'
import { groupInbox, inboxStart, nameOf, transientConnection, transientMember } from '../store/schema.ts'
import { FeedScheduler } from './feed-scheduler.ts'
import { GroupFeed } from './group-feed.ts'
import { MemberFeeds, type MemberFeedsOptions } from './member-feeds.ts'
import { PacketIdBarrier } from './packet-id-barrier.ts'
import type { FeedUpdate } from './remote/codec.ts'
import { FeedWatchClient } from './remote/watch-client.ts'
import { SessionFeed } from './session-feed.ts'
import type { RunningFeed } from './types.ts'

export interface LocalFeedsOptions {
  ranges: InboxRanges
  observer: InboxObserver
  clock: Clock
  defer: (callback: () => void) => void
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

/** Opens the feeds of this node's connections, and keeps them registered with the observer until they close. */
export class LocalFeeds implements FeedCalls {
  readonly scheduler: FeedScheduler
  readonly #observer: InboxObserver
  /** The sessions' feeds by tenant and client id. Unlike with the observer's index, a lookup need not build a key. */
  readonly #feeds = new Map<TenantId, Map<InboxId, SessionFeed>>()

  constructor(
    options: LocalFeedsOptions,
    dropped: (key: InboxKey, reason: 'expired' | 'offline', count?: number) => void,
  ) {
    const { ranges, observer, clock, others, leases } = options
    this.#observer = observer
    const done = () => this.scheduler.runWoken()
    const onUpdate = (update: FeedUpdate) => observer.onRemoteUpdate(update)
    const watches = new FeedWatchClient({ ...others, ranges, clock, onUpdate, done })
    this.scheduler = new FeedScheduler({
      ...options,
      watches,
      lease: leases.holder,
      nodeIncarnation: () => leases.holder.incarnation,
      covers: (key) => observer.covers(key),
      expired: (key, count) => dropped(key, 'expired', count),
      undelivered: (key, count) => dropped(key, 'offline', count),
      closed: (feed) => this.#forget(feed),
      isMember: (group, connection) => observer.memberFeed(group, connection) !== undefined,
      countClosing: (count) => {
        leases.holder.owners.changing += count
      },
    })
  }

  of(tenant: TenantId, inbox: InboxId): SessionFeed | undefined {
    return this.#feeds.get(tenant)?.get(inbox)
  }

  open(owner: SessionHandle, options: FeedOptions, sink: FeedSink): Feed {
    const name = nameOf(inboxKey(owner))
    // The replaced feed stops receiving effects, which may include the attach that displaces it, so report the loss here.
    this.#observer.feeds.get(name)?.lost('taken-over')
    const feed = new SessionFeed(this.scheduler, name, owner, options, sink)
    this.#observer.feeds.set(name, feed)
    let feeds = this.#feeds.get(owner.tenant)
    if (feeds === undefined) this.#feeds.set(owner.tenant, (feeds = new Map()))
    feeds.set(owner.inbox, feed)
    feed.open()
    return feed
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
    return new MemberFeeds(this.scheduler, unpooled(key), { register, ...member })
  }

  #barrierOf(member: SessionHandle): PacketIdBarrier<GroupFeed> {
    const session = nameOf(inboxKey(member))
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
      const session = nameOf(inboxKey(feed.member))
      if (this.#observer.members.get(session)?.feeds.size === 0) this.#observer.members.delete(session)
    } else if (feed instanceof SessionFeed && this.#observer.feeds.get(feed.name) === feed) {
      this.#observer.feeds.delete(feed.name)
      const feeds = this.#feeds.get(feed.owner.tenant)
      feeds?.delete(feed.owner.inbox)
      if (feeds?.size === 0) this.#feeds.delete(feed.owner.tenant)
    }
  }
}
