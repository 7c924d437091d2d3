import type { QueueReport } from '../backlog/types.ts'
import type { FeedEntry, GroupKey } from '../contract.ts'
import { readPartitions } from '../partitions/reports.ts'
import { partitionStart, sequenceBase } from '../partitions/store/partitions.ts'
import { decodeEntry } from '../queue/store/queue-entry-codec.ts'
import { type InboxRanges, queryAt } from '../ranges.ts'
import { groupInbox, inboxStart } from '../store/schema.ts'
import type { DeadLettersCommand } from './store/types.ts'

/** A page ends at this size, even if it has fewer dead letters than requested. */
const PAGE_BYTES = 1024 * 1024
/**
 * Up to this many retried messages of a partition return to their places in the queue. More are appended instead,
 * because an ordered group moves all returned entries in one command when its members change.
 */
const RETURNED_MAX = 10_000

interface Edited {
  messages: number
  /** True if a retry has left dead letters, because the queue has no space for them. */
  isFull: boolean
}

type Partition = QueueReport & { key: Uint8Array; base: number }

/** Lists and edits a declared group's dead letters, from any node. Sequence numbers include the partition. */
export class DeadLetterClient {
  readonly #ranges: InboxRanges

  constructor(ranges: InboxRanges) {
    this.#ranges = ranges
  }

  async list(
    group: GroupKey,
    page: { after: number; limit: number },
  ): Promise<{ entries: FeedEntry[]; more: boolean }> {
    const entries: FeedEntry[] = []
    let bytesMax = PAGE_BYTES
    for (const { key, base, incarnation, appended: to } of await this.#partitions(group)) {
      const from = Math.max(0, page.after - base) + 1
      if (from > to) continue
      const limit = page.limit + 1 - entries.length
      const query = { type: 'entries', isDead: true, key, incarnation, from, to, limit, bytesMax } as const
      const result = await queryAt(this.#ranges, query)
      for (const [i, value] of result.values.entries()) {
        entries.push(decodeEntry(base + result.sequences[i]!, 0, false, value))
        bytesMax -= value.length
      }
      if (entries.length > page.limit || bytesMax <= 0) return { entries: entries.slice(0, page.limit), more: true }
    }
    return { entries, more: false }
  }

  /** Retries or deletes one dead letter, or all if `sequence` is null. */
  async edit(group: GroupKey, edit: 'retry' | 'delete', sequence: number | null): Promise<Edited> {
    const edited = { messages: 0, isFull: false }
    for (const { key, base, incarnation, appended, deadLetters } of await this.#partitions(group)) {
      const [from, to] = sequence === null ? [1, appended] : [sequence - base, sequence - base]
      if (from < 1 || to > appended) continue
      const action = edit === 'delete' ? edit : sequence === null && deadLetters! > RETURNED_MAX ? 'append' : 'return'
      await this.#inSteps({ type: 'dead-letters', key, incarnation, action, from, to }, edited)
    }
    return edited
  }

  /** Each step continues behind the previous one, so a message that fails again meanwhile is not retried twice. */
  async #inSteps(command: DeadLettersCommand, edited: Edited): Promise<void> {
    for (let from: number | null = command.from; from !== null;) {
      const step: DeadLettersCommand = { ...command, from }
      const response = await this.#ranges.mutate(step.key, step, { independent: true })
      if (typeof response !== 'object' || response.type !== 'dead-letters') break
      edited.messages += response.messages
      if (response.isFull) edited.isFull = true
      from = response.next
    }
  }

  /** Returns the partitions that have dead letters. A parent, whose messages are older, precedes its children. */
  async #partitions(group: GroupKey): Promise<Partition[]> {
    const root = inboxStart(group.tenant, groupInbox(group))
    const reports = (await readPartitions(this.#ranges, root)).filter(({ deadLetters = 0 }) => deadLetters > 0)
    return reports.map((report) => {
      const partition = report.division?.partition ?? 0
      return { key: partitionStart(root, partition), base: sequenceBase(partition), ...report }
    })
  }
}
