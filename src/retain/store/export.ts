/**
 * The query that reads retained messages in bulk, for a backup. Unlike a query by topic filter, it covers `$` topics
 * and all tenants.
 */
import { compareBytes, earlierEnd, laterStart } from '../../kv/engine/bytes.ts'
import type { Scan } from '../../kv/engine/engine.ts'
import type { QueryContext, Reader } from '../../kv/range/coprocessor.ts'
import { afterUsageIndex, isLive, slotBytes } from './schema.ts'

export interface ExportQuery {
  type: 'export'
  from: Uint8Array
  to: Uint8Array
}

export interface ExportResult {
  type: 'export'
  slots: [key: Uint8Array, value: Uint8Array][]
  /** The key at which the next page starts, which may be in the next range. Null after the last page. */
  next: Uint8Array | null
}

/** Maximum size of one page in a bulk read of retained messages. A single larger message gets a page of its own. */
const PAGE_BYTES_MAX = 2 ** 20
/**
 * Maximum number of keys that one bulk read of retained messages scans. On RocksDB, each key blocks the event loop for
 * about 3 us.
 */
const PAGE_KEYS_MAX = 4_000

export function exportPage({ from, to }: ExportQuery, reader: Reader, context: QueryContext): ExportResult {
  const start = laterStart(from, context.boundary.start)!
  const end = earlierEnd(to, context.boundary.end)!
  const result: ExportResult = { type: 'export', slots: [], next: compareBytes(end, to) < 0 ? end : null }
  if (compareBytes(start, end) >= 0) return result
  const cursor = reader.cursor({ start, end })
  try {
    for (let found = cursor.next(), keys = 0, bytes = 0; found; keys++) {
      const { key, value } = cursor
      const behind = afterUsageIndex(key)
      if (behind !== null) {
        found = cursor.seek(behind)
        continue
      }
      bytes += slotBytes(key, value)
      if (keys >= PAGE_KEYS_MAX || (bytes > PAGE_BYTES_MAX && result.slots.length > 0)) {
        return { ...result, next: Buffer.from(key) }
      }
      if (isLive(value, context.nowMs)) result.slots.push([Buffer.from(key), Buffer.from(value)])
      found = cursor.next()
    }
    return result
  } finally {
    cursor.close()
  }
}

/**
 * Returns the span of keys that a bulk read of retained messages will scan, so that they can be prefetched from disk.
 */
export function exportScan({ from, to }: ExportQuery): Scan | null {
  return compareBytes(from, to) < 0 ? { start: from, end: to, keysMax: PAGE_KEYS_MAX, bytesMax: PAGE_BYTES_MAX } : null
}
