import type { TenantId } from '../../model/ids.ts'
import type { Verdict } from './matcher.ts'
import { afterSubtree, tenantStart, topicOf } from './schema.ts'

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
