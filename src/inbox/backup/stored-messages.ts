/**
 * Finds the entries of a backup that a queue still has. They are recognized by their content and timestamp, because a
 * retry or an earlier restore may have changed their sequence numbers.
 *
 * The queue is read once, to index its pages by time. Each part of the backup then reads the pages that cover its
 * timestamps. The index takes about half a byte per message, and has no limit.
 */

import type { Message } from '../../domain/message.ts'
import { equalKeys } from '../../kv/engine/bytes.ts'
import { readPartitions } from '../partitions/reports.ts'
import { partitionStart } from '../partitions/store/partitions.ts'
import { decodeEntry, isReleased } from '../queue/store/queue-entry-codec.ts'
import { type InboxRanges, queryAt } from '../ranges.ts'
import type { RestoredEntry } from './store/types.ts'

const PAGE = { limit: 2_000, bytesMax: 1024 * 1024 }
/** One call indexes at most this many pages, which takes a few seconds. */
export const PAGES_PER_STEP = 500
/** A page can mix old and new messages, after retries or an earlier restore. One interval would then cover all times. */
const INTERVALS_PER_PAGE = 4
const BITMAP_BITS = 2_048

interface Partition {
  key: Uint8Array
  incarnation: number
  hasDeadLetters: boolean
  /** The entries that the index covers, and that no entry of the backup has matched. */
  unmatched: SequenceSet
}

/** The sequence numbers from `from` to `to`, of a partition's messages or of its dead letters. */
interface Span {
  partition: Partition
  isDead: boolean
  from: number
  to: number
}

interface IndexedPage extends Span {
  /** Closed intervals that cover the timestamps of its messages. */
  times: [number, number][]
}

export class StoredMessages {
  /** The number of messages that are indexed so far. */
  indexed = 0
  /** True once a part of the backup was compared. The queue may have changed since. */
  isUsed = false
  readonly #ranges: Pick<InboxRanges, 'query'>
  readonly #root: Uint8Array
  /** What remains to be indexed, or null before the partitions are known. */
  #unread: Span[] | null = null
  readonly #pages: IndexedPage[] = []
  /** The result for the last part, so that a repeated request gets the same one. */
  #present = new Set<number>()
  #lastCall: Promise<unknown> = Promise.resolve()

  constructor(ranges: Pick<InboxRanges, 'query'>, root: Uint8Array) {
    this.#ranges = ranges
    this.#root = root
  }

