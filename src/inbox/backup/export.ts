import { isConnectorInbox } from '../../domain/connector-inbox.ts'
import type { InboxId, TenantId } from '../../domain/ids.ts'
import { compareBytes } from '../../kv/engine/bytes.ts'
import { kindOf } from '../backlog/backlog-index.ts'
import type { FeedEntry, InboxKey } from '../contract.ts'
import { partitionIn, rootInbox, sequenceBase } from '../partitions/store/partitions.ts'
import { decodeEntry } from '../queue/store/queue-entry-codec.ts'
import type { InboxRanges } from '../ranges.ts'
import { ALL_TENANTS, isGroupStart, nameOf, pageBounds, parseStart } from '../store/schema.ts'
import type { ExportKind, ExportPosition, ExportResult, InboxPart } from './store/types.ts'

/**
 * The exported data of one session, shared subscription queue or connector queue. An export is read in pages, and this
 * is only the part that is on one page.
 */
export interface ExportedInbox extends InboxKey, Pick<InboxPart, 'start' | 'subscriptions'> {
  owner: 'session' | 'group' | 'connector' | 'dead-letters'
  /**
   * The queued messages. A message that was already sent to a client has a packet id, and the others have 0. In a
   * shared subscription's queue, `member` names the subscriber that it was sent to.
   */
  entries: { entry: FeedEntry; member: string }[]
}

/** Reads stored sessions and queues in bulk. */
export class InboxExporter {
  readonly #ranges: Pick<InboxRanges, 'query'>

  constructor(ranges: Pick<InboxRanges, 'query'>) {
    this.#ranges = ranges
  }

  /**
   * Reads one page of stored sessions or queues, with linearizable consistency. More pages may follow an empty one.
   * @param tenant the tenant to read, or null for all. No other tenant's data is returned, whatever `position` is.
   */
  async page(
    kind: ExportKind,
    tenant: TenantId | null,
    position: ExportPosition | null,
  ): Promise<{ inboxes: ExportedInbox[]; next: ExportPosition | null }> {
    const { start, end } = tenant === null ? ALL_TENANTS : pageBounds(tenant, '', null)
    const at: ExportPosition =
      position !== null && compareBytes(position.from, start) >= 0 ? position : { from: start, inside: null }
    const { parts, next } = (await this.#ranges.query(at.from, {
      type: 'export',
      kind,
      to: end,
      ...at,
    })) as ExportResult
    // The partitions of a group follow each other, and are exported as one queue. A child's entries are the newer ones.
    let previous = at.continuesGroup ? ownerOf(at.from) : null
    const inboxes = parts.map((part) => {
      const continues = partitionOf(part.key) > 0 && ownerOf(part.key) === previous
      previous = ownerOf(part.key)
      return decodePart(continues ? { ...part, start: null } : part)
    })
    const continuesGroup = next !== null && partitionOf(next.from) > 0 && ownerOf(next.from) === previous
    return { inboxes, next: continuesGroup ? { ...next, continuesGroup } : next }
  }
}

function partitionOf(key: Uint8Array): number {
  return isGroupStart(key) ? partitionIn(nameOf(key)) : 0
}

/** Returns a name that the partitions of one group have in common. */
function ownerOf(key: Uint8Array): string {
  return rootInbox(nameOf(key).slice(0, -1) as InboxId)
}

function decodePart({ key, start, subscriptions, entries }: InboxPart): ExportedInbox {
  const { tenant, inbox } = parseStart(key)
  const base = sequenceBase(partitionOf(key))
  return {
    tenant,
    inbox,
    owner: isConnectorInbox(inbox) ? 'connector' : kindOf(nameOf(key)),
    start,
    subscriptions,
    entries: entries.map(([sequence, packetId, member, value]) => {
      return { entry: decodeEntry(base + sequence, packetId, packetId !== 0, value), member }
    }),
  }
}
