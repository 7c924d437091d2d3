import { partitionOf } from '../domain/connector-inbox.ts'
import { hasWildcard } from '../domain/topic.ts'
import type { Jump, PartitionPage, PartitionRead, StreamRecord } from './contract.ts'
import { stampOf } from './stamp.ts'

/** Approximate memory of a decoded record, in addition to its text and bytes. */
const RECORD_OVERHEAD_BYTES = 450

/** A read of no records, which only returns the partition's bounds. */
export const BOUNDS_ONLY: PartitionRead = { filter: null, start: 0, end: 0, messagesMax: 1, bytesMax: 1 }

export function recordBytes({ message }: StreamRecord): number {
  const { payload, properties, topic, publisher } = message
  return RECORD_OVERHEAD_BYTES + payload.length + properties.length + topic.length + publisher.length
}

/** Counts the offsets from `start` to `end` that the partition did not jump over. */
export function offsetsBetween(start: number, end: number, jumps: readonly Jump[] = []): number {
  let count = Math.max(0, end - start)
  for (const jump of jumps) count -= Math.max(0, Math.min(end, jump.end) - Math.max(start, jump.start))
  return count
}

/** Returns the partitions that can hold records which match a filter. */
export function partitionsFor(filter: string | null, partitions: number): number[] {
  if (filter !== null && !hasWildcard(filter)) return [partitionOf(filter, partitions)]
  return Array.from({ length: partitions }, (_, partition) => partition)
}

/** A span of one partition's offsets that is read page by page, as one input of a merge by time. */
export class Span {
  readonly partition: number
  /** The offsets that are not read yet. `end` is exclusive. */
  start: number
  end: number
  /** The memory of the buffered pages. A page counts until its last record is consumed, because they share buffers. */
  bytes = 0
  /** The stamp of the next record, negated in reverse, or a lower bound of it while none is buffered. */
  rank = Number.NEGATIVE_INFINITY
  readonly #reverse: boolean
  #pages: { records: readonly StreamRecord[]; bytes: number }[] = []
  #at = 0
  #examinedRank = Number.NEGATIVE_INFINITY

  constructor(partition: number, start: number, end: number, reverse = false) {
    this.partition = partition
    this.start = start
    this.end = end
    this.#reverse = reverse
  }

  get pages(): number {
    return this.#pages.length
  }

  get first(): StreamRecord | null {
    return this.#pages.length === 0 ? null : this.#pages[0]!.records[this.#at]!
  }

  get isFinished(): boolean {
    return this.#pages.length === 0 && this.start >= this.end
  }

  /** Adds the result of a read of the unread offsets. */
  add({ records, next, done, examinedMs, nextOffset }: PartitionPage): void {
    this.end = Math.min(this.end, nextOffset)
    if (this.#reverse) this.end = done ? this.start : next
    else this.start = done ? this.end : next
    if (examinedMs !== null) this.#examinedRank = (this.#reverse ? -examinedMs : examinedMs) * 1_000
    if (records.length > 0) {
      let bytes = 0
      for (const record of records) bytes += recordBytes(record)
      this.#pages.push({ records, bytes })
      this.bytes += bytes
    }
    this.#updateRank()
  }

  /** Consumes {@link first}, which must not be null. */
  shift(): void {
    if (++this.#at === this.#pages[0]!.records.length) {
      this.bytes -= this.#pages.shift()!.bytes
      this.#at = 0
    }
    this.#updateRank()
  }

  /** Makes the buffered records unread again. The rank is kept, so a merge reads them only when they are due. */
  unread(): void {
    const { first } = this
    if (first === null) return
    if (this.#reverse) this.end = first.offset + 1
    else this.start = first.offset
    this.#examinedRank = this.rank
    this.#pages = []
    this.#at = 0
    this.bytes = 0
  }

  #updateRank(): void {
    const { first } = this
    if (first === null) this.rank = this.#examinedRank
    else this.rank = this.#reverse ? -stampOf(first) : stampOf(first)
  }
}

/**
 * Returns the span on which a merge continues, or null if all are finished. If it has no buffered record, it must be
 * read first.
 */
export function nextSpan<Each extends Span>(spans: readonly Each[]): Each | null {
  let next: Each | null = null
  for (const span of spans) if ((next === null || span.rank < next.rank) && !span.isFinished) next = span
  return next
}
