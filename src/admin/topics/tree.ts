import type { Clock } from '../../base/clock.ts'
import { BrokerError } from '../../base/errors.ts'
import type { TenantId } from '../../base/ids.ts'
import type { Message } from '../../base/message.ts'
import { compareUtf8 } from '../../base/top-k.ts'
import { truncatePayload } from '../../mqtt/sampling/excerpt.ts'
import { PREVIEW_BYTES } from '../../mqtt/sampling/live-tree.ts'
import type { RetainedLevels, RetainedTree } from '../../retain/index.ts'
import type { StoredMessage } from '../../rpc/generated/message.ts'
import type { UnreachableNode } from '../../rpc/index.ts'
import type { MessageOutput } from '../messages/dto.ts'
import { showStoredMessage, toStoredMessage } from '../messages/proto.ts'
import { splitPrefix, type TopicsClient } from './service.ts'

export interface LevelQuery {
  prefix: string
  from: string
  limit: number
  payloads: boolean
}

export interface TopicLevel {
  name: string
  topic: string
  hasChildren: boolean
  retained: boolean
  /** The traffic on this topic and below it, or null if none has been seen. */
  live: { messages: number; messagesPerSecond: number } | null
  /** The newest known message on exactly this topic, with the beginning of its payload. */
  latest: MessageOutput | null
}

export interface TopicLevels {
  levels: TopicLevel[]
  next: string | null
  /** False if a node reported only some of the topics on which it has seen recent traffic. */
  complete: boolean
  /** The error that prevented listing the topics with retained messages, or null on success. */
  retainedError: string | null
  silent: UnreachableNode[]
}

/** Lists one level of a tenant's topic tree, merged from the retained messages and the live traffic of all nodes. */
export class TopicTree {
  readonly #nodes: TopicsClient
  readonly #retained: Pick<RetainedTree, 'list'>
  readonly #clock: Clock

  constructor(nodes: TopicsClient, retained: Pick<RetainedTree, 'list'>, clock: Clock) {
    this.#nodes = nodes
    this.#retained = retained
    this.#clock = clock
  }

  async level(tenant: TenantId, query: LevelQuery): Promise<TopicLevels> {
    const { prefix, limit, payloads } = query
    const [parents] = splitPrefix(prefix)
    const [{ answers, silent }, retained] = await Promise.all([
      this.#nodes.all((stub) => stub.listLiveTopics({ tenant, ...query })),
      this.#listRetained(tenant, query),
    ])
    const merged = new Map<string, TopicLevel>()
    const add = (name: string, hasChildren: boolean, message: StoredMessage | null): TopicLevel => {
      const topic = [...parents, name].join('/')
      const level = merged.get(name) ?? { name, topic, hasChildren, retained: false, live: null, latest: null }
      merged.set(name, level)
      level.hasChildren ||= hasChildren
      if (message !== null && (level.latest === null || message.acceptedAtMs > Date.parse(level.latest.time))) {
        level.latest = showStoredMessage(message, payloads)
      }
      return level
    }
    for (const { name, hasChildren, message } of retained.levels) {
      add(name, hasChildren, message && this.#preview(message)).retained = message !== null
    }
    for (const topic of answers.flatMap(({ answer }) => answer.topics)) {
      const level = add(topic.name, topic.hasChildren, topic.latest)
      level.live ??= { messages: 0, messagesPerSecond: 0 }
      level.live.messages += topic.messages
      level.live.messagesPerSecond += Math.round(topic.messagesPerSecond * 100) / 100
    }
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

  /**
   * Lists the topic levels that have retained messages. A failure is returned instead of thrown, so that topics with
   * live traffic can still be shown while the retained store is unavailable.
   */
  async #listRetained(tenant: TenantId, query: LevelQuery): Promise<RetainedLevels & { error: string | null }> {
    try {
      const page = await this.#retained.list(tenant, ...splitPrefix(query.prefix), query.from, query.limit)
      return { ...page, error: null }
    } catch (error) {
      if (!(error instanceof BrokerError)) throw error
      return { levels: [], next: null, error: error.message }
    }
  }

  #preview(message: Message): StoredMessage {
    const stored = toStoredMessage(message, this.#clock, false)
    return { ...stored, message: { ...stored.message, payload: truncatePayload(message.payload, PREVIEW_BYTES) } }
  }
}
