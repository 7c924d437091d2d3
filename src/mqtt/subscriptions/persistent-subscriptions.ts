import { BrokerError, isTemporary } from '../../base/errors.ts'
import { isShared, parseSharedFilter } from '../../base/topic.ts'
import type { SubscriptionOptions } from '../../dist/index.ts'
import type { Feed, FeedEntry, FeedSink, GroupKey, InboxSubscription, Owner } from '../../inbox/index.ts'
import { REASON } from '../codec/index.ts'
import type { Connection } from '../connection/connection.ts'
import type { FilterOutcome, FilterRequest } from '../session/effects.ts'
import { failureReason } from '../session/refusals.ts'
import { getsRetained } from '../session/subscriptions.ts'
import { withoutDenied } from './acl-revocation.ts'
import { FilterMap } from './filter-map.ts'
import { groupOf } from './session-routes.ts'
import { claimPersistent, type Subscribed, type Subscriptions } from './subscriptions.ts'

/** Most entries that a feed may have under way: see `FeedEntry.packetId`. */
const FEED_CREDIT_MAX = 32_766

/** Longest time that a CONNACK or SUBACK waits for a group's queue to register the member. */
const GROUP_OPEN_MS = 1_000

type Lost = Parameters<FeedSink['lost']>[0]

/**
 * Subscriptions of a persistent session: in its inbox's list, each with a route of its own; and the feeds that bring
 * its queue, and its share of the groups' queues, to the client.
 */
export class PersistentSubscriptions implements Subscriptions {
  readonly #connection: Connection
  readonly #owner: Owner
  readonly #lost: (reason: Lost) => void
  /** Kept to take routes back with the options they were made with. */
  readonly #filters = new FilterMap<SubscriptionOptions>()
  /** Of filters that are on their way into the inbox's list. */
  #claimedBytes = 0
  readonly #groups = new Map<string, Feed>()
  /** What changes the list, or routes. */
  readonly #changes = new Set<Promise<unknown>>()
  readonly #feed: Feed

