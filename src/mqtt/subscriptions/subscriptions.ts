import { isShared } from '../../base/topic.ts'
import type { SubscriptionOptions } from '../../dist/index.ts'
import type { TenantUse } from '../../tenant/index.ts'
import type { FilterOutcome, FilterRequest } from '../session/effects.ts'

export interface Subscribed {
  filter: string
  options: SubscriptionOptions
}

/** The subscriptions of one open session, kept where its kind keeps them. */
export interface Subscriptions {
  readonly size: number
  /** Not any more from before UNSUBACK on. */
  has(filter: string): boolean
  list(): Subscribed[]
  /** Resolves when every filter that was not refused is a route. Never rejects: failures are refusals. */
  subscribe(filters: readonly FilterRequest[]): Promise<FilterOutcome[]>
  /** For each filter whether there was such a subscription. */
  unsubscribe(filters: readonly string[]): Promise<boolean[]>
  /** Its tenant's settings. */
  settingsChanged?(): void
  /** The connection ended. */
  close(): void
  /** Resolves when nothing that was asked for is under way any more: late, it would undo what the next connection does. */
  settled(): Promise<void>
}

/** Takes the room for one more subscription of a persistent session; false where its tenant has none. */
export function claimPersistent({ totals }: TenantUse, filter: string): boolean {
  const { persistentSubscriptions, sharedSubscriptions } = totals
  const concerned = isShared(filter) ? [persistentSubscriptions, sharedSubscriptions] : [persistentSubscriptions]
  if (!concerned.every((total) => total.fits())) return false
  for (const total of concerned) total.claim(1)
  return true
}
