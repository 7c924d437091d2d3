import { type Inbox, type InboxHead, NO_CONNECTION, type Owner } from '../../inbox/index.ts'
import type { QuotaBook, SettingsSource } from '../../tenant/index.ts'
import { REASON } from '../codec/index.ts'
import { failureReason } from '../session/refusals.ts'
import { judgeWish, type SubscribeWish } from '../session/subscriptions.ts'
import type { SessionRoutes } from './session-routes.ts'
import { claimPersistent } from './subscriptions.ts'

export type StoredSession = Pick<InboxHead, 'tenant' | 'inbox' | 'incarnation'>

/**
 * The subscriptions of sessions whose clients are away, as operators change them. Whoever attaches meanwhile wins: then
 * these calls fail with CONFLICT, and the client's connection is to be asked.
 */
export class StoredSubscriptions {
  readonly #inbox: Inbox
  readonly #routes: SessionRoutes
  readonly #settings: SettingsSource
  readonly #quotas: QuotaBook

  constructor(parts: { inbox: Inbox; routes: SessionRoutes; settings: SettingsSource; quotas: QuotaBook }) {
    this.#inbox = parts.inbox
    this.#routes = parts.routes
    this.#settings = parts.settings
    this.#quotas = parts.quotas
  }

  /** Resolves with the reason code that SUBACK would have. The client's permissions are not known while it is away. */
  async subscribe(head: StoredSession, wish: SubscribeWish): Promise<number> {
    const { filter, options, refusal } = judgeWish(wish, true, this.#settings.of(head.tenant))
    if (refusal !== 0) return refusal
    if (!(await this.#takeRoom(head, filter))) return REASON.QUOTA_EXCEEDED
    const owner = ownerOf(head)
    const [outcome] = await this.#inbox.subscribe(owner, [{ filter, options, pending: true }])
    if (outcome === 'quota') return REASON.QUOTA_EXCEEDED
    try {
      await this.#routes.add(owner, filter, options)
      this.#inbox.confirm(owner, [filter])
      return options.qos
    } catch (error) {
      // A subscription that existed before stays in the list, marked pending: the next connection restores its route.
      if (outcome === 'replaced') return failureReason(error)
      // It stays in the list only where the client has come back: then its connection makes the route.
      await this.#inbox.unsubscribe(owner, [filter])
      void this.#routes.remove(owner, owner.incarnation, [{ filter, options, pending: true }])
      return failureReason(error)
    }
  }

  /** Of the session in bytes, as it counts its filters itself, and of its tenant. */
  async #takeRoom(head: StoredSession, filter: string): Promise<boolean> {
    const filters = (await this.#inbox.subscriptions(head)).map((known) => known.filter)
    if (filters.includes(filter)) return true
    const bytes = filters.reduce((sum, known) => sum + Buffer.byteLength(known), Buffer.byteLength(filter))
    const fits = bytes <= this.#settings.of(head.tenant).filterBytesPerSessionMax
    return fits && claimPersistent(this.#quotas.of(head.tenant), filter)
  }

  /** Resolves with false where there is no such subscription. */
  async unsubscribe(head: StoredSession, filter: string): Promise<boolean> {
    const owner = ownerOf(head)
    const known = (await this.#inbox.subscriptions(head)).find((each) => each.filter === filter)
    if (known === undefined) return false
    // The route goes first, the filter marked: a client that comes back in between makes the route again.
    await this.#inbox.subscribe(owner, [{ ...known, pending: true }])
    await this.#routes.remove(owner, owner.incarnation, [known])
    await this.#inbox.unsubscribe(owner, [filter])
    return true
  }
}

function ownerOf({ tenant, inbox, incarnation }: StoredSession): Owner {
  return { tenant, inbox, incarnation, connection: NO_CONNECTION }
}