  constructor(
    connection: Connection,
    owner: Owner,
    subscriptions: readonly InboxSubscription[],
    lost: (reason: Lost) => void,
  ) {
    this.#connection = connection
    this.#owner = owner
    this.#lost = lost
    const { front } = connection
    this.#feed = front.inbox.open(this.#owner, this.#feedOptions(), {
      entries: (entries) => this.#deliver(this.#feed, entries),
      lost: (reason) => this.#lost(reason),
    })
    for (const subscription of subscriptions) this.#resume(subscription)
  }

  get size(): number {
    return this.#filters.size
  }

  has(filter: string): boolean {
    return this.#filters.has(filter)
  }

  list(): Subscribed[] {
    return [...this.#filters].map(([filter, options]) => ({ filter, options }))
  }

  subscribe(requests: readonly FilterRequest[]): Promise<FilterOutcome[]> {
    return this.#note(this.#subscribe(requests))
  }

  unsubscribe(filters: readonly string[]): Promise<boolean[]> {
    return this.#note(this.#unsubscribe(filters))
  }

  settingsChanged(): void {
    const { routes } = this.#connection.front
    for (const filter of this.#groups.keys()) void routes.renewLimits(this.#owner, filter, this.#filters.get(filter)!)
  }

  close(): void {
    this.#feed.close()
    for (const feed of this.#groups.values()) feed.close()
  }

  async settled(): Promise<void> {
    while (this.#changes.size > 0) await Promise.allSettled(this.#changes)
  }

  #note<Value>(change: Promise<Value>): Promise<Value> {
    const end = () => void this.#changes.delete(change)
    this.#changes.add(change)
    change.then(end, end)
    return change
  }

  async #subscribe(requests: readonly FilterRequest[]): Promise<FilterOutcome[]> {
    const claimedBefore = this.#claimedBytes
    const filters = requests.map((request) => this.#withinQuota(request))
    const claimedBytes = this.#claimedBytes - claimedBefore
    const { traffic } = this.#connection
    const { clock } = this.#connection.front
    const beganMs = clock.monotonic()
    const accepted = filters.filter(({ refusal }) => refusal === 0)
    const subscriptions = accepted.map(({ filter, options }) => ({ filter, options, pending: true }))
    try {
      const results = accepted.length === 0 ? [] : await this.#store(subscriptions, claimedBytes)
      const outcomes = new Map(accepted.map((request, i) => [request, results[i]!]))
      return await Promise.all(
        filters.map(async (request) => {
          const outcome = outcomes.get(request)
          if (outcome === undefined) return { request, refusal: request.refusal, fresh: false }
          if (outcome === 'quota') return { request, refusal: REASON.QUOTA_EXCEEDED, fresh: false }
          const refusal = await this.#route(request, outcome === 'new')
          traffic.subscribed('persistent', clock.monotonic() - beganMs)
          return { request, refusal, fresh: outcome === 'new' }
        }),
      )
    } catch (error) {
      return filters.map((request) => ({ request, refusal: request.refusal || failureReason(error), fresh: false }))
    }
  }

  /** The inbox's own promise: an UNSUBSCRIBE behind this one must not overtake it. */
  #store(subscriptions: readonly InboxSubscription[], claimedBytes: number) {
    const stored = this.#connection.front.inbox.subscribe(this.#owner, subscriptions)
    const release = () => {
      this.#claimedBytes -= claimedBytes
    }
    stored.then(release, release)
    return stored
  }

  /** Refused where the session or its tenant has no room for it; one that is known is only replaced. */
  #withinQuota(request: FilterRequest): FilterRequest {
    if (request.refusal !== 0 || this.#filters.has(request.filter)) return request
    const { filterBytesPerSessionMax } = this.#connection.session.settings!
    const bytes = Buffer.byteLength(request.filter)
    const fits = this.#filters.bytes + this.#claimedBytes + bytes <= filterBytesPerSessionMax
    if (!fits || !claimPersistent(this.#connection.use, request.filter)) {
      return { ...request, refusal: REASON.QUOTA_EXCEEDED }
    }
    this.#claimedBytes += bytes
    return request
  }

  async #unsubscribe(filters: readonly string[]): Promise<boolean[]> {
    const known = await this.#connection.front.inbox.unsubscribe(this.#owner, filters)
    this.#connection.traffic.unsubscribes[1]! += filters.length
    const gone = filters.filter((filter, i) => known[i] && this.#filters.has(filter))
    for (const filter of gone) this.#closeGroup(filter)
    const subscriptions = gone.map((filter) => ({ filter, options: this.#filters.get(filter)!, pending: false }))
    for (const filter of gone) this.#filters.delete(filter)
    await this.#connection.front.routes.remove(this.#owner, this.#owner.incarnation, subscriptions)
    return known
  }

  /** A subscription that was in the list when the client came back. */
  #resume({ filter, options, pending }: InboxSubscription): void {
    this.#filters.set(filter, options)
    // Also where its route may be missing: no packet id is taken before each group has said which ones are owed.
    this.#openGroup(filter)
    const { front, control } = this.#connection
    if (!pending) {
      if (isShared(filter)) void front.routes.renewLimits(this.#owner, filter, options)
      return
    }
    const retained = options.qos > 0 && !isShared(filter) ? control.expectRetained() : null
    retained?.owe(filter)
    this.#note(front.routes.add(this.#owner, filter, options)).then(
      () => {
        this.#openGroup(filter)
        if (retained === null) front.inbox.confirm(this.#owner, [filter])
        else retained.add(filter, options)
        retained?.settled()
      },
      // The client may have been told that it is subscribed: its next connection tries again.
      (error: unknown) => control.resumeFailed(error),
    )
  }

  /**
   * Adds the route. Returns 0, or the reason for the failure, after removing the filter from the list. A subscription that
   * existed before survives a temporary failure: it stays marked pending, and the next connection restores its route.
   */
  async #route(request: FilterRequest, fresh: boolean): Promise<number> {
    const { filter, options } = request
    const { front, session } = this.#connection
    try {
      this.#filters.set(filter, options)
      await front.routes.add(this.#owner, filter, options)
      if (session.state === 'closed') await this.#mustLive()
      // What is retained is owed from here on: see RetainedStream.
      if (options.qos === 0 || !getsRetained(request, fresh)) front.inbox.confirm(this.#owner, [filter])
      this.#openGroup(filter)
      return 0
    } catch (error) {
      if (!fresh && isTemporary(error)) return failureReason(error)
      this.#filters.delete(filter)
      await front.inbox.unsubscribe(this.#owner, [filter]).catch(() => {})
      void this.#note(front.routes.remove(this.#owner, this.#owner.incarnation, [{ filter, options, pending: true }]))
      return failureReason(error)
    }
  }

  /** Where the session has ended, its routes may have been taken back before the last one was made. */
  async #mustLive(): Promise<void> {
    const { inbox, incarnation } = this.#owner
    const head = await this.#connection.front.inbox.head(this.#owner).catch(() => undefined)
    if (head === undefined || head?.incarnation === incarnation) return
    throw new BrokerError('CONFLICT', `Cannot subscribe: session "${inbox}" has ended`)
  }

  #openGroup(filter: string): void {
    const group = groupOf(this.#owner.tenant, filter)
    if (group === null || this.#connection.session.state !== 'open') return
    // It was unsubscribed while its route was made.
    if (!this.#filters.has(filter)) return
    const feed = this.#openGroupFeed(group, filter)
    this.#groups.set(filter, feed)
    this.#corkUntilOpen(feed)
  }

  /** QoS 0 messages find a member only once the queue has registered it, so the CONNACK or SUBACK must not leave earlier. */
  #corkUntilOpen(feed: Feed): void {
    if (feed.whenOpen === undefined) return
    const { output, front } = this.#connection
    let isCorked = true
    const uncork = () => {
      cancel()
      if (isCorked) output.uncork()
      isCorked = false
    }
    const cancel = front.clock.after(GROUP_OPEN_MS, uncork)
    output.cork()
    feed.whenOpen(uncork)
  }

  #openGroupFeed(group: GroupKey, filter: string): Feed {
    const sink: FeedSink = {
      entries: (entries) => {
        for (const entry of entries) if (entry.qos === 0) this.#adapt(entry, filter)
        this.#deliver(this.#groups.get(filter)!, entries)
      },
      lost: (reason) => this.#lost(reason),
    }
    const { session, outbound } = this.#connection
    const options = {
      ...this.#feedOptions(),
      packetIds: outbound!.groupIds,
      // Anybody may go on with messages of an unordered one.
      get silenceMs() {
        return group.ordered ? session.settings!.groupSilenceSecondsMax * 1_000 : 0
      },
      absent: () => this.#joinAgain(filter),
    }
    return this.#connection.front.inbox.openGroup(group, this.#owner, options, sink)
  }

  /** What the client has unsubscribed by an earlier connection may have left the group late, after it subscribed again. */
  #joinAgain(filter: string): void {
    const { front, control, session } = this.#connection
    const options = this.#filters.get(filter)
    if (options === undefined || session.state !== 'open') return
    this.#note(front.routes.add(this.#owner, filter, options)).then(
      () => this.#openGroup(filter),
      (error: unknown) => control.resumeFailed(error),
    )
  }

  /** QoS 0 passes a group without a look at its members: what this one's subscription asks for is done here. */
  #adapt(entry: FeedEntry, filter: string): void {
    const options = this.#filters.get(filter)
    if (options === undefined) return
    entry.retain &&= options.retainAsPublished
    if (options.subscriptionId !== 0) entry.subscriptionIds = [options.subscriptionId]
  }

  #closeGroup(filter: string): void {
    if (parseSharedFilter(filter) === null) return
    this.#groups.get(filter)?.close()
    this.#groups.delete(filter)
  }

  #feedOptions() {
    const { clientReceiveMaximum } = this.#connection.session.agreement!
    return { credit: Math.min(clientReceiveMaximum, FEED_CREDIT_MAX), bytesMax: this.#connection.outputBytesMax }
  }

  #deliver(feed: Feed, entries: readonly FeedEntry[]): void {
    const connection = this.#connection
    if (connection.session.state !== 'open') return
    const kept = connection.streaming ? connection.control.retained!.sift(feed, entries) : entries
    // What a group has for this client goes to others, as its subscription ends.
    const allowed = feed === this.#feed ? withoutDenied(connection, feed, kept) : kept
    connection.outbound!.deliverEntries(feed, allowed)
  }
}
