import type { SubscriptionOptions } from '../../dist/index.ts'
import { isShared } from '../../domain/topic.ts'
import type { TenantQuotaUsage } from '../../tenant/index.ts'
import type { Place } from '../outbound/place.ts'
import type { FilterOutcome, FilterRequest } from '../session/effects.ts'

export interface Subscribed {
  filter: string
  options: SubscriptionOptions
}

/** The subscriptions of one open session. Clean and persistent sessions implement it differently. */
export interface Subscriptions {
  readonly size: number
  /** Whether the session is subscribed to the filter. On UNSUBSCRIBE, it becomes false before the UNSUBACK is sent. */
  has(filter: string): boolean
  list(): Subscribed[]
  /**
   * Adds subscriptions, and resolves when every accepted filter is in the routing table. Never rejects: failures are
   * returned as refusals.
   * @param place the place of their SUBSCRIBE in the connection's output, if there is one
   */
  subscribe(filters: readonly FilterRequest[], place?: Place): Promise<FilterOutcome[]>
  /** Starts the deliveries that have waited for the SUBACK. Call it with the outcomes of every {@link subscribe}. */
  start?(outcomes: readonly FilterOutcome[]): void
  /** Removes subscriptions. Resolves with whether each one existed. */
  unsubscribe(filters: readonly string[]): Promise<boolean[]>
  /** Calls `done` once the shared subscriptions of a resumed session have reserved their packet ids. */
  whenResumed?(done: () => void): void
  /** Called when the tenant's settings have changed. */
  settingsChanged?(): void
  /**
   * Called when access rules have changed. Discards the cached decisions about which topics the client may receive.
   * @param generation the new version number of the ACL, or null if only this client's permissions changed
   */
  aclChanged?(generation: number | null): void
  /** Stops delivering messages for the session's subscriptions. Called when the client's connection closes. */
  close(): void
  /**
   * Resolves when no change to the session's subscriptions is in progress. A closing connection waits for this, because
   * a change that finished later could undo what the client's next connection does.
   */
  settled(): Promise<void>
}

/** Whether the tenant's quotas have capacity for all of these subscriptions. */
export function hasCapacityFor(
  { totals }: TenantQuotaUsage,
  isPersistent: boolean,
  filters: readonly { filter: string }[],
): boolean {
  const shared = filters.reduce((count, { filter }) => count + Number(isShared(filter)), 0)
  const total = isPersistent ? totals.persistentSubscriptions : totals.transientSubscriptions
  return total.hasCapacity(filters.length) && (shared === 0 || totals.sharedSubscriptions.hasCapacity(shared))
}

/** Reserves tenant quota for one more persistent subscription. Returns false if the quota is used up. */
export function claimPersistent({ totals }: TenantQuotaUsage, filter: string): boolean {
  const { persistentSubscriptions, sharedSubscriptions } = totals
  const concerned = isShared(filter) ? [persistentSubscriptions, sharedSubscriptions] : [persistentSubscriptions]
  if (!concerned.every((total) => total.fits())) return false
  for (const total of concerned) total.claim(1)
  return true
}
