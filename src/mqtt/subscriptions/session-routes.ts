import type { Clock } from '../../base/clock.ts'
import { BrokerError, ERRORS } from '../../base/errors.ts'
import type { InboxId, TenantId } from '../../base/ids.ts'
import type { Logger } from '../../base/logging.ts'
import { parseSharedFilter } from '../../base/topic.ts'
import type { Dist, GroupQueues, SubscriptionOptions } from '../../dist/index.ts'
import {
  type GroupKey,
  groupInbox,
  type Inbox,
  type InboxKey,
  type InboxSubscription,
  type Owner,
} from '../../inbox/index.ts'
import type { TenantSettings } from '../../plugin/index.ts'
import type { SettingsSource } from '../../tenant/index.ts'
import { queueLimitsOf } from '../connection/queue-limits.ts'

export interface SessionRoutesParts {
  dist: Dist
  /** Left out: clean sessions do not consume from the queues of shared groups. */
  groupQueues?: GroupQueues
  inbox: Inbox
  settings: Pick<SettingsSource, 'of'>
  clock: Pick<Clock, 'after'>
  log: Logger
}

/** Routes of ended sessions that are tried again; of more, those stay that no message comes for. */
const OWED_MAX = 20_000
const AGAIN_MS = 1_000

/** Groups that are remembered for the settings of one tenant, or of all that have none of their own. */
const LIMITED_MAX = 10_000

/**
 * The routes of persistent sessions, derived from the filter lists in their inboxes: the list is the truth. A filter is
 * written to the list, marked pending; its route is applied; the mark is cleared.
 */
export class SessionRoutes {
  readonly groupQueues: GroupQueues | null
  readonly #dist: Dist
  readonly #inbox: Inbox
  readonly #settings: Pick<SettingsSource, 'of'>
  readonly #clock: Pick<Clock, 'after'>
  readonly #log: Logger
  #owed = 0
  /** Groups whose queues were told their limits by this node, by the settings that these are of. */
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
   * Makes the route of a filter that stands in the session's list; resolves when every match replica has it. The caller
   * clears the mark when the session lacks nothing else.
   */
  async add(owner: Owner, filter: string, options: SubscriptionOptions): Promise<void> {
    const shared = parseSharedFilter(filter)
    if (shared === null) {
      const receiver = { kind: 'inbox', inbox: owner.inbox, options } as const
      await this.#dist.change({ op: 'add', tenant: owner.tenant, filter, receiver, incarnation: owner.incarnation })
    } else await this.#join(owner, { tenant: owner.tenant, ...shared }, options)
  }

  /** Takes routes back. Errors are logged: a delivery to a session without the filter removes its route later. */
  remove(key: InboxKey, incarnation: number, subscriptions: readonly InboxSubscription[]): Promise<unknown> {
    return Promise.all(subscriptions.map((subscription) => this.#tryRemove(key, incarnation, subscription)))
  }

  /**
   * The same for a session that has ended, until it is done: to the topics of a client that never comes back nobody may ever
   * publish again, and its routes would stay on all nodes.
   */
  async removeEnded(key: InboxKey, incarnation: number, subscriptions: readonly InboxSubscription[]): Promise<void> {
    for (let left = subscriptions; ; ) {
      const again = await Promise.all(left.map((subscription) => this.#tryRemove(key, incarnation, subscription)))
      left = left.filter((_, i) => again[i])
      if (left.length === 0 || this.#owed + left.length > OWED_MAX) return
      this.#owed += left.length
      await new Promise<void>((resolve) => void this.#clock.after(AGAIN_MS, resolve))
      this.#owed -= left.length
    }
  }

  /** The settings of the tenant may have changed since the group was told the limits of its queue: each node tells it once. */
  async renewLimits(owner: Owner, filter: string, options: SubscriptionOptions): Promise<void> {
    const { tenant } = owner
    const group = groupOf(tenant, filter)
    if (group === null) return
    const limited = this.#limitedBy(this.#settings.of(tenant))
    const name = nameOf(group)
    if (limited.has(name)) return
    limited.add(name)
    await this.#join(owner, group, options).catch((error: unknown) => {
      limited.delete(name)
      this.#log.warn({ err: error, tenant, filter }, 'Could not tell a shared group the limits of its queue')
    })
  }

  async #join(owner: Owner, group: GroupKey, options: SubscriptionOptions): Promise<void> {
    const settings = this.#settings.of(group.tenant)
    const joined = await this.#inbox.joinGroup(group, owner, options, queueLimitsOf(settings))
    this.#limitedBy(settings).add(nameOf(group))
    await this.#dist.change({
      op: 'add',
      tenant: group.tenant,
      filter: group.filter,
      receiver: groupReceiver(group, joined.inbox, joined.incarnation),
      incarnation: joined.incarnation,
    })
  }

  #limitedBy(settings: TenantSettings): Set<string> {
    const known = this.#limited.get(settings)
    if (known !== undefined && known.size < LIMITED_MAX) return known
    const none = new Set<string>()
    this.#limited.set(settings, none)
    return none
  }

  /** True where it did not succeed, and may do so later. */
  async #tryRemove(key: InboxKey, incarnation: number, { filter, options }: InboxSubscription): Promise<boolean> {
    try {
      await this.#remove(key, incarnation, filter, options)
      return false
    } catch (error) {
      this.#log.warn({ err: error, tenant: key.tenant, inbox: key.inbox, filter }, 'Could not take a route back')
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

  /** Removes the route of a group queue that has ended. If this fails, the next message for the queue removes it. */
  removeGroupQueue(group: GroupKey, incarnation: number): void {
    const { tenant, filter } = group
    const receiver = groupReceiver(group, groupInbox(group), incarnation)
    this.#dist.changeWith({ op: 'remove', tenant, filter, receiver, incarnation }, (error) => {
      if (error !== null) this.#log.warn({ err: error, tenant, filter }, 'Could not remove the route of a group queue')
    })
  }

  /** Takes a session out of a group, and with the last one the group's route back. */
  async leave(group: GroupKey, key: InboxKey, incarnation: number): Promise<void> {
    const left = await this.#inbox.leaveGroup(group, key, incarnation)
    if (left.ended === null) return
    await this.#dist.change({
      op: 'remove',
      tenant: group.tenant,
      filter: group.filter,
      receiver: groupReceiver(group, left.ended.inbox, left.ended.incarnation),
      incarnation: left.ended.incarnation,
    })
  }
}

function nameOf(group: GroupKey): string {
  return `${group.tenant}\0${groupInbox(group)}`
}

function groupReceiver(group: GroupKey, inbox: InboxId, incarnation: number) {
  return {
    kind: 'group',
    group: group.group,
    ordered: group.ordered,
    member: { kind: 'inbox', inbox, incarnation },
  } as const
}

/** The group that a shared filter names; null for a plain filter. */
export function groupOf(tenant: TenantId, filter: string): GroupKey | null {
  const shared = parseSharedFilter(filter)
  return shared === null ? null : { tenant, ...shared }
}
