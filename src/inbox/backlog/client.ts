import { BrokerError } from '../../base/errors.ts'
import { gateClosed } from '../../cluster/feature-gates.ts'
import type { TenantId } from '../../domain/ids.ts'
import { parseSharedFilter } from '../../domain/topic.ts'
import { compareBytes } from '../../kv/engine/bytes.ts'
import type { InboxKey } from '../contract.ts'
import { readPartitions, wholeQueue } from '../partitions/reports.ts'
import type { InboxRanges } from '../ranges.ts'
import type { OpenGates } from '../store/older-releases.ts'
import { groupInbox, inboxStart, pageBounds } from '../store/schema.ts'
import { hasProblem, worstFirst } from './problems.ts'
import { markedIn } from './purge-mark.ts'
import {
  type BacklogResult,
  furthestBehind,
  LARGEST_MAX,
  PROBLEMS_MAX,
  type ProblemsResult,
  type QueueReport,
  type QueueSelection,
  type WholeQueue,
} from './types.ts'

/** Maximum commands of a purge without a bound. Only entries in flight need more than one. */
const PURGE_STEPS_MAX = 1_000
/** The deadline of each query for problems. `flockmq status` waits for them. */
const PROBLEMS_DEADLINE_MS = 1_000

interface TenantQueue {
  tenant: TenantId
  queue: WholeQueue
}

/** Lists, inspects and edits the stored queues of sessions and groups, from any node. */
export class QueueClient {
  readonly #ranges: InboxRanges
  readonly #gates: OpenGates

  constructor(ranges: InboxRanges, gates: OpenGates) {
    this.#ranges = ranges
    this.#gates = gates
  }

