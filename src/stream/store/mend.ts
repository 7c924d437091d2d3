import { readFirst } from '../../kv/engine/scan.ts'
import { type Mend, under } from '../../kv/mend/mend.ts'
import { decodeBlock, indexKeysOf } from './block.ts'
import { Partition } from './partition.ts'
import {
  AREA,
  createHead,
  decodeHead,
  decodeSegment,
  encodeHead,
  encodePurged,
  encodeSegment,
  HEAD_PART,
  type Head,
  headKey,
  headPartKey,
  NUMBER_BYTES,
  numberOf,
  OFFSET_MAX,
  type PartitionName,
  parseKey,
  SEGMENT_PART,
  type Segment,
  segmentKey,
  segmentNumberAt,
  segmentPartKey,
  streamOf,
  withNumber,
} from './schema.ts'
import { Transaction } from './transaction.ts'

/** A retention that deletes nothing, for a partition whose own is lost. */
export const KEEP_ALL = { retentionMs: 36_500 * 86_400_000, retentionBytes: 2 ** 50 }

/** Rebuilds indexes, directories and heads from the blocks. A lost block counts as purged. */
export function mendPartitions(mend: Mend): void {
  for (const name of mend.owners('stream', (key) => parseKey(key).name)) {
    const head = mend.read('stream', headKey(name), decodeHead)
    if (head !== null && head.removedMs > 0) continue
    const directory = under(headPartKey(name, HEAD_PART.directory))
    const segments = Array.from(mend.rows('stream', directory), ({ value }) => decodeSegment(value))
    if (head?.open) segments.push(head.open)
    for (const { number, messages, bytes } of segments) {
      if (!mend.affects('stream', under(segmentKey(name, number)))) continue
      const found = reindex(mend, name, number)
      const missing = { messages: messages - found.messages, bytes: bytes - found.bytes }
      if (missing.messages > 0)
        mend.set('stream', segmentPartKey(name, number, SEGMENT_PART.purged), encodePurged(missing))
    }
    if (mend.mayHaveLost('stream', headKey(name)) || (head !== null && mend.affects('stream', directory))) {
      rebuildHead(mend, name, head, segments)
    }
  }
}

/** Makes a segment's index match its blocks, and returns the totals and bounds of those. */
function reindex(mend: Mend, name: PartitionName, number: number): Segment {
  const totals = { messages: 0, bytes: 0, purgedMessages: 0, purgedBytes: 0 }
  const segment = { number, start: OFFSET_MAX, end: 0, oldestMs: 0, newestMs: 0, ...totals }
  const index = segmentPartKey(name, number, SEGMENT_PART.index)
  const ends = new Set<number>()
  for (const { key, value } of mend.rows('stream', under(segmentPartKey(name, number, SEGMENT_PART.block)))) {
    const { timeMs, offsets, messages } = decodeBlock(value)
    segment.start = Math.min(segment.start, offsets[0]!)
    segment.end = numberOf(key)
    segment.oldestMs ||= timeMs
    segment.newestMs = timeMs
    segment.messages += messages.length
    segment.bytes += value.length
    ends.add(segment.end)
    for (const entry of indexKeysOf(index, segment.end, messages).values()) {
      mend.restore('stream', entry, new Uint8Array(0))
      segment.bytes += entry.length
    }
  }
  for (const { key } of mend.rows('stream', under(index))) if (!ends.has(numberOf(key))) mend.set('stream', key, null)
  return segment
}

function rebuildHead(mend: Mend, name: PartitionName, stored: Head | null, segments: Segment[]): void {
  // The catalog configures a head again if its version is 0.
  const head = stored ?? { ...createHead(), ...KEEP_ALL, generationMs: mend.nowMs }
  const listed = new Set(segments.map(({ number }) => number))
  for (
    let number = segmentFrom(mend, name, head.dropTo);
    number !== null;
    number = segmentFrom(mend, name, number + 1)
  ) {
    head.nextSegment = Math.max(head.nextSegment, number + 1)
    if (listed.has(number)) continue
    const segment = reindex(mend, name, number)
    if (segment.messages === 0) continue
    mend.set('stream', segmentPartKey(name, number, SEGMENT_PART.purged), null)
    mend.set('stream', withNumber(headPartKey(name, HEAD_PART.directory), segment.end), encodeSegment(segment))
    segments.push(segment)
  }
  const [first] = segments.sort((a, b) => a.number - b.number)
  const last = segments.at(-1)
  head.closed = segments.length - (head.open === null ? 0 : 1)
  head.messages = segments.reduce((sum, each) => sum + each.messages - each.purgedMessages, 0)
  head.bytes = segments.reduce((sum, each) => sum + each.bytes - each.purgedBytes, 0)
  head.oldestMs = first?.oldestMs ?? 0
  head.expiryBaseMs = first?.newestMs ?? 0
  head.newestMs = last?.newestMs ?? 0
  if (stored !== null) return mend.set('stream', headKey(name), encodeHead(head))
  Object.assign(head, { firstOffset: first?.start ?? 0, nextOffset: last?.end ?? 0, lastMs: head.newestMs })
  mend.clear('stream', under(headPartKey(name, HEAD_PART.marks)))
  mend.set('stream', headKey(name), encodeHead(head))
  // As after a recovery, the offsets jump, because those after the last readable block may have been used.
  const txn = new Transaction(mend.reader('stream'), { nowMs: mend.nowMs, index: 0, boundary: {} })
  const partition = new Partition(txn, name)
  partition.apply({ type: 'recovered', name })
  partition.finish()
  for (const write of txn.writes) mend.write('stream', write)
}

/** Returns the number of the first stored segment from `number` on. */
function segmentFrom(mend: Mend, name: PartitionName, number: number): number | null {
  const cursor = mend.reader('stream').cursor({ start: segmentKey(name, number), end: segmentKey(name, OFFSET_MAX) })
  return readFirst(cursor, ({ key }) => segmentNumberAt(name, key))
}

export function nameStreamRecord(key: Uint8Array): string {
  const { name, rest } = parseKey(key)
  const { tenant, id } = streamOf(name)
  const isBlock = rest[0] === AREA.segments && rest[NUMBER_BYTES + 1] === SEGMENT_PART.block
  // The bound of a span may be shorter or longer than a key.
  const end = numberOf(Buffer.concat([rest], 2 * (NUMBER_BYTES + 1)))
  const record = isBlock ? `block of messages up to offset ${end - 1}` : 'index'
  return `${record} of partition ${name.charCodeAt(name.length - 1)} of the stream with id ${JSON.stringify(id)} of tenant ${JSON.stringify(tenant)}`
}
