import type { Scheduler } from '../../../base/scheduling/scheduler.ts'
import type { Dist, Receiver, SharedGroup, SubscriptionOptions } from '../../../dist/index.ts'
import { FilterIndex } from '../../../domain/filter-index.ts'
import type { TenantId } from '../../../domain/ids.ts'
import type { QoS } from '../../../domain/message.ts'
import { reaches } from '../../../domain/thresholds.ts'
import { parseSharedFilter } from '../../../domain/topic.ts'
import { RepeatFilter } from '../../../inbox/index.ts'
import { NO_QUOTAS, type QuotaIndex, type RateQuota } from '../../../tenant/index.ts'
import { LOCAL_FILTER_BYTES, SubscriptionMemory } from '../../memory/subscription-memory.ts'
import { type CleanBroadcastParts, CleanBroadcasts } from '../broadcast/clean-broadcasts.ts'
import { type LocalTarget, type Subscriber, toTarget } from '../clean/subscriber.ts'
import { type KeptRouteParts, KeptRoutes } from './kept-routes.ts'

/**
 * Returns the first version number for a node's routing table entries after it starts. The number must exceed all
 * versions used before the restart, so it is derived from the node's incarnation and not from a clock. The constant
 * offset keeps it above the timestamps that earlier releases used as versions.
 */
export function firstRouteOf(nodeIncarnation: number): number {
  return 2 ** 51 + nodeIncarnation * 2 ** 32
}

/**
 * If the cluster wrongly declares this node dead, it removes the node's subscriptions from the routing table. The node
 * then adds them again, this many at a time.
 */
const RENEW_SLICE = 1_000

/**
 * Reports whether any event listener wants an event for every delivered message. The event bus implements this
 * interface.
 */
export interface MessageWatch {
  readonly messages: boolean
}

const NO_FILTERS: readonly string[] = []
const NO_LISTENER: MessageWatch = { messages: false }

export interface LocalTableOptions {
  /**
   * Reports whether anything listens to the events emitted for individual messages. If omitted, no such events are
   * emitted.
   */
  events?: MessageWatch
  /** The tenants' quotas. By default none apply. */
  quotas?: QuotaIndex | undefined
  /** The process's one filter. By default the table has its own. */
  repeats?: RepeatFilter
  /** Without it, a message goes to all its subscribers immediately, however many they are. */
  broadcasts?: CleanBroadcastParts
  /** Without it, a route is removed as soon as its last subscriber has left. */
  keptRoutes?: KeptRouteParts
}

export type RouteDone = (error: Error | null) => void

/** The clients on this node that are members of one shared subscription. */
export interface LocalGroup {
  readonly ordered: boolean
  readonly members: LocalTarget[]
  /**
   * The members of an ordered shared subscription that are suspended because they stopped acknowledging messages. Their
   * messages go to the other members, if there are any.
   */
  readonly suspended: Set<Subscriber>
  /** Index of the shared subscription member at which the next round-robin search starts. */
  next: number
  readonly route: RouteState
  /**
   * The tenant's quota on bytes delivered per second. Deliveries to the members of this shared subscription count
   * against it.
   */
  readonly rate: RateQuota
  readonly repeats: RepeatFilter
}

interface LocalFilter {
  readonly subscribers: Map<Subscriber, SubscriptionOptions>
  readonly route: RouteState
  /**
   * The ACL version at which this filter's cached subscriber lists were last discarded, so that one ACL change discards
   * them only once.
   */
  aclGeneration: number | null
}

interface TenantTable {
  filters: Map<string, LocalFilter>
  groups: Map<string, LocalGroup>
  /** The filters whose routes the routing table may not have yet. */
  pendingFilters: FilterIndex<string>
  /** Includes stream subscriptions, which have no entry in `filters`. */
  subscriptions: number
  /** Number of the tenant's subscriptions on this node that are shared subscriptions. */
  members: number
}

/**
 * The subscriptions of the clean sessions on this node. All subscribers to one topic filter share one entry in the
 * cluster's routing table. {@link subscribe} completes only once that entry has reached every node that routes
 * publishes, even if an earlier subscriber created it.
 */
