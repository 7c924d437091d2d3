import { type ClientAuth, isRestoredOrigin } from '../../../auth/index.ts'
import { heapCapacity } from '../../../base/collections/capacity.ts'
import type { Clock } from '../../../base/time/clock.ts'
import type { TenantId } from '../../../domain/ids.ts'
import { NO_LIMIT } from '../../../domain/queue-limits.ts'
import type { Inbox, InboxKey, InboxLimits, LimitsProvider, OfflineQueue } from '../../../inbox/index.ts'
import type { TenantSettings } from '../../../plugin/index.ts'
import { FORMER_QUEUE_LIMITS } from '../../../tenant/former-defaults.ts'
import { type SettingsSource, withUserLimits } from '../../../tenant/index.ts'
import { queueLimitsOf } from '../../subscriptions/session-routes.ts'
import { GroupLimitUpdates } from '../groups/group-limit-updates.ts'

/** A change of settings or users reaches all nodes within this time. */
const SPREAD_MS = 1_000
/** Maximum tenants whose last change is remembered. Above it, all count as changed. */
const TENANTS_MAX = 100_000

export interface CurrentLimitsParts {
  inbox: Inbox
  settings: SettingsSource
  clock: Clock
  auth?: Pick<ClientAuth, 'offlineLimits'> | undefined
  /** Whether this node has received the settings and users that changed while it was down. Default: true. */
  isCaughtUp?(): boolean
}

/** What a tenant's limits depend on, and when this node saw that change. */
interface Seen {
  settings: TenantSettings | null
  users: number
  hasCurrentDefaults: boolean
  atMs: number
}

/**
 * Supplies the limits of the queues that this node's messages go to, so that a change also reaches those without a
 * connected consumer. A node that cannot know the limits changes none.
 */
export class CurrentLimits implements LimitsProvider {
  readonly #parts: CurrentLimitsParts
  readonly #groups: GroupLimitUpdates
  readonly #seen = new Map<TenantId, Seen>()

  constructor(parts: CurrentLimitsParts) {
    this.#parts = parts
    this.#groups = new GroupLimitUpdates(parts.inbox)
  }

  /**
   * The end of a rolling upgrade counts as a change, because the limits that an old node has stored may be more recent
   * than this node's start. Hot path: called for each message to persistent sessions (benchmark: `persistent`).
   */
  changedAtMs(tenant: TenantId): number {
    const settings = this.#settingsOf(tenant)
    const users = this.#parts.auth?.offlineLimits?.revision(tenant) ?? 0
    const hasCurrentDefaults = this.#parts.inbox.hasCurrentDefaults === true
    const seen = this.#seen.get(tenant)
    if (seen?.settings === settings && seen.users === users && seen.hasCurrentDefaults === hasCurrentDefaults)
      return seen.atMs
    if (this.#seen.size >= heapCapacity(TENANTS_MAX)) this.#seen.clear()
    const atMs = Math.max(Math.ceil(this.#parts.clock.now()), (seen?.atMs ?? 0) + 1)
    this.#seen.set(tenant, { settings, users, hasCurrentDefaults, atMs })
    return atMs
  }

  /** Returns the time up to which the limits of a client that connects now reflect all changes. */
  knownUpToMs(tenant: TenantId): number {
    if (this.#settingsOf(tenant) === null) return 0
    return Math.max(this.changedAtMs(tenant), Math.floor(this.#parts.clock.now()) - SPREAD_MS)
  }

  limitsOf(tenant: TenantId, queue: OfflineQueue): InboxLimits | null {
    const settings = this.#settingsOf(tenant)
    const source = isRestoredOrigin(queue.limitsSource ?? '') ? null : queue.limitsSource
    const own = this.#parts.auth?.offlineLimits?.lookUp(tenant, queue.user, source)
    if (settings === null || own === 'unavailable') return null
    if (own === 'unknown') return withoutFormerDefaults(queue.limits, settings)
    return keepingBacklog(queueLimitsOf(withUserLimits(settings, own)), queue, source)
  }

  updateGroup({ tenant, inbox }: InboxKey, incarnation: number): void {
    const settings = this.#settingsOf(tenant)
    if (settings !== null) this.#groups.beforeInsert(tenant, { inbox, incarnation }, settings)
  }

  #settingsOf(tenant: TenantId): TenantSettings | null {
    const settings = this.#parts.settings.of(tenant)
    return this.#parts.isCaughtUp?.() === false || this.#parts.settings.isIncomplete(tenant) ? null : settings
  }
}

/** A stored limit of unknown origin counts as not set if it equals the former default, and its tenant has none. */
function withoutFormerDefaults(stored: InboxLimits, settings: TenantSettings): InboxLimits {
  const limits = { ...stored }
  if (stored.messagesMax === FORMER_QUEUE_LIMITS.messagesMax && settings.queueMessagesMax === 0)
    limits.messagesMax = NO_LIMIT
  if (stored.bytesMax === FORMER_QUEUE_LIMITS.bytesMax && settings.queueBytesMax === 0) limits.bytesMax = NO_LIMIT
  return limits
}

/**
 * Raises new limits to what an offline session holds. Lower ones may come from one node's outdated file, or from a user
 * that is about to be created again. If the source of the stored limits is not known, they are not lowered at all.
 */
function keepingBacklog(
  wanted: InboxLimits,
  { limits, messages, bytes }: OfflineQueue,
  source: string | null,
): InboxLimits {
  const floor = (stored: number, used: number): number => {
    const accepted = limits.dropPolicy === 'refuse' ? used : Math.min(stored, used)
    return Math.max(source === null ? stored : 0, wanted.dropPolicy === 'oldest' ? accepted : 0)
  }
  wanted.messagesMax = Math.max(wanted.messagesMax, floor(limits.messagesMax, messages))
  wanted.bytesMax = Math.max(wanted.bytesMax, floor(limits.bytesMax, bytes))
  return wanted
}
