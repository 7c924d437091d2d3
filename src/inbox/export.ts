import { isConnectorInbox } from '../base/connector-inbox.ts'
import type { TenantId } from '../base/ids.ts'
import { compareBytes } from '../kv/engine/bytes.ts'
import type { FeedEntry, InboxKey } from './contract.ts'
import type { InboxRanges } from './feed/types.ts'
import type { ExportKind, ExportPosition, ExportResult, InboxPart } from './store/export-types.ts'
import { decodeEntry } from './store/queue-entry-codec.ts'
import { GROUP_MARK, pageBounds, parseStart } from './store/schema.ts'

/** What one page contains of a session, a shared group's queue or a connector's queue. */
export interface ExportedInbox extends InboxKey, Pick<InboxPart, 'start' | 'subscriptions'> {
  owner: 'session' | 'group' | 'connector'
  /** `packetId` is 0 if the entry was never sent. `member` names the group member that the packet id belongs to. */
  entries: { entry: FeedEntry; member: string }[]
}

/** The keys of all tenants. The first range's metadata precedes them, and 0xff never occurs in UTF-8. */
const ALL_TENANTS = { start: Buffer.of(1), end: Buffer.of(0xff) }

/** Reads stored sessions and queues in bulk. Use it only while the feature gate `backup` is open. */
export class InboxExporter {
  readonly #ranges: InboxRanges

  constructor(ranges: InboxRanges) {
    this.#ranges = ranges
  }

  /**
   * Reads one page with a linearizable query. It may be empty and still have a next page.
   * @param tenant null for all tenants; a position outside the tenant never reveals another tenant's data
   */
  async page(
    kind: ExportKind,
    tenant: TenantId | null,
    position: ExportPosition | null,
  ): Promise<{ inboxes: ExportedInbox[]; next: ExportPosition | null }> {
    const { start, end } = tenant === null ? ALL_TENANTS : pageBounds(tenant, '', null)
    const at = position !== null && compareBytes(position.from, start) >= 0 ? position : { from: start, inside: null }
    const { parts, next } = (await this.#ranges.query(at.from, {
      type: 'export',
      kind,
      to: end,
      ...at,
    })) as ExportResult
    return { inboxes: parts.map(decodePart), next }
  }
}

function decodePart({ key, start, subscriptions, entries }: InboxPart): ExportedInbox {
  const { tenant, inbox } = parseStart(key)
  return {
    tenant,
    inbox,
    owner: isConnectorInbox(inbox) ? 'connector' : inbox.startsWith(GROUP_MARK) ? 'group' : 'session',
    start,
    subscriptions,
    entries: entries.map(([sequence, packetId, member, value]) => {
      return { entry: decodeEntry(sequence, packetId, packetId !== 0, value), member }
    }),
  }
}
