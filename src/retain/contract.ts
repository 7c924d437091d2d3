import type { TenantId } from '../base/ids.ts'
import type { Message } from '../base/message.ts'

/** What `retain` promises: the last retained message of each topic, found by filter. */
export interface Retain {
  /**
   * Stores `message` as its topic's retained message, or clears it where the payload is empty. Resolves when committed.
   * A message older (by timestamp) than the stored one changes nothing. Once this has resolved, every node issues later
   * timestamps than the message's.
   * Errors: QUOTA_EXCEEDED (`RetainFull`), OVERLOADED, NO_QUORUM.
   */
  set(tenant: TenantId, message: Message, options: RetainSetOptions): Promise<RetainResult>
  /** The retained message of one topic. Never an expired one. */
  get(tenant: TenantId, topic: string): Promise<Message | null>
  /**
   * One page of the retained messages that match `filter`, in topic order; go on with `after: next`. Bounded by
   * `messagesMax` and `bytesMax` (one message comes back even if it alone is larger). Never an expired one; topics
   * that begin with `$` are not matched by a leading wildcard [MQTT-4.7.2-1]. The first page comes behind every {@link set}
   * that a node with clients has begun: who has subscribed since such a message was routed finds it here.
   */
  match(tenant: TenantId, filter: string, page: RetainPageRequest): Promise<RetainPage>
  /** Clears what was stored more than `olderThanSeconds` ago; 0 clears all. Returns how many. */
  expire(tenant: TenantId, olderThanSeconds: number): Promise<number>
  /** What the tenant has, in all ranges. */
  usage(tenant: TenantId): Promise<RetainStats>
  /** @param led the ranges that count; absent: all that are here */
  stats(led?: ReadonlySet<string>): RetainStats
  /** The same by tenant; who has nothing is not in it. */
  tenants(led?: ReadonlySet<string>): ReadonlyMap<TenantId, RetainStats>
}

export type RetainResult = 'stored' | 'cleared' | 'unchanged'

export interface RetainLimits {
  /** Most retained topics of the tenant; Infinity = no limit. */
  topicsMax: number
  /** Most bytes of the tenant's retained messages; Infinity = no limit. */
  bytesMax: number
}

export interface RetainSetOptions extends RetainLimits {
  /**
   * Called once, unless the answer is an error that comes before: when a majority of the range has received the message, if
   * only in memory. The tenant's quota may still refuse it.
   */
  received?: (() => void) | undefined
}

export interface RetainPageRequest {
  /** Opaque: `next` of the page before; null = from the start. */
  after: Uint8Array | null
  messagesMax: number
  bytesMax: number
}

export interface RetainPage {
  messages: Message[]
  /** Null after the last page. */
  next: Uint8Array | null
}

export interface RetainStats {
  topics: number
  bytes: number
}
