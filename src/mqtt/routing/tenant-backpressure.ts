import type { TenantId } from '../../base/ids.ts'

/**
 * A tenant's publishers are paused when its pending storage writes exceed this size. This limit applies while other
 * tenants are writing too, and keeps their extra delay to about 10 ms. The size is the number of commands plus their
 * payload in KiB.
 */
const SHARED_MAX = 1_024
/**
 * The higher limit on a tenant's pending storage writes, which applies while no other tenant is writing on this node.
 * It is measured as the number of commands plus their payload in KiB. It is only a quarter of a range's Raft proposal
 * queue, because other nodes write to the range too.
 */
const ALONE_MAX = 32_768
/**
 * A tenant gets the higher limit {@link ALONE_MAX} after it has written this much with no other tenant writing in
 * between. The amount is the number of commands plus their payload in KiB. Reaching it takes a few seconds at full
 * speed.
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
   * How much the most recent tenant has written since any other tenant last wrote, as the number of commands plus their
   * payload in KiB. A high value shows that only one tenant is writing.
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
