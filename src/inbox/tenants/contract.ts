import type { TenantId } from '../../domain/ids.ts'
import type { RangeBytes } from '../../tenant/usage/range-bytes.ts'
import type { UsageView } from '../../tenant/usage/usage-view.ts'

/** Per-tenant usage of the session store: sessions, queued messages and subscriptions. */
export interface InboxUsageByTenant {
  /** Sets the function that is called at each change. All are urgent, except those of queued messages. */
  watch(listener: (isUrgent: boolean) => void): void
  readonly bytes: RangeBytes
  /** Returns the tenants whose session storage usage in the given ranges has changed since the last call. */
  changes(ranges: Iterable<string>): Iterable<TenantId>
  /**
   * Returns how many sessions, queued messages and subscriptions a tenant has stored. Only the ranges given in the
   * latest call of {@link changes} are counted.
   */
  of(tenant: TenantId): InboxUsage
  /** Returns the usage in the given ranges, or by default in all. */
  view(ranges?: ReadonlySet<string>): UsageView<InboxUsage>
  /**
   * Returns usage for metrics: up to `tenantsMax` tenants by name, and the rest summed as `(other)`.
   * @param ranges the ranges to count; default: all
   */
  named(tenantsMax: number, ranges?: ReadonlySet<string>): ReadonlyMap<string, InboxUsage>
}

/** What one tenant keeps in the session store: its sessions, queued messages and subscriptions. */
export interface InboxUsage {
  sessions: number
  attached: number
  messages: number
  bytes: number
  subscriptions: number
  /** Number of shared subscription memberships. A session counts once for each group that it is in. */
  members: number
}
