import type { TenantId } from '../base/ids.ts'
import type { Message } from '../base/message.ts'
import { laterStart } from '../kv/engine/bytes.ts'
import type { RetainRanges } from './ranges.ts'
import type { ExportResult } from './store/export.ts'
import { afterSubtree, readSlotMessage, tenantOf, tenantStart } from './store/schema.ts'

/** The keys of all tenants. The first range's usage index precedes them, and 0xff never occurs in UTF-8. */
const ALL_TENANTS = { start: Buffer.of(1), end: Buffer.of(0xff) }

/** Reads retained messages in bulk. Use it only while the feature gate `backup` is open. */
export class RetainExporter {
  readonly #ranges: RetainRanges

  constructor(ranges: RetainRanges) {
    this.#ranges = ranges
  }

  /**
   * Reads one page of unexpired messages with a linearizable query. It may be empty and still have a next page.
   * @param tenant null for all tenants; a position outside the tenant never reveals another tenant's data
   */
  async page(
    tenant: TenantId | null,
    position: Uint8Array | null,
  ): Promise<{ messages: { tenant: TenantId; message: Message }[]; next: Uint8Array | null }> {
    const start = tenant === null ? ALL_TENANTS.start : tenantStart(tenant)
    const to = tenant === null ? ALL_TENANTS.end : afterSubtree(start)
    const from = laterStart(position ?? start, start)!
    const { slots, next } = (await this.#ranges.query(from, { type: 'export', from, to })) as ExportResult
    return {
      messages: slots.map(([key, value]) => ({ tenant: tenantOf(key), message: readSlotMessage(key, value) })),
      next,
    }
  }
}
