import type { Logger } from '../base/logging.ts'
import { UnderWay } from '../base/task-tracker.ts'
import { parseSharedFilter } from '../base/topic.ts'
import { within } from '../kv/engine/bytes.ts'
import type { Applied, RangeDescriptor, RangeObserver, Reader } from '../kv/range/coprocessor.ts'
import type { GroupKey, InboxKey, InboxStats, InboxSubscription, Owner, WillPublisher } from './contract.ts'
import type { GroupFeed } from './feed/group-feed.ts'
import type { MemberGate } from './feed/packet-id-barrier.ts'
import type { News } from './feed/remote/codec.ts'
import type { FeedSource, Told } from './feed/remote/watch-server.ts'
import type { FeedHost } from './feed/scheduler.ts'
import type { Grown, QueueFeed } from './feed/session-feed.ts'
import type { ContendedEffect, CountEffect, Effect, EndedEffect, NodeEffect, WillEffect } from './store/command.ts'
import { inboxStart, nameOf, parseStart } from './store/schema.ts'
import { StoredBook, StoredCount } from './tenant-usage.ts'

/** Effects that come before {@link InboxObserver.start}; a will among those that found no room comes again. */
const EARLY_MAX = 10_000

type StoredStats = Omit<
  InboxStats,
  'watching' | 'leasesHeld' | 'leaseClosed' | 'selfFenced' | 'fences' | 'fencedSessions'
>
/** Never rejects. */
type Confirm = (key: Uint8Array, number: number) => Promise<void>
type Claim = Extract<News, { type: 'attached' }>
type LeaderEffect = Extract<Effect, { type: 'will' | 'ended' | 'dropped' }>

/** The node's side of the inbox ranges: hands what was applied to the feeds that are open here, and to the world. */
export class InboxObserver implements RangeObserver<Effect> {
  /** By `nameOf(start)`. */
  readonly feeds = new Map<string, QueueFeed>()
  /** The feeds of members, by group's name. */
  readonly groups = new Map<string, GroupFeed[]>()
  /** The same by the member's session. */
  readonly members = new Map<string, MemberGate<GroupFeed>>()
  readonly stored = new StoredBook()
  /** Wills that are being published, until that is confirmed: else they come again. */
  readonly wills = new UnderWay()
  /** What is being counted of it. */
  #counts: StoredCount[] = []
  #inserts = 0
  #drops = 0
  #wills = 0
  readonly #log: Logger
  readonly #defer: (callback: () => void) => void
  /** What is open here, by id. */
  readonly #open = new Map<string, RangeDescriptor>()
  /** Ids of the open ranges that have a replica on another node. */
  readonly #replicated = new Set<string>()
  readonly #readers = new Map<string, Reader>()
  #host: FeedHost | null = null
  #source: FeedSource | null = null
  #publisher: WillPublisher | null = null
  #confirm: Confirm = async () => {}
  /** A session that was attached is free. */
  freed: (name: string) => void = () => {}
  nodeChanged: (range: string, effect: NodeEffect) => void = () => {}
  contended: (range: string, effect: ContendedEffect) => void = () => {}
  #early: LeaderEffect[] = []
  readonly #firing = new Set<string>()

  /** @param defer runs a callback after what runs now */
  constructor(log: Logger, defer: (callback: () => void) => void) {
    this.#log = log
    this.#defer = defer
  }

  /** True if no open range has another replica. Every acknowledged write to them has then been applied here. */
  get isOnlyReplica(): boolean {
    return this.#replicated.size === 0
  }

  /** The one of this very attachment. */
  feedOf(owner: Owner): QueueFeed | undefined {
    const feed = this.feeds.get(nameOf(inboxStart(owner.tenant, owner.inbox)))
    return feed?.owner.connection === owner.connection ? feed : undefined
  }

  /** `confirm` is told of each will that is out; `source` of what feeds of other nodes may wait for. */
  connect(host: FeedHost, confirm: Confirm, source: FeedSource | null = null): void {
    this.#host = host
    this.#confirm = confirm
    this.#source = source
  }

  start(publisher: WillPublisher): void {
    this.#publisher = publisher
    const early = this.#early
    this.#early = []
    for (const effect of early) this.#act(effect, publisher)
  }