  /** Indexes further pages. Returns true if the index is complete. */
  index(): Promise<boolean> {
    return this.#inTurn(async () => {
      const unread = (this.#unread ??= await this.#spans())
      for (let pages = 0; pages < PAGES_PER_STEP && unread.length > 0; pages++) {
        const span = unread[0]!
        const { messages, examined } = await this.#read(span)
        for (const sequence of messages.keys()) span.partition.unmatched.add(sequence)
        if (messages.size > 0) this.#pages.push({ ...span, to: examined, times: intervalsOf(messages.values()) })
        this.indexed += messages.size
        span.from = examined + 1
        if (span.from > span.to) unread.shift()
      }
      return unread.length === 0
    })
  }

  /** Returns the backup's sequence numbers of the entries that the queue has. Each stored message matches at most one. */
  match(entries: readonly RestoredEntry[]): Promise<ReadonlySet<number>> {
    this.isUsed = true
    return this.#inTurn(async () => {
      const present = this.#present.intersection(new Set(entries.map(({ sequence }) => sequence)))
      if (this.#pages.length === 0) return present
      const wanted = Map.groupBy(
        entries.flatMap(({ sequence, value }) =>
          present.has(sequence) || isReleased(value) ? [] : { sequence, message: messageOf(value) },
        ),
        ({ message }) => message.timestamp,
      )
      const times = Float64Array.from(wanted.keys()).sort()
      const matched = new Map<Partition, Set<number>>()
      for (const page of this.#pages.filter((each) => each.times.some((interval) => hasAnyIn(times, interval)))) {
        const own = matched.getOrInsertComputed(page.partition, () => new Set())
        for (const [sequence, stored] of await this.#reread(page)) {
          if (own.has(sequence) || !page.partition.unmatched.has(sequence)) continue
          const copy = wanted
            .get(stored.timestamp)
            ?.find((each) => !present.has(each.sequence) && isSameMessage(each.message, stored))
          if (copy === undefined) continue
          present.add(copy.sequence)
          own.add(sequence)
        }
      }
      // Nothing has changed up to here, so a call that fails can be repeated.
      for (const [{ unmatched }, own] of matched) for (const sequence of own) unmatched.delete(sequence)
      return (this.#present = present)
    })
  }

  /** The retry of a request can overlap the first attempt. */
  #inTurn<Result>(call: () => Promise<Result>): Promise<Result> {
    const result = this.#lastCall.then(call)
    this.#lastCall = result.catch(() => {})
    return result
  }

  /** Dead letters come last, so that a job that fails in the meantime is not missed. */
  async #spans(): Promise<Span[]> {
    const reports = await readPartitions(this.#ranges, this.#root)
    return reports.flatMap(({ division, incarnation, firstSequence, appended: to, deadLetters }) => {
      const key = partitionStart(this.#root, division?.partition ?? 0)
      const partition = { key, incarnation, hasDeadLetters: deadLetters !== undefined, unmatched: new SequenceSet() }
      // The delivered messages before `firstSequence` may still be deleted keys, which are slow to step over.
      const spans = [{ partition, isDead: false, from: Math.max(1, firstSequence), to }]
      if (partition.hasDeadLetters) spans.push({ partition, isDead: true, from: 1, to })
      return spans.filter(({ from }) => from <= to)
    })
  }

  /** Reads the messages that a page has now, including those that have become dead letters. */
  async #reread(page: Span): Promise<Map<number, Message>> {
    const all = new Map<number, Message>()
    for (const isDead of page.partition.hasDeadLetters && !page.isDead ? [false, true] : [page.isDead]) {
      for (let { from } = page; from <= page.to;) {
        const { messages, examined } = await this.#read({ ...page, isDead, from })
        for (const [sequence, message] of messages) all.set(sequence, message)
        from = examined + 1
      }
    }
    return all
  }

  /** Reads the first page of a span. */
  async #read({ partition, isDead, from, to }: Span): Promise<{ messages: Map<number, Message>; examined: number }> {
    const { key, incarnation } = partition
    const query = { type: 'entries', key, incarnation, from, to, ...PAGE, ...(isDead && { isDead }) } as const
    const { sequences, values, examined } = await queryAt(this.#ranges, query)
    const messages = new Map<number, Message>()
    for (const [at, value] of values.entries()) if (!isReleased(value)) messages.set(sequences[at]!, messageOf(value))
    return { messages, examined }
  }
}

/** A set of sequence numbers, with one bit for each. */
class SequenceSet {
  readonly #bitmaps = new Map<number, Uint8Array>()

  has(sequence: number): boolean {
    const bit = sequence % BITMAP_BITS
    return ((this.#bitmaps.get(sequence - bit)?.[bit >> 3] ?? 0) & (1 << (bit & 7))) !== 0
  }

  add(sequence: number): void {
    const bit = sequence % BITMAP_BITS
    this.#bitmaps.getOrInsertComputed(sequence - bit, () => new Uint8Array(BITMAP_BITS / 8))[bit >> 3]! |=
      1 << (bit & 7)
  }

  delete(sequence: number): void {
    const bit = sequence % BITMAP_BITS
    this.#bitmaps.get(sequence - bit)![bit >> 3]! &= ~(1 << (bit & 7))
  }
}

function messageOf(value: Uint8Array): Message {
  return decodeEntry(0, 0, false, value).message!
}

function isSameMessage(a: Message, b: Message): boolean {
  return a.publisher === b.publisher && a.topic === b.topic && equalKeys(a.payload, b.payload)
}

/** Returns intervals that cover the messages' timestamps, and leave out the widest gaps between them. */
function intervalsOf(messages: Iterable<Message>): [number, number][] {
  const times = Float64Array.from(messages, ({ timestamp }) => timestamp).sort()
  const starts = [0]
  while (starts.length < Math.min(INTERVALS_PER_PAGE, times.length)) {
    let widest = { at: 0, gap: -1 }
    for (let at = 1; at < times.length; at++) {
      const gap = times[at]! - times[at - 1]!
      if (gap > widest.gap && !starts.includes(at)) widest = { at, gap }
    }
    starts.push(widest.at)
  }
  starts.sort((a, b) => a - b)
  return starts.map((start, i) => [times[start]!, times[(starts[i + 1] ?? times.length) - 1]!])
}

function hasAnyIn(sorted: Float64Array, [first, last]: [number, number]): boolean {
  if (sorted.length === 0 || last < sorted[0]! || first > sorted.at(-1)!) return false
  return sorted.find((time) => time >= first)! <= last
}
