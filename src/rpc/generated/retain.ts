// Generated from proto/flockmq/retain/v1/retain.proto by `npm run proto`. Do not edit.

import type { CallContext, ProtoService } from '../services/contract.ts'
import type { Message, StoredMessage } from './message.ts'

/** Retain reads and changes retained messages. Changes are not delivered to current subscribers. */
export interface RetainRpc {
  /** Returns the retained message of a topic, or fails with NOT_FOUND. */
  get(request: GetRequest, call: CallContext): Promise<StoredMessage>
  /** Lists the retained messages that match a filter page by page, in topic order. */
  match(request: MatchRequest, call: CallContext): Promise<MatchResponse>
  /**
   * Lists the retained messages that match a filter, without their payloads and properties. Unlike Match, it needs only
   * an API token with the role `read`.
   */
  list(request: MatchRequest, call: CallContext): Promise<MatchResponse>
  /** Stores a retained message under the tenant's rules and quotas for a PUBLISH. An empty payload deletes it. */
  set(request: SetRequest, call: CallContext): Promise<SetResponse>
  /** Deletes the retained message of a topic. */
  clear(request: ClearRequest, call: CallContext): Promise<ClearResponse>
  /** Deletes one page of the retained messages that match a filter. Repeat the call until `next` is absent. */
  clearMatching(request: MatchRequest, call: CallContext): Promise<ClearResponse>
  /** Deletes all retained messages that are older than a given age. */
  expire(request: ExpireRequest, call: CallContext): Promise<ClearResponse>
}

export const RETAIN_PROTO: ProtoService<RetainRpc> = {
  name: 'flockmq.retain.v1.Retain',
  file: 'flockmq/retain/v1/retain.proto',
  methods: {
    get: 'unary',
    match: 'unary',
    list: 'unary',
    set: 'unary',
    clear: 'unary',
    clearMatching: 'unary',
    expire: 'unary',
  },
}

export interface GetRequest {
  tenant: string
  topic: string
}

export interface MatchRequest {
  tenant: string
  /** A topic filter. # does not match topics that start with $. */
  filter: string
  /** The `next` value of the previous page, or empty for the first page. */
  after: string
  /** Maximum messages. Default 100, at most 500. A page holds at most 1 MiB, or one larger message. */
  limit: number
}

export interface MatchResponse {
  messages: readonly StoredMessage[]
  /** The cursor of the next page. Absent after the last page. A page may be short or empty and still have a next one. */
  next: string | null
}

export interface SetRequest {
  tenant: string
  /** The message to retain. Its `retain` field is ignored. */
  message: Message
}

export interface SetResponse {
  result: SetResult
}

/** The effect of Set. */
export type SetResult = 'SET_RESULT_UNSPECIFIED' | 'SET_RESULT_STORED' | 'SET_RESULT_CLEARED' | 'SET_RESULT_UNCHANGED'

export interface ClearRequest {
  tenant: string
  topic: string
}

export interface ExpireRequest {
  tenant: string
  /** The minimum age of the messages to delete. Required. 0 deletes all. */
  olderThanSeconds: number | null
}

export interface ClearResponse {
  /** The number of messages deleted. */
  cleared: number
  /** For ClearMatching, the cursor for the next call. Absent after the last page. */
  next: string | null
}
