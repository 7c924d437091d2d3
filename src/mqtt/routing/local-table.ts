import type { TenantId } from '../../base/ids.ts'
import type { QoS } from '../../base/message.ts'
import { parseSharedFilter } from '../../base/topic.ts'
import type { Dist, RouteChange, SubscriptionOptions } from '../../dist/index.ts'
import { NO_QUOTAS, type QuotaBook, type Rate } from '../../tenant/index.ts'
import { type LocalTarget, type Subscriber, toTarget } from './subscriber.ts'

/**
 * The lowest number of a route that an incarnation of this node makes: the routes of each incarnation are above all those
 * of the ones before, whatever the clock does. Earlier versions numbered them by hybrid timestamps, which are lower.
 */
export function firstRouteOf(nodeIncarnation: number): number {
  return 2 ** 51 + nodeIncarnation * 2 ** 32
}

/** Routes made again at a time. */
const RENEW_SLICE = 1_000
/** Routes taken back at a time: thousands of clients may go at once, and new subscriptions must not stand behind all of theirs. */
const LEAVING_MAX = 500

/** Says whether somebody listens to what each message causes: the event bus. */
export interface MessageWatch {
  readonly messages: boolean
}

const NOBODY: MessageWatch = { messages: false }

export interface LocalTableOptions {
  /** Default: nobody listens. */
  events?: MessageWatch
  /** Default: nobody is limited. */
  quotas?: QuotaBook
}

export type RouteDone = (error: Error | null) => void

/** One shared group's members on this node. */
export interface LocalGroup {
  readonly ordered: boolean
  readonly members: LocalTarget[]
  /** Of an ordered one: members that acknowledge nothing. Others get what comes for them, where there are any. */
  readonly resting: Set<Subscriber>
  /** Where the next round robin starts. */
  next: number
  readonly route: NodeRoute
  /** What of the tenant's quota the members use. */
  readonly rate: Rate
}

interface TenantTable {
  filters: Map<string, { subscribers: Map<Subscriber, SubscriptionOptions>; route: NodeRoute }>
  groups: Map<string, LocalGroup>
  subscriptions: number
  /** Those of them that are members of groups. */
  members: number
}

/**
 * This node's transient subscriptions: filter -> connections, and the node's own route for each filter.
 *
 * A filter has one route however many subscribers it has here. A subscription counts once its route is applied on
 * every match replica: the callback of {@link subscribe} waits for that, also for the second subscriber while the
 * first one's is under way.
 */
export class LocalTable {
  readonly #tenants = new Map<TenantId, TenantTable>()
  readonly #dist: Dist
  readonly #node: string
  /** Incarnation of this node's routes: grows with every change. */
  #incarnation: number
  /** No route of this node with a lower incarnation leads to anybody. */
  oldestRoute: number
  /** Routes that are yet to be taken back, or could not be: tried once a change succeeds, and now and then. */
  readonly #owed = new Map<string, NodeRouteName>()
  /** Where {@link settleOwed} is: from the beginning it would pass all that were taken out before. */
  #nextOwed = this.#owed.values()
  #leaving = 0
  subscriptions = 0
  readonly watch: MessageWatch
  readonly quotas: QuotaBook

  /** @param firstIncarnation greater than any this node used before: see {@link firstRouteOf} */
  constructor(
    dist: Dist,
    node: string,
    firstIncarnation: number,
    { events = NOBODY, quotas = NO_QUOTAS }: LocalTableOptions = {},
  ) {
    this.watch = events
    this.quotas = quotas
    this.#dist = dist
    this.#node = node
    this.#incarnation = firstIncarnation
    this.oldestRoute = firstIncarnation
  }

  subscribers(tenant: TenantId, filter: string): ReadonlyMap<Subscriber, SubscriptionOptions> | undefined {
    return this.#tenants.get(tenant)?.filters.get(filter)?.subscribers
  }

  group(tenant: TenantId, group: string, filter: string, ordered: boolean): LocalGroup | undefined {
    return this.#tenants.get(tenant)?.groups.get(groupKey(group, filter, ordered))
  }

  /** Of one subscription, shared or not. */
  optionsOf(tenant: TenantId, filter: string, who: Subscriber): SubscriptionOptions | undefined {
    const shared = parseSharedFilter(filter)
    if (shared === null) return this.subscribers(tenant, filter)?.get(who)
    const group = this.group(tenant, shared.group, shared.filter, shared.ordered)
    const member = group?.members.find(({ subscriber }) => subscriber === who)
    if (member === undefined) return undefined
    const { noLocal, retainAsPublished, subscriptionIds } = member
    return { qos: member.qos as QoS, noLocal, retainAsPublished, subscriptionId: subscriptionIds[0] ?? 0 }
  }

