import { BrokerError, ERRORS } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import { type Clock, sleep } from '../../base/time/clock.ts'
import type { Dist, GroupQueues, SubscriptionOptions } from '../../dist/index.ts'
import type { TenantId } from '../../domain/ids.ts'
import { toDropPolicy, toQueueLimit } from '../../domain/queue-limits.ts'
import { parseSharedFilter } from '../../domain/topic.ts'
import {
  type GroupKey,
  groupInbox,
  groupRoute,
  type Inbox,
  type InboxKey,
  type InboxLimits,
  type InboxSubscription,
  type SessionHandle,
} from '../../inbox/index.ts'
import type { TenantSettings } from '../../plugin/index.ts'
import type { SettingsSource } from '../../tenant/index.ts'

export interface SessionRoutesParts {
  dist: Dist
  /**
   * Reports which shared subscriptions have a stored queue. If this option is not given, clients with clean sessions
   * receive no messages from such queues.
   */
  groupQueues?: GroupQueues
  inbox: Inbox
  settings: Pick<SettingsSource, 'of'>
  clock: Pick<Clock, 'after'>
  log: Logger
}

/**
 * Maximum number of ended sessions' subscriptions that wait for another attempt to remove them from the routing table.
 * Any further one stays in the table until a message matches it.
 */
const RETRIES_PENDING_MAX = 20_000
const RETRY_MS = 1_000

/**
 * Size limit of the cache of shared subscriptions whose queues already have the tenant's current limits. The cache
 * avoids repeating that update, and is emptied when the tenant's settings change.
 */
const LIMITED_MAX = 10_000

/**
 * Keeps the routing table in step with the subscriptions of persistent sessions. The topic filters stored in the
 * session are the source of truth. A new filter is first stored as pending, then added to the routing table, and then
 * marked complete. An interrupted subscribe can therefore be finished later.
 */
export class SessionRoutes {
  readonly groupQueues: GroupQueues | null
  readonly #dist: Dist
  readonly #inbox: Inbox
  readonly #settings: Pick<SettingsSource, 'of'>
  readonly #clock: Pick<Clock, 'after'>
  readonly #log: Logger
  #retriesPending = 0
  /**
   * The shared subscriptions whose queues already have their tenant's current limits, so that each is updated only
   * once. It is keyed by the tenant's settings object, so new settings start with an empty set.
   */
  readonly #limited = new WeakMap<TenantSettings, Set<string>>()

  constructor({ dist, groupQueues, inbox, settings, clock, log }: SessionRoutesParts) {
    this.groupQueues = groupQueues ?? null
    this.#dist = dist
    this.#inbox = inbox
    this.#settings = settings
    this.#clock = clock
    this.#log = log
  }

  /**
   * Adds a persistent session's topic filter to the routing table. Resolves once every node that routes messages has
   * applied the change. The caller can then clear the subscription's `pending` flag in the stored session.
   */
  async add(owner: SessionHandle, filter: string, options: SubscriptionOptions): Promise<void> {
    const shared = parseSharedFilter(filter)
    if (shared === null) {
      const receiver = { kind: 'inbox', inbox: owner.inbox, options } as const
      await this.#dist.change({ op: 'add', tenant: owner.tenant, filter, receiver, incarnation: owner.incarnation })
    } else await this.#join(owner, { tenant: owner.tenant, ...shared }, options)
  }

  /** Whether this node's routing table has the route that {@link add} would add for a filter that is not shared. */
  has({ tenant, inbox, incarnation }: SessionHandle, filter: string, options: SubscriptionOptions): boolean {
    return this.#dist.has({ tenant, filter, receiver: { kind: 'inbox', inbox, options }, incarnation })
  }

