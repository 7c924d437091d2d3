// Generated from proto/flockmq/node/v1/topics.proto by `npm run proto`. Do not edit.

import type { CallContext, ProtoService } from '../services/contract.ts'
import type { StoredMessage } from './message.ts'

/**
 * Reports the messages that are published on one node, and the shared subscriptions that it knows. Nodes with the `mqtt`
 * role serve it. Only nodes may call it. The HTTP API merges the responses of all nodes.
 */
export interface TopicsRpc {
  /**
   * Lists one level of the topics that were published to on this node. The first call starts counting a tenant's
   * messages, and counting stops a minute after the last call.
   */
  listLiveTopics(request: ListLiveTopicsRequest, call: CallContext): Promise<ListLiveTopicsResponse>
  /** Lists the topics that were published to on this node and contain a text. It starts counting like ListLiveTopics. */
  searchLiveTopics(request: SearchLiveTopicsRequest, call: CallContext): Promise<SearchLiveTopicsResponse>
  /**
   * Returns a random sample of the matching messages that were published on this node since the previous call with the
   * same id. The first call starts sampling, and sampling stops 5 s after the last call.
   */
  readSample(request: ReadSampleRequest, call: CallContext): Promise<ReadSampleResponse>
  /** Lists the shared subscriptions that have a stored queue, or clean-session members on this node. */
  listLocalGroups(request: ListLocalGroupsRequest, call: CallContext): Promise<ListLocalGroupsResponse>
}

export const TOPICS_PROTO: ProtoService<TopicsRpc> = {
  name: 'flockmq.node.v1.Topics',
  file: 'flockmq/node/v1/topics.proto',
  methods: {
    listLiveTopics: 'unary',
    searchLiveTopics: 'unary',
    readSample: 'unary',
    listLocalGroups: 'unary',
  },
}

export interface ListLiveTopicsRequest {
  tenant: string
  /** Complete topic levels, each followed by a slash, and then the beginning of the names to list. */
  prefix: string
  /** Lists only the names from this one on. */
  from: string
  /** The page size, at most 500. The default is 100. */
  limit: number
  /** Whether to include the beginning of each topic's latest payload. */
  payloads: boolean
}

export interface ListLiveTopicsResponse {
  topics: readonly LiveTopic[]
  /** The first name of the next page. Absent after the last page. */
  next: string | null
  /** False if the node has left out topics, because they are too many or too long. */
  complete: boolean
}

export interface SearchLiveTopicsRequest {
  tenant: string
  /** The text that a topic must contain, in any case. */
  text: string
  /** The maximum number of topics, at most 500. The default is 100. */
  limit: number
  /** Whether to include the beginning of each topic's latest payload. */
  payloads: boolean
}

export interface SearchLiveTopicsResponse {
  /** Each name is a whole topic. */
  topics: readonly LiveTopic[]
  /** False if more topics match, or the node has left out topics because they are too many or too long. */
  complete: boolean
}

/** A topic level. The counts include all topics below it. */
export interface LiveTopic {
  name: string
  hasChildren: boolean
  topics: number
  messages: number
  messagesPerSecond: number
  /** A recent message on exactly this topic, without properties and with a truncated payload. */
  latest: StoredMessage | null
}

export interface ReadSampleRequest {
  tenant: string
  /** Identifies the reader. */
  id: string
  /** A topic filter. */
  filter: string
  /** True if the caller's token is restricted to the tenant, so that it may not use the operators' reserve. */
  byTenantToken: boolean
}

export interface ReadSampleResponse {
  /** At most 50 messages. Long payloads are truncated. */
  messages: readonly StoredMessage[]
  /** The number of matching messages, including those that were not sampled. */
  matched: number
}

export interface ListLocalGroupsRequest {
  tenant: string
  /** Lists only the subscriptions that sort after this one. */
  after: string
  /** The page size, at most 100, which is also the default. */
  limit: number
  /** Lists only the subscriptions that have no stored queue. */
  withoutQueue: boolean
  /** Lists only this subscription, unless it is empty. */
  only: string
}

export interface ListLocalGroupsResponse {
  groups: readonly LocalGroup[]
  /** True if further subscriptions follow. */
  more: boolean
}

/** What one node knows of a shared subscription. */
export interface LocalGroup {
  /** The topic filter, including its $share/group/ or $oshare/group/ prefix. */
  subscription: string
  /** True if the subscription has a stored queue. */
  hasQueue: boolean
  /** The number of clean-session members on this node. */
  members: number
  /** The client ids of the 20 of these members that hold the most messages. */
  clients: readonly string[]
  /** For each of `clients`, the messages that wait in its connection or are in flight, from all of its subscriptions. */
  unacknowledged: readonly number[]
  /** The sum of those messages over all clean-session members on this node. */
  heldMessages: number
}
