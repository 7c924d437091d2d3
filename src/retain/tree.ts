import type { TenantId } from '../base/ids.ts'
import type { Message } from '../base/message.ts'
import { compareUtf8 } from '../base/top-k.ts'
import { compareBytes, laterStart } from '../kv/engine/bytes.ts'
import type { RetainRanges } from './ranges.ts'
import type { RetainQueryResult } from './store/coprocessor.ts'
import { LevelMatcher } from './store/levels.ts'
import { levelBytes, levelNameAt, topicKey } from './store/schema.ts'

/** Maximum storage queries for one page. */
const QUERIES_MAX = 32
const QUERY_BYTES_MAX = 1024 * 1024

export interface RetainedLevel {
  name: string
  hasChildren: boolean
  /** The retained message of exactly this topic. */
  message: Message | null
}

export interface RetainedLevels {
  levels: RetainedLevel[]
  /** The `from` value for the next page, or null after the last. A page may be short and still have a next one. */
  next: string | null
}

/** Lists the retained topics level by level. */
export class RetainedTree {
  readonly #ranges: Pick<RetainRanges, 'query'>

  constructor(ranges: Pick<RetainRanges, 'query'>) {
    this.#ranges = ranges
  }

  /**
   * Lists the levels directly below `parents` whose names start with `stem` and do not sort before `from`.
   *
   * A range leader of an earlier release ignores the query's `levels` flag and returns every message below the parent.
   * The result is the same, except for top-level `$` topics, because the next query also skips the last subtree.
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
    // The byte 0xff never occurs in UTF-8, so this key follows all names that start with the stem.
    const end = keyOf(stem).fill(0xff, keyOf(stem).length - 1)
    const levels: RetainedLevel[] = []
    let position: Uint8Array = keyOf(first)
    for (let queries = 0; queries < QUERIES_MAX; queries++) {
      const messagesMax = 2 * (limit + 1 - levels.length)
      const query = { tenant, filter, from: position, messagesMax, bytesMax: QUERY_BYTES_MAX, levels: true } as const
      const page = (await this.#ranges.query(position, { type: 'match', ...query })) as RetainQueryResult & {
        type: 'page'
      }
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
}

/** Ends a page whose scan ran out of queries within the level `reached`, such as among many tombstones. */
function cutOff(levels: RetainedLevel[], first: string, reached: string): RetainedLevels {
  if (compareUtf8(reached, first) > 0) {
    return { levels: levels.filter(({ name }) => compareUtf8(name, reached) < 0), next: reached }
  }
  // The scan did not get past its first level. List that level as one that may have children, so that paging advances.
  return { levels: [{ name: first, message: levels[0]?.message ?? null, hasChildren: true }], next: `${first}\x01` }
}