  /** The range may have gone on without this node hearing of it. */
  opened(range: RangeDescriptor, reader: Reader): void {
    this.#open.set(range.id, range)
    this.#noteReplicas(range)
    this.#readers.set(range.id, reader)
    this.#countStored(range, reader)
    this.#listenAgain(range)
  }

  /** All that happened before was told by the parent, which counted what is the child's now. */
  split(parent: RangeDescriptor, child: RangeDescriptor, reader: Reader): void {
    this.#open.set(parent.id, parent)
    this.#open.set(child.id, child)
    this.#noteReplicas(child)
    this.#readers.set(child.id, reader)
    this.#countStored(child, reader, parent.id)
    this.#source?.split(parent, child)
  }

  /** All that happened before was told by both, and is counted: what comes next may be seen by a reader already. */
  merged(left: RangeDescriptor, right: RangeDescriptor, reader: Reader): void {
    this.stored.join(left.id, right.id)
    for (const count of this.#counts) count.moved(right.id, left.id)
    this.#forget(right)
    this.#open.set(left.id, left)
    this.#readers.set(left.id, reader)
    this.#source?.merged(left, right)
  }

  closed(range: RangeDescriptor): void {
    this.#forget(range)
    this.#source?.follows(range)
    this.#listenAgain(range)
  }

  applied(range: RangeDescriptor, { effects, leader }: Applied<Effect>): void {
    const source = this.#source !== null && this.#source.watched > 0 ? this.#source : null
    if (!leader) source?.follows(range)
    this.#noteReplicas(range)
    for (const effect of effects) {
      if (effect.type === 'count') this.#count(range.id, effect, leader)
      else if (effect.type === 'node') this.nodeChanged(range.id, effect)
      else if (effect.type === 'contended') this.contended(range.id, effect)
      else {
        this.#apply(effect, leader)
        if (source !== null && isTold(effect)) source.tell(effect)
      }
    }
    this.#host?.runWoken()
  }

  /** Whether a replica here tells of that inbox. */
  covers(key: Uint8Array): boolean {
    for (const range of this.#open.values()) if (within(key, range)) return true
    return false
  }

  memberFeed(group: string, connection: string): GroupFeed | undefined {
    return this.groups.get(group)?.find(({ member }) => member.connection === connection)
  }

  /** What is open here of these ranges; by default all. */
  readers(ranges?: readonly RangeDescriptor[]): { bounds: RangeDescriptor; reader: Reader }[] {
    const open = ranges === undefined ? [...this.#open.values()] : ranges.filter(({ id }) => this.#open.has(id))
    return open.map((bounds) => ({ bounds, reader: this.#readers.get(bounds.id)! }))
  }

  /** It was applied on another node, which tells of it. */
  happened(news: News): void {
    if (news.type === 'tail') {
      const feed = this.feeds.get(news.name)
      if (feed === undefined) return
      feed.tailIs(news.sequence, news.incarnation)
      this.#host!.touch(feed)
    } else if (news.type === 'ended') this.#end(news)
    else if (news.type !== 'watching' && news.type !== 'lost') this.#apply(news, false)
  }

  /** Of entries that expired before they were sent: no entry of the log says so. */
  countDrops(drops: number): void {
    this.#drops += drops
  }

  /** Just after a start, less than there is: see {@link StoredCount}. */
  stats(led?: ReadonlySet<string>): StoredStats {
    const { sessions, attached, messages, bytes } = this.stored.sum(led)
    return {
      ...{ sessions, attached, queuedMessages: messages, queuedBytes: bytes },
      ...{ inserts: this.#inserts, drops: this.#drops, willsFired: this.#wills },
      watched: this.#source?.watched ?? 0,
      pushed: this.#source?.pushed ?? 0,
      malformed: this.#source?.malformed ?? 0,
    }
  }

  #noteReplicas({ id, replicas }: RangeDescriptor): void {
    if (replicas.length > 1) this.#replicated.add(id)
    else this.#replicated.delete(id)
  }

  #forget(range: RangeDescriptor): void {
    this.#replicated.delete(range.id)
    this.#open.delete(range.id)
    this.#readers.delete(range.id)
    for (const count of this.#counts) count.moved(range.id, null)
    this.stored.close(range.id)
  }

  /** From who can tell now. */
  #listenAgain(range: RangeDescriptor): void {
    for (const feed of [...this.feeds.values()]) if (within(feed.key, range)) this.#host!.listen(feed)
    for (const feeds of [...this.groups.values()]) {
      for (const feed of [...feeds]) if (within(feed.key, range)) this.#host!.listen(feed)
    }
  }

  /** @param from the range that had it until now */
  #countStored({ id: range }: RangeDescriptor, reader: Reader, from: string | null = null): void {
    this.stored.open(range)
    const count = new StoredCount(reader, { book: this.stored, range, from }, this.#defer)
    this.#counts = [...this.#counts, count].filter(({ ended }) => !ended)
  }

  #apply(effect: Exclude<Effect, CountEffect | NodeEffect | ContendedEffect> | Grown | Claim, leader: boolean): void {
    switch (effect.type) {
      case 'freed':
        return this.freed(effect.name)
      case 'grown': {
        const feed = this.feeds.get(effect.name)
        if (feed === undefined) return
        feed.grown(effect)
        this.#host!.touch(feed)
        return
      }
      case 'assigned':
        for (const feed of this.groups.get(effect.name) ?? []) {
          if (feed.member.inbox === effect.member && feed.member.connection === effect.connection) {
            feed.assigned(effect.entry)
            this.#host!.touch(feed)
          }
        }
        return
      case 'attached': {
        const feed = this.feeds.get(effect.name)
        if (feed !== undefined && displaces(effect, feed.owner)) feed.lost('taken-over')
        const gate = this.members.get(effect.name)
        if (gate !== undefined && displaces(effect, gate.owner)) gate.lost('taken-over')
        return
      }
      default:
        if (effect.type === 'ended') this.#end(effect)
        if (leader) this.#onLeader(effect)
    }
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
    if (effect.type === 'will') return this.#publish(effect, publisher)
    const key = parseStart(effect.key)
    if (effect.type === 'dropped') return publisher.dropped(key, effect.reason, effect.count)
    const { incarnation, subscriptions, reason, messages } = effect
    if (messages > 0) publisher.dropped(key, 'session-ended', messages)
    if (reason === 'replaced') return
    publisher.sessionEnded(key, incarnation, subscriptions, groupsOf(key, subscriptions), reason)
  }

  #publish({ key, number, message, user }: WillEffect, publisher: WillPublisher): void {
    const { tenant, inbox } = parseStart(key)
    const name = `${nameOf(key)}${number}`
    if (this.#firing.has(name)) return
    this.#firing.add(name)
    const published = publisher
      .publishWill({ tenant, inbox, user }, message, { publisher: inbox, number })
      .then(
        () => this.#confirm(key, number),
        (error: unknown) =>
          this.#log.warn({ err: error, tenant, inbox }, 'Could not publish a will: it is tried again'),
      )
      .finally(() => this.#firing.delete(name))
    this.wills.add(published)
  }

  #count(range: string, effect: CountEffect, leader: boolean): void {
    this.stored.add(range, effect.tenant, effect)
    if (!leader) return
    this.#inserts += effect.inserts
    this.#drops += effect.drops
    this.#wills += effect.wills
  }
}

/** A replica that is behind, or a slow link, tells of connections that came before the owner. Older builds name no attachment. */
function displaces({ connection, incarnation, attachment }: Claim, owner: Owner): boolean {
  if (connection === owner.connection) return false
  if (incarnation !== owner.incarnation) return incarnation > owner.incarnation
  return attachment === undefined || attachment >= (owner.attachment ?? 0)
}

/** What a feed on another node may wait for. */
function isTold(effect: Effect): effect is Told {
  return effect.type === 'grown' || effect.type === 'assigned' || effect.type === 'attached' || effect.type === 'ended'
}

/** The shared groups among a session's filters. */
export function groupsOf({ tenant }: InboxKey, subscriptions: readonly InboxSubscription[]): GroupKey[] {
  const groups: GroupKey[] = []
  for (const { filter } of subscriptions) {
    const shared = parseSharedFilter(filter)
    if (shared !== null) groups.push({ tenant, ...shared })
  }
  return groups
}