  /** Adds or replaces a subscription. */
  subscribe(tenant: TenantId, filter: string, who: Subscriber, options: SubscriptionOptions, done: RouteDone): void {
    const table = this.#table(tenant)
    let known = table.filters.get(filter)
    if (known === undefined) {
      known = { subscribers: new Map(), route: new NodeRoute() }
      table.filters.set(filter, known)
    }
    if (!known.subscribers.has(who)) this.#count(tenant, table, 1, 0)
    known.subscribers.set(who, options)
    this.#dist.touch(tenant, filter)
    if (known.subscribers.size === 1) known.route.begin()
    known.route.wait(done, (finished) => this.#change('add', { tenant, filter, kind: 'node' }, finished))
  }

  unsubscribe(tenant: TenantId, filter: string, who: Subscriber): void {
    const table = this.#tenants.get(tenant)
    const known = table?.filters.get(filter)
    if (!table || !known?.subscribers.delete(who)) return
    this.#count(tenant, table, -1, 0)
    this.#dist.touch(tenant, filter)
    if (known.subscribers.size > 0) return
    table.filters.delete(filter)
    this.#tell({ tenant, filter, kind: 'node' })
    if (table.filters.size === 0 && table.groups.size === 0) this.#tenants.delete(tenant)
  }

  join(key: GroupName, who: Subscriber, options: SubscriptionOptions, done: RouteDone): void {
    const table = this.#table(key.tenant)
    const name = groupKey(key.group, key.filter, key.ordered)
    let known = table.groups.get(name)
    if (known === undefined) {
      const rate = this.quotas.of(key.tenant).rates.transientFanoutBytesPerSecond
      known = { ordered: key.ordered, members: [], resting: new Set(), next: 0, route: new NodeRoute(), rate }
      table.groups.set(name, known)
    }
    const member = known.members.findIndex((candidate) => candidate.subscriber === who)
    if (member >= 0) known.members[member] = toTarget(who, options, key)
    else {
      known.members.push(toTarget(who, options, key))
      this.#count(key.tenant, table, 1, 1)
      known.route.begin()
    }
    const count = awakeIn(known)
    known.route.wait(done, (finished) => this.#change('add', { ...key, kind: 'group', count }, finished))
  }

  leave(key: GroupName, who: Subscriber): void {
    const table = this.#tenants.get(key.tenant)
    const name = groupKey(key.group, key.filter, key.ordered)
    const known = table?.groups.get(name)
    const index = known?.members.findIndex((candidate) => candidate.subscriber === who) ?? -1
    if (!table || !known || index < 0) return
    known.members.splice(index, 1)
    known.resting.delete(who)
    this.#count(key.tenant, table, -1, -1)
    if (known.members.length === 0) table.groups.delete(name)
    this.#tell({ ...key, kind: 'group', count: awakeIn(known) })
    if (table.filters.size === 0 && table.groups.size === 0) this.#tenants.delete(key.tenant)
  }

  /** See {@link LocalGroup.resting}. */
  rest(key: GroupName, who: Subscriber, rests: boolean): void {
    const group = this.group(key.tenant, key.group, key.filter, key.ordered)
    if (group === undefined || group.resting.has(who) === rests) return
    if (rests) group.resting.add(who)
    else group.resting.delete(who)
    this.#tell({ ...key, kind: 'group', count: awakeIn(group) })
  }

  /** Makes all routes again, with incarnations from `first` on; rejects where one could not be made. */
  async renew(first: number): Promise<void> {
    this.#incarnation = Math.max(this.#incarnation, first)
    const again: ((done: RouteDone) => void)[] = []
    for (const [tenant, table] of this.#tenants) {
      for (const [filter, known] of table.filters) {
        again.push((done) => {
          if (this.#tenants.get(tenant)?.filters.get(filter) !== known) return done(null)
          known.route.begin()
          known.route.wait(done, (finished) => this.#change('add', { tenant, filter, kind: 'node' }, finished))
        })
      }
      for (const [name, known] of table.groups) {
        again.push((done) => {
          if (this.#tenants.get(tenant)?.groups.get(name) !== known) return done(null)
          const what = { ...nameOfGroup(tenant, name), kind: 'group' as const, count: awakeIn(known) }
          known.route.begin()
          known.route.wait(done, (finished) => this.#change('add', what, finished))
        })
      }
    }
    for (let i = 0; i < again.length; i += RENEW_SLICE) {
      const slice = again.slice(i, i + RENEW_SLICE)
      await Promise.all(
        slice.map(
          (each) =>
            new Promise<void>((resolve, reject) => {
              each((error) => (error === null ? resolve() : reject(error)))
            }),
        ),
      )
    }
    this.oldestRoute = Math.max(this.oldestRoute, first)
  }

  /** Tries to take back a route that is owed; where that succeeds, its answer brings the next. */
  settleOwed(): void {
    while (this.#owed.size > 0) {
      const next = this.#nextOwed.next()
      if (next.done) {
        this.#nextOwed = this.#owed.values()
        continue
      }
      const what = next.value
      this.#owed.delete(routeName(what))
      if (what.kind === 'group') {
        const group = this.group(what.tenant, what.group, what.filter, what.ordered)
        return this.#tell({ ...what, count: group === undefined ? 0 : awakeIn(group) })
      }
      if (this.subscribers(what.tenant, what.filter) === undefined) return this.#tell(what)
    }
  }

  #count(tenant: TenantId, table: TenantTable, subscriptions: number, members: number): void {
    this.subscriptions += subscriptions
    table.subscriptions += subscriptions
    table.members += members
    const { transientSubscriptions, sharedSubscriptions } = this.quotas.of(tenant).totals
    transientSubscriptions.setOwn(table.subscriptions)
    if (members !== 0) sharedSubscriptions.setOwn(table.members)
  }

  #table(tenant: TenantId): TenantTable {
    let table = this.#tenants.get(tenant)
    if (table === undefined) {
      table = { filters: new Map(), groups: new Map(), subscriptions: 0, members: 0 }
      this.#tenants.set(tenant, table)
    }
    return table
  }

  /** The last subscriber left, or a group has other members: nobody waits for that, but it must come to pass. */
  #tell(what: NodeRouteName): void {
    if (this.#leaving >= LEAVING_MAX) {
      this.#owed.set(routeName(what), what)
      return
    }
    this.#leaving++
    const stays = what.kind === 'group' && this.group(what.tenant, what.group, what.filter, what.ordered) !== undefined
    this.#change(stays ? 'add' : 'remove', what, (error) => {
      this.#leaving--
      if (error !== null) this.#owed.set(routeName(what), what)
    })
  }

  #change(op: 'add' | 'remove', what: NodeRouteName, done: RouteDone): void {
    const change: RouteChange = {
      op,
      tenant: what.tenant,
      filter: what.filter,
      incarnation: ++this.#incarnation,
      receiver:
        what.kind === 'node'
          ? { kind: 'node', node: this.#node }
          : {
              kind: 'group',
              group: what.group,
              ordered: what.ordered,
              member: { kind: 'node', node: this.#node, count: what.count },
            },
    }
    this.#dist.changeWith(change, (error) => {
      done(error)
      if (error === null && this.#owed.size > 0) this.settleOwed()
    })
  }
}

/** With none, other nodes send to this one only where no member is awake anywhere. */
export function awakeIn({ members, resting }: LocalGroup): number {
  return members.length - resting.size
}

export interface GroupName {
  tenant: TenantId
  group: string
  filter: string
  ordered: boolean
}

type NodeRouteName = { kind: 'node'; tenant: TenantId; filter: string } | ({ kind: 'group'; count: number } & GroupName)

/**
 * The route of one filter: pending until its latest add was applied. Order needs no state here: changes of one key are
 * applied in the order of the calls, and the higher incarnation wins.
 */
class NodeRoute {
  #generation = 0
  #present = 0
  #waiting: { generation: number; done: RouteDone }[] = []
  #started = 0

  /** A new add is needed. */
  begin(): void {
    this.#generation++
  }

  /** Calls back when the latest add is applied; starts it with `start` where it is not under way. */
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

/** The reverse: group names hold no `/`. */
function nameOfGroup(tenant: TenantId, key: string): GroupName {
  const cut = key.indexOf('/', 2)
  return { tenant, ordered: key[0] === 'o', group: key.slice(2, cut), filter: key.slice(cut + 1) }
}

function routeName(what: NodeRouteName): string {
  if (what.kind === 'node') return `${what.tenant}\0${what.filter}`
  return `${what.tenant}\0${groupKey(what.group, what.filter, what.ordered)}\0`
}
