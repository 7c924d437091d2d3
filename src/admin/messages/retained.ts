import type { Clock } from '../../base/clock.ts'
import { BrokerError } from '../../base/errors.ts'
import type { TenantId } from '../../base/ids.ts'
import { type Message, NO_BYTES } from '../../base/message.ts'
import type { EventBus } from '../../events/index.ts'
import type { Retainer } from '../../mqtt/index.ts'
import type { Retain, RetainLimits, RetainResult } from '../../retain/index.ts'
import { type MessageInput, type MessageOutput, quote, showMessage } from './dto.ts'
import type { ApiPublisher } from './publisher.ts'

/** Maximum bytes per page of retained messages. A larger message gets a page of its own. */
const PAGE_BYTES = 1024 * 1024
export const PAGE_MESSAGES_MAX = 500
/**
 * The limits used when deleting a retained message. They are unlimited, because a delete needs no storage and no tenant
 * quota should block it.
 */
const NO_LIMITS: RetainLimits = { topicsMax: Infinity, bytesMax: Infinity }

export interface RetainedParts {
  retain: Retain
  retainer: Retainer
  events: Pick<EventBus, 'report'>
  publisher: ApiPublisher
  clock: Clock
}

export interface RetainedQuery {
  filter: string
  /** The `next` cursor of the previous page, or empty for the first page. */
  after: string
  limit: number
}

/** Reads and changes a tenant's retained messages for the API. Changes are not delivered to current subscribers. */
export class RetainedAdmin {
  readonly #parts: RetainedParts

  constructor(parts: RetainedParts) {
    this.#parts = parts
  }

  /**
   * Lists a page of retained messages in topic order. A page may be short or empty and still be followed by another.
   */
  async list(
    tenant: TenantId,
    query: RetainedQuery,
    payload: boolean,
  ): Promise<{ messages: MessageOutput[]; next: string | null }> {
    const { messages, next } = await this.#page(tenant, query)
    const { clock } = this.#parts
    return { messages: messages.map((message) => showMessage(message, clock, payload)), next }
  }

  async get(tenant: TenantId, topic: string): Promise<MessageOutput> {
    const message = await this.#parts.retain.get(tenant, topic)
    if (message === null) throw new BrokerError('NOT_FOUND', `No message is retained for ${quote(topic)}`)
    return showMessage(message, this.#parts.clock, true)
  }

  /** Stores the message like a PUBLISH with RETAIN, but without delivering it to current subscribers. */
  async set(tenant: TenantId, given: MessageInput): Promise<{ result: RetainResult }> {
    const message = this.#parts.publisher.accept(tenant, { ...given, retain: true })
    return { result: await this.#parts.retainer.set(tenant, message) }
  }

  async clear(tenant: TenantId, topic: string): Promise<{ cleared: number }> {
    const message = await this.#parts.retain.get(tenant, topic)
    return { cleared: message === null ? 0 : await this.#clear(tenant, [message]) }
  }

  /** Deletes one page of the retained messages that match the filter. */
  async clearMatching(tenant: TenantId, query: RetainedQuery): Promise<{ cleared: number; next: string | null }> {
    const { messages, next } = await this.#page(tenant, query)
    return { cleared: await this.#clear(tenant, messages), next }
  }

  async expire(tenant: TenantId, olderThanSeconds: number): Promise<{ cleared: number }> {
    const count = await this.#parts.retain.expire(tenant, olderThanSeconds)
    if (count > 0) this.#parts.events.report('retain.cleared', tenant, '', 0, { count })
    return { cleared: count }
  }

  async #page(
    tenant: TenantId,
    { filter, after, limit }: RetainedQuery,
  ): Promise<{ messages: Message[]; next: string | null }> {
    const page = await this.#parts.retain.match(tenant, filter, {
      after: after === '' ? null : Buffer.from(after, 'base64url'),
      messagesMax: limit,
      bytesMax: PAGE_BYTES,
    })
    return { messages: page.messages, next: page.next === null ? null : Buffer.from(page.next).toString('base64url') }
  }

  /**
   * Deletes retained messages. Each delete carries the timestamp of its message, so that a newer message on the same
   * topic survives.
   */
  async #clear(tenant: TenantId, messages: readonly Message[]): Promise<number> {
    const { retain, events } = this.#parts
    const results = await Promise.all(
      messages.map(async (message) => {
        const result = await retain.set(tenant, { ...message, payload: NO_BYTES }, NO_LIMITS)
        if (result === 'cleared') events.report('retain.cleared', tenant, '', 0, { topic: message.topic })
        return result
      }),
    )
    return results.filter((result) => result === 'cleared').length
  }
}
