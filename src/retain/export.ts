import type { TenantId } from '../domain/ids.ts'
import type { Message } from '../domain/message.ts'
import { compareBytes, laterStart } from '../kv/engine/bytes.ts'
import type { RetainRanges } from './ranges.ts'
import type { ExportResult } from './store/export.ts'
import { afterSubtree, readSlotMessage, tenantOf, tenantStart, topicKey } from './store/schema.ts'

/**
 * The key interval that holds the retained messages of all tenants. It begins at 0x01, because keys that start with
 * 0x00 hold quota counters and indexes instead. It ends at 0xff, a byte that never occurs in a UTF-8 name.
 */
const ALL_TENANTS = { start: Buffer.of(1), end: Buffer.of(0xff) }

/**
 * Reads retained messages in bulk, for a backup.
 */
export class RetainExporter {
  readonly #ranges: Pick<RetainRanges, 'query'>

  constructor(ranges: Pick<RetainRanges, 'query'>) {
    this.#ranges = ranges
  }

  /**
   * Reads one page of unexpired retained messages with a linearizable query. An empty page may still be followed by
   * more pages.
   * @param tenant the tenant to read, or null for all. If it is set, no value of `position` can reveal another tenant's
   * data.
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

  /** Returns the tenants that have a retained message below the first topic level `level`. It skips all other subtrees. */
  async tenantsUnder(level: string): Promise<Set<TenantId>> {
    const found = new Set<TenantId>()
    for (let position: Uint8Array | null = null; ;) {
      const { messages, next } = await this.page(null, position)
      for (const { tenant, message } of messages) if (message.topic.startsWith(`${level}/`)) found.add(tenant)
      if (next === null) return found
      const tenant = messages.at(-1)?.tenant
      position = next
      if (tenant === undefined) continue
      const start = topicKey(tenant, level)
      const isDone = found.has(tenant) || compareBytes(next, afterSubtree(start)) >= 0
      position = laterStart(next, isDone ? afterSubtree(tenantStart(tenant)) : start)!
    }
  }
}
