import type { TenantId } from '../../domain/ids.ts'
import { type InboxRanges, inboxKey, propose } from '../ranges.ts'
import { ALL_TENANTS } from '../store/schema.ts'
import type { InboxQueryResult } from '../store/tables.ts'

/** Maximum sessions in a page, and so commands in flight. */
const PAGE_SESSIONS = 256

/** Removes the expiry of stored sessions in bulk. Use it only while the feature gate `unlimited-queues` is open. */
export class ExpiryLifter {
  readonly #ranges: Pick<InboxRanges, 'query' | 'mutate'>

  constructor(ranges: Pick<InboxRanges, 'query' | 'mutate'>) {
    this.#ranges = ranges
  }

  /**
   * Scans one page of all tenants' sessions, and changes those with exactly this expiry interval. Repeating it is safe.
   * @param from null for the first page, and then the `next` of the previous one, until that is null
   */
  async page(
    from: Uint8Array | null,
    expirySeconds: number,
    includes: (tenant: TenantId) => boolean,
  ): Promise<{ lifted: number; next: Uint8Array | null }> {
    const query = { type: 'list', from: from ?? ALL_TENANTS.start, to: ALL_TENANTS.end, limit: PAGE_SESSIONS } as const
    const { heads, next } = (await this.#ranges.query(query.from, query)) as InboxQueryResult<'list'>
    const chosen = heads.filter((head) => head.expirySeconds === expirySeconds && includes(head.tenant))
    const results = await Promise.all(
      chosen.map((head) => propose(this.#ranges, { type: 'lift-expiry', key: inboxKey(head), expirySeconds })),
    )
    return { lifted: results.filter((result) => result === 'done').length, next }
  }
}
