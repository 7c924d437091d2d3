/** Maximum sessions that are counted, over all tenants. */
const SESSIONS_MAX = 10_000
/** Longer client ids are not counted, so that the counters stay small. */
const CLIENT_ID_LENGTH_MAX = 256

/**
 * Counts, for each session, the messages that this node dropped because the session's queue was full. The counters are
 * not stored. At the limit, the tenant with the most counters loses them all.
 */
export class QueueDrops {
  readonly #tenants = new Map<string, Map<string, number>>()
  #size = 0

  add(tenant: string, clientId: string, count: number): void {
    const before = this.#tenants.get(tenant)?.get(clientId)
    if (before === undefined) {
      if (clientId.length > CLIENT_ID_LENGTH_MAX) return
      if (this.#size >= SESSIONS_MAX) this.#evict()
      if (!this.#tenants.has(tenant)) this.#tenants.set(tenant, new Map())
      this.#size++
    }
    this.#tenants.get(tenant)!.set(clientId, (before ?? 0) + count)
  }

  /** Returns a tenant's counts by client id. */
  of(tenant: string): ReadonlyMap<string, number> {
    return this.#tenants.get(tenant) ?? new Map()
  }

  #evict(): void {
    const [tenant, counts] = [...this.#tenants].reduce((a, b) => (b[1].size > a[1].size ? b : a))
    this.#tenants.delete(tenant)
    this.#size -= counts.size
  }
}
