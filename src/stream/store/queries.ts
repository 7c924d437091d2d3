import { unreachable } from '../../base/assert.ts'
import { BinaryWriter } from '../../base/bytes/binary.ts'
import { within } from '../../kv/engine/bytes.ts'
import type { Scan } from '../../kv/engine/engine.ts'
import { readFirst } from '../../kv/engine/scan.ts'
import type { QueryContext, Reader } from '../../kv/range/coprocessor.ts'
import type { PartitionPage, PartitionRead, PartitionStatus } from '../contract.ts'
import { addToPage, decodeBlock, firstOfBlock } from './block.ts'
import { BlockScan, BYTES_MAX, ROWS_MAX, type Span } from './block-scan.ts'
import { Directory, seekFirst } from './directory.ts'
import { readableFromMs } from './retention.ts'
import {
  decodeHead,
  headKey,
  type PartitionName,
  SEGMENT_PART,
  type Segment,
  segmentKey,
  segmentPartKey,
  statusOf,
  withNumber,
} from './schema.ts'
import { SlotFinder } from './slots.ts'

/** A read as it is sent. With `slotsPerMs`, its page has `slots`. */
export type SentRead = Omit<PartitionRead, 'stamps'> & { slotsPerMs?: number }

/** `read` and `seek` go to a partition's head. If it names a segment in another range, the segment's query follows. */
export type StreamQuery = { name: PartitionName } & (
  | { type: 'status'; isExport?: boolean }
  /** `prefetch` is the number of the segment that the read is expected to scan. Such a read skips the index. */
  | { type: 'read'; read: SentRead; prefetch: number | null }
  | { type: 'readSegment'; read: SentRead; prefetch: number | null; segment: Segment; fromMs: number }
  | { type: 'seek'; timeMs: number }
  | { type: 'seekSegment'; timeMs: number; segment: Segment }
)

export interface PackedPage extends Pick<PartitionPage, 'next' | 'examinedMs'> {
  records: Uint8Array
  /** The offset below which records are gone, or too old to be read. */
  firstOffset: number
  /** The number of the segment in which the page ended, if the next page should scan it without the index. */
  scanned: number | null
  /** See {@link SlotFinder.found}. */
  slots?: number[]
}

/** The result of each query. Those of a head are null if the partition does not exist. */
export interface Results {
  status: PartitionStatus | null
  read:
    | (PackedPage &
        Pick<PartitionPage, 'nextOffset' | 'jumps' | 'closedMs'> & {
          elsewhere: { segment: Segment; fromMs: number } | null
        })
    | null
  readSegment: PackedPage
  seek: number | Segment | null
  seekSegment: number
}
export type StreamQueryResult = Results[keyof Results]

export function query(
  request: StreamQuery,
  reader: Reader,
  { nowMs, closedMs, boundary }: QueryContext,
): StreamQueryResult {
  const { name } = request
  if (request.type === 'seekSegment') return seekSegment(reader, name, request.segment, request.timeMs)
  if (request.type === 'readSegment') {
    const page = new PageBuilder(reader, name, request.read, request.fromMs, request.prefetch !== null)
    page.readSegment(request.segment)
    return page.finish()
  }
  const stored = reader.get(headKey(name))
  const head = stored === undefined ? null : decodeHead(stored)
  if (head === null || head.removedMs > 0) return null
  const directory = new Directory(reader, name, head)
  const isHere = (segment: Segment) => within(segmentKey(name, segment.number), boundary)
  switch (request.type) {
    case 'status':
      return statusOf(head)
    case 'seek': {
      const segment = directory.fromTime(request.timeMs)
      if (segment === null) return head.nextOffset
      return isHere(segment) ? seekSegment(reader, name, segment, request.timeMs) : segment
    }
    case 'read': {
      const { firstOffset, nextOffset, jumps } = head
      const fromMs = readableFromMs(head, nowMs)
      const start = Math.max(request.read.start, firstOffset)
      const end = Math.min(request.read.end ?? nextOffset, nextOffset)
      const builder = new PageBuilder(reader, name, { ...request.read, start, end }, fromMs, request.prefetch !== null)
      const segment = builder.readWhile(directory, isHere)
      const page = builder.finish()
      const elsewhere = segment === null ? null : { segment, fromMs }
      return {
        ...page,
        firstOffset: Math.max(firstOffset, page.firstOffset),
        nextOffset,
        elsewhere,
        ...(jumps && { jumps }),
        ...(closedMs !== undefined && { closedMs }),
      }
    }
    default:
      return unreachable(request)
  }
}

export function scanOf(request: StreamQuery): Scan | null {
  if (!('prefetch' in request) || request.prefetch === null) return null
  const { name, prefetch, read } = request
  const isFiltered = read.filter !== null
  return {
    start: withNumber(segmentPartKey(name, prefetch, SEGMENT_PART.block), read.start + 1),
    end: segmentPartKey(name, prefetch, SEGMENT_PART.block + 1),
    keysMax: isFiltered ? ROWS_MAX : Math.min(ROWS_MAX, read.messagesMax),
    bytesMax: isFiltered ? BYTES_MAX : Math.min(BYTES_MAX, read.bytesMax),
  }
}

