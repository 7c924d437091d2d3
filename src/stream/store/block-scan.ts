import { asBuffer } from '../../base/bytes/binary.ts'
import { readTopic, topicStartsWith } from '../../domain/message.ts'
import { hasWildcard, topicMatches } from '../../domain/topic.ts'
import type { Cursor } from '../../kv/engine/engine.ts'
import { getMany } from '../../kv/range/boundary.ts'
import type { Reader } from '../../kv/range/coprocessor.ts'
import {
  INDEXED_LENGTH_MAX,
  indexedTopic,
  indexKey,
  NUMBER_BYTES,
  numberOf,
  type PartitionName,
  SEGMENT_PART,
  segmentPartKey,
  withNumber,
  withText,
} from './schema.ts'

/** A query or command stops after about this many rows or bytes of blocks, which takes a few ms. */
export const ROWS_MAX = 1_024
export const BYTES_MAX = 1024 * 1024
/** Opening the cursors of a segment costs as much as this many rows. */
const SEGMENT_ROWS = 16
/** A filter uses the index only if a segment has at most this many topics with its literal prefix. */
const TOPICS_MAX = 128
/** Maximum index entries read per segment, for all topics together. */
const ENTRIES_MAX = 256
/** A forward query ends once it has loaded this many blocks by key. Each costs about ten rows, mostly to decompress. */
const LOADED_MAX = 96
/** Maximum blocks that are loaded together. A call into RocksDB costs as much as the lookup in it. */
const BATCH_BLOCKS_MAX = 16
/** A span of at most this many offsets is cheaper to scan than to look up. */
const SHORT_SPAN = 8

/** The least that the index costs, in scanned rows: two seeks for each topic, and an entry and a load for each block. */
const INDEX_ROWS = { topic: 10, block: 3 }

export interface Span {
  start: number
  end: number
}

/** Receives a block. Returns null to continue, or the offset at which it stopped. `value` is valid only during the call. */
export type BlockVisitor = (end: number, value: Uint8Array) => number | null

/** Visits the blocks that may hold a filter's records, through the index if that is selective, within a budget. */
export class BlockScan {
  /** Tests the stored message at a position. Undefined if every message matches. */
  readonly selects: ((source: Buffer, at: number) => boolean) | undefined
  /** False once the filter has proved too broad for the index. */
  usesIndex: boolean
  /** Enables `LOADED_MAX` and `INDEX_ROWS`. A purge cannot use them, because every release must end it at the same offset. */
  isForwardQuery = false
  readonly #reader: Reader
  readonly #name: PartitionName
  readonly #filter: string
  /** The text of the filter before its first wildcard. */
  readonly #literal: string
  readonly #reverse: boolean
  #rows = ROWS_MAX
  #loaded = 0
  #bytes: number

  constructor(reader: Reader, name: PartitionName, filter: string | null, reverse: boolean, bytesMax = BYTES_MAX) {
    this.#reader = reader
    this.#name = name
    this.#filter = filter ?? ''
    this.#literal = this.#filter.split(/[+#]/, 1)[0]!
    this.#reverse = reverse
    this.#bytes = bytesMax
    this.usesIndex = this.hasPrefix
    if (filter === null) return
    // `a/#` also matches `a`.
    const prefix = Buffer.from(this.#literal.replace(/\/$/, ''))
    this.selects = (source, at) => topicStartsWith(source, at, prefix) && topicMatches(filter, readTopic(source, at))
  }

  /** Whether the filter has a literal prefix, without which the index is of no use. */
  get hasPrefix(): boolean {
    return this.#literal !== ''
  }

  get isExhausted(): boolean {
    return this.#rows <= 0 || this.#bytes <= 0 || this.#loaded >= LOADED_MAX
  }

  /** Visits a segment's blocks in a span that is not empty. Returns the offset up to which it has examined the span. */
  run(segment: number, span: Span, visit: BlockVisitor): number {
    this.#rows -= SEGMENT_ROWS
    const blocks = segmentPartKey(this.#name, segment, SEGMENT_PART.block)
    const cursor = this.#reader.cursor({
      start: blocks,
      end: segmentPartKey(this.#name, segment, SEGMENT_PART.block + 1),
    })
    try {
      const found = this.usesIndex && span.end - span.start > SHORT_SPAN ? this.#lookUp(segment, span, cursor) : null
      const reached = found === null ? this.#scan(cursor, blocks, span, visit) : this.#load(blocks, found, visit)
      if (found !== null && this.isForwardQuery) this.#loaded += found.ends.length
      return Math.min(Math.max(reached, span.start), span.end)
    } finally {
      cursor.close()
    }
  }

  #scan(cursor: Cursor, blocks: Uint8Array, { start, end }: Span, visit: BlockVisitor): number {
    if (this.#reverse) {
      const last = withNumber(blocks, end)
      for (let found = cursor.seek(last) || cursor.seekBefore(last); found;) {
        const blockEnd = numberOf(cursor.key)
        if (blockEnd <= start) break
        if (this.isExhausted && blockEnd < end) return blockEnd
        const stopped = this.#visit(visit, blockEnd, cursor.value)
        if (stopped !== null) return stopped
        found = cursor.seekBefore(withNumber(blocks, blockEnd))
      }
      return start
    }
    for (let found = cursor.seek(withNumber(blocks, start + 1)); found; found = cursor.next()) {
      const blockEnd = numberOf(cursor.key)
      const stopped = this.#visit(visit, blockEnd, cursor.value)
      if (stopped !== null) return stopped
      if (blockEnd >= end || this.isExhausted) return blockEnd
    }
    return end
  }