export class LocalTable {
  readonly #tenants = new Map<TenantId, TenantTable>()
  readonly #dist: Dist
  readonly #node: string
  /**
   * Each change that this node makes to the routing table gets the next version number. This is the last one that it
   * used.
   */
  #incarnation: number
  /**
   * Each entry that this node writes to the routing table has a version number. This is the first version that it has
   * used since it started. Its entries with a lower version are left over from before a restart.
   */
  oldestRoute: number
  /**
   * Writes to the cluster's routing table that were postponed or have failed. Each either removes a route or updates
   * how many members a shared subscription has on this node. They are retried periodically, and whenever another write
   * succeeds.
   */
  readonly #deferred = new Map<string, NodeRouteName>()
  /**
   * The position in `#deferred` at which {@link retryDeferred} continues. The iterator is kept between calls for speed:
   * a new one would first have to skip the Map slots of all entries deleted so far.
   */
  #nextDeferred = this.#deferred.values()
  #removalsInFlight = 0
  subscriptions = 0
  /** How many of the subscriptions are shared. */
  members = 0
  readonly watch: MessageWatch
  readonly quotas: QuotaIndex
  /** The memory of all subscriptions, also of persistent sessions. */
  readonly memory: SubscriptionMemory
  readonly repeats: RepeatFilter
  readonly broadcasts: CleanBroadcasts | null
  readonly keptRoutes: KeptRoutes | undefined

  /**
   * @param firstIncarnation the version number for this node's first change to the routing table. It must exceed every
   * version that the node has used before: see {@link firstRouteOf}.
   */
  constructor(
    dist: Dist,
    node: string,
    firstIncarnation: number,
    {
      events = NO_LISTENER,
      quotas = NO_QUOTAS,
      repeats = new RepeatFilter(),
      broadcasts,
      keptRoutes,
    }: LocalTableOptions = {},
  ) {
    this.broadcasts = broadcasts === undefined ? null : new CleanBroadcasts(this, broadcasts)
    this.keptRoutes =
      keptRoutes &&
      new KeptRoutes(keptRoutes, (tenant, filter) => this.#updateInBackground({ tenant, filter, kind: 'node' }))
    this.watch = events
    this.quotas = quotas
    this.memory = new SubscriptionMemory(dist)
    this.repeats = repeats
    this.#dist = dist
    this.#node = node
    this.#incarnation = firstIncarnation
    this.oldestRoute = firstIncarnation
  }

  subscribers(tenant: TenantId, filter: string): ReadonlyMap<Subscriber, SubscriptionOptions> | undefined {
    return this.#tenants.get(tenant)?.filters.get(filter)?.subscribers
  }

  /** Returns the filters that match a topic, and that {@link subscribe} is still adding to the routing table. */
  pendingFilters(tenant: TenantId, topic: string): readonly string[] {
    const index = this.#tenants.get(tenant)?.pendingFilters
    return index === undefined || index.isEmpty ? NO_FILTERS : index.match(topic).flatMap((filters) => [...filters])
  }

  group(tenant: TenantId, group: string, filter: string, ordered: boolean): LocalGroup | undefined {
    return this.#tenants.get(tenant)?.groups.get(groupKey(group, filter, ordered))
  }

  /** Lists the tenant's shared subscriptions that have members on this node. */
  groups(tenant: TenantId): SharedGroup[] {
    return Array.from(this.#tenants.get(tenant)?.groups.keys() ?? [], (key) => nameOfGroup(tenant, key))
  }

  /** Returns the options of one subscription, shared or not. */
  optionsOf(tenant: TenantId, filter: string, client: Subscriber): SubscriptionOptions | undefined {
    const shared = parseSharedFilter(filter)
    if (shared === null) return this.subscribers(tenant, filter)?.get(client)
    const group = this.group(tenant, shared.group, shared.filter, shared.ordered)
    const member = group?.members.find(({ subscriber }) => subscriber === client)
    if (member === undefined) return undefined
    const { noLocal, retainAsPublished, subscriptionIds } = member
    return { qos: member.qos as QoS, noLocal, retainAsPublished, subscriptionId: subscriptionIds[0] ?? 0 }
  }

  /** Adds or replaces a subscription. It matches the messages that reach this node without waiting for its route. */
  subscribe(tenant: TenantId, filter: string, client: Subscriber, options: SubscriptionOptions, done: RouteDone): void {
    this.broadcasts?.catchUp(tenant, client)
    const table = this.#table(tenant)
    let known = table.filters.get(filter)
    if (known === undefined) {
      known = { subscribers: new Map(), route: new RouteState(), aclGeneration: null }
      table.filters.set(filter, known)
      this.memory.charge(tenant, LOCAL_FILTER_BYTES)
      if (!this.keptRoutes?.take(tenant, filter)) {
        table.pendingFilters.add(filter, filter)
        known.route.begin()
      }
    }
    if (!known.subscribers.has(client)) this.#count(tenant, table, 1, 0)
    known.subscribers.set(client, options)
    this.#dist.touch(tenant, filter)
    known.route.wait(done, (finished) =>
      this.#change('add', { tenant, filter, kind: 'node' }, (error) => {
        if (error === null && table.filters.get(filter) === known) table.pendingFilters.delete(filter, filter)
        finished(error)
      }),
    )
  }

