import type { Clock } from '../../base/clock.ts'
import { BrokerError } from '../../base/errors.ts'
import type { TenantId } from '../../base/ids.ts'
import { type Message, NO_BYTES } from '../../base/message.ts'
import type { EventBus } from '../../events/index.ts'
import type { Retainer } from '../../mqtt/index.ts'
import type { Retain, RetainLimits, RetainResult } from '../../retain/index.ts'
import { type GivenMessage, quote, type ShownMessage, showMessage } from './dto.ts'
import type { Publisher } from './publisher.ts'

/** Of one page; a message larger than that comes alone. */
const PAGE_BYTES = 1024 * 1024
export const PAGE_MESSAGES_MAX = 500
/** Of what is cleared, which needs no room. */
const NO_LIMITS: RetainLimits = { topicsMax: Infinity, bytesMax: Infinity }

export interface RetainedParts {
  retain: Retain
  retainer: Retainer
  events: Pick<EventBus, 'report'>
  publisher: Publisher
  clock: Clock
}

export interface RetainedQuery {
  filter: string
  /** `next` of the page before; empty: from the first. */
  after: string
  limit: number
}

/** Retained messages of a tenant, by hand: subscribers that are there are told nothing of what is changed. */
export class Retained {
  readonly #parts: RetainedParts

  constructor(parts: RetainedParts) {
    this.#parts = parts
  }

  /** In the order of topics. A page may hold fewer than `limit`, or none, and have a next one. */
  async list(
    tenant: TenantId,
    query: RetainedQuery,
    payload: boolean,
  ): Promise<{ messages: ShownMessage[]; next: string | null }> {
    const { messages, next } = await this.#page(tenant, query)
    const { clock } = this.#parts
    return { messages: messages.map((message) => showMessage(message, clock, payload)), next }
  }

  async get(tenant: TenantId, topic: string): Promise<ShownMessage> {
    const message = await this.#parts.retain.get(tenant, topic)
    if (message === null) throw new BrokerError('NOT_FOUND', `No message is retained for ${quote(topic)}`)
    return showMessage(message, this.#parts.clock, true)
  }

  /** As a PUBLISH with RETAIN does, for later subscribers only. */
  async set(tenant: TenantId, given: GivenMessage): Promise<{ result: RetainResult }> {
    const message = this.#parts.publisher.accept(tenant, { ...given, retain: true })
    return { result: await this.#parts.retainer.set(tenant, message) }
  }

  async clear(tenant: TenantId, topic: string): Promise<{ cleared: number }> {
    const message = await this.#parts.retain.get(tenant, topic)
    return { cleared: message === null ? 0 : await this.#clear(tenant, [message]) }
  }

  /** One page of them. */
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

  /** Each by its own time: one that has come since then stays. */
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
