import type { TenantId } from '../../base/ids.ts'

/** What a tenant may have under way beside others: their messages wait behind that much, some ten milliseconds. */
const SHARED_MAX = 1_024
/** The same where it is alone on this node: a quarter of what a range takes, since other nodes have their tenants. */
const ALONE_MAX = 32_768
/** It is alone when it has added so much, and nobody else anything: seconds of a flood. */
const ALONE_AFTER = 262_144

/**
 * What each tenant has on its way from this node into queues and retained messages. Ranges serve in the order of arrival, so
 * what one tenant has under way is what all others wait for. A size counts commands and KiB.
 */
export class Backlog {
  readonly #sizes = new Map<TenantId, number>()
  #last: TenantId | null = null
  /** What the last tenant has added since another one did. */
  #run = ALONE_AFTER

  /** True where the tenant has more than it may: who brought this is to wait for it before it brings more. */
  add(tenant: TenantId, size: number): boolean {
    const isSame = this.#last === null || this.#last === tenant
    this.#run = isSame ? Math.min(ALONE_AFTER, this.#run + size) : 0
    this.#last = tenant
    const total = (this.#sizes.get(tenant) ?? 0) + size
    this.#sizes.set(tenant, total)
    return total > (this.#run < ALONE_AFTER ? SHARED_MAX : ALONE_MAX)
  }

  /** It is stored, or given up. */
  remove(tenant: TenantId, size: number): void {
    const left = this.#sizes.get(tenant)! - size
    if (left === 0) this.#sizes.delete(tenant)
    else this.#sizes.set(tenant, left)
  }
}
