import type { TenantId } from '../../domain/ids.ts'
import { hasWildcard } from '../../domain/topic.ts'
import { afterSubtree, levelBytes, tenantStart, topicKey, topicOf } from './schema.ts'

/**
 * The result of testing a key against a filter. `match`: the key matches. `next`: try the following key. `seek`: skip
 * to {@link TopicMatcher.target}. `done`: no later key can match.
 */
export type Verdict = 'match' | 'next' | 'seek' | 'done'

const LEVEL_END = 0x01
const DOLLAR = 0x24
const PLUS = null
const WILDCARD = /[+#]/

/**
 * Matches a topic filter against the sorted keys of retained messages, and tells the storage cursor where to continue.
 * The cursor seeks directly to the filter's literal levels. It skips topics with too many levels, and `$` topics that a
 * wildcard must not match. No topics are kept in memory.
 *
 * The results must agree with `topicMatches` in `domain/topic.ts`.
 */
export class TopicMatcher {
  /** The key range [start, end) that contains all topics that can match the filter. */
  readonly start: Buffer
  readonly end: Buffer
  /** The storage key at which the scan of retained topics must continue after {@link visit} has returned `seek`. */
  target: Buffer
  readonly #tenant: Buffer
  /** The bytes of each filter level including its terminator, or null for `+`. */
  readonly #levels: readonly (Buffer | null)[]
  readonly #subtree: boolean

  /** @param filter a valid topic filter without a shared subscription prefix */
  constructor(tenant: TenantId, filter: string) {
    const levels = filter.split('/')
    this.#tenant = tenantStart(tenant)
    this.#subtree = levels.at(-1) === '#'
    if (this.#subtree) levels.pop()
    this.#levels = levels.map((level) => (level === '+' ? PLUS : levelBytes(level)))
    this.start = scanStart(tenant, filter)
    this.end = hasWildcard(filter) ? afterSubtree(this.start) : Buffer.concat([this.start, Buffer.of(0)])
    this.target = this.start
  }

  /**
   * Tests the topic of a retained message against the filter. Returns whether it matches, or else where the scan should
   * continue.
   * @param key the storage key of one of the tenant's retained messages
   */
  visit(key: Uint8Array): Verdict {
    const levels = this.#levels
    let at = this.#tenant.length
    // Where in the key the last level matched by `+` ends. After a mismatch further on, the scan can skip all topics
    // that share the key up to here.
    let siblingAt = -1
    if (key[at] === DOLLAR && levels[0] === (levels.length === 0 ? undefined : PLUS)) return this.#skipDollar()
    for (let i = 0; i < levels.length; i++) {
      const level = levels[i]!
      // The current topic has fewer levels than the filter, so it does not match, but its subtopics may. Subtopics
      // directly follow their parent in key order, and most topics have none. So step to the next key instead of
      // seeking.
      if (at === key.length) return 'next'
      if (level === PLUS) {
        at = key.indexOf(LEVEL_END, at) + 1
        siblingAt = at
        continue
      }
      const order = compareLevel(key, at, level)
      if (order < 0) return this.#seekBelow(key, at, level)
      if (order > 0) return this.#seekSibling(key, siblingAt)
      at += level.length
    }
    if (this.#subtree || at === key.length) return 'match'
    return this.#seekSibling(key, siblingAt)
  }

  /** [MQTT-4.7.2-1]: a leading wildcard matches no topic that begins with `$`. */
  #skipDollar(): Verdict {
    this.target = Buffer.concat([this.#tenant, Buffer.of(DOLLAR + 1)])
    return 'seek'
  }

  #seekBelow(key: Uint8Array, at: number, level: Buffer): Verdict {
    this.target = Buffer.concat([key.subarray(0, at), level])
    return 'seek'
  }

  #seekSibling(key: Uint8Array, siblingAt: number): Verdict {
    if (siblingAt < 0) return 'done'
    this.target = afterSubtree(key.subarray(0, siblingAt))
    return 'seek'
  }
}

/** Returns the first key that a valid filter can match, which is that of its levels before the first wildcard. */
export function scanStart(tenant: TenantId, filter: string): Buffer {
  const wildcard = filter.search(WILDCARD)
  if (wildcard === 0) return tenantStart(tenant)
  return topicKey(tenant, wildcard < 0 ? filter : filter.slice(0, wildcard - 1))
}

/**
 * Compares the topic level at offset `at` in `key` with the filter level `level`. Both end with a terminator byte, so
 * the loop cannot run past the key.
 */
function compareLevel(key: Uint8Array, at: number, level: Buffer): number {
  for (let i = 0; i < level.length; i++) {
    const difference = key[at + i]! - level[i]!
    if (difference !== 0) return difference
  }
  return 0
}

/** Guides a scan of all of a tenant's retained messages for the topics that contain a text, in any case. */
export class TextMatcher {
  readonly start: Buffer
  readonly end: Buffer
  readonly target: Buffer
  readonly #text: string

  /** @param text in lower case */
  constructor(tenant: TenantId, text: string) {
    this.start = this.target = tenantStart(tenant)
    this.end = afterSubtree(this.start)
    this.#text = text
  }

  visit(key: Uint8Array): Verdict {
    return topicOf(key).toLowerCase().includes(this.#text) ? 'match' : 'next'
  }
}
