import { textBytes } from '../../base/text/text-bytes.ts'
import type { RouteMemory } from '../../dist/index.ts'
import type { TenantId } from '../../domain/ids.ts'
import { isShared } from '../../domain/topic.ts'
import type { MemorySize } from './budget.ts'

/** The part of the budget that subscriptions may take. The rest stays free for messages. */
const BUDGET_SHARE = 3 / 4
/** A tenant gets no further subscription once it holds this many times what is free for subscriptions. */
const TENANT_TIMES_FREE = 8
/** The last part of what a tenant can get is reserved for sessions whose filters have at most `SMALL_SESSION_BYTES`. */
const SMALL_SESSIONS_SHARE = 1 / 16
const SMALL_SESSION_BYTES = 4_096

/** What a connected client's subscription takes besides its filter and its route. */
const SUBSCRIPTION_BYTES = 200
/** What a shared subscription takes in addition. A persistent session's has a feed, and its group a queue. */
const MEMBER_BYTES = { clean: 2_000, persistent: 8_000 }
/** What a filter or a group takes in the table of clean sessions, however many subscribers it has. */
export const LOCAL_FILTER_BYTES = 400

export const NO_MEMORY = 'The server has no memory for further subscriptions'

export function subscriptionBytes(filter: string, isPersistent: boolean): number {
  const memberBytes = MEMBER_BYTES[isPersistent ? 'persistent' : 'clean']
  return SUBSCRIPTION_BYTES + textBytes(filter) + (isShared(filter) ? memberBytes + 2 * textBytes(filter) : 0)
}

/**
 * The memory of subscriptions in one process: the cluster's routes, and the filters of its own clients. Waiting does not
 * free it, so new subscriptions are refused instead. Those that were granted always stay.
 */
export class SubscriptionMemory implements MemorySize {
  /** The process's whole budget. */
  budget: MemorySize = { bytes: Number.POSITIVE_INFINITY, heapBytes: Number.POSITIVE_INFINITY }
  /** The number of refused subscriptions. */
  refused = 0
  lastRefusedTenant: TenantId | null = null
  /** Called when the filters of this process's clients have grown. */
  onGrown: () => void = () => {}
  readonly #dist: { readonly routeMemory: RouteMemory }
  readonly #ownByTenant = new Map<TenantId, number>()
  #ownBytes = 0

  constructor(dist: { readonly routeMemory: RouteMemory }) {
    this.#dist = dist
  }

  get bytes(): number {
    return this.#ownBytes + this.#dist.routeMemory.bytes
  }

  get heapBytes(): number {
    return this.#ownBytes + this.#dist.routeMemory.heapBytes
  }

  /** Charges the filters of a connected client. A negative amount releases them. */
  charge(tenant: TenantId, bytes: number): void {
    const total = (this.#ownByTenant.get(tenant) ?? 0) + bytes
    if (total === 0) this.#ownByTenant.delete(tenant)
    else this.#ownByTenant.set(tenant, total)
    this.#ownBytes += bytes
    if (bytes > 0) this.onGrown()
  }

  /**
   * Whether a session may have one more subscription. Large tenants and large sessions are refused first.
   * @param sessionFilterBytes the size of its filters, with the new one
   */
  admits(tenant: TenantId, sessionFilterBytes: number): boolean {
    const tenantBytes = (this.#ownByTenant.get(tenant) ?? 0) + this.#dist.routeMemory.bytesOf(tenant)
    const share = BUDGET_SHARE * (sessionFilterBytes > SMALL_SESSION_BYTES ? 1 - SMALL_SESSIONS_SHARE : 1)
    const free = Math.min(this.budget.bytes * share - this.bytes, this.budget.heapBytes * share - this.heapBytes)
    if (tenantBytes < free * TENANT_TIMES_FREE) return true
    this.refused++
    this.lastRefusedTenant = tenant
    return false
  }
}
