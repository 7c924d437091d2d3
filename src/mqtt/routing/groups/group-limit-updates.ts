import { heapCapacity } from '../../../base/collections/capacity.ts'
import type { InboxId, TenantId } from '../../../domain/ids.ts'
import { type Inbox, type InsertTarget, NO_CONNECTION } from '../../../inbox/index.ts'
import type { TenantSettings } from '../../../plugin/index.ts'
import { groupLimitsOf } from '../../subscriptions/session-routes.ts'

/** Maximum groups that are remembered as updated. Above it, all are forgotten, and updated once more. */
const GROUPS_MAX = 100_000

type GroupInbox = Pick<Inbox, 'hasCurrentDefaults' | 'setLimits'>

/**
 * Gives a group's queue the tenant's current limits ahead of this node's next message for it. A change therefore also
 * reaches a group whose members are all offline, which is when its queue fills.
 */
export class GroupLimitUpdates {
  readonly #inbox: GroupInbox
  /** The settings from which each group was last updated. */
  readonly #applied = new Map<TenantId, Map<InboxId, TenantSettings>>()
  #updates = 0
  #hasCurrentDefaults = false

  constructor(inbox: GroupInbox) {
    this.#inbox = inbox
  }

  beforeInsert(
    tenant: TenantId,
    { inbox, incarnation }: Pick<InsertTarget, 'inbox' | 'incarnation'>,
    settings: TenantSettings,
  ): void {
    if (!this.#hasCurrentDefaults && this.#inbox.hasCurrentDefaults) {
      // An old node may have stored its own defaults since this one updated a group.
      this.#hasCurrentDefaults = true
      this.#applied.clear()
    }
    if (this.#applied.get(tenant)?.get(inbox) === settings) return
    if (++this.#updates % heapCapacity(GROUPS_MAX) === 0) this.#applied.clear()
    const groups = this.#applied.get(tenant) ?? new Map<InboxId, TenantSettings>()
    this.#applied.set(tenant, groups.set(inbox, settings))
    this.#inbox
      .setLimits({ tenant, inbox, incarnation, connection: NO_CONNECTION }, groupLimitsOf(settings))
      .catch(() => groups.delete(inbox))
  }
}
