import { compareBytes } from '../../kv/engine/bytes.ts'
import type { Bounds, Cursor } from '../../kv/engine/engine.ts'
import type { Reader } from '../../kv/range/coprocessor.ts'
import { inboxEnd, rangeMetadataEnd, startOf } from './schema.ts'

/**
 * Calls `visit` for each stored session in `bounds`, skipping the queued messages. `visit` gets a cursor at the
 * session's first key, and may move it up to the first key after the session. If `visit` returns false, the scan
 * stops and returns that session's key. Otherwise the result is null.
 */
export function scanInboxes(
  reader: Reader,
  bounds: Bounds,
  visit: (start: Buffer, cursor: Cursor) => boolean,
): Buffer | null {
  const cursor = inboxCursor(reader, bounds)
  try {
    for (let found = cursor.next(); found;) {
      const start = startOf(cursor.key)
      if (start === null) {
        found = cursor.seek(rangeMetadataEnd(undefined)) // Skip the metadata keys at the start of the first range.
        continue
      }
      const own = Buffer.from(start)
      if (!visit(own, cursor)) return own
      found = skipInbox(cursor, own)
    }
  } finally {
    cursor.close()
  }
  return null
}

/**
 * Opens a cursor for a scan that reads only the first records of each inbox. The caller must not step beyond the queue's
 * state: the entries follow, and a drained queue leaves millions of deleted keys there, which take seconds to step over.
 */
export function inboxCursor(reader: Reader, bounds: Bounds): Cursor {
  return reader.cursor({ ...bounds, noReadAhead: true })
}

/** Moves the cursor to the first key after an inbox, and returns false if there is none. */
export function skipInbox(cursor: Cursor, start: Uint8Array): boolean {
  const end = inboxEnd(start)
  return cursor.valid && (compareBytes(cursor.key, end) >= 0 || cursor.seek(end))
}