function seekSegment(reader: Reader, name: PartitionName, { number, start, end }: Segment, timeMs: number): number {
  const blocks = segmentPartKey(name, number, SEGMENT_PART.block)
  const cursor = reader.cursor({ start: blocks, end: segmentPartKey(name, number, SEGMENT_PART.block + 1) })
  try {
    const found = seekFirst(cursor, blocks, start, end, (value) => firstOfBlock(value).timeMs >= timeMs)
    return found ? firstOfBlock(cursor.value).offset : end
  } finally {
    cursor.close()
  }
}

/** Packs the matching records of consecutive segments into one page. */
class PageBuilder {
  readonly #reader: Reader
  readonly #name: PartitionName
  readonly #scan: BlockScan
  readonly #slots: SlotFinder | null
  readonly #reverse: boolean
  readonly #fromMs: number
  readonly #bytesMax: number
  readonly #writer = new BinaryWriter(1024)
  /** The offsets that have not been examined yet. */
  readonly #left: Span
  #messagesLeft: number
  #examinedMs: number | null = null
  #firstOffset = 0
  #scanned: number | null = null
  #triesIndexNext = false

  constructor(reader: Reader, name: PartitionName, read: SentRead, fromMs: number, isScan: boolean) {
    this.#reader = reader
    this.#name = name
    this.#reverse = read.reverse === true
    this.#scan = new BlockScan(reader, name, read.filter, this.#reverse)
    this.#scan.isForwardQuery = !this.#reverse
    // Finding out again that the filter is too broad would cost more than the page itself.
    if (isScan) this.#scan.usesIndex = false
    this.#slots = read.slotsPerMs === undefined ? null : new SlotFinder(reader, name, read.slotsPerMs)
    this.#fromMs = fromMs
    this.#bytesMax = read.bytesMax
    this.#messagesLeft = read.messagesMax
    this.#left = { start: read.start, end: read.end ?? Number.POSITIVE_INFINITY }
  }

  /** Reads until the page or the span ends, or returns the first segment that is not in this range. */
  readWhile(directory: Directory, isHere: (segment: Segment) => boolean): Segment | null {
    const left = this.#left
    while (left.start < left.end) {
      const segment = this.#reverse ? directory.before(left.end) : directory.from(left.start)
      if (segment === null || segment.start >= left.end || segment.end <= left.start) {
        this.#advance(this.#reverse ? left.start : left.end)
      } else if (this.#isFull || this.#scan.isExhausted) break
      else if (isHere(segment)) this.readSegment(segment)
      else return segment
    }
    return null
  }

  readSegment(segment: Segment): void {
    const span = { start: Math.max(this.#left.start, segment.start), end: Math.min(this.#left.end, segment.end) }
    let isEmpty = true
    const reached = this.#scan.run(segment.number, span, (end, value) => {
      isEmpty = false
      return this.#addBlock(segment.number, span, end, value)
    })
    if (isEmpty && !this.#reverse && this.#isLost(segment)) {
      // A page can report a gap only before its records.
      if (this.#writer.length > 0) {
        this.#messagesLeft = 0
        return
      }
      this.#firstOffset = segment.end
    }
    this.#advance(reached)
    const isPassed = reached === (this.#reverse ? segment.start : segment.end)
    if (isPassed) this.#examinedMs = this.#reverse ? segment.oldestMs : segment.newestMs
    // The filter may be selective in a later segment, so a page that leaves one makes the next page try the index.
    this.#triesIndexNext ||= isPassed && this.#scan.hasPrefix
    this.#scanned = this.#scan.usesIndex || this.#triesIndexNext ? null : segment.number + (isPassed ? 1 : 0)
  }

  finish(): PackedPage {
    return {
      records: this.#writer.view(),
      next: this.#reverse ? this.#left.end : this.#left.start,
      examinedMs: this.#examinedMs,
      firstOffset: this.#firstOffset,
      scanned: this.#scanned,
      ...(this.#slots && { slots: this.#slots.found }),
    }
  }

  get #isFull(): boolean {
    return this.#messagesLeft <= 0 || this.#writer.length >= this.#bytesMax || this.#slots?.isExhausted === true
  }

  /** Whether a listed segment has no keys, as after the loss of its range. A purged segment keeps its totals. */
  #isLost({ number }: Segment): boolean {
    const bounds = { start: segmentKey(this.#name, number), end: segmentKey(this.#name, number + 1) }
    return readFirst(this.#reader.cursor(bounds), () => true) === null
  }

  #advance(offset: number): void {
    if (this.#reverse) this.#left.end = offset
    else this.#left.start = offset
  }

  #addBlock(segment: number, span: Span, end: number, value: Uint8Array): number | null {
    const first = firstOfBlock(value)
    if (first.offset >= span.end) return null
    this.#examinedMs = first.timeMs
    if (first.timeMs < this.#fromMs) {
      this.#firstOffset = Math.max(this.#firstOffset, end)
      return null
    }
    const { timeMs, offsets, messages } = decodeBlock(value, this.#scan.selects)
    const before = this.#writer.length
    let stopped: number | null = null
    for (let count = 0; count < offsets.length && stopped === null; count++) {
      const at = this.#reverse ? offsets.length - 1 - count : count
      const offset = offsets[at]!
      if (offset < span.start || offset >= span.end) continue
      addToPage(this.#writer, offset, timeMs, messages[at]!)
      this.#messagesLeft--
      if (this.#isFull) stopped = this.#reverse ? offset : offset + 1
    }
    // The search for the slot moves other cursors, so it follows the last use of `value`.
    if (this.#writer.length > before) this.#slots?.add(segment, first, end)
    return stopped
  }
}
