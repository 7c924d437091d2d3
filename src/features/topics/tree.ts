import type { Static } from '@sinclair/typebox'
import type { Output } from '../../api/schema.ts'
import { compareUtf8 } from '../../base/collections/top-k.ts'
import { BrokerError } from '../../base/errors.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { Message } from '../../domain/message.ts'
import { truncatePayload } from '../../mqtt/sampling/excerpt.ts'
import { PREVIEW_BYTES } from '../../mqtt/sampling/live-tree.ts'
import type { RetainedCount, RetainedLevels, RetainedTree } from '../../retain/index.ts'
import type { StoredMessage } from '../../rpc/generated/message.ts'
import type { ListLiveTopicsRequest, LiveTopic, SearchLiveTopicsRequest } from '../../rpc/generated/topics.ts'
import type { MessageOutput } from '../messages/dto.ts'
import { showStoredMessage, toStoredMessage } from '../messages/proto.ts'
import type { FOUND, LEVEL, LEVELS } from './schemas.ts'
import { splitPrefix, type TopicsClient } from './service.ts'

export interface LevelQuery extends Omit<ListLiveTopicsRequest, 'tenant'> {
  /** Whether to count the retained messages of each subtree, which scans them. */
  counts: boolean
}

export type TopicSearch = Omit<SearchLiveTopicsRequest, 'tenant'>

type Checkpoint = () => Promise<void>

export interface TopicLevel extends Omit<Static<typeof LEVEL>, 'latest'> {
  retainedCount: RetainedCount | null
  latest: MessageOutput | null
}

export interface TopicLevels extends Output<typeof LEVELS> {
  levels: TopicLevel[]
}

export type FoundTopics = Output<typeof FOUND>

/** Lists and searches a tenant's topic tree, merged from the retained messages and the live traffic of all nodes. */
export class TopicTree {
  readonly #nodes: TopicsClient
  readonly #retained: RetainedTree
  readonly #clock: Clock

  constructor(nodes: TopicsClient, retained: RetainedTree, clock: Clock) {
    this.#nodes = nodes
    this.#retained = retained
    this.#clock = clock
  }

  /** @param checkpoint awaited between storage queries, to let other work run */
  async level(tenant: TenantId, { counts, ...query }: LevelQuery, checkpoint: Checkpoint): Promise<TopicLevels> {
    const { prefix, from, limit, payloads } = query
    const [parents, stem] = splitPrefix(prefix)
    const topicOf = (name: string) => [...parents, name].join('/')
    const listRetained = async () => {
      const page = await this.#retained.list(tenant, parents, stem, from, limit)
      const branches = counts ? page.levels.filter(({ hasChildren }) => hasChildren).map(({ name }) => name) : []
      const counted = await this.#retained.count(tenant, branches.map(topicOf), checkpoint)
      return { ...page, counted: new Map(branches.map((name, i) => [name, counted[i]!])) }
    }
    const [{ answers, silent }, retained] = await Promise.all([
      this.#nodes.all((stub) => stub.listLiveTopics({ tenant, ...query })),
      orError(listRetained(), { levels: [], next: null, counted: new Map() }),
    ])
    const merged = this.#merge(retained.levels, answers, topicOf, payloads)
    for (const [name, count] of retained.counted) merged.get(name)!.retainedCount = count
    // This page merges several sorted lists of subtopic names: one from the retained message store, and one from each
    // node. Each list may be truncated. End the page at the earliest truncation, because names after it could be
    // missing.
    const names = [...merged.keys()].sort(compareUtf8)
    const ends = [retained.next, names[limit] ?? null, ...answers.map(({ answer }) => answer.next)]
    const next = ends.filter((end) => end !== null).sort(compareUtf8)[0] ?? null
    return {
      levels: names.filter((name) => next === null || compareUtf8(name, next) < 0).map((name) => merged.get(name)!),
      next,
      complete: answers.every(({ answer }) => answer.complete),
      retainedError: retained.error,
      silent,
    }
  }

  /** Returns the first topics that contain `text`, in any case. */
  async search(tenant: TenantId, query: TopicSearch, checkpoint: Checkpoint): Promise<FoundTopics> {
    const { text, limit, payloads } = query
    const [{ answers, silent }, retained] = await Promise.all([
      this.#nodes.all((stub) => stub.searchLiveTopics({ tenant, ...query })),
      orError(this.#retained.search(tenant, text, limit, checkpoint), { messages: [], complete: false }),
    ])
    const levels = retained.messages.map((message) => ({ name: message.topic, hasChildren: false, message }))
    const merged = [...this.#merge(levels, answers, (topic) => topic, payloads).values()]
    const topics = merged.sort((a, b) => compareUtf8(a.topic, b.topic)).slice(0, limit)
    return {
      topics: topics.map(({ topic, retained, live, latest }) => ({ topic, retained, live, latest })),
      complete: merged.length <= limit && retained.complete && answers.every(({ answer }) => answer.complete),
      retainedError: retained.error,
      silent,
    }
  }

  /** Merges retained topics with the live topics of each node, by name. */
  #merge(
    retained: RetainedLevels['levels'],
    answers: readonly { answer: { topics: readonly LiveTopic[] } }[],
    topicOf: (name: string) => string,
    payloads: boolean,
  ): Map<string, TopicLevel> {
    const merged = new Map<string, TopicLevel>()
    const add = (name: string, hasChildren: boolean, message: StoredMessage | null): TopicLevel => {
      const topic = topicOf(name)
      const level = merged.get(name) ?? {
        name,
        topic,
        hasChildren,
        retained: false,
        retainedCount: null,
        live: null,
        latest: null,
      }
      merged.set(name, level)
      level.hasChildren ||= hasChildren
      if (message !== null && (level.latest === null || message.acceptedAtMs > Date.parse(level.latest.time))) {
        level.latest = showStoredMessage(message, payloads)
      }
      return level
    }
    for (const { name, hasChildren, message } of retained) {
      add(name, hasChildren, message && this.#preview(message)).retained = message !== null
    }
    for (const topic of answers.flatMap(({ answer }) => answer.topics)) {
      const level = add(topic.name, topic.hasChildren, topic.latest)
      level.live ??= { topics: 0, messages: 0, messagesPerSecond: 0 }
      level.live.topics += topic.topics
      level.live.messages += topic.messages
      level.live.messagesPerSecond += Math.round(topic.messagesPerSecond * 100) / 100
    }
    return merged
  }

  #preview(message: Message): StoredMessage {
    const stored = toStoredMessage(message, this.#clock, false)
    return { ...stored, message: { ...stored.message, payload: truncatePayload(message.payload, PREVIEW_BYTES) } }
  }
}

/**
 * Returns a failure of the retained store instead of throwing it, so that topics with live traffic can still be shown.
 */
async function orError<Result>(
  read: Promise<Result>,
  empty: NoInfer<Result>,
): Promise<Result & { error: string | null }> {
  try {
    return { ...(await read), error: null }
  } catch (error) {
    if (!(error instanceof BrokerError)) throw error
    return { ...empty, error: error.message }
  }
}
