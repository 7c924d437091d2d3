import type { TenantId } from '../../domain/ids.ts'
import type { Verdict } from './matcher.ts'
import { afterSubtree, tenantStart, topicKey } from './schema.ts'

const LEVEL_END = 0x01

/**
 * Guides a scan of retained messages that lists the direct children of one topic. For each child, the scan returns the
 * child's own message and the first message in the child's subtree. It skips the rest of the subtree, so large subtrees
 * cost nothing extra. Unlike a wildcard filter, the scan includes topics that begin with `$`.
 */
export class LevelMatcher {
  readonly start: Buffer
  readonly end: Buffer
  target: Buffer
  /**
   * The length of the storage key of the topic whose children are listed. In a child's key, the child's name begins at
   * this offset.
   */
  readonly #nameAt: number

  /** @param filter the topic whose children are listed, followed by `/#`; or `#` to list the top level */
  constructor(tenant: TenantId, filter: string) {
    this.start = this.target = filter === '#' ? tenantStart(tenant) : topicKey(tenant, filter.slice(0, -2))
    this.end = afterSubtree(this.start)
    this.#nameAt = this.start.length
  }

  visit(key: Uint8Array): Verdict {
    return key.length === this.#nameAt ? 'next' : 'match'
  }

  /**
   * Lets a scan skip the descendants of a child topic. If `key` belongs to such a descendant, returns the first key
   * after all of them. Returns null if `key` belongs to the child topic itself.
   */
  afterChild(key: Uint8Array): Buffer | null {
    const childEnd = key.indexOf(LEVEL_END, this.#nameAt) + 1
    return childEnd === key.length || childEnd === 0 ? null : afterSubtree(key.subarray(0, childEnd))
  }
}
