import { compareUtf8 } from '../base/collections/top-k.ts'
import type { TenantId } from '../domain/ids.ts'
import type { Message } from '../domain/message.ts'
import { compareBytes, laterStart } from '../kv/engine/bytes.ts'
import type { RetainRanges } from './ranges.ts'
import type { RetainQuery, RetainQueryResult } from './store/coprocessor.ts'
import { LevelMatcher } from './store/levels.ts'
import { levelBytes, levelNameAt, tenantStart, topicKey } from './store/schema.ts'

/** Maximum storage queries that are made to build one page of the retained topic tree. */
const QUERIES_MAX = 32
const QUERY_BYTES_MAX = 1024 * 1024
/**
 * Maximum storage queries for one search, and for counting the subtrees of one page beyond a first query for each. A
 * query examines up to 1,000 topics.
 */
const SEARCH_QUERIES_MAX = 250
const COUNT_QUERIES_MAX = 100

type MatchQuery = Extract<RetainQuery, { type: 'match' }>

export interface RetainedCount {
  topics: number
  /** False if the count stopped at its limit, so that there may be more. */
  complete: boolean
}

export interface RetainedLevel {
  name: string
  hasChildren: boolean
  /** The retained message of the topic that this node of the topic tree stands for, or null if that topic has none. */
  message: Message | null
}

export interface RetainedLevels {
  levels: RetainedLevel[]
  /**
   * Where the next page of topic levels starts: pass it as `from` to {@link RetainedTree.list}. Null on the last page.
   * A short page is not necessarily the last one.
   */
  next: string | null
}

/** Browses the topics that have retained messages as a tree, one topic level at a time. */
export class RetainedTree {
  readonly #ranges: Pick<RetainRanges, 'query'>

  constructor(ranges: Pick<RetainRanges, 'query'>) {
    this.#ranges = ranges
  }

  /**
   * Lists one page of the retained topic tree's levels directly below the path `parents`. Only names that begin with
   * `stem` are listed, starting at the name `from`.
   */
  async list(
    tenant: TenantId,
    parents: readonly string[],
    stem: string,
    from: string,
    limit: number,
  ): Promise<RetainedLevels> {
    const filter = [...parents, '#'].join('/')
    const matcher = new LevelMatcher(tenant, filter)
    const keyOf = (name: string) => Buffer.concat([matcher.start, levelBytes(name)])
    const first = compareUtf8(from, stem) > 0 ? from : stem
    // The end key of the scan. It sorts after every name with the prefix `stem`, because the byte 0xff never occurs in
    // UTF-8.
    const end = keyOf(stem).fill(0xff, keyOf(stem).length - 1)
    const levels: RetainedLevel[] = []
    let position: Uint8Array = keyOf(first)
    for (let queries = 0; queries < QUERIES_MAX; queries++) {
      const messagesMax = 2 * (limit + 1 - levels.length)
      const query = { tenant, filter, from: position, messagesMax, bytesMax: QUERY_BYTES_MAX, levels: true } as const
      const page = await this.#match(query)
      for (const message of page.messages) {
        const [name, below] = message.topic.split('/', parents.length + 2).slice(parents.length)
        if (name === undefined) continue
        if (!name.startsWith(stem)) return { levels, next: null }
        if (levels.at(-1)?.name !== name) {
          if (levels.length === limit) return { levels, next: name }
          levels.push({ name, hasChildren: false, message: null })
        }
        if (below === undefined) levels.at(-1)!.message = message
        else levels.at(-1)!.hasChildren = true
      }
      if (page.next === null) return { levels, next: null }
      const last = page.messages.at(-1)
      position = laterStart(page.next, (last && matcher.afterChild(topicKey(tenant, last.topic))) ?? undefined)!
      if (compareBytes(position, end) >= 0) return { levels, next: null }
    }
    return cutOff(levels, first, levelNameAt(position, matcher.start.length))
  }

  /**
   * Returns the first `limit` messages whose topics contain `text`, in any case. `complete` is false if the scan ended
   * before the last topic.
   * @param checkpoint awaited between queries, to let other work run
   */
  async search(
    tenant: TenantId,
    text: string,
    limit: number,
    checkpoint: () => Promise<void>,
  ): Promise<{ messages: Message[]; complete: boolean }> {
    const contains = text.toLowerCase()
    const messages: Message[] = []
    let from: Uint8Array | null = tenantStart(tenant)
    for (let queries = 0; from !== null && messages.length <= limit && queries < SEARCH_QUERIES_MAX; queries++) {
      const page = await this.#match({
        tenant,
        filter: '#',
        from,
        messagesMax: limit + 1,
        bytesMax: QUERY_BYTES_MAX,
        contains,
      })
      messages.push(...page.messages)
      from = page.next
      await checkpoint()
    }
    return { messages: messages.slice(0, limit), complete: from === null && messages.length <= limit }
  }

  /**
   * Counts the retained messages on and below each topic. The subtrees take turns, so that a large one does not use up
   * the queries of the others.
   * @param checkpoint awaited between queries, to let other work run
   */
  async count(tenant: TenantId, topics: readonly string[], checkpoint: () => Promise<void>): Promise<RetainedCount[]> {
    const counts = topics.map(() => ({ topics: 0, complete: false }))
    const turns = topics.map((topic, i) => ({
      count: counts[i]!,
      filter: `${topic}/#`,
      from: topicKey(tenant, topic) as Uint8Array,
    }))
    for (let i = 0; i < turns.length && i < topics.length + COUNT_QUERIES_MAX; i++) {
      const { count, filter, from } = turns[i]!
      const page = await this.#match({ tenant, filter, from, messagesMax: 500, bytesMax: QUERY_BYTES_MAX, count: true })
      count.topics += page.counted!
      if (page.next === null) count.complete = true
      else turns.push({ count, filter, from: page.next })
      await checkpoint()
    }
    return counts
  }

  async #match(query: Omit<MatchQuery, 'type'>): Promise<RetainQueryResult & { type: 'page' }> {
    return (await this.#ranges.query(query.from, { type: 'match', ...query })) as RetainQueryResult & { type: 'page' }
  }
}

/**
 * Builds a partial page of the retained topic tree when the scan has reached its limit of storage queries, for example
 * because of many tombstones. `reached` is the topic level at which the scan stopped.
 */
function cutOff(levels: RetainedLevel[], first: string, reached: string): RetainedLevels {
  if (compareUtf8(reached, first) > 0) {
    return { levels: levels.filter(({ name }) => compareUtf8(name, reached) < 0), next: reached }
  }
  // The query limit was reached while still scanning the subtopics of `first`, the first name on this page of the topic
  // tree. Return only that name, assumed to have children, so that the next page can start after it.
  return { levels: [{ name: first, message: levels[0]?.message ?? null, hasChildren: true }], next: `${first}\x01` }
}
