import { hashText } from '../base/bytes/hash.ts'
import { BrokerError } from '../base/errors.ts'
import { isShared, isValidTopicFilter } from '../domain/topic.ts'
import type { StreamRecord, StreamRef, StreamStore } from './contract.ts'
import { BOUNDS_ONLY, nextSpan, partitionsFor, recordBytes, Span } from './span.ts'

export const QUERY_LIMIT_MAX = 10_000
/** A page may exceed this by one record. */
const PAGE_BYTES_MAX = 4 * 1024 * 1024
/** The bounds of one read of a partition. */
const READ_MESSAGES_MAX = 1_024
const READ_BYTES_MAX = 256 * 1024
/** A call reads each partition once, and then makes at most this many further reads. */
const READS_MAX = 32
/** A query may make one more read for this many records that it returns, because an index read yields fewer than 100. */
const RECORDS_PER_READ = 64
/** Maximum concurrent requests of one call. */
const CONCURRENCY = 8
/** The end of a span until its first read reports the end of the partition. */
const OPEN_END = Number.MAX_SAFE_INTEGER

export interface StreamQuery {
  /** A topic or topic filter. Null selects all topics. */
  filter: string | null
  /** The span of record times, in cluster time. `toMs` is exclusive, and null means no bound. A cursor overrides both. */
  fromMs: number | null
  toMs: number | null
  /** Newest first. */
  reverse: boolean
  limit: number
  /** The `next` of the previous page of a query with the same filter and direction. */
  cursor: string | null
}

/** The work for a page is bounded, so it may be short or empty without being the last. */
export interface StreamQueryPage {
  records: StreamRecord[]
  /** Null on the last page. */
  next: string | null
  /** Set if records after the cursor of a forward query were gone. */
  gap?: true
}

type Source = Pick<StreamStore, 'seek' | 'read'>

/**
 * Returns one page of a stream's records, merged by time over its partitions. Records that are appended after the first
 * page are left out, so paging ends on a busy stream too.
 */
export async function queryStream(store: Source, stream: StreamRef, query: StreamQuery): Promise<StreamQueryPage> {
  validate(query)
  const { filter, reverse, limit, cursor } = query
  const spans = cursor === null ? await seekSpans(store, stream, query) : parseCursor(cursor, stream, query)
  let hasGap = false
  const read = async (span: Span, messages: number, bytes: number) => {
    const { partition, start } = span
    const end = span.end === OPEN_END ? null : span.end
    const bounds = { messagesMax: Math.min(messages, READ_MESSAGES_MAX), bytesMax: Math.min(bytes, READ_BYTES_MAX) }
    const page = await store.read(stream, partition, { filter, start, end, reverse, ...bounds })
    hasGap ||= cursor !== null && !reverse && page.firstOffset > start
    span.add(page)
  }
  const open = spans.filter((span) => !span.isFinished)
  const share = (total: number) => Math.min(total, Math.ceil((2 * total) / open.length))
  let buffered = 0
  await inGroups(open, async (span) => {
    await read(span, Math.min(limit, share(limit) + 8), share(PAGE_BYTES_MAX / 2))
    buffered += span.bytes
    // Only very large records get here. The span remembers the time of its first, which is enough for the merge.
    if (buffered > 4 * PAGE_BYTES_MAX) span.unread()
  })

  const records: StreamRecord[] = []
  let bytes = 0
  let reads = 0
  while (records.length < limit && bytes < PAGE_BYTES_MAX) {
    const span = nextSpan(open)
    if (span === null) break
    const record = span.first
    if (record === null) {
      if (reads++ >= READS_MAX + Math.floor(records.length / RECORDS_PER_READ)) break
      await read(span, limit - records.length, PAGE_BYTES_MAX - bytes)
      continue
    }
    span.shift()
    records.push(record)
    bytes += recordBytes(record)
  }
  for (const span of open) span.unread()
  const next = open.every((span) => span.isFinished) ? null : formatCursor(spans, stream, query)
  return hasGap ? { records, next, gap: true } : { records, next }
}

