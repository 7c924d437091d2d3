import type { ListenerAuth } from '../../auth/listener-auth.ts'
import {
  type Inbox,
  type InboxHead,
  type InboxSubscription,
  NO_CONNECTION,
  type SessionHandle,
} from '../../inbox/index.ts'
import type { QuotaIndex, SettingsSource } from '../../tenant/index.ts'
import { REASON } from '../codec/index.ts'
import type { SubscriptionMemory } from '../memory/subscription-memory.ts'
import type { FilterRequest } from '../session/effects.ts'
import { failureReason } from '../session/refusals.ts'
import { type AdminSubscription, checkAdminSubscription } from '../session/subscriptions.ts'
import { groupQosProblem } from './declared-groups.ts'
import type { SessionRoutes } from './session-routes.ts'
import {
  locateStream,
  mayReplay,
  namesStream,
  STREAM_SUBSCRIPTIONS_MAX,
  type StreamRequestDependencies,
  streamOptions,
} from './stream-requests.ts'
import { claimPersistent } from './subscriptions.ts'

export type StoredSession = Pick<InboxHead, 'tenant' | 'inbox' | 'incarnation'>

/**
 * Lets operators change the subscriptions of sessions whose client is offline. If the client connects during a call,
 * the call fails with CONFLICT. The caller must then make the change through the client's live connection instead.
 */
export class StoredSubscriptions {
  readonly #streamDependencies: StreamRequestDependencies
  readonly #inbox: Inbox
  readonly #auth: Pick<ListenerAuth, 'offlinePermissions'>
  readonly #routes: SessionRoutes
  readonly #settings: SettingsSource
  readonly #quotas: QuotaIndex
  readonly #memory: SubscriptionMemory

  constructor(
    parts: StreamRequestDependencies & {
      inbox: Inbox
      auth: Pick<ListenerAuth, 'offlinePermissions'>
      routes: SessionRoutes
      settings: SettingsSource
      quotas: QuotaIndex
      memory: SubscriptionMemory
    },
  ) {
    this.#streamDependencies = parts
    this.#inbox = parts.inbox
    this.#auth = parts.auth
    this.#routes = parts.routes
    this.#settings = parts.settings
    this.#quotas = parts.quotas
    this.#memory = parts.memory
  }

  /**
   * Adds a subscription to an offline session and resolves with the SUBACK reason code. The client's permissions apply,
   * unless only a login yields them, as with a webhook.
   */
  async subscribe(
    head: StoredSession & Pick<InboxHead, 'user' | 'limitsSource'>,
    subscription: AdminSubscription,
  ): Promise<number> {
    const settings = this.#settings.of(head.tenant)
    const request = checkAdminSubscription(subscription, true, settings)
    const { filter, options, refusal } = request
    if (refusal !== 0) return refusal
    if (groupQosProblem(this.#inbox.declared, head.tenant, subscription, settings) !== null)
      return REASON.QOS_NOT_SUPPORTED
    const stored = await this.#inbox.subscriptions(head)
    const known = stored.find((each) => each.filter === filter)
    const isStream = known === undefined ? settings.streamReplay && namesStream(filter) : known.position !== undefined
    const { tenant, user, inbox: clientId, limitsSource } = head
    const permissions = this.#auth.offlinePermissions({ tenant, user, clientId }, limitsSource)
    if (permissions !== undefined && !permissions.all) {
      const { qos } = options
      const decision = await (isStream ? mayReplay(permissions, filter, qos) : permissions.subscribe(filter, qos))
      if (decision !== true) return decision || REASON.NOT_AUTHORIZED
    }
    if (isStream) return this.#subscribeToStream(head, request, stored, known)
    if (known === undefined && !this.#reserveQuota(head, filter, stored)) return REASON.QUOTA_EXCEEDED
    const owner = ownerOf(head)
    const [outcome] = await this.#inbox.subscribe(owner, [{ filter, options, pending: true }])
    if (outcome === 'quota') return REASON.QUOTA_EXCEEDED
    try {
      await this.#routes.add(owner, filter, options)
      this.#inbox.confirm(owner, [filter])
      return options.qos
    } catch (error) {
      // The subscription could not be added to the routing table. The session already had this topic filter before the
      // request, so keep it. The client's next connection retries adding it to the routing table.
      if (outcome === 'replaced') return failureReason(error)
      // Adding the new subscription to the routing table failed, so remove it from the stored session again. If the
      // client has reconnected meanwhile, the removal fails and the new connection adds the subscription to the routing
      // table.
      await this.#inbox.unsubscribe(owner, [filter])
      void this.#routes.remove(owner, owner.incarnation, [{ filter, options, pending: true }])
      return failureReason(error)
    }
  }

  async #subscribeToStream(
    head: StoredSession,
    request: FilterRequest,
    stored: readonly InboxSubscription[],
    known: InboxSubscription | undefined,
  ): Promise<number> {
    const { filter } = request
    const position = await locateStream(this.#streamDependencies, head.tenant, request, known?.position ?? null, true)
    if ('refusal' in position) return position.refusal
    const isFull = stored.filter((each) => each.position !== undefined).length >= STREAM_SUBSCRIPTIONS_MAX
    if (known === undefined && (isFull || !this.#reserveQuota(head, filter, stored))) return REASON.QUOTA_EXCEEDED
    const options = streamOptions(request.options)
    const [outcome] = await this.#inbox.subscribe(ownerOf(head), [{ filter, options, pending: false, position }])
    return outcome === 'quota' ? REASON.QUOTA_EXCEEDED : options.qos
  }

  /**
   * Checks the limit on the total size of the session's topic filters, and reserves the tenant's subscription quota.
   * The session store itself enforces the number of filters.
   */
  #reserveQuota(head: StoredSession, filter: string, stored: readonly InboxSubscription[]): boolean {
    const bytes = stored.reduce((sum, known) => sum + Buffer.byteLength(known.filter), Buffer.byteLength(filter))
    const fits =
      bytes <= this.#settings.of(head.tenant).filterBytesPerSessionMax && this.#memory.admits(head.tenant, bytes)
    return fits && claimPersistent(this.#quotas.of(head.tenant), filter)
  }

  /** Removes a subscription from an offline session. Resolves with whether it existed. */
  async unsubscribe(head: StoredSession, filter: string): Promise<boolean> {
    const owner = ownerOf(head)
    const known = (await this.#inbox.subscriptions(head)).find((each) => each.filter === filter)
    if (known === undefined) return false
    if (known.position !== undefined) return (await this.#inbox.unsubscribe(owner, [filter]))[0]!
    // Flag the session's subscription as `pending` before removing it from the routing table. If the client reconnects
    // before it is also removed from the session, the flag makes the new connection restore the route. Otherwise the
    // client would be subscribed but receive nothing.
    await this.#inbox.subscribe(owner, [{ ...known, pending: true }])
    await this.#routes.remove(owner, owner.incarnation, [known])
    await this.#inbox.unsubscribe(owner, [filter])
    return true
  }
}

function ownerOf({ tenant, inbox, incarnation }: StoredSession): SessionHandle {
  return { tenant, inbox, incarnation, connection: NO_CONNECTION }
}
