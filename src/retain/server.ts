import { BrokerError } from '../base/errors.ts'
import type { TenantId } from '../domain/ids.ts'
import { type Message, NO_BYTES } from '../domain/message.ts'
import { isPresenceState } from '../domain/presence.ts'
import { isValidTopicName } from '../domain/topic.ts'
import type { EventBus } from '../events/index.ts'
import type { Message as ProtoMessage, StoredMessage } from '../rpc/generated/message.ts'
import type {
  ClearRequest,
  ClearResponse,
  ExpireRequest,
  GetRequest,
  MatchRequest,
  MatchResponse,
  RetainRpc,
  SetRequest,
  SetResponse,
  SetResult,
} from '../rpc/generated/retain.ts'
import { invalidField, pageLimit } from '../rpc/services/validate.ts'
import type { Retain, RetainLimits, RetainResult } from './contract.ts'

/** Maximum bytes per page of retained messages. A larger message gets a page of its own. */
const PAGE_BYTES = 1024 * 1024
export const PAGE_MESSAGES_MAX = 500
/** The limits used when deleting a retained message. A delete needs no storage, so the tenant's quotas do not apply. */
const NO_LIMITS: RetainLimits = { topicsMax: Infinity, bytesMax: Infinity }

const SET_RESULTS: Readonly<Record<RetainResult, SetResult>> = {
  stored: 'SET_RESULT_STORED',
  cleared: 'SET_RESULT_CLEARED',
  unchanged: 'SET_RESULT_UNCHANGED',
}

export interface RetainServerParts {
  retain: Retain
  events: Pick<EventBus, 'report'>
  /** Applies the tenant's rules and quotas for a retained PUBLISH to the message, and stores it. */
  store(tenant: TenantId, message: ProtoMessage): Promise<RetainResult>
  /** Called for each message that is returned with its payload. */
  onSent(tenant: TenantId, message: Message): void
  /** Converts a message to protobuf, with or without its payload and properties. */
  present(message: Message, content: boolean): StoredMessage
}

/**
 * Implements the gRPC service `flockmq.retain.v1.Retain`, which manages retained messages. It works on any message,
 * whichever node leads the range that stores it.
 */
export class RetainServer implements RetainRpc {
  readonly #parts: RetainServerParts

  constructor(parts: RetainServerParts) {
    this.#parts = parts
  }

  async get(request: GetRequest): Promise<StoredMessage> {
    const message = await this.#read(request)
    if (message === null) throw new BrokerError('NOT_FOUND', 'No message is retained for the topic')
    this.#parts.onSent(request.tenant as TenantId, message)
    return this.#parts.present(message, true)
  }

  match(request: MatchRequest): Promise<MatchResponse> {
    return this.#presentPage(request, true)
  }

  list(request: MatchRequest): Promise<MatchResponse> {
    return this.#presentPage(request, false)
  }

  async set({ tenant, message }: SetRequest): Promise<SetResponse> {
    return { result: SET_RESULTS[await this.#parts.store(tenant as TenantId, { ...message, retain: true })] }
  }

  async clear(request: ClearRequest): Promise<ClearResponse> {
    const message = await this.#read(request)
    if (message !== null && isPresenceState(message))
      throw invalidField('topic', 'a topic outside $presence/, which only the broker changes')
    return { cleared: await this.#clear(request.tenant as TenantId, message === null ? [] : [message]), next: null }
  }

  async clearMatching(request: MatchRequest): Promise<ClearResponse> {
    const { messages, next } = await this.#page(request)
    return { cleared: await this.#clear(request.tenant as TenantId, messages), next }
  }

  async expire({ tenant, olderThanSeconds }: ExpireRequest): Promise<ClearResponse> {
    if (olderThanSeconds === null) throw invalidField('older_than_seconds', 'set (0 deletes all retained messages)')
    const count = await this.#parts.retain.expire(tenant as TenantId, olderThanSeconds)
    if (count > 0) this.#parts.events.report('retain.cleared', tenant as TenantId, '', 0, { count })
    return { cleared: count, next: null }
  }

  #read({ tenant, topic }: GetRequest): Promise<Message | null> {
    if (!isValidTopicName(topic)) throw invalidField('topic', 'a topic without wildcards')
    return this.#parts.retain.get(tenant as TenantId, topic)
  }

  async #presentPage(request: MatchRequest, content: boolean): Promise<MatchResponse> {
    const { messages, next } = await this.#page(request)
    if (content) for (const message of messages) this.#parts.onSent(request.tenant as TenantId, message)
    return { messages: messages.map((message) => this.#parts.present(message, content)), next }
  }

  async #page({ tenant, filter, after, limit }: MatchRequest): Promise<{ messages: Message[]; next: string | null }> {
    const page = await this.#parts.retain.match(tenant as TenantId, filter, {
      after: after === '' ? null : Buffer.from(after, 'base64url'),
      messagesMax: pageLimit(limit, PAGE_MESSAGES_MAX),
      bytesMax: PAGE_BYTES,
    })
    return { messages: page.messages, next: page.next === null ? null : Buffer.from(page.next).toString('base64url') }
  }

  /**
   * Deletes retained messages. Each delete carries the timestamp of its message, so that a newer message on the same
   * topic survives. Presence states are skipped.
   */
  async #clear(tenant: TenantId, messages: readonly Message[]): Promise<number> {
    const { retain, events } = this.#parts
    const results = await Promise.all(
      messages
        .filter((message) => !isPresenceState(message))
        .map(async (message) => {
          const result = await retain.set(tenant, { ...message, payload: NO_BYTES }, NO_LIMITS)
          if (result === 'cleared') events.report('retain.cleared', tenant, '', 0, { topic: message.topic })
          return result
        }),
    )
    return results.filter((result) => result === 'cleared').length
  }
}