function validate({ filter, fromMs, toMs, limit }: StreamQuery): void {
  if (filter !== null && (isShared(filter) || !isValidTopicFilter(filter)))
    throw new BrokerError('INVALID_ARGUMENT', 'The filter must be a topic or a topic filter that is not shared')
  if (!Number.isInteger(limit) || limit < 1 || limit > QUERY_LIMIT_MAX)
    throw new BrokerError('INVALID_ARGUMENT', `The limit must be a whole number from 1 to ${QUERY_LIMIT_MAX}`)
  if (!Number.isFinite(fromMs ?? 0) || !Number.isFinite(toMs ?? 0))
    throw new BrokerError('INVALID_ARGUMENT', 'The bounds of the time range must be valid times')
  if (fromMs !== null && toMs !== null && fromMs > toMs)
    throw new BrokerError('INVALID_ARGUMENT', 'The start of the time range is after its end')
}

async function seekSpans(store: Source, stream: StreamRef, query: StreamQuery): Promise<Span[]> {
  const { filter, fromMs, toMs, reverse } = query
  const spans = partitionsFor(filter, stream.partitions).map((partition) => new Span(partition, 0, OPEN_END, reverse))
  await inGroups(spans, async (span) => {
    // The end comes first: a record that is appended after the seek of the start may be older than `fromMs`.
    if (toMs !== null) span.end = await store.seek(stream, span.partition, toMs)
    else if (fromMs !== null) span.end = (await store.read(stream, span.partition, BOUNDS_ONLY)).nextOffset
    if (fromMs !== null) span.start = await store.seek(stream, span.partition, fromMs)
  })
  return spans
}

/** Works on all items, with a bounded number at a time. */
export async function inGroups<Item>(items: readonly Item[], work: (item: Item) => Promise<void>): Promise<void> {
  for (let at = 0; at < items.length; at += CONCURRENCY) await Promise.all(items.slice(at, at + CONCURRENCY).map(work))
}

/** A cursor is `STREAM_ID.CHECKSUM.OFFSETS` in base64url. The offsets are each span's start and length, in base 36. */
function formatCursor(spans: readonly Span[], stream: StreamRef, query: StreamQuery): string {
  const numbers = spans.flatMap(({ start, end }) => (start < end ? [start, end - start] : [0, 0]))
  const offsets = numbers.map((each) => each.toString(36)).join(',')
  return Buffer.from(`${stream.id}.${checksum(offsets, query)}.${offsets}`).toString('base64url')
}

function parseCursor(cursor: string, stream: StreamRef, query: StreamQuery): Span[] {
  const invalid = (cause: string) =>
    new BrokerError('INVALID_ARGUMENT', `The cursor ${cause}. Start again without a cursor.`)
  const parts = /^(\w+)\.(\w+)\.([0-9a-z,]{1,1600})$/.exec(Buffer.from(cursor, 'base64url').toString('latin1'))
  if (parts === null) throw invalid('is malformed')
  const [, id, sum, offsets = ''] = parts
  if (id !== stream.id) throw invalid('belongs to another stream, or to a deleted one with this name')
  if (sum !== checksum(offsets, query)) throw invalid('is damaged, or belongs to another filter or order')
  const partitions = partitionsFor(query.filter, stream.partitions)
  const numbers = offsets.split(',').map((each) => Number.parseInt(each, 36))
  if (numbers.length !== 2 * partitions.length || !numbers.every((each) => each < OPEN_END / 2))
    throw invalid('is malformed')
  return partitions.map((partition, at) => {
    const start = numbers[2 * at]!
    return new Span(partition, start, start + numbers[2 * at + 1]!, query.reverse)
  })
}

function checksum(offsets: string, { filter, reverse }: StreamQuery): string {
  return (hashText(`${offsets}/${reverse}/${filter ?? ''}`) >>> 0).toString(36)
}
