import type { TenantId } from '../../../domain/ids.ts'
import type { WriteWindow } from '../../../kv/flow/write-window.ts'

/**
 * The limit on a tenant's pending storage writes while other tenants are writing too. Above it, the tenant's publishers
 * are paused, so that other tenants are delayed by only about 10 ms. Each command counts as 1, plus its payload size in
 * KiB.
 */
const SHARED_MAX = 1_024
/**
 * How much a tenant must write, with no other tenant writing in between, to get the higher backpressure limit.
 * Each command counts as 1, plus its payload size in KiB. This takes a few seconds at full speed.
 */
const ALONE_AFTER = 262_144
/** The limit of each tenant while all tenants together have more than twice what one may have alone. */
const CROWDED_MAX = 32

/**
 * Tracks each tenant's pending writes of queued and retained messages, so that a busy tenant's publishers can be
 * paused. Otherwise its backlog would delay all tenants, because writes are processed in arrival order. Each command
 * counts as 1, plus its payload size in KiB.
 */
export class TenantBackpressure {
  readonly heavy: Pick<WriteWindow, 'add' | 'remove'>
  /**
   * The limit while no other tenant is writing on this node. It is at most a quarter of a Raft proposal queue, because
   * other nodes share that queue.
   */
  readonly #aloneMax: number
  readonly #sizes = new Map<TenantId, number>()
  #all = 0
  #last: TenantId | null = null
  /**
   * How much the most recent tenant has written since any other tenant last wrote, as the number of commands plus their
   * payload in KiB. A high value shows that only one tenant is writing.
   */
  #run = ALONE_AFTER

  constructor(heavy: TenantBackpressure['heavy'], pendingBytesMax = 32 * 2 ** 20) {
    this.#aloneMax = pendingBytesMax / 1024
    this.heavy = heavy
  }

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
    this.#all += size
    if (this.#all > 2 * this.#aloneMax) return total > CROWDED_MAX
    return total > (this.#run < ALONE_AFTER ? SHARED_MAX : this.#aloneMax)
  }

  /** Removes a finished or failed storage write from its tenant's backlog. */
  remove(tenant: TenantId, size: number): void {
    this.#all -= size
    const left = this.#sizes.get(tenant)! - size
    if (left === 0) this.#sizes.delete(tenant)
    else this.#sizes.set(tenant, left)
  }
}
