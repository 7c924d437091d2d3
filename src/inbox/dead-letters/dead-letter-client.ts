import { BrokerError } from '../../base/errors.ts'
import type { Clock } from '../../base/time/clock.ts'
import { gateClosed } from '../../cluster/feature-gates.ts'
import type { Message } from '../../domain/message.ts'
import type { QueueFull } from '../../domain/refusals.ts'
import { ceilingRefusal, isStopped, type SpaceCeilings } from '../../domain/space-ceiling.ts'
import { backlogNameOf } from '../backlog/local-sizes.ts'
import { markedIn, purgeMarkOf } from '../backlog/purge-mark.ts'
import type { QueueReport } from '../backlog/types.ts'
import type { FeedEntry, InboxKey } from '../contract.ts'
import { readPartitions } from '../partitions/reports.ts'
import { partitionStart, sequenceBase } from '../partitions/store/partitions.ts'
import {
  FAILURE_CLIENT_LENGTH_MAX,
  type Failure,
  type FailureReason,
  finalFailure,
} from '../queue/store/failure-record.ts'
import { decodeEntry, encodeEntry } from '../queue/store/queue-entry-codec.ts'
import { type InboxRanges, inboxKey, propose, queryAt } from '../ranges.ts'
import type { OpenGates } from '../store/older-releases.ts'
import type { DeadLettersCommand } from './store/types.ts'

/** The cause and the detail of a dead letter are each cut to this many characters. */
const TEXT_LENGTH_MAX = 1_000
/** The dead letters of a dead-letter queue that are being retried at a time. */
const REDELIVERED_MAX = 256
/** A page ends at this size, even if it has fewer dead letters than requested. */
const PAGE_BYTES = 1024 * 1024
/**
 * Up to this many retried messages of a partition return to their places in the queue. More are appended instead,
 * because an ordered group moves all returned entries in one command when its members change.
 */
const RETURNED_MAX = 10_000

export type DeadLetter = FeedEntry & { message: Message; failure: Failure }

/** Why a message goes to a dead-letter queue. */
export interface NewDeadLetter {
  reason: FailureReason
  /** It is shown without the payload, so it must not quote that. */
  cause: string
  /** Further text, which may quote the payload. */
  detail?: string | undefined
  /** What the owner needs for a retry. It is never shown. */
  context?: string | undefined
  /** The queue ignores a second dead letter with this id for at least an hour, even if the first was retried or deleted. */
  id?: string | undefined
}

/** Hands a dead letter back to its owner. INVALID_ARGUMENT concerns only this one, and any other error ends the retry. */
export type Redeliver = (letter: DeadLetter) => Promise<unknown>

export interface Edited {
  messages: number
  /** True if a retry has left dead letters, because a group's queue has no space for them. */
  isFull: boolean
  /** The first error for which a retry has left a dead letter in a dead-letter queue. */
  error?: unknown
}

type Partition = QueueReport & { key: Uint8Array; base: number }

/**
 * Lists and edits the dead letters of a declared group or a dead-letter queue, from any node. A group's sequence numbers
 * include the partition.
 */
export class DeadLetterClient {
  readonly #ranges: InboxRanges
  readonly #gates: OpenGates
  readonly #clock: Pick<Clock, 'now'>
  readonly #ceilings: Pick<SpaceCeilings, 'of'> | undefined

  constructor(ranges: InboxRanges, gates: OpenGates, clock: Pick<Clock, 'now'>, ceilings?: Pick<SpaceCeilings, 'of'>) {
    this.#ceilings = ceilings
    this.#ranges = ranges
    this.#gates = gates
    this.#clock = clock
  }

  /** Whether dead-letter queues can be stored. */
  get isEnabled(): boolean {
    return this.#gates.isOpen('dead-letter-queues')
  }

  /**
   * Returns the error for a publish whose dead letter would go to a queue that is stopped, because disk space is short.
   * Otherwise returns null. {@link add} does not check this, because a message that was accepted must be kept.
   * @param isMoved true if the message leaves another queue. A ceiling of 0 must not keep that queue from draining.
   */
  ceilingRefusal({ tenant, inbox }: InboxKey, isMoved = false): QueueFull | null {
    const ceiling = this.#ceilings?.of(tenant)
    if (!isStopped(ceiling, inbox) || (isMoved && ceiling.bytes === 0)) return null
    const own = backlogNameOf(inbox)
    return ceilingRefusal(tenant, own.name, ceiling.bytes === 0 ? ceiling.largest : own)
  }

