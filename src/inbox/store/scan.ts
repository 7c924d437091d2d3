import type { Bounds, Cursor } from '../../kv/engine/engine.ts'
import type { Reader } from '../../kv/range/coprocessor.ts'
import { inboxEnd, rangeMetadataEnd, startOf } from './schema.ts'

/**
 * Calls `visit` for each stored session in `bounds`, skipping the queued messages. `visit` gets a cursor at the
 * session's first key, and may move it. If `visit` returns false, the scan stops and returns that session's key.
 * Otherwise the result is null.
 */
export function scanInboxes(
  reader: Reader,
  bounds: Bounds,
  visit: (start: Buffer, cursor: Cursor) => boolean,
): Buffer | null {
  const cursor = reader.cursor(bounds)
  try {
    for (let found = cursor.next(); found; ) {
      const start = startOf(cursor.key)
      if (start === null) {
        found = cursor.seek(rangeMetadataEnd(undefined)) // Skip the metadata keys at the start of the first range.
        continue
      }
      const own = Buffer.from(start)
      if (!visit(own, cursor)) return own
      found = cursor.seek(inboxEnd(own))
    }
  } finally {
    cursor.close()
  }
  return null
}
