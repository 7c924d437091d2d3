import { BrokerError } from '../../base/errors.ts'
import type { Gate } from '../../base/feature-gates.ts'
import type { TenantId } from '../../base/ids.ts'
import { parseSharedFilter } from '../../base/topic.ts'
import { compareBytes } from '../../kv/engine/bytes.ts'
import type { InboxKey } from '../contract.ts'
import { QUEUE_ADMIN } from '../features.ts'
import type { InboxRanges } from '../feed/types.ts'
import { readPartitions, wholeQueue } from '../partitions/reports.ts'
import { groupInbox, inboxStart, pageBounds } from '../store/schema.ts'
import { type BacklogResult, furthestBehind, type QueueSelection, type WholeQueue } from './types.ts'

/** Maximum commands of one purge. Only entries in flight need more than one. */
const PURGE_STEPS_MAX = 1_000

/** Lists, inspects and edits the stored queues of sessions and groups, from any node. */
export class QueueClient {
  readonly #ranges: InboxRanges
  readonly #isOpen: (gate: Gate) => boolean

  constructor(ranges: InboxRanges, isOpen: (gate: Gate) => boolean) {
    this.#ranges = ranges
    this.#isOpen = isOpen
  }

  async list(
    tenant: TenantId,
    selection: QueueSelection,
  ): Promise<{ queues: WholeQueue[]; more: boolean; indexing: boolean }> {
    this.#checkGate()
    const { start, end } = pageBounds(tenant, '', null)
    const pages: BacklogResult[] = []
    for (let from: Uint8Array | null = start; from !== null && compareBytes(from, end) < 0; from = pages.at(-1)!.end) {
      pages.push((await this.#ranges.query(from, { type: 'queues', tenant, ...selection })) as BacklogResult)
    }
    // A queue is reported once for each partition, and twice if its range was merged in between.
    const queues = new Map(pages.flatMap((page) => page.queues).map((queue) => [`${queue.kind} ${queue.name}`, queue]))
    const whole = await Promise.all(
      [...queues.values()].map((queue) => {
        if (queue.division === undefined) return wholeQueue([queue])
        return this.report({ tenant, inbox: groupInbox({ tenant, ...parseSharedFilter(queue.name)! }) })
      }),
    )
    return {
      queues: whole
        .filter((queue) => queue !== null)
        .sort(furthestBehind(selection.sort))
        .slice(0, selection.limit),
      more: queues.size > selection.limit || pages.some(({ more }) => more),
      indexing: pages.some(({ indexing }) => indexing),
    }
  }

  async report({ tenant, inbox }: InboxKey): Promise<WholeQueue | null> {
    this.#checkGate()
    const partitions = await readPartitions(this.#ranges, inboxStart(tenant, inbox))
    return partitions.length === 0 ? null : wholeQueue(partitions)
  }

  /** Deletes the message with this sequence number, or all messages if it is null. Returns how many were deleted. */
  async discard(queue: InboxKey & { incarnation: number }, sequence: number | null): Promise<number> {
    this.#checkGate()
    const key = inboxStart(queue.tenant, queue.inbox)
    const command = { type: 'discard', key, incarnation: queue.incarnation, sequence } as const
    let messages = 0
    for (let steps = 0; steps < PURGE_STEPS_MAX; steps++) {
      const response = await this.#ranges.mutate(key, command, { independent: true })
      if (typeof response !== 'object' || response.type !== 'discarded') return messages
      messages += response.messages
      if (!response.more) return messages
    }
    throw new BrokerError('UNAVAILABLE', `The purge deleted ${messages} messages, but more are in flight: repeat it`)
  }

  #checkGate(): void {
    if (this.#isOpen(QUEUE_ADMIN)) return
    throw new BrokerError(
      'CONFLICT',
      `Cannot manage queues until the feature "${QUEUE_ADMIN}" is enabled in the cluster: upgrade all nodes and release the feature gates (see \`flockmq gates\`)`,
    )
  }
}
