import type { TenantId } from '../../../domain/ids.ts'

/** Numbers by kind of data. A kind is a plural in camel case that operators read, such as `retainedMessages`. */
export type TenantCounts = Record<string, number>

/** What one feature stores for a tenant. Both methods cover the whole cluster, and work on a node with any roles. */
export interface TenantData {
  /** Counts what a deletion would remove. Its cost must not depend on the other tenants. */
  count(tenant: TenantId): Promise<TenantCounts>
  /**
   * Removes a bounded part of the data, and erases its payloads from disk. Returns true if nothing is left. Otherwise,
   * or if it throws, it is called again, possibly on another node. The tenant has no clients by then.
   */
  remove(tenant: TenantId): Promise<boolean>
  /** Names what configuration files define for the tenant, and so would bring back, such as `the stream "history"`. */
  configured?(tenant: TenantId): string[]
  /** Drops what this process remembers of the tenant. Every process calls it, after all stored data is removed. */
  forget?(tenant: TenantId): void
}
