import { BrokerError } from '../../base/errors.ts'
import type { SubscriptionOptions } from '../../dist/index.ts'
import { FilterIndex } from '../../domain/filter-index.ts'
import { isShared } from '../../domain/topic.ts'
import type { GroupKey } from '../../inbox/index.ts'
import { REASON } from '../codec/index.ts'
import type { ClientInfo } from '../connection/client-info.ts'
import { NO_MEMORY } from '../memory/subscription-memory.ts'
import type { ClientSender } from '../outbound/client-sender.ts'
import { type AckTimeoutDependencies, SharedAckTimeout, silenceMsOf } from '../outbound/shared-ack-timeout.ts'
import type { FilterOutcome, FilterRequest } from '../session/effects.ts'
import { failureReason } from '../session/refusals.ts'
import { FilterMap } from './filter-map.ts'
import { type MembershipDependencies, QueueMembership } from './queue-membership.ts'
import { groupOf } from './session-routes.ts'
import type { Subscribed, Subscriptions } from './subscriptions.ts'

export type TransientDependencies = AckTimeoutDependencies & MembershipDependencies

/**
 * The subscriptions of a clean session. They are kept in the node's memory, and all local subscribers of a filter share
 * one entry in the cluster's routing table.
 */
export class TransientSubscriptions implements Subscriptions {
  readonly #client: ClientInfo
  readonly #reads: { readonly paused: boolean }
  readonly #sender: ClientSender
  readonly #deps: TransientDependencies
  readonly #filters: FilterMap<true>
  /**
   * Detects when the client stops acknowledging messages. Created when the client first joins a shared
   * subscription that has a timeout.
   */
  #ackTimeout: SharedAckTimeout | null = null
  /**
   * The client's memberships in the queues of shared subscriptions, by filter. Allocated with the first shared
   * subscription.
   */
  #memberships: Map<string, QueueMembership> | null = null

  constructor(
    client: ClientInfo,
    reads: { readonly paused: boolean },
    sender: ClientSender,
    deps: TransientDependencies,
  ) {
    this.#client = client
    this.#reads = reads
    this.#sender = sender
    this.#deps = deps
    this.#filters = new FilterMap(deps.table.memory, client)
  }

  get size(): number {
    return this.#filters.size
  }

  has(filter: string): boolean {
    return this.#filters.has(filter)
  }