  /**
   * Removes a session's subscriptions from the routing table. Failures are only logged, because a stale route is also
   * removed when a message next matches it.
   */
  remove(key: InboxKey, incarnation: number, subscriptions: readonly InboxSubscription[]): Promise<unknown> {
    return Promise.all(subscriptions.map((subscription) => this.#tryRemove(key, incarnation, subscription)))
  }

  /**
   * Removes an ended session's subscriptions from the routing table, and retries on failure. A leftover subscription is
   * otherwise removed only when a message matches it. That may never happen, so it could stay on all nodes forever.
   */
  async removeEnded(key: InboxKey, incarnation: number, subscriptions: readonly InboxSubscription[]): Promise<void> {
    for (let left = subscriptions; ;) {
      const again = await Promise.all(left.map((subscription) => this.#tryRemove(key, incarnation, subscription)))
      left = left.filter((_, i) => again[i])
      if (left.length === 0 || this.#retriesPending + left.length > RETRIES_PENDING_MAX) return
      this.#retriesPending += left.length
      await sleep(this.#clock, RETRY_MS)
      this.#retriesPending -= left.length
    }
  }

  /**
   * Updates the queue limits of a shared subscription group from the tenant's current settings. Each node does so once
   * per group and settings change.
   */
  async renewLimits(owner: SessionHandle, filter: string, options: SubscriptionOptions): Promise<void> {
    const { tenant } = owner
    const group = groupOf(tenant, filter)
    if (group === null) return
    const limited = this.#limitedBy(this.#settings.of(tenant))
    const name = nameOf(group)
    if (limited.has(name)) return
    limited.add(name)
    await this.#join(owner, group, options).catch((error: unknown) => {
      limited.delete(name)
      this.#log.warn({ err: error, tenant, filter }, 'Cannot update the queue limits of a shared subscription')
    })
  }

  async #join(owner: SessionHandle, group: GroupKey, options: SubscriptionOptions): Promise<void> {
    const settings = this.#settings.of(group.tenant)
    const joined = await this.#inbox.joinGroup(group, owner, options, groupLimitsOf(settings))
    this.#limitedBy(settings).add(nameOf(group))
    await this.#dist.change({ op: 'add', ...groupRoute(group, joined.incarnation) })
  }

  #limitedBy(settings: TenantSettings): Set<string> {
    const known = this.#limited.get(settings)
    if (known !== undefined && known.size < LIMITED_MAX) return known
    const none = new Set<string>()
    this.#limited.set(settings, none)
    return none
  }

  /** Removes one subscription from the routing table. Returns true if that failed and should be retried. */
  async #tryRemove(
    key: InboxKey,
    incarnation: number,
    { filter, options, position }: InboxSubscription,
  ): Promise<boolean> {
    if (position !== undefined) return false // A stream subscription has no route.
    try {
      await this.#remove(key, incarnation, filter, options)
      return false
    } catch (error) {
      this.#log.warn(
        { err: error, tenant: key.tenant, inbox: key.inbox, filter },
        'Cannot remove a subscription from the routing table',
      )
      return error instanceof BrokerError && ERRORS[error.code].retry !== 'never'
    }
  }

  async #remove(key: InboxKey, incarnation: number, filter: string, options: SubscriptionOptions): Promise<void> {
    const { tenant, inbox } = key
    const shared = parseSharedFilter(filter)
    if (shared === null) {
      return this.#dist.change({
        op: 'remove',
        tenant,
        filter,
        receiver: { kind: 'inbox', inbox, options },
        incarnation,
      })
    }
    await this.leave({ tenant, ...shared }, key, incarnation)
  }

  /** Creates the queue of an ordered group for its clean members, and returns its incarnation. It has no route yet. */
  createGroupQueue(group: GroupKey): Promise<number> {
    return this.#inbox.transientQueues.create(group, groupLimitsOf(this.#settings.of(group.tenant)))
  }

  addGroupQueue(group: GroupKey, incarnation: number): Promise<void> {
    return this.#dist.change({ op: 'add', ...groupRoute(group, incarnation) })
  }

  /** Ends a queue that has no member. If this fails, the queue's range ends it later. */
  async endUnusedGroupQueue(group: GroupKey): Promise<void> {
    const ended = await this.#inbox.transientQueues.endIfUnused(group).catch(() => null)
    if (typeof ended === 'number') this.removeGroupQueue(group, ended)
  }

  /**
   * Removes the route to a shared subscription's queue that no longer exists. If this fails, the route is removed when
   * the next message matches it.
   */
  removeGroupQueue(group: GroupKey, incarnation: number): void {
    const { tenant, filter } = group
    this.#dist.changeWith({ op: 'remove', ...groupRoute(group, incarnation) }, (error) => {
      if (error !== null)
        this.#log.warn({ err: error, tenant, filter }, 'Cannot remove a shared subscription from the routing table')
    })
  }

  /**
   * Removes a session from a shared subscription group, and removes the group from the routing table if that was its
   * last member.
   */
  async leave(group: GroupKey, key: InboxKey, incarnation: number): Promise<void> {
    const left = await this.#inbox.leaveGroup(group, key, incarnation)
    if (left.ended === null) return
    await this.#dist.change({ op: 'remove', ...groupRoute(group, left.ended.incarnation) })
  }
}

function nameOf(group: GroupKey): string {
  return `${group.tenant}\0${groupInbox(group)}`
}

/** Returns the shared subscription group that a topic filter names, or null if the filter is not shared. */
export function groupOf(tenant: TenantId, filter: string): GroupKey | null {
  const shared = parseSharedFilter(filter)
  return shared === null ? null : { tenant, ...shared }
}

/** Derives the limits of a shared group's queue from the tenant's settings. Those of its members do not count. */
export function groupLimitsOf(settings: TenantSettings): InboxLimits {
  return {
    ...queueLimitsOf(settings),
    messagesMax: toQueueLimit(settings.groupQueueMessagesMax),
    bytesMax: toQueueLimit(settings.groupQueueBytesMax),
    dropPolicy: toDropPolicy(settings.groupQueueDropPolicy),
  }
}

/** Derives the limits of a session's queue from its client's settings. */
export function queueLimitsOf(settings: TenantSettings): InboxLimits {
  return {
    messagesMax: toQueueLimit(settings.queueMessagesMax),
    bytesMax: toQueueLimit(settings.queueBytesMax),
    dropPolicy: toDropPolicy(settings.queueDropPolicy),
    queueQos0: settings.queueQos0,
    filtersMax: settings.filtersPerSessionMax,
    groupMembersMax: settings.groupMembersMax,
  }
}
