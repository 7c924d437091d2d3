/** The commands that delete data in the range of a segment, which need not be the range of its head. */
import type { Span } from '../../kv/engine/engine.ts'
import { readFirst } from '../../kv/engine/scan.ts'
import { decodeBlock, encodeBlock, firstOfBlock, indexKeysOf } from './block.ts'
import { BlockScan } from './block-scan.ts'
import type { DropCommand, PurgeCommand, Responses, StreamCommand } from './codec.ts'
import { SEGMENT_BYTES } from './retention.ts'
import {
  decodePurged,
  encodePurged,
  numberOf,
  OFFSET_MAX,
  type PartitionName,
  SEGMENT_PART,
  segmentKey,
  segmentNumberAt,
  segmentPartKey,
  withNumber,
} from './schema.ts'
import type { Transaction } from './transaction.ts'

/** A purge examines fewer bytes than a read, because each record may also cost the deletion of an index entry. */
const PURGE_BYTES_MAX = 256 * 1024

/** The number of blocks from which the size of an expired segment is estimated. */
const SAMPLES = 8

/** Whether the command drops a segment of a deleted stream, rather than one that has expired. */
export function isRemoval(command: StreamCommand): boolean {
  return command.type === 'drop' && command.end === OFFSET_MAX
}

export function drop(txn: Transaction, command: DropCommand): Responses['drop'] {
  const { name, segment, end } = command
  const last = Math.min(end, segmentNumberAt(name, txn.boundary.end) ?? end)
  const cursor = txn.reader.cursor({ start: segmentKey(name, segment), end: segmentKey(name, last) })
  const number = readFirst(cursor, ({ key }) => segmentNumberAt(name, key))
  if (number === null) return last
  const write = { type: 'deleteRange', ...spanOf(name, number) } as const
  txn.write(isRemoval(command) ? write : { ...write, expiredBytes: estimateBytes(txn, name, number) })
  return number + 1
}

function spanOf(name: PartitionName, segment: number): Span {
  return { start: segmentKey(name, segment), end: segmentKey(name, segment + 1) }
}

/** Estimates a segment's size from evenly spaced records. Only the head knows it, which may be in another range. */
function estimateBytes(txn: Transaction, name: PartitionName, segment: number): number {
  const [blocks, index] = [SEGMENT_PART.block, SEGMENT_PART.index].map((part) => segmentPartKey(name, segment, part))
  const cursor = txn.reader.cursor({ start: blocks, end: index })
  try {
    if (!cursor.next()) return 0
    const first = firstOfBlock(cursor.value).offset
    cursor.seekBefore()
    const step = (numberOf(cursor.key) - first) / SAMPLES
    let bytes = 0
    for (let sample = 0; sample < SAMPLES; sample++) {
      cursor.seek(withNumber(blocks!, first + Math.floor(sample * step) + 1))
      const { messages } = decodeBlock(cursor.value)
      let blockBytes = cursor.key.length + cursor.value.length
      for (const key of indexKeysOf(index!, 0, messages).values()) blockBytes += key.length
      bytes += (blockBytes / messages.length) * step
    }
    // Offsets have gaps after a purge or a recovery.
    return Math.min(Math.round(bytes), SEGMENT_BYTES.max)
  } finally {
    cursor.close()
  }
}

/** Rewrites the blocks without the matching records, and deletes the index entries that only those needed. */
export function purge(txn: Transaction, { name, segment, start, end, filter }: PurgeCommand): Responses['purge'] {
  const partKey = (part: number) => segmentPartKey(name, segment, part)
  const [blocks, index] = [partKey(SEGMENT_PART.block), partKey(SEGMENT_PART.index)]
  const totals = decodePurged(txn.reader.get(partKey(SEGMENT_PART.purged)))
  const before = totals.messages
  const scan = new BlockScan(txn.reader, name, filter, false, PURGE_BYTES_MAX)
  const next = scan.run(segment, { start, end }, (blockEnd, value) => {
    const { timeMs, offsets, messages } = decodeBlock(value)
    const keeps = offsets.map(
      (offset, at) => offset < start || offset >= end || scan.selects?.(messages[at]!, 0) === false,
    )
    if (!keeps.includes(false)) return null
    const kept = {
      timeMs,
      offsets: offsets.filter((_, at) => keeps[at]),
      messages: messages.filter((_, at) => keeps[at]),
    }
    const key = withNumber(blocks, blockEnd)
    const rewritten = kept.offsets.length === 0 ? null : encodeBlock(kept)
    txn.write(rewritten === null ? { type: 'delete', key } : { type: 'put', key, value: rewritten })
    totals.messages += offsets.length - kept.offsets.length
    totals.bytes += value.length - (rewritten?.length ?? 0)
    const needed = indexKeysOf(index, blockEnd, kept.messages)
    for (const [topic, entry] of indexKeysOf(index, blockEnd, messages)) {
      if (needed.has(topic)) continue
      txn.write({ type: 'delete', key: entry })
      totals.bytes += entry.length
    }
    return null
  })
  const count = totals.messages - before
  if (count > 0)
    txn.write({
      type: 'put',
      key: partKey(SEGMENT_PART.purged),
      value: encodePurged(totals),
      erases: spanOf(name, segment),
    })
  const cursor = txn.reader.cursor({ start: blocks, end: partKey(SEGMENT_PART.block + 1) })
  try {
    const oldestMs = cursor.next() ? firstOfBlock(cursor.value).timeMs : 0
    const newestMs = cursor.seekBefore() ? firstOfBlock(cursor.value).timeMs : 0
    return { count, next, purged: { ...totals, oldestMs, newestMs } }
  } finally {
    cursor.close()
  }
}