  async list(
    tenant: TenantId,
    selection: QueueSelection,
  ): Promise<{ queues: WholeQueue[]; more: boolean; indexing: boolean }> {
    const { start, end } = pageBounds(tenant, '', null)
    const pages: BacklogResult[] = []
    for (let from: Uint8Array | null = start; from !== null && compareBytes(from, end) < 0; from = pages.at(-1)!.end) {
      pages.push((await this.#ranges.query(from, { type: 'queues', tenant, ...selection })) as BacklogResult)
    }
    // A queue is reported once for each partition, and twice if its range was merged in between.
    const queues = new Map(pages.flatMap((page) => page.queues).map((queue) => [`${queue.kind} ${queue.name}`, queue]))
    const whole = await Promise.all([...queues.values()].map((queue) => this.#whole(tenant, queue)))
    return {
      queues: whole
        .filter((queue) => queue !== null)
        .sort(furthestBehind(selection.sort))
        .slice(0, selection.limit),
      more: queues.size > selection.limit || pages.some(({ more }) => more),
      indexing: pages.some(({ indexing }) => indexing),
    }
  }

  /**
   * Lists the queues that need an operator and the largest ones, of one tenant or of all. It is used while a cluster is
   * unhealthy, so a range that does not respond only makes the list `incomplete`.
   */
  async problems(
    only: TenantId | null,
  ): Promise<{ queues: TenantQueue[]; largest: TenantQueue[]; more: boolean; incomplete: boolean }> {
    const ranges: Pick<InboxRanges, 'query'> = {
      query: (key, query) => this.#ranges.query(key, query, { deadlineMs: PROBLEMS_DEADLINE_MS }),
    }
    const found = new Map<string, TenantQueue>()
    const largest = new Map<string, TenantQueue>()
    const collect = async (reports: ProblemsResult['queues'], into: Map<string, TenantQueue>): Promise<void> => {
      for (const { tenant, report } of reports) {
        const queue = await this.#whole(tenant, report, ranges)
        if (queue !== null) into.set(`${tenant} ${queue.kind} ${queue.name}`, { tenant, queue })
      }
    }
    let more = false
    const outcomes = await Promise.allSettled(
      rangeStarts(this.#ranges, only).map(async (start) => {
        const page = (await ranges.query(start, { type: 'problems', tenant: only })) as ProblemsResult
        more ||= page.more
        await collect(page.queues, found)
        await collect(page.largest ?? [], largest)
      }),
    )
    const troubled = [...found.values()].filter(({ queue }) => hasProblem(queue))
    return {
      queues: troubled.sort((a, b) => worstFirst(a.queue, b.queue)).slice(0, PROBLEMS_MAX),
      largest: [...largest.values()].sort((a, b) => furthestBehind('bytes')(a.queue, b.queue)).slice(0, LARGEST_MAX),
      more: more || troubled.length > PROBLEMS_MAX,
      incomplete: outcomes.some(({ status }) => status === 'rejected'),
    }
  }

  async report({ tenant, inbox }: InboxKey): Promise<WholeQueue | null> {
    const partitions = await readPartitions(this.#ranges, inboxStart(tenant, inbox))
    return partitions.length === 0 ? null : wholeQueue(partitions)
  }

  /**
   * Deletes the messages of a queue's partitions, and returns how many.
   * @param mark keeps the messages that have arrived since this purge mark
   */
  async purge(partitions: readonly (InboxKey & QueueReport)[], mark?: string): Promise<number> {
    const canBound = this.#gates.isOpen('bounded-purge')
    const selected = partitions.flatMap((queue) => {
      const marked = mark === undefined ? undefined : markedIn(mark, queue)
      return marked === null ? [] : { queue, upTo: marked?.appended }
    })
    if (!canBound && selected.some(({ queue, upTo = queue.appended }) => upTo !== queue.appended)) {
      const problem = 'Nothing was deleted, because more messages have arrived, and a purge cannot keep them yet'
      throw gateClosed('bounded-purge', problem, 'CONFLICT')
    }
    let messages = 0
    for (const { queue, upTo } of selected) messages += await this.discard(queue, null, canBound ? upTo : undefined)
    return messages
  }

  /**
   * Deletes the message with this sequence number, or all messages if it is null. Returns how many were deleted.
   * @param upTo makes a purge keep the messages after this sequence number. It needs the gate `bounded-purge`.
   */
  async discard(queue: InboxKey & { incarnation: number }, sequence: number | null, upTo?: number): Promise<number> {
    const key = inboxStart(queue.tenant, queue.inbox)
    const isBounded = upTo !== undefined
    const reset = sequence === null && { extension: { resetsRestore: true, ...(isBounded && { purgeUpTo: upTo }) } }
    const command = { type: 'discard', key, incarnation: queue.incarnation, sequence, ...reset } as const
    let messages = 0
    for (let steps = 0; isBounded || steps < PURGE_STEPS_MAX; steps++) {
      const response = await this.#ranges.mutate(key, command, { independent: true })
      if (typeof response !== 'object' || response.type !== 'discarded') return messages
      messages += response.messages
      if (!response.more) return messages
    }
    throw new BrokerError('UNAVAILABLE', `The purge deleted ${messages} messages, but more are in flight: repeat it`)
  }

  /** Completes the report of one partition with those of the others. */
  async #whole(
    tenant: TenantId,
    report: QueueReport,
    ranges: Pick<InboxRanges, 'query'> = this.#ranges,
  ): Promise<WholeQueue | null> {
    if (report.division === undefined) return wholeQueue([report])
    const root = inboxStart(tenant, groupInbox({ tenant, ...parseSharedFilter(report.name)! }))
    const partitions = await readPartitions(ranges, root)
    return partitions.length === 0 ? null : wholeQueue(partitions)
  }
}

/** Returns a key in each range that holds inboxes of the tenant, or of any tenant if it is null. */
export function rangeStarts(ranges: Pick<InboxRanges, 'locate'>, tenant: TenantId | null): Uint8Array[] {
  const { start, end } = tenant === null ? { start: Uint8Array.of(1), end: null } : pageBounds(tenant, '', null)
  const starts: Uint8Array[] = []
  for (let key: Uint8Array | undefined = start; key !== undefined; key = ranges.locate(key).end) {
    if (end !== null && compareBytes(key, end) >= 0) break
    starts.push(key)
  }
  return starts
}