  unsubscribe(tenant: TenantId, filter: string, client: Subscriber): void {
    this.broadcasts?.catchUp(tenant, client)
    const table = this.#tenants.get(tenant)
    const known = table?.filters.get(filter)
    if (!table || !known?.subscribers.delete(client)) return
    this.#count(tenant, table, -1, 0)
    this.#dist.touch(tenant, filter)
    if (known.subscribers.size > 0) return
    table.filters.delete(filter)
    this.memory.charge(tenant, -LOCAL_FILTER_BYTES)
    table.pendingFilters.delete(filter, filter)
    const isKept = known.route.isPresent && this.keptRoutes?.keep(tenant, filter)
    if (!isKept) this.#updateInBackground({ tenant, filter, kind: 'node' })
    if (table.subscriptions === 0) this.#tenants.delete(tenant)
  }

  /** Counts a stream subscription in the tenant's quota, or removes it from there. It has no route. */
  countStream(tenant: TenantId, change: 1 | -1): void {
    const table = this.#table(tenant)
    table.subscriptions += change
    this.quotas.of(tenant).totals.transientSubscriptions.setOwn(table.subscriptions)
    if (table.subscriptions === 0) this.#tenants.delete(tenant)
  }

  /**
   * Discards the cached subscriber lists that involve this filter, because they contain ACL decisions that are now
   * outdated.
   * @param generation the ACL's version. The lists are discarded only once per version, however many clients share the
   * filter. Pass null for a change that concerns only one client.
   */
  aclChanged(tenant: TenantId, filter: string, generation: number | null): void {
    const known = this.#tenants.get(tenant)?.filters.get(filter)
    if (known === undefined || (generation !== null && known.aclGeneration === generation)) return
    known.aclGeneration = generation
    this.#dist.touch(tenant, filter)
  }

