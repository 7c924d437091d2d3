import { BrokerError, isTemporary } from '../../base/errors.ts'
import { type SubscriptionOptions, sameOptions } from '../../dist/index.ts'
import { isShared, parseSharedFilter } from '../../domain/topic.ts'
import {
  type Feed,
  type FeedEntry,
  type FeedSink,
  type GroupKey,
  type InboxSubscription,
  owedRetainedOf,
  type SessionHandle,
} from '../../inbox/index.ts'
import { REASON } from '../codec/index.ts'
import type { Client, ClientCloser } from '../connection/client-info.ts'
import type { Dependencies } from '../dependencies.ts'
import { NO_MEMORY } from '../memory/subscription-memory.ts'
import type { ClientSender } from '../outbound/client-sender.ts'
import type { Place } from '../outbound/place.ts'
import { matchesNothing } from '../outbound/retained-scan.ts'
import { packetLimitOf } from '../routing/groups/packet-limit.ts'
import type { FilterOutcome, FilterRequest } from '../session/effects.ts'
import { failureReason } from '../session/refusals.ts'
import { getsRetained } from '../session/subscriptions.ts'
import { withoutDenied } from './acl-checks.ts'
import { ClientFeedOptions, GROUP_OPEN_MS } from './feed-options.ts'
import { FilterMap } from './filter-map.ts'
import { withGroupOrder } from './group-order.ts'
import { groupOf } from './session-routes.ts'
import { claimPersistent, type Subscribed, type Subscriptions } from './subscriptions.ts'

const LOST_SESSION_REASONS = {
  'taken-over': REASON.SESSION_TAKEN_OVER,
  expired: REASON.ADMINISTRATIVE_ACTION,
  edited: REASON.ADMINISTRATIVE_ACTION,
  removed: REASON.ADMINISTRATIVE_ACTION,
  closed: REASON.SERVER_SHUTTING_DOWN,
} as const

interface Entry {
  readonly options: SubscriptionOptions
  /**
   * - `resumed`: the session had this subscription, complete, when the connection attached.
   * - `checking`: the client has repeated it, and a read of its retained messages is in flight.
   * - `changed`: it was pending at the attach, or this connection has proposed a command for it.
   */
  state: 'resumed' | 'checking' | 'changed'
  /** The write that has stored a `checking` subscription as pending. */
  stored?: Promise<unknown>
}

interface Lookup {
  readonly places: Place[]
  earlierUpTo: number | null
}

export type PersistentDependencies = Dependencies<'clock' | 'events' | 'inbox' | 'log' | 'routes' | 'table'>

/**
 * The subscriptions of a persistent session. Each is saved in the session store and added to the routing table. This
 * class also delivers queued messages to the client, both from the session's own queue and from shared subscriptions.
 */
export class PersistentSubscriptions implements Subscriptions {
  readonly #client: Client
  readonly #sender: ClientSender
  readonly #deps: PersistentDependencies
  readonly #owner: SessionHandle
  /** The session's subscription options by topic filter. They are needed to remove a filter from the routing table. */
  readonly #filters: FilterMap<Entry>
  /**
   * Bytes of the topic filters that are being written to the stored session. They already count against the session's
   * limit on filter bytes.
   */
  #claimedBytes = 0
  /** The feeds of the session's shared subscriptions, by filter. Null until there is one. */
  #groups: Map<string, Feed> | null = null
  /** Number of subscription changes that are still being written to the stored session or to the routing table. */
  #changes = 0
  /** Resolves the promise of {@link settled}, which only the closing connection waits for. */
  #onSettled: (() => void) | null = null
  /** Resolves when the routes that are being added have been committed or have failed. Null if there are none. */
  #adding: Promise<void> | null = null
  readonly #feed: Feed
  /** False until the session has had a subscription on this connection. Nothing is routed to it before that. */
  #hasSubscribed: boolean
  /** Resolves when the routes of all UNSUBSCRIBEs so far are removed. Null if they are. */
  #removing: Promise<unknown> | null = null
  /** Set until the synchronous work that began it has ended. */
  #lookup: Lookup | null = null
  /** True from {@link confirm} until the next delivery. */
  #isConfirming = false