  list(): Subscribed[] {
    const { tenant } = this.#client
    return [...this.#filters.keys()].flatMap((filter) => {
      const options = this.#deps.table.optionsOf(tenant, filter, this.#sender)
      return options === undefined ? [] : [{ filter, options }]
    })
  }

  subscribe(filters: readonly FilterRequest[]): Promise<FilterOutcome[]> {
    return Promise.all(filters.map((request) => this.#subscribe(request)))
  }

  /** Discards the held messages that only a subscription matched whose route has then failed. */
  start(outcomes: readonly FilterOutcome[]): void {
    const order = this.#sender.retained?.order
    if (!order?.bytes || !outcomes.some(({ request, refusal }) => refusal !== request.refusal)) return
    const left = new FilterIndex<true>()
    for (const filter of this.#filters.keys()) if (!isShared(filter)) left.add(filter, true)
    order.discard((topic) => left.match(topic).length === 0)
  }

  async unsubscribe(filters: readonly string[]): Promise<boolean[]> {
    this.#client.traffic.unsubscribes[0]! += filters.length
    return filters.map((filter) => {
      const known = this.#filters.delete(filter)
      if (known) this.#remove(filter)
      return known
    })
  }

  aclChanged(generation: number | null): void {
    for (const filter of this.#filters.keys()) this.#deps.table.aclChanged(this.#client.tenant, filter, generation)
  }

  settingsChanged(): void {
    for (const membership of this.#memberships?.values() ?? []) membership.settingsChanged()
    for (const group of this.#groups()) {
      if (silenceMsOf(group, this.#client.session.settings!) > 0) this.#watchAcks()
      else this.#deps.table.setSuspended(group, this.#sender, false)
    }
  }

  close(): void {
    this.#ackTimeout?.close()
    for (const filter of this.#filters.keys()) this.#remove(filter)
    this.#filters.clear()
    this.#filters.release()
  }

  /**
   * Resolves immediately, because a clean session can close without waiting for its pending subscription changes. The
   * cluster's routing table records only the subscriber's node, so those changes do not depend on the session.
   */
  async settled(): Promise<void> {}

  async #subscribe(request: FilterRequest): Promise<FilterOutcome> {
    const fresh = !this.#filters.has(request.filter)
    const { tenant, traffic } = this.#client
    const refusal = request.refusal !== 0 ? request.refusal : fresh ? this.#overQuota(request.filter) : 0
    if (refusal !== 0) return { request, refusal, fresh }
    if (fresh && !this.#deps.table.memory.admits(tenant, this.#filters.bytes + request.filter.length))
      return { request, refusal: REASON.QUOTA_EXCEEDED, fresh, reason: NO_MEMORY }
    if (fresh) traffic.addSubscriptions(1)
    this.#filters.set(request.filter, true)
    const beganMs = this.#deps.clock.monotonic()
    try {
      await this.#add(request.filter, request.options)
      traffic.subscribed('transient', this.#deps.clock.monotonic() - beganMs)
      return { request, refusal: 0, fresh }
    } catch (error) {
      // The subscription could not be added to the cluster's routing table and is refused, so remove it locally too.
      // The failed write may still take effect later, and the client must not get messages for a refused filter.
      if (this.#filters.delete(request.filter)) this.#remove(request.filter)
      return { request, refusal: failureReason(error), fresh }
    }
  }

  #overQuota(filter: string): number {
    const { filtersPerSessionMax, filterBytesPerSessionMax } = this.#client.session.settings!
    const fits =
      this.#filters.size < filtersPerSessionMax &&
      this.#filters.bytes + Buffer.byteLength(filter) <= filterBytesPerSessionMax &&
      this.#fitsTenant(filter)
    return fits ? 0 : REASON.QUOTA_EXCEEDED
  }

  #fitsTenant(filter: string): boolean {
    const { transientSubscriptions, sharedSubscriptions } = this.#client.quota.totals
    return transientSubscriptions.fits() && (!isShared(filter) || sharedSubscriptions.fits())
  }

  #add(filter: string, options: SubscriptionOptions): Promise<void> {
    const { tenant } = this.#client
    const group = groupOf(tenant, filter)
    if (group !== null && silenceMsOf(group, this.#client.session.settings!) > 0) this.#watchAcks()
    if (group !== null) this.#joinQueue(filter, group, options)
    return new Promise((resolve, reject) => {
      const done = (error: Error | null) => (error === null ? resolve() : reject(error))
      const { table } = this.#deps
      const membership = this.#memberships?.get(filter)
      if (group === null) return table.subscribe(tenant, filter, this.#sender, options, done)
      if (membership === undefined) return table.join(group, this.#sender, options, done)
      // The direct route comes second, because the queue cannot hold a key for messages that have bypassed it.
      membership.whenReady(() => {
        if (this.#memberships!.get(filter) !== membership) return resolve()
        // Only the table counts subscriptions, so others may have used up the quota meanwhile.
        if (this.#fitsTenant(filter) || table.optionsOf(tenant, filter, this.#sender) !== undefined)
          table.join(group, this.#sender, options, done)
        else reject(new BrokerError('QUOTA_EXCEEDED', `Tenant "${tenant}" has reached its quota of subscriptions`))
      })
    })
  }

  #watchAcks(): void {
    this.#ackTimeout ??= new SharedAckTimeout(this.#client, this.#reads, this.#sender, this.#deps, () => this.#groups())
  }

  #joinQueue(filter: string, group: GroupKey, options: SubscriptionOptions): void {
    const { session } = this.#client
    const queues = this.#deps.routes.groupQueues
    if (queues === null || session.state !== 'open') return
    this.#memberships ??= new Map()
    const known = this.#memberships.get(filter)
    if (known !== undefined) known.setOptions(options)
    else
      this.#memberships.set(filter, new QueueMembership(this.#client, this.#sender, this.#deps, queues, group, options))
  }

  #groups(): GroupKey[] {
    return [...this.#filters.keys()].flatMap((filter) => groupOf(this.#client.tenant, filter) ?? [])
  }

  #remove(filter: string): void {
    const { tenant, traffic } = this.#client
    traffic.addSubscriptions(-1)
    const membership = this.#memberships?.get(filter)
    this.#memberships?.delete(filter)
    membership?.close()
    const group = groupOf(tenant, filter)
    if (group !== null) this.#deps.table.leave(group, this.#sender)
    else this.#deps.table.unsubscribe(tenant, filter, this.#sender)
  }
}