  /** Loads blocks in batches, which start small and shrink with the budget, because their sizes are unknown. */
  #load(blocks: Uint8Array, { ends, horizon }: Candidates, visit: BlockVisitor): number {
    let batch: (Uint8Array | undefined)[] = []
    let largestBytes = 1
    for (const [at, end] of ends.entries()) {
      if (this.#reverse && at > 0 && this.isExhausted) return end
      if (batch.length === 0) {
        const count = Math.max(1, Math.min(at, BATCH_BLOCKS_MAX, Math.floor(this.#bytes / largestBytes)))
        const keys = ends.slice(at, at + count).map((each) => withNumber(blocks, each))
        batch = getMany(this.#reader, keys)
      }
      const value = batch.shift()
      largestBytes = Math.max(largestBytes, value?.length ?? 0)
      const stopped = value === undefined ? null : this.#visit(visit, end, value)
      if (stopped !== null) return stopped
      if (!this.#reverse && this.isExhausted) return end
    }
    return horizon
  }

  #visit(visit: BlockVisitor, end: number, value: Uint8Array): number | null {
    this.#rows--
    this.#bytes -= value.length
    return visit(end, value)
  }

  /** Merges the index entries of the matching topics. Returns null if the filter is too broad for that. */
  #lookUp(segment: number, span: Span, blockCursor: Cursor): Candidates | null {
    const index = segmentPartKey(this.#name, segment, SEGMENT_PART.index)
    const end = segmentPartKey(this.#name, segment, SEGMENT_PART.index + 1)
    const cursor = this.#reader.cursor({ start: index, end })
    try {
      const topics = this.#topics(cursor, index)
      this.usesIndex = topics !== null
      if (topics === null) return null
      const blocks = segmentPartKey(this.#name, segment, SEGMENT_PART.block)
      // The span may end inside a block, whose index entries have a later end.
      const lastEnd = blockCursor.seek(withNumber(blocks, span.end)) ? numberOf(blockCursor.key) : span.end
      const each = Math.min(Math.ceil(ENTRIES_MAX / topics.length), this.isForwardQuery ? LOADED_MAX : ENTRIES_MAX)
      const all = new Set<number>()
      let horizon = this.#reverse ? span.start : lastEnd
      for (const topic of topics) {
        const prefix = indexKey(index, topic, 0).subarray(0, -NUMBER_BYTES)
        const bounds = this.#reverse ? { start: horizon, end: lastEnd } : { start: span.start, end: horizon }
        const ends = this.#entries(cursor, prefix, bounds, each + 1)
        // Beyond the entries that were read, this topic may have blocks that are unknown.
        if (ends.length > each) horizon = ends.at(-1)!
        for (const blockEnd of ends) all.add(blockEnd)
      }
      const ends = [...all].filter((blockEnd) => (this.#reverse ? blockEnd > horizon : blockEnd <= horizon))
      // If more entries follow, and a scan would have come this far at less cost, the rest of the segment is scanned.
      const indexRows = topics.length * INDEX_ROWS.topic + ends.length * INDEX_ROWS.block
      this.usesIndex = !this.isForwardQuery || horizon === lastEnd || horizon - span.start > indexRows
      if (!this.usesIndex) return null
      return { ends: ends.sort((a, b) => (this.#reverse ? b - a : a - b)), horizon }
    } finally {
      cursor.close()
    }
  }

  /** Returns up to `max` ends in (start, end] from the entries of one topic, in the order of the scan. */
  #entries(cursor: Cursor, prefix: Uint8Array, span: Span, max: number): number[] {
    // A step back costs as much as dozens of steps forward, so it is used only for a topic with too many entries.
    let ends = readEntries(cursor, prefix, span, max, false)
    if (this.#reverse) ends = ends.length < max ? ends.reverse() : readEntries(cursor, prefix, span, max, true)
    this.#rows -= 1 + ends.length
    return ends
  }

  #topics(cursor: Cursor, index: Uint8Array): string[] | null {
    const filter = this.#filter
    const literal = this.#literal
    if (!hasWildcard(filter)) return [indexedTopic(filter)]
    if (literal.length > INDEXED_LENGTH_MAX) return [indexedTopic(literal)]
    const topics = filter === `${literal}#` ? [literal.slice(0, -1)] : []
    const prefix = withText(index, literal)
    for (let found = cursor.seek(prefix), count = 0; found && startsWith(cursor.key, prefix); count++) {
      if (count === TOPICS_MAX) return null
      this.#rows--
      const topic = asBuffer(cursor.key).toString('utf8', index.length, cursor.key.length - NUMBER_BYTES - 1)
      if (topic.length === INDEXED_LENGTH_MAX || topicMatches(filter, topic)) topics.push(topic)
      found = cursor.seek(withText(index, `${topic}\u0001`))
    }
    return topics
  }
}

/** The ends of all blocks with matching topics up to the offset `horizon`, in the order of the scan. */
interface Candidates {
  ends: number[]
  horizon: number
}

function readEntries(
  cursor: Cursor,
  prefix: Uint8Array,
  { start, end }: Span,
  max: number,
  reverse: boolean,
): number[] {
  const ends: number[] = []
  let found = reverse ? cursor.seekBefore(withNumber(prefix, end + 1)) : cursor.seek(withNumber(prefix, start + 1))
  while (found && startsWith(cursor.key, prefix)) {
    const blockEnd = numberOf(cursor.key)
    if (blockEnd <= start || blockEnd > end || ends.push(blockEnd) === max) break
    found = reverse ? cursor.seekBefore(withNumber(prefix, blockEnd)) : cursor.next()
  }
  return ends
}

function startsWith(key: Uint8Array, prefix: Uint8Array): boolean {
  if (key.length < prefix.length) return false
  for (let at = prefix.length - 1; at >= 0; at--) if (key[at] !== prefix[at]) return false
  return true
}