  /** @param subscriptions the stored subscriptions of a resumed session */
  constructor(
    client: Client,
    sender: ClientSender,
    deps: PersistentDependencies,
    subscriptions: readonly InboxSubscription[],
  ) {
    this.#client = client
    this.#sender = sender
    this.#deps = deps
    this.#owner = client.owner!
    this.#filters = new FilterMap(deps.table.memory, client)
    this.#hasSubscribed = subscriptions.length > 0
    this.#feed = this.#deps.inbox.open(this.#owner, new ClientFeedOptions(client, sender), {
      entries: (entries) => this.#deliver(this.#feed, entries),
      resumed: (entries) => this.#send(entries),
      lost: (reason) => closeForLostSession(this.#client, reason),
    })
    for (const subscription of subscriptions.toSorted(byPlace)) this.#resume(subscription)
  }

  get size(): number {
    return this.#filters.size
  }

  has(filter: string): boolean {
    return this.#filters.has(filter)
  }

  list(): Subscribed[] {
    return [...this.#filters].map(([filter, { options }]) => ({ filter, options }))
  }

  subscribe(requests: readonly FilterRequest[], place?: Place): Promise<FilterOutcome[]> {
    // A repeated subscription above QoS 0 first checks whether anything is retained.
    const needsPlace = (request: FilterRequest) =>
      request.refusal === 0 && getsRetained(request, true) && !(request.options.qos > 0 && this.#isRepeated(request))
    if (requests.some(needsPlace)) this.#locate(place)
    this.#hasSubscribed = true
    if (!requests.some((request) => this.#isRepeated(request))) return this.#track(this.#subscribe(requests))
    // The filters are started in order, because a packet may name one filter twice.
    const outcomes = requests.map((request) =>
      this.#isRepeated(request)
        ? this.#repeat(request, place)
        : this.#subscribe([request]).then(([outcome]) => outcome!),
    )
    return this.#track(Promise.all(outcomes))
  }

  unsubscribe(filters: readonly string[]): Promise<boolean[]> {
    return this.#track(this.#unsubscribe(filters))
  }

  confirm(filter: string): void {
    this.#deps.inbox.confirm(this.#owner, [filter])
    this.#isConfirming = true
  }

  get hasBacklog(): boolean {
    return this.#feed.hasUnsent === true
  }

  get hasPostponed(): boolean {
    return this.#feed.hasPostponed === true
  }

  whenResumed(done: () => void): void {
    let left = 1
    const opened = () => {
      if (--left === 0) done()
    }
    for (const feed of this.#groups?.values() ?? []) {
      if (feed.whenOpen === undefined) continue
      left++
      feed.whenOpen(opened)
    }
    opened()
  }

  settingsChanged(): void {
    const { routes } = this.#deps
    for (const [filter, feed] of this.#groups ?? []) {
      void routes.renewLimits(this.#owner, filter, this.#filters.get(filter)!.options)
      feed.renew?.()
    }
  }

  close(): void {
    this.#filters.release()
    this.#feed.close()
    for (const feed of this.#groups?.values() ?? []) feed.close()
  }

  async settled(): Promise<void> {
    while (this.#changes > 0) await new Promise<void>((resolve) => (this.#onSettled = resolve))
  }

  #track<Value>(change: Promise<Value>): Promise<Value> {
    const end = () => {
      if (--this.#changes === 0) this.#onSettled?.()
    }
    this.#changes++
    change.then(end, end)
    return change
  }

  /**
   * Whether a request only repeats a subscription of the resumed session. The route is looked up as well, so that a
   * SUBSCRIBE still repairs a route that is missing, for example after an unsafe recovery.
   */
  #isRepeated({ filter, options, refusal }: FilterRequest): boolean {
    const entry = this.#filters.get(filter)
    if (refusal !== 0 || entry?.state !== 'resumed' || isShared(filter)) return false
    return sameOptions(entry.options, options) && this.#deps.routes.has(this.#owner, filter, options)
  }

  /**
   * Grants a repeated subscription without changing its route. It needs a command only if the SUBACK promises retained
   * messages: the subscription is then stored as pending, so that the next connection sends them if this one cannot.
   */
  async #repeat(request: FilterRequest, place: Place | undefined): Promise<FilterOutcome> {
    const { filter, options } = request
    const { clock } = this.#deps
    const beganMs = clock.monotonic()
    const outcome: FilterOutcome = { request, refusal: 0, fresh: false }
    if (options.qos > 0 && getsRetained(request, false)) {
      const entry = this.#filters.get(filter)!
      entry.state = 'checking'
      if (await matchesNothing(this.#sender.retained!, filter)) outcome.matchesNoRetained = true
      else this.#locate(place)
      if (!outcome.matchesNoRetained) this.#storeIfChecking(filter, entry)
      else if (entry.state === 'checking') entry.state = 'resumed'
      try {
        await entry.stored
      } catch (error) {
        outcome.refusal = failureReason(error)
      }
    }
    this.#client.traffic.subscribed('persistent', clock.monotonic() - beganMs)
    return outcome
  }

  /** Stores that a repeated SUBSCRIBE is owed retained messages. This must precede every later command for its filter. */
  #storeIfChecking(filter: string, entry: Entry): void {
    if (entry.state !== 'checking') return
    entry.state = 'changed'
    const { options } = entry
    entry.stored = this.#deps.inbox.subscribe(this.#owner, [{ filter, options, pending: true, retainHandling: 0 }])
    // `#repeat` reports a failure after its read.
    entry.stored.catch(() => {})
  }

  /**
   * Finds out which of the session's messages precede a SUBSCRIBE. They may still be in its queue or in flight. SUBSCRIBEs
   * that are handled together had all arrived before the first one's lookup, so they share it.
   */
  #locate(place: Place | undefined): void {
    if (place === undefined || place.earlierUpTo !== null) return
    const { order } = this.#sender.retained!
    if (!this.#hasSubscribed) return order.locate(place, this.#owner.tailAtAttach ?? 0)
    const lookup = this.#lookup ?? this.#beginLookup()
    if (lookup.earlierUpTo === null) lookup.places.push(place)
    else order.locate(place, lookup.earlierUpTo)
  }

  #beginLookup(): Lookup {
    const { order } = this.#sender.retained!
    const lookup: Lookup = { places: [], earlierUpTo: null }
    this.#lookup = lookup
    queueMicrotask(() => (this.#lookup = null))
    this.#deps.inbox.awaitQos0Turn(this.#owner, (earlierUpTo) => {
      lookup.earlierUpTo = earlierUpTo
      for (const place of lookup.places) order.locate(place, earlierUpTo)
    })
    return lookup
  }

  /** Records that a command for the filter is about to be proposed. */
  #markChanged(filter: string): void {
    const entry = this.#filters.get(filter)
    if (entry === undefined) return
    this.#storeIfChecking(filter, entry)
    entry.state = 'changed'
  }

  async #subscribe(requests: readonly FilterRequest[]): Promise<FilterOutcome[]> {
    const claimedBefore = this.#claimedBytes
    const filters = requests.map((request) => this.#withinQuota(request))
    const claimedBytes = this.#claimedBytes - claimedBefore
    const { traffic } = this.#client
    const { clock } = this.#deps
    const beganMs = clock.monotonic()
    const accepted = filters.filter(({ refusal }) => refusal === 0)
    for (const { filter } of accepted) this.#markChanged(filter)
    const subscriptions = accepted.map(({ filter, options, retainHandling }) => ({
      filter,
      options,
      pending: true,
      retainHandling,
    }))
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

  /**
   * Writes subscriptions to the stored session. Returns the storage call's promise directly, because a chained promise
   * would resolve one microtask later. That delay could let a following UNSUBSCRIBE overtake this SUBSCRIBE.
   */
  #store(subscriptions: readonly InboxSubscription[], claimedBytes: number) {
    const stored = this.#deps.inbox.subscribe(this.#owner, subscriptions)
    const release = () => this.#claim(-claimedBytes)
    stored.then(release, release)
    return stored
  }

  /**
   * Marks a filter of a SUBSCRIBE as refused if it exceeds a session or tenant quota. Replacing an existing
   * subscription needs no quota.
   */
  #withinQuota(request: FilterRequest): FilterRequest {
    if (request.refusal !== 0 || this.#filters.has(request.filter)) return request
    const { filterBytesPerSessionMax } = this.#client.session.settings!
    const bytes = Buffer.byteLength(request.filter)
    const totalBytes = this.#filters.bytes + this.#claimedBytes + bytes
    const fits = totalBytes <= filterBytesPerSessionMax
    if (fits && !this.#deps.table.memory.admits(this.#client.tenant, totalBytes))
      return { ...request, refusal: REASON.QUOTA_EXCEEDED, reason: NO_MEMORY }
    if (!fits || !claimPersistent(this.#client.quota, request.filter)) {
      return { ...request, refusal: REASON.QUOTA_EXCEEDED }
    }
    this.#claim(bytes)
    return request
  }

  /** Counts filters that are being stored. Each will be in the routing table too. */
  #claim(bytes: number): void {
    this.#claimedBytes += bytes
    this.#deps.table.memory.charge(this.#client.tenant, 2 * bytes)
  }

  async #unsubscribe(filters: readonly string[]): Promise<boolean[]> {
    for (const filter of filters) this.#markChanged(filter)
    const known = await this.#deps.inbox.unsubscribe(this.#owner, filters)
    this.#client.traffic.unsubscribes[1]! += filters.length
    const gone = filters.filter((filter, i) => known[i] && this.#filters.has(filter))
    for (const filter of gone) this.#closeGroup(filter)
    const subscriptions = gone.map((filter) => ({
      filter,
      options: this.#filters.get(filter)!.options,
      pending: false,
    }))
    for (const filter of gone) this.#filters.delete(filter)
    // A repeated UNSUBSCRIBE finds nothing to remove, and must not be acknowledged before the first.
    const removals = subscriptions.map((subscription) => this.#removeRoute(subscription))
    const removing = Promise.all([this.#removing, ...removals])
    this.#removing = removing
    await removing.finally(() => {
      if (this.#removing === removing) this.#removing = null
    })
    return known
  }

  #addRoute(filter: string, options: SubscriptionOptions): Promise<void> {
    const added = this.#deps.routes.add(this.#owner, filter, options)
    const adding = Promise.allSettled([this.#adding, added]).then(() => {
      if (this.#adding === adding) this.#adding = null
    })
    this.#adding = adding
    return added
  }

  /**
   * Removes a route after the earlier ones have been added. They may be in other ranges, and a message that matches both
   * the old filter and a new one must meet one of them. A group keeps its messages, so its member leaves immediately.
   */
  async #removeRoute(subscription: InboxSubscription): Promise<void> {
    if (this.#adding !== null && !isShared(subscription.filter)) await this.#adding
    // A later SUBSCRIBE of the filter has replaced the route.
    if (this.#filters.has(subscription.filter)) return
    await this.#deps.routes.remove(this.#owner, this.#owner.incarnation, [subscription])
  }

  /** Restores a stored subscription when the session resumes. */
  #resume(subscription: InboxSubscription): void {
    const { filter, options, pending } = subscription
    this.#filters.set(filter, { options, state: pending ? 'changed' : 'resumed' })
    // Open the shared subscription's queue without waiting for the routing table update. The queue reveals which packet
    // ids are still unacknowledged, and the resumed connection cannot allocate new ids until it knows them.
    this.#openGroup(filter)
    if (!pending) {
      if (isShared(filter)) this.#renewLimitsWhenOpen(filter)
      return
    }
    const owed = owedRetainedOf(subscription)
    const retained = owed && this.#sender.expectRetained(this)
    const place = retained?.resume(filter, owed!.earlierUpTo)
    this.#track(this.#addRoute(filter, options)).then(
      () => {
        this.#openGroup(filter)
        if (retained === null) this.#confirmRoute(filter)
        else {
          retained.add(filter, owed!.options, place)
          retained.finish(place!)
        }
      },
      // Disconnect the client if this subscription of its resumed session cannot be added to the routing table. The
      // client may have received a SUBACK for it earlier, and so relies on getting its messages. Its next connection
      // tries again.
      (error: unknown) => this.#resumeFailed(error),
    )
  }

  /** The renewal is a join. If it came first, it would hide from the feed that the group has ended and lacks its route. */
  #renewLimitsWhenOpen(filter: string): void {
    const renew = (): void => {
      const entry = this.#filters.get(filter)
      if (entry === undefined || entry.state === 'changed' || this.#client.session.state !== 'open') return
      void this.#deps.routes.renewLimits(this.#owner, filter, entry.options)
    }
    const feed = this.#groups?.get(filter)
    if (feed?.whenOpen === undefined) renew()
    else feed.whenOpen(renew)
  }

  /**
   * Adds a persistent session's subscription to the routing table. Returns 0 on success, and otherwise the MQTT reason
   * code.
   * On failure, the subscription is removed from the session. Only an older subscription that failed temporarily is
   * kept, so that the client's next connection can try again.
   */
  async #route(request: FilterRequest, fresh: boolean): Promise<number> {
    const { filter, options } = request
    const { session } = this.#client
    try {
      this.#filters.set(filter, { options, state: 'changed' })
      await this.#addRoute(filter, options)
      if (session.state === 'closed') await this.#assertSessionExists()
      // Record that the subscription's setup is complete, now that it is in the routing table. If retained messages
      // must be sent first, this is recorded after they are sent instead.
      if (options.qos === 0 || !getsRetained(request, fresh)) this.#confirmRoute(filter)
      this.#openGroup(filter)
      return 0
    } catch (error) {
      if (!fresh && isTemporary(error)) return failureReason(error)
      this.#filters.delete(filter)
      await this.#deps.inbox.unsubscribe(this.#owner, [filter]).catch(() => {})
      void this.#track(
        this.#deps.routes.remove(this.#owner, this.#owner.incarnation, [{ filter, options, pending: true }]),
      )
      return failureReason(error)
    }
  }

  /** Confirms a subscription that only needed its route, as soon as no SUBSCRIBE of its filter is unfinished. */
  #confirmRoute(filter: string): void {
    if (!this.#sender.retained?.pending.confirmWhenFinished(filter)) this.#deps.inbox.confirm(this.#owner, [filter])
  }

  /**
   * Throws if the stored session has ended. Call it after adding a subscription to the routing table. If the session
   * ended meanwhile, its cleanup may have missed that subscription, so the caller must remove it.
   */
  async #assertSessionExists(): Promise<void> {
    const { inbox, incarnation } = this.#owner
    const head = await this.#deps.inbox.head(this.#owner).catch(() => undefined)
    if (head === undefined || head?.incarnation === incarnation) return
    throw new BrokerError('CONFLICT', `Cannot subscribe: session "${inbox}" has ended`)
  }

  #openGroup(filter: string): void {
    const group = groupOf(this.#owner.tenant, filter)
    if (group === null || this.#client.session.state !== 'open') return
    // Do not start reading the shared subscription's queue if the client has unsubscribed meanwhile, while the routing
    // table was being updated.
    if (!this.#filters.has(filter)) return
    const feed = this.#openGroupFeed(group, filter)
    this.#groups ??= new Map()
    this.#groups.set(filter, feed)
    this.#corkUntilOpen(feed)
  }

  /**
   * Holds back the client's output until the queue of a shared subscription has registered it as a member. QoS 0
   * messages reach only registered members, so the CONNACK or SUBACK must not be sent earlier.
   */
  #corkUntilOpen(feed: Feed): void {
    if (feed.whenOpen === undefined) return
    const { output } = this.#sender
    let isCorked = true
    const uncork = () => {
      cancel()
      if (isCorked) output.uncork()
      isCorked = false
    }
    const cancel = this.#deps.clock.after(GROUP_OPEN_MS, uncork)
    output.cork()
    feed.whenOpen(uncork)
  }

  #openGroupFeed(group: GroupKey, filter: string): Feed {
    const sink: FeedSink = {
      entries: (entries) => {
        for (const entry of entries) if (entry.sequence === 0) this.#adapt(entry, filter)
        this.#deliver(this.#groups!.get(filter)!, entries)
      },
      lost: (reason) => closeForLostSession(this.#client, reason),
    }
    const { inbox } = this.#deps
    const options = {
      packetIds: this.#sender.outbound.groupIds,
      ...new ClientFeedOptions(this.#client, this.#sender),
      packetLimit: packetLimitOf(this.#sender, () => this.#filters.get(filter)?.options),
      absent: () => this.#rejoin(filter),
    }
    return inbox.openGroup(group, this.#owner, withGroupOrder(options, group, this.#client, this.#sender, inbox), sink)
  }

  /**
   * Rejoins a shared subscription whose queue no longer lists this client as a member. That can happen when a delayed
   * UNSUBSCRIBE from an earlier connection is applied after the new SUBSCRIBE, or the session has made room in a full group.
   * The group may have ended since, so the CONNACK waits for its route.
   */
  #rejoin(filter: string): void {
    const { session } = this.#client
    const options = this.#filters.get(filter)?.options
    if (options === undefined || session.state !== 'open') return
    const { output } = this.#sender
    output.cork()
    this.#track(this.#deps.routes.add(this.#owner, filter, options)).then(
      () => {
        this.#openGroup(filter)
        output.uncork()
      },
      (error: unknown) => {
        output.uncork()
        this.#resumeFailed(error)
      },
    )
  }

  /**
   * Applies this client's Retain As Published option and subscription identifier to a QoS 0 message of a shared
   * subscription. The session store does this for queued messages, but not for those that bypass the queue.
   */
  #adapt(entry: FeedEntry, filter: string): void {
    const options = this.#filters.get(filter)?.options
    if (options === undefined) return
    entry.retain &&= options.retainAsPublished
    if (options.subscriptionId !== 0) entry.subscriptionIds = [options.subscriptionId]
  }

  #closeGroup(filter: string): void {
    if (parseSharedFilter(filter) === null) return
    this.#groups?.get(filter)?.close()
    this.#groups?.delete(filter)
  }

  #deliver(feed: Feed, entries: readonly FeedEntry[]): void {
    if (this.#client.session.state !== 'open') return
    if (feed !== this.#feed) return this.#sender.deliverEntries(feed, entries, 'shared')
    const { retained, outbound } = this.#sender
    if (retained === null && !feed.hasPostponed && !outbound.hasUnsentRetained) return this.#send(entries)
    for (const entry of entries) {
      // The stream can end with any entry.
      if (this.#sender.retained === null) this.#sendWithinWindow(entry)
      else this.#sender.retained.deliverEntry(feed, entry, () => this.#sendWithinWindow(entry))
    }
    this.#hastenConfirmation()
  }

  /** The feed reads past the client's window while entries wait behind a SUBSCRIBE, so they may not all fit. */
  #sendWithinWindow(entry: FeedEntry): void {
    this.#sender.outbound.expectEntry(entry)
    if (!this.#feed.postpone?.(entry)) this.#send([entry])
  }

  /** Without its confirmation, the next connection would send a delivered message again, as a retained one. */
  #hastenConfirmation(): void {
    if (!this.#isConfirming) return
    this.#isConfirming = false
    this.#deps.inbox.confirm(this.#owner, [], true)
  }

  #send(entries: readonly FeedEntry[]): void {
    const feed = this.#feed
    this.#hastenConfirmation()
    // Check every queued message against the ACL, because a subscription stays in the session even after the ACL stops
    // allowing it. Skip this if the code that sends the messages checks them anyway.
    const isFiltered = this.#sender.filtersDeliveries
    const allowed = isFiltered ? entries : withoutDenied(this.#client, this.#deps.events, feed, entries)
    this.#sender.deliverEntries(feed, allowed, 'own')
  }

  /**
   * Closes the connection after a subscription of a resumed session could not be added to the routing table. If the
   * client stayed connected, it would silently miss that subscription's messages.
   */
  #resumeFailed(error: unknown): void {
    const { tenant } = this.#client
    this.#deps.log.warn(
      { err: error, tenant },
      'Cannot restore a subscription of a resumed session: closing the connection',
    )
    void this.#client.disconnect(
      REASON.SERVER_UNAVAILABLE,
      'Cannot restore a subscription of the resumed session; reconnect to retry',
    )
  }
}

function byPlace(a: InboxSubscription, b: InboxSubscription): number {
  return (a.owed?.earlierUpTo ?? 0) - (b.owed?.earlierUpTo ?? 0)
}

/** Closes the connection of a client whose stored session has ended or now belongs to another connection. */
export function closeForLostSession(client: ClientCloser, reason: keyof typeof LOST_SESSION_REASONS): void {
  const text = reason === 'edited' ? 'An operator deleted queued messages: reconnect' : `The session is ${reason}`
  void client.disconnect(LOST_SESSION_REASONS[reason], text)
}
