import { BrokerError, nullIfNotFound } from '../../base/errors.ts'
import type { TenantId } from '../../domain/ids.ts'
import { hasWildcard } from '../../domain/topic.ts'
import { fromMessageJson } from '../../mqtt/message-json.ts'
import type { RetainClient, RetainResult } from '../../retain/index.ts'
import type { MatchRequest } from '../../rpc/generated/retain.ts'
import { type MessageInput, type MessageOutput, quote } from '../messages/dto.ts'
import { showStoredMessage } from '../messages/proto.ts'

export type RetainedQuery = Omit<MatchRequest, 'tenant'>

/**
 * The HTTP API's operations on retained messages. Looking up a topic that contains a wildcard finds no message, whereas
 * the gRPC API rejects such a topic.
 */
export class RetainedAdmin {
  readonly #retain: RetainClient

  constructor(retain: RetainClient) {
    this.#retain = retain
  }

  /**
   * Lists a page of retained messages in topic order. A page may be short or empty and still be followed by another.
   */
  async list(
    tenant: TenantId,
    query: RetainedQuery,
    payload: boolean,
  ): Promise<{ messages: MessageOutput[]; next: string | null }> {
    const request = { tenant, ...query }
    const { messages, next } = await (payload ? this.#retain.match(request) : this.#retain.list(request))
    return { messages: messages.map((message) => showStoredMessage(message, payload)), next }
  }

  async get(tenant: TenantId, topic: string): Promise<MessageOutput> {
    const message = hasWildcard(topic) ? null : await this.#retain.get({ tenant, topic }).catch(nullIfNotFound)
    if (message === null) throw new BrokerError('NOT_FOUND', `No message is retained for ${quote(topic)}`)
    return showStoredMessage(message, true)
  }

  /** Stores the message like a PUBLISH with RETAIN, but without delivering it to current subscribers. */
  async set(tenant: TenantId, given: MessageInput): Promise<{ result: RetainResult }> {
    const { result } = await this.#retain.set({ tenant, message: fromMessageJson(given) })
    if (result === 'SET_RESULT_STORED') return { result: 'stored' }
    return { result: result === 'SET_RESULT_CLEARED' ? 'cleared' : 'unchanged' }
  }

  async clear(tenant: TenantId, topic: string): Promise<{ cleared: number }> {
    return { cleared: hasWildcard(topic) ? 0 : (await this.#retain.clear({ tenant, topic })).cleared }
  }

  /** Deletes one page of the retained messages that match the filter. */
  clearMatching(tenant: TenantId, query: RetainedQuery): Promise<{ cleared: number; next: string | null }> {
    return this.#retain.clearMatching({ tenant, ...query })
  }

  async expire(tenant: TenantId, olderThanSeconds: number): Promise<{ cleared: number }> {
    return { cleared: (await this.#retain.expire({ tenant, olderThanSeconds })).cleared }
  }
}