  /** Stores a message in a dead-letter queue, in call order. */
  async add(queue: InboxKey, message: Message, letter: NewDeadLetter): Promise<void> {
    if (!this.isEnabled) throw gateClosed('dead-letter-queues', 'Cannot store a dead letter yet')
    const { reason, cause, detail, context, id } = letter
    const failure = finalFailure({
      attempts: 1,
      reason,
      client: message.publisher.slice(0, FAILURE_CLIENT_LENGTH_MAX),
      failedAtMs: Math.floor(this.#clock.now()),
      extension: { cause: shorten(cause), ...(detail && { detail: shorten(detail) }), ...(context && { context }) },
    })
    const { qos, retain } = message
    const value = encodeEntry(message, { qos, retain, standing: false, subscriptionIds: [], failure })
    await propose(this.#ranges, { type: 'add-dead-letter', key: inboxKey(queue), value, ...(id && { id }) })
  }

  /** Deletes a dead-letter queue with all its dead letters. */
  async remove(queue: InboxKey): Promise<void> {
    if (this.isEnabled) await propose(this.#ranges, { type: 'remove-dead-letters', key: inboxKey(queue) })
  }

  async count(queue: InboxKey): Promise<number> {
    return totalOf(await this.#partitions(queue))
  }

  async list(
    queue: InboxKey,
    page: { after: number; limit: number },
  ): Promise<{ entries: DeadLetter[]; more: boolean; total: number; purgeMark: string }> {
    const partitions = await this.#partitions(queue)
    return { ...(await this.#read(partitions, page)), total: totalOf(partitions), purgeMark: purgeMarkOf(partitions) }
  }

  /**
   * Retries one dead letter of a dead-letter queue, or all that it has now if `sequence` is null. Each is deleted after its
   * redelivery, so an interrupted retry may deliver some twice.
   */
  async redeliver(queue: InboxKey, sequence: number | null, redeliver: Redeliver): Promise<Edited> {
    const edited: Edited = { messages: 0, isFull: false }
    const [partition] = await this.#partitions(queue)
    if (partition === undefined) return edited
    const { key, incarnation, appended } = partition
    const selected = [{ ...partition, appended: sequence ?? appended }]
    for (let after = Math.max(0, (sequence ?? 0) - 1), goesOn = true; goesOn;) {
      const { entries, more } = await this.#read(selected, { after, limit: REDELIVERED_MAX })
      const outcomes = await Promise.allSettled(entries.map(async (entry) => await redeliver(entry)))
      const runs: { from: number; to: number }[] = []
      goesOn = more
      for (const [i, outcome] of outcomes.entries()) {
        after = entries[i]!.sequence
        if (outcome.status === 'rejected') {
          edited.error ??= outcome.reason
          goesOn &&= outcome.reason instanceof BrokerError && outcome.reason.code === 'INVALID_ARGUMENT'
        } else if (outcomes[i - 1]?.status === 'fulfilled') runs.at(-1)!.to = after
        else runs.push({ from: after, to: after })
      }
      const command = { type: 'dead-letters', key, incarnation, action: 'delete' } as const
      await Promise.all(runs.map((run) => this.#inSteps({ ...command, ...run }, edited)))
    }
    return edited
  }

  async #read(
    partitions: readonly Partition[],
    page: { after: number; limit: number },
  ): Promise<{ entries: DeadLetter[]; more: boolean }> {
    const entries: DeadLetter[] = []
    let bytesMax = PAGE_BYTES
    for (const { key, base, incarnation, appended: to } of partitions) {
      const from = Math.max(0, page.after - base) + 1
      if (from > to) continue
      const limit = page.limit + 1 - entries.length
      const query = { type: 'entries', isDead: true, key, incarnation, from, to, limit, bytesMax } as const
      const result = await queryAt(this.#ranges, query)
      for (const [i, value] of result.values.entries()) {
        entries.push(decodeEntry(base + result.sequences[i]!, 0, false, value) as DeadLetter)
        bytesMax -= value.length
      }
      if (entries.length > page.limit || bytesMax <= 0) return { entries: entries.slice(0, page.limit), more: true }
    }
    return { entries, more: false }
  }

  /** Deletes one dead letter, or all if `sequence` is null. A declared group can also retry them. */
  async edit(queue: InboxKey, edit: 'retry' | 'delete', sequence: number | null): Promise<Edited> {
    const edited = { messages: 0, isFull: false }
    for (const { key, base, incarnation, appended, deadLetters } of await this.#partitions(queue)) {
      const [from, to] = sequence === null ? [1, appended] : [sequence - base, sequence - base]
      if (from < 1 || to > appended) continue
      const action = edit === 'delete' ? edit : sequence === null && deadLetters! > RETURNED_MAX ? 'append' : 'return'
      await this.#inSteps({ type: 'dead-letters', key, incarnation, action, from, to }, edited)
    }
    return edited
  }

  /**
   * Deletes the dead letters that were there at a purge mark. In a group, a job keeps its number when it becomes one, so
   * the new ones cannot be told apart, and nothing is deleted if there are more than at the mark.
   */
  async purge(queue: InboxKey, mark: string): Promise<Edited> {
    const edited = { messages: 0, isFull: false }
    const marked = (await this.#partitions(queue)).flatMap((now) => {
      const before = markedIn(mark, now)
      return before === null ? [] : { ...now, to: before.appended, hasMore: now.deadLetters! > before.deadLetters }
    })
    if (marked.some(({ kind, hasMore }) => kind === 'group' && hasMore))
      throw new BrokerError('CONFLICT', 'Nothing was deleted, because more dead letters have arrived: list them again')
    for (const { key, incarnation, to } of marked)
      await this.#inSteps({ type: 'dead-letters', key, incarnation, action: 'delete', from: 1, to }, edited)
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
  async #partitions(queue: InboxKey): Promise<Partition[]> {
    const root = inboxKey(queue)
    const reports = (await readPartitions(this.#ranges, root)).filter(({ deadLetters = 0 }) => deadLetters > 0)
    return reports.map((report) => {
      const partition = report.division?.partition ?? 0
      return { key: partitionStart(root, partition), base: sequenceBase(partition), ...report }
    })
  }
}

function totalOf(partitions: readonly Partition[]): number {
  return partitions.reduce((sum, { deadLetters = 0 }) => sum + deadLetters, 0)
}

/** The cut may split a surrogate pair. */
function shorten(text: string): string {
  return Buffer.from(text.slice(0, TEXT_LENGTH_MAX)).toString()
}