  join(key: SharedGroup, client: Subscriber, options: SubscriptionOptions, done: RouteDone): void {
    const table = this.#table(key.tenant)
    const name = groupKey(key.group, key.filter, key.ordered)
    let known = table.groups.get(name)
    if (known === undefined) {
      const rate = this.quotas.of(key.tenant).rates.transientFanoutBytesPerSecond
      known = {
        ordered: key.ordered,
        members: [],
        suspended: new Set(),
        next: 0,
        route: new RouteState(),
        rate,
        repeats: this.repeats,
      }
      table.groups.set(name, known)
      this.memory.charge(key.tenant, LOCAL_FILTER_BYTES)
    }
    const member = known.members.findIndex((candidate) => candidate.subscriber === client)
    if (member >= 0) known.members[member] = toTarget(client, options, key)
    else {
      known.members.push(toTarget(client, options, key))
      this.#count(key.tenant, table, 1, 1)
      known.route.begin()
    }
    known.route.wait(done, (finished) => this.#change('add', groupRoute(key), finished))
  }

  leave(key: SharedGroup, client: Subscriber): void {
    const table = this.#tenants.get(key.tenant)
    const name = groupKey(key.group, key.filter, key.ordered)
    const known = table?.groups.get(name)
    const index = known?.members.findIndex((candidate) => candidate.subscriber === client) ?? -1
    if (!table || !known || index < 0) return
    known.members.splice(index, 1)
    known.suspended.delete(client)
    this.#count(key.tenant, table, -1, -1)
    if (known.members.length === 0) {
      table.groups.delete(name)
      this.memory.charge(key.tenant, -LOCAL_FILTER_BYTES)
    }
    this.#updateInBackground(groupRoute(key))
    if (table.subscriptions === 0) this.#tenants.delete(key.tenant)
  }

  /**
   * Suspends or reinstates a member of an ordered shared subscription. While it is suspended, its messages go to the
   * other members.
   */
  setSuspended(key: SharedGroup, client: Subscriber, isSuspended: boolean): void {
    const group = this.group(key.tenant, key.group, key.filter, key.ordered)
    if (group === undefined || group.suspended.has(client) === isSuspended) return
    if (isSuspended) group.suspended.add(client)
    else group.suspended.delete(client)
    this.#updateInBackground(groupRoute(key))
  }

  /**
   * Notifies the subscribers with a QoS 1 or 2 subscription that the cluster has removed this node's routes. A QoS 0
   * subscription has no guarantee of delivery, so its subscriber is not notified.
   */
  routesLost(scheduler: Pick<Scheduler, 'forEach'>): Promise<void> {
    this.keptRoutes?.suspend()
    const affected = new Set<Subscriber>()
    for (const { filters, groups } of this.#tenants.values()) {
      for (const { subscribers } of filters.values()) {
        for (const [subscriber, { qos }] of subscribers) if (qos > 0) affected.add(subscriber)
      }
      for (const { members } of groups.values()) {
        for (const { subscriber, qos } of members) if (qos > 0) affected.add(subscriber)
      }
    }
    return scheduler.forEach('', affected, (subscriber) => subscriber.onRoutesLost?.())
  }

  /**
   * Adds all of this node's subscriptions to the cluster's routing table again. Rejects if any of them cannot be added.
   * @param first the lowest version number that the new entries of the routing table may have
   */
  async renew(first: number): Promise<void> {
    this.#incarnation = Math.max(this.#incarnation, first)
    const routes: NodeRouteName[] = []
    for (const [tenant, { filters, groups }] of this.#tenants) {
      for (const filter of filters.keys()) routes.push({ tenant, filter, kind: 'node' })
      for (const name of groups.keys()) routes.push(groupRoute(nameOfGroup(tenant, name)))
    }
    for (let i = 0; i < routes.length; i += RENEW_SLICE) {
      await Promise.all(routes.slice(i, i + RENEW_SLICE).map((route) => this.#addAgain(route)))
    }
    this.oldestRoute = Math.max(this.oldestRoute, first)
    this.keptRoutes?.resume()
  }

  /**
   * Retries one deferred or failed update of the routing table: a route removal, or a shared subscription's member
   * count. Each success starts the next retry.
   */
  retryDeferred(): void {
    while (this.#deferred.size > 0) {
      const next = this.#nextDeferred.next()
      if (next.done) {
        this.#nextDeferred = this.#deferred.values()
        continue
      }
      const route = next.value
      this.#deferred.delete(routeName(route))
      if (route.kind === 'group' || this.#stateOf(route) === undefined) return this.#updateInBackground(route)
    }
  }

  /** Returns undefined if the route has no subscriber on this node any more. */
  #stateOf(route: NodeRouteName): RouteState | undefined {
    if (route.kind === 'group') return this.group(route.tenant, route.group, route.filter, route.ordered)?.route
    return this.#tenants.get(route.tenant)?.filters.get(route.filter)?.route
  }

  #addAgain(route: NodeRouteName): Promise<void> {
    return new Promise((resolve, reject) => {
      const state = this.#stateOf(route)
      if (state === undefined) return resolve()
      const done: RouteDone = (error) => (error === null ? resolve() : reject(error))
      state.begin()
      state.wait(done, (finished) => this.#change('add', route, finished))
    })
  }

  #count(tenant: TenantId, table: TenantTable, subscriptions: number, members: number): void {
    this.subscriptions += subscriptions
    this.members += members
    table.subscriptions += subscriptions
    table.members += members
    const { transientSubscriptions, sharedSubscriptions } = this.quotas.of(tenant).totals
    transientSubscriptions.setOwn(table.subscriptions)
    if (members !== 0) sharedSubscriptions.setOwn(table.members)
  }

  #table(tenant: TenantId): TenantTable {
    let table = this.#tenants.get(tenant)
    if (table === undefined) {
      table = { filters: new Map(), groups: new Map(), pendingFilters: new FilterIndex(), subscriptions: 0, members: 0 }
      this.#tenants.set(tenant, table)
    }
    return table
  }

  /**
   * Removes a route from the routing table, or updates a shared subscription's member count there, in the background. A
   * failure is retried later.
   */
  #updateInBackground(route: NodeRouteName): void {
    // The retry of an earlier removal also removes a route that has been added and kept since.
    if (route.kind === 'node') this.keptRoutes?.take(route.tenant, route.filter)
    if (reaches('routeRemovalsMax', this.#removalsInFlight)) {
      this.#deferred.set(routeName(route), route)
      return
    }
    this.#removalsInFlight++
    this.#change(this.#stateOf(route) === undefined ? 'remove' : 'add', route, (error) => {
      this.#removalsInFlight--
      if (error !== null) this.#deferred.set(routeName(route), route)
    })
  }

  #receiverOf(route: NodeRouteName): Receiver {
    if (route.kind === 'node') return { kind: 'node', node: this.#node }
    const { tenant, group, filter, ordered } = route
    const local = this.group(tenant, group, filter, ordered)
    const count = local === undefined ? 0 : activeMemberCount(local)
    return { kind: 'group', group, ordered, member: { kind: 'node', node: this.#node, count } }
  }

  #change(op: 'add' | 'remove', route: NodeRouteName, done: RouteDone): void {
    const { tenant, filter } = route
    const change = { op, tenant, filter, incarnation: ++this.#incarnation, receiver: this.#receiverOf(route) }
    this.#dist.changeWith(change, (error) => {
      done(error)
      if (error === null && this.#deferred.size > 0) this.retryDeferred()
    })
  }
}

