import type { TenantId } from '../domain/ids.ts'
import type { Message } from '../domain/message.ts'
import type { UsageView } from '../tenant/usage/usage-view.ts'

/** The `retain` service stores the last retained message of each topic and finds messages by topic filter. */
export interface Retain {
  /**
   * Stores `message` as its topic's retained message. An empty payload deletes the retained message instead. Nothing
   * changes if the stored message has a later timestamp.
   *
   * Resolves once the change is committed. From then on, a message published on any node gets a later timestamp than
   * this one.
   * Errors: QUOTA_EXCEEDED (`RetainFull`), OVERLOADED, NO_QUORUM.
   */
  set(tenant: TenantId, message: Message, options: RetainSetOptions): Promise<RetainResult>
  /**
   * Reserves quota for messages that are stored together or not at all. Pass each to {@link set} with the result, before
   * the next `await`.
   */
  reserve(tenant: TenantId, messages: readonly Message[], limits: RetainLimits): RetainReservation
  /** Returns the retained message of one topic, or null if there is none or it has expired. */
  get(tenant: TenantId, topic: string): Promise<Message | null>
  /**
   * Returns one page of the unexpired retained messages that match `filter`, in topic order. To continue, pass the
   * result's `next` as the option `after`. A page is limited by `messagesMax` and `bytesMax`, except that a single
   * larger message is still returned. A leading wildcard does not match topics that begin with `$` [MQTT-4.7.2-1].
   *
   * Before it reads the first page, this waits for the retained messages that any node is still storing with {@link
   * set}. Otherwise a client that subscribed just after such a message was published would receive it neither live nor
   * as a retained message.
   */
  match(tenant: TenantId, filter: string, page: RetainPageRequest): Promise<RetainPage>
  /**
   * Deletes the tenant's retained messages that are older than `olderThanSeconds` (all of them if 0), except for
   * presence states. Resolves with the number deleted.
   */
  expire(tenant: TenantId, olderThanSeconds: number): Promise<number>
  /** Returns the number and size of the tenant's retained messages in the whole cluster. */
  usage(tenant: TenantId): Promise<RetainStats>
  /**
   * Returns the number and total size of the retained messages stored on this node.
   * @param led the ids of the ranges whose messages are counted. If omitted, every range on this node is counted.
   */
  stats(led?: ReadonlySet<string>): RetainStats
  /**
   * Returns the number and size of retained messages per tenant. Tenants without retained messages are omitted.
   * @param led the ids of the ranges whose messages are counted. If omitted, every range on this node is counted.
   */
  tenants(led?: ReadonlySet<string>): ReadonlyMap<TenantId, RetainStats>
  /** Like {@link tenants}, for a caller that needs only some of them. */
  view(led?: ReadonlySet<string>): UsageView<RetainStats>
  /** Reports each tenant whose first messages are counted in a range on this node. Returns a function that unsubscribes. */
  watchTenants(listener: (tenant: TenantId) => void): () => void
}

export type RetainResult = 'stored' | 'cleared' | 'unchanged'

export interface RetainLimits {
  /** Maximum number of retained topics for the tenant, or Infinity for no limit. */
  topicsMax: number
  /** Maximum total size of the tenant's retained messages in bytes, or Infinity for no limit. */
  bytesMax: number
}

export interface RetainSetOptions extends RetainLimits {
  /**
   * Called once when a majority of the range's replicas has received the retained message, possibly only in memory.
   * This does not mean that it will be stored: the tenant's quota may still reject it. Not called if the request fails
   * first.
   */
  received?: (() => void) | undefined
  reservation?: RetainReservation | null
  /** True if the caller has checked the quotas, so that the message is stored even above them. */
  isAdmitted?: boolean | undefined
  /** Receives the tenant's usage after the write, also after one that a quota refuses. The limits must be finite. */
  counted?: ((usage: RetainStats) => void) | undefined
}

export interface RetainReservation {
  /** Resolves with the error that fails all of the messages, or with null. */
  readonly refusal: Promise<Error | null>
  /** The reservation ends with these writes. */
  readonly writes: Promise<unknown>[]
}

export interface RetainPageRequest {
  /** The cursor that the previous page of retained messages returned as `next`, or null for the first page. */
  after: Uint8Array | null
  messagesMax: number
  bytesMax: number
  /** The timeout of each query to a range, if it is not the range client's default. */
  deadlineMs?: number
}

export interface RetainPage {
  messages: Message[]
  /** The cursor for requesting the next page, or null after the last page. */
  next: Uint8Array | null
}

export interface RetainStats {
  topics: number
  bytes: number
}
