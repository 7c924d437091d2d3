import { BrokerError } from '../base/errors.ts'
import { DEFAULT_TENANT, type TenantId } from '../domain/ids.ts'
import { isShared, isValidTopicFilter } from '../domain/topic.ts'
import type { RangeClient } from '../kv/client/client.ts'
import type { Holder } from '../rpc/access/fair-pool.ts'
import type {
  Dist,
  DistStats,
  GroupQueues,
  NearMisses,
  Receiver,
  Route,
  RouteChange,
  RouteMemory,
  RouteWatch,
  TopicEntry,
} from './contract.ts'
import type { RouteTable } from './match/table.ts'
import type { MatchBarrier } from './match-barrier.ts'
import type { WatchCharge } from './route-watch.ts'
import { type RouteCommand, routeCommand } from './store/codec.ts'
import type { RouteOutcome, RouteQuery, RouteQueryResult } from './store/coprocessor.ts'
import { routeKey, tenantStart } from './store/schema.ts'

export type RouteRanges = RangeClient<RouteCommand, RouteOutcome, RouteQuery, RouteQueryResult>

/** Called with the outcome of every route change that this node requested. */
export type RouteChanged = (change: RouteChange, error: Error | null) => void

const ROUTES_MAX = 10_000
const FENCE_SLICE = 1_000
const SUBSCRIPTION_ID_MAX = 268_435_455
const COUNT_MAX = 0xffff_ffff

/**
 * Adds and removes subscriptions in the cluster's routing table, and matches topics against this node's copy of the
 * table.
 *
 * A change resolves only once it is stored and applied to every copy that a node uses to route messages.
 */
export class DistStoreClient implements Dist {
  readonly #ranges: RouteRanges
  readonly #table: RouteTable
  readonly #barrier: MatchBarrier
  readonly #changed: RouteChanged

  constructor(ranges: RouteRanges, table: RouteTable, barrier: MatchBarrier, changed: RouteChanged = () => {}) {
    this.#changed = changed
    this.#ranges = ranges
    this.#table = table
    this.#barrier = barrier
  }

  async change(change: RouteChange): Promise<void> {
    await new Promise<void>((resolve, reject) =>
      this.changeWith(change, (error) => (error === null ? resolve() : reject(error))),
    )
  }

