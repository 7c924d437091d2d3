import type { TenantId } from '../../base/ids.ts'

/**
 * The backlog of storage writes at which a tenant's publishers are paused, if other tenants are writing too. Each
 * pending command counts 1, plus 1 per KiB of payload. A backlog of this size delays the other tenants' messages by
 * about 10 ms.
 */
const SHARED_MAX = 1_024
/**
 * Backpressure threshold for a tenant while no other tenant writes on this node. Each pending storage command counts 1,
 * plus 1 per KiB of payload. The value is only a quarter of a range's proposal queue, because other nodes write to the
 * range too.
 */
const ALONE_MAX = 32_768
/**
 * How much a tenant must write, with no other tenant writing in between, to count as this node's only writer. Each
 * command counts 1, plus 1 per KiB of payload. Reaching this takes a few seconds at full speed.
 */
const ALONE_AFTER = 262_144

/**
 * Tracks each tenant's pending writes from this node to session queues and the retained store, so that its publishers
 * can be paused. Ranges process writes in arrival order, so one tenant's backlog would delay all others. Write sizes
 * are measured as the number of commands plus the payload in KiB.
 */
export class TenantBackpressure {
  readonly #sizes = new Map<TenantId, number>()
  #last: TenantId | null = null
  /**
   * Used to detect that only one tenant is writing. It measures how much that tenant has written since any other tenant
   * last wrote. Each command counts 1, plus 1 per KiB of payload.
   */
  #run = ALONE_AFTER

  /**
   * Counts a pending storage write. Returns true if the tenant is over its limit, in which case the publisher must
   * pause until the write finishes.
   */
  add(tenant: TenantId, size: number): boolean {
    const isSame = this.#last === null || this.#last === tenant
    this.#run = isSame ? Math.min(ALONE_AFTER, this.#run + size) : 0
    this.#last = tenant
    const total = (this.#sizes.get(tenant) ?? 0) + size
    this.#sizes.set(tenant, total)
    return total > (this.#run < ALONE_AFTER ? SHARED_MAX : ALONE_MAX)
  }

  /** Removes a finished or failed storage write from its tenant's backlog. */
  remove(tenant: TenantId, size: number): void {
    const left = this.#sizes.get(tenant)! - size
    if (left === 0) this.#sizes.delete(tenant)
    else this.#sizes.set(tenant, left)
  }
}
