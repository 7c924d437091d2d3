import { heapCapacity } from '../base/collections/capacity.ts'

/** Maximum number of sessions, across all tenants, for which dropped messages are counted. */
const SESSIONS_MAX = 10_000
/** Dropped messages are not counted for client ids longer than this, which limits the memory of the counters. */
const CLIENT_ID_LENGTH_MAX = 256

/**
 * Counts, for each session, the messages that this node dropped because the session's queue was full. The counters
 * exist only in memory. When `SESSIONS_MAX` is reached, all counters of the tenant that has the most are discarded.
 */
export class QueueDrops {
  readonly #tenants = new Map<string, Map<string, number>>()
  #size = 0

  add(tenant: string, clientId: string, count: number): void {
    const before = this.#tenants.get(tenant)?.get(clientId)
    if (before === undefined) {
      if (clientId.length > CLIENT_ID_LENGTH_MAX) return
      if (this.#size >= heapCapacity(SESSIONS_MAX)) this.#evict()
      if (!this.#tenants.has(tenant)) this.#tenants.set(tenant, new Map())
      this.#size++
    }
    this.#tenants.get(tenant)!.set(clientId, (before ?? 0) + count)
  }

  /** Returns a tenant's counts by client id. */
  of(tenant: string): ReadonlyMap<string, number> {
    return this.#tenants.get(tenant) ?? new Map()
  }

  /** Drops the counts of a deleted tenant. */
  forget(tenant: string): void {
    this.#size -= this.of(tenant).size
    this.#tenants.delete(tenant)
  }

  #evict(): void {
    const [tenant, counts] = [...this.#tenants].reduce((a, b) => (b[1].size > a[1].size ? b : a))
    this.#tenants.delete(tenant)
    this.#size -= counts.size
  }
}
