import { compareBytes } from '../engine/bytes.ts'
import type { Reader } from '../range/coprocessor.ts'
import type { RecordPage, RecordScan, StoredRecord } from './contract.ts'
import { RECORD_LIMITS } from './limits.ts'
import { decodeRecord, decodeRecordKey, recordBounds, recordKey } from './schema.ts'

/**
 * Reads one page of records. The scan always stays within `tenant` and `prefix`, even if the cursor `after` points
 * outside them.
 */
export function scanRecords(reader: Reader, { table, tenant, prefix, after, reverse, limit }: RecordScan): RecordPage {
  let { start, end } = recordBounds(table, tenant, prefix)
  if (after) {
    // The page must exclude `after`, the last record of the previous page. So a forward scan starts at that name plus
    // U+0000, which is the smallest name that sorts after it.
    const key = recordKey({ table, tenant: after.tenant, name: reverse ? after.name : `${after.name}\0` })
    if (reverse && compareBytes(key, end) < 0) end = key
    if (!reverse && compareBytes(key, start) > 0) start = key
  }
  const records: StoredRecord[] = []
  if (compareBytes(start, end) >= 0) return { records, next: null }
  const recordsMax = Math.min(limit, RECORD_LIMITS.pageMax)
  const cursor = reader.cursor({ start, end })
  try {
    let bytes = 0
    let found = reverse ? cursor.seekBefore() : cursor.next()
    while (found) {
      const record = decodeRecord(decodeRecordKey(cursor.key), cursor.value)
      records.push(record)
      bytes += record.value.length
      found = reverse ? cursor.seekBefore(recordKey(record)) : cursor.next()
      if (found && (records.length >= recordsMax || bytes >= RECORD_LIMITS.pageBytesMax)) {
        return { records, next: { tenant: record.tenant, name: record.name } }
      }
    }
    return { records, next: null }
  } finally {
    cursor.close()
  }
}