/**
 * Counts the members that a shared subscription has on this node, except those suspended for not acknowledging
 * messages. Other nodes read the count from the routing table. They send messages to a node with a count of 0 only if
 * no node has an active member.
 */
export function activeMemberCount({ members, suspended }: LocalGroup): number {
  return members.length - suspended.size
}

type NodeRouteName = { kind: 'node'; tenant: TenantId; filter: string } | ({ kind: 'group' } & SharedGroup)

/**
 * Tracks whether a subscription has been added to the cluster's routing table, and holds the callbacks that wait for
 * that. Of several requests to add it, only the latest counts, because it overwrites the others.
 */
class RouteState {
  #generation = 0
  #present = 0
  #waiting: { generation: number; done: RouteDone }[] = []
  #started = 0

  get isPresent(): boolean {
    return this.#present === this.#generation
  }

  /**
   * Records that this subscription's route has to be added to the cluster's routing table, or added again. The next
   * call of {@link wait} sends the request.
   */
  begin(): void {
    this.#generation++
  }

  /**
   * Calls `done` once the route is in the cluster's routing table. If a request to add the route is needed and not yet
   * in flight, calls `start` to send it.
   */
  wait(done: RouteDone, start: (finished: RouteDone) => void): void {
    const generation = this.#generation
    if (this.#present === generation) return done(null)
    this.#waiting.push({ generation, done })
    if (this.#started === generation) return
    this.#started = generation
    start((error) => this.#finished(generation, error))
  }

  #finished(generation: number, error: Error | null): void {
    if (error === null) this.#present = Math.max(this.#present, generation)
    else if (this.#started === generation) this.#started = 0
    const settled = this.#waiting.filter((waiter) => waiter.generation <= generation)
    this.#waiting = this.#waiting.filter((waiter) => waiter.generation > generation)
    for (const waiter of settled) waiter.done(error)
  }
}

function groupKey(group: string, filter: string, ordered: boolean): string {
  return `${ordered ? 'o' : 's'}/${group}/${filter}`
}

/**
 * Parses a key made by `groupKey` back into a shared subscription's group name, filter and ordering. Group names cannot
 * contain `/`.
 */
function nameOfGroup(tenant: TenantId, key: string): SharedGroup {
  const cut = key.indexOf('/', 2)
  return { tenant, ordered: key[0] === 'o', group: key.slice(2, cut), filter: key.slice(cut + 1) }
}

function routeName(route: NodeRouteName): string {
  if (route.kind === 'node') return `${route.tenant}\0${route.filter}`
  return `${route.tenant}\0${groupKey(route.group, route.filter, route.ordered)}\0`
}

function groupRoute({ tenant, group, filter, ordered }: SharedGroup): NodeRouteName {
  return { tenant, group, filter, ordered, kind: 'group' }
}