  changeWith(change: RouteChange, done: (error: Error | null) => void): void {
    let command: RouteCommand
    try {
      command = commandOf(change)
    } catch (error) {
      queueMicrotask(() => done(error as BrokerError))
      return
    }
    this.#ranges.mutateWith(command.key, command, (error) => {
      this.#changed(change, error)
      done(error)
    })
  }

  has(route: Route): boolean {
    return this.#table.has(route)
  }

  hasReceiver(tenant: TenantId, filter: string, receiver: Receiver): boolean {
    return this.#table.hasReceiver(tenant, filter, receiver)
  }

  get groupQueues(): GroupQueues {
    return this.#table.groupQueues
  }

  match(tenant: TenantId, topic: string): TopicEntry {
    return this.#table.match(tenant, topic)
  }

  hasMatchLease(tenant: TenantId): boolean {
    return this.#barrier.hasMatchLease(tenant)
  }

  isAwaitingLease(tenant: TenantId): boolean {
    return this.#barrier.isAwaitingLease(tenant)
  }

  isStarting(tenant: TenantId): boolean {
    return this.#barrier.isStarting(tenant)
  }

  awaitMatchLease(tenant: TenantId, bytes: number, done: (error: Error | null) => void): void {
    this.#barrier.awaitMatchLease(tenant, bytes, done)
  }

  suspend(): () => void {
    return this.#barrier.suspend()
  }

  touch(tenant: TenantId, filter: string): void {
    this.#table.touch(tenant, filter)
  }

  get routeMemory(): RouteMemory {
    return this.#table.routeMemory
  }

  addCacheCost(entry: TopicEntry, bytes: number): void {
    this.#table.addCacheCost(entry, bytes)
  }

  async routes(
    tenant: TenantId,
    options: { after?: string; limit: number; bytesMax?: number },
  ): Promise<{ routes: Route[]; next: string | null }> {
    const limit = Math.max(1, Math.min(options.limit, ROUTES_MAX))
    const first = tenantStart(tenant)
    let from = options.after === undefined ? first : pageStart(tenant, first, options.after)
    const routes: Route[] = []
    let bytesLeft = options.bytesMax ?? Number.POSITIVE_INFINITY
    for (;;) {
      const answer = await this.#ranges.query(from, { tenant, from, limit: limit - routes.length })
      for (const route of answer.routes) {
        routes.push(route)
        bytesLeft -= routeKey(route).length
      }
      if (answer.next === null) return { routes, next: null }
      from = answer.next
      if (routes.length >= limit || bytesLeft <= 0) return { routes, next: Buffer.from(from).toString('base64url') }
    }
  }

  watch(tenant: TenantId, holder?: Holder, charge?: WatchCharge): RouteWatch {
    if (this.#table.ready()) return this.#table.watches.open(tenant, holder, charge)
    throw new BrokerError(
      'UNAVAILABLE',
      'Cannot stream subscription changes: this node is still loading its routing table; retry later',
    )
  }

  nearMisses(tenant: TenantId, topic: string, otherTenants: boolean): NearMisses {
    return this.#table.nearMisses(tenant, topic, otherTenants)
  }

  async tenantsUnder(level: string): Promise<TenantId[]> {
    // An idle node lets its leases lapse. Waiting for those of any tenant renews them all.
    await new Promise((resolve) => this.awaitMatchLease(DEFAULT_TENANT, 0, resolve))
    if (this.#table.ready() && this.#barrier.holdsAll()) return this.#table.tenantsUnder(level)
    throw new BrokerError('UNAVAILABLE', "Cannot search the subscriptions: this node's routing table is not current")
  }

  /**
   * Removes the subscription routes that `node` created before `incarnation`, such as before a restart. Their
   * subscribers no longer exist. Resolves with the number removed. Call it after {@link ready} is true and before the
   * node adds new routes.
   */
  async fence(node: string, incarnation: number): Promise<number> {
    let count = 0
    let next = 1
    while (next !== 0) {
      const older = this.#table.olderRoutes(node, incarnation, next, FENCE_SLICE)
      await Promise.all(older.routes.map((route) => this.change({ ...route, op: 'remove' })))
      count += older.routes.length
      next = older.next
      if (next !== 0) await this.#table.yieldToEventLoop()
    }
    return count
  }

  /**
   * True once all ranges that store subscription routes are loaded on this node. Until then, matching a topic may miss
   * subscribers.
   */
  ready(): boolean {
    return this.#table.ready()
  }

  afterLoading(then: () => void): void {
    this.#table.afterLoading(then)
  }

  stats(): DistStats {
    const { waiting, waited, refused } = this.#barrier
    const publishes = { publishesWaiting: waiting, publishesWaited: waited, publishesRefused: refused }
    return { ...this.#table.stats(), ...publishes }
  }
}

/** Decodes a page token into the first key of the next page. The token must belong to the same tenant. */
function pageStart(tenant: TenantId, first: Uint8Array, token: string): Uint8Array {
  const from = Buffer.from(token, 'base64url')
  if (from.length > first.length && from.subarray(0, first.length).equals(first)) return from
  throw new BrokerError(
    'INVALID_ARGUMENT',
    `Cannot list the subscriptions of tenant "${tenant}": invalid page token "${token}"`,
  )
}

/**
 * Validates a route change and builds its command. Invalid input must be rejected here, because an exception during
 * apply halts the range.
 */
function commandOf(change: RouteChange): RouteCommand {
  const { op, tenant, filter, receiver, incarnation } = change
  check(isName(tenant), change, 'the tenant is empty or contains U+0000')
  check(
    isValidTopicFilter(filter) && !isShared(filter),
    change,
    'the topic filter is invalid or has a shared subscription prefix',
  )
  check(Number.isSafeInteger(incarnation) && incarnation >= 0, change, 'the incarnation is not a non-negative integer')
  checkReceiver(receiver, change)
  return routeCommand(op, { tenant, filter, receiver, incarnation })
}

function checkReceiver(receiver: Receiver, change: RouteChange): void {
  switch (receiver.kind) {
    case 'node':
      return check(isName(receiver.node), change, 'the node id is empty or contains U+0000')
    case 'inbox': {
      const id = receiver.options.subscriptionId
      check(isName(receiver.inbox), change, 'the session name is empty or contains U+0000')
      return check(isCount(id) && id <= SUBSCRIPTION_ID_MAX, change, `invalid subscription identifier ${id}`)
    }
    case 'plugin':
      return check(
        isName(receiver.broker) && isName(receiver.receiver),
        change,
        "the sub-broker plugin's name or its receiver name is empty or contains U+0000",
      )
    default: {
      const { group, member } = receiver
      check(isName(group), change, 'the share name is empty or contains U+0000')
      if (member.kind === 'node') {
        check(isName(member.node), change, 'the node id is empty or contains U+0000')
        return check(isCount(member.count), change, `invalid member count ${member.count}`)
      }
      check(isName(member.inbox), change, 'the session name is empty or contains U+0000')
      return check(
        member.incarnation === change.incarnation,
        change,
        'the route and the shared group queue that it leads to have different incarnation numbers',
      )
    }
  }
}

function check(condition: boolean, change: RouteChange, reason: string): void {
  if (condition) return
  throw new BrokerError('INVALID_ARGUMENT', `Cannot ${change.op} the subscription to "${change.filter}": ${reason}`)
}

function isName(text: string): boolean {
  return text.length > 0 && !text.includes('\0')
}

function isCount(value: number): boolean {
  return Number.isInteger(value) && value >= 0 && value <= COUNT_MAX
}
