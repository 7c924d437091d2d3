import { compareBytes } from '../../kv/engine/bytes.ts'
import type { Bounds, Cursor } from '../../kv/engine/engine.ts'
import type { Reader } from '../../kv/range/coprocessor.ts'
import { inboxEnd, isEntryKey, rangeMetadataEnd, startOf } from './schema.ts'

/** The cursor steps over at most this many keys to reach the next inbox. Then it seeks, which costs ten steps. */
const STEPS_BEFORE_SEEK = 8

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
  const cursor = reader.cursor(bounds)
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
 * Moves the cursor to the first key after an inbox, and returns false if there is none. It seeks past queue entries,
 * because stepping would read their payloads.
 */
export function skipInbox(cursor: Cursor, start: Uint8Array): boolean {
  const end = inboxEnd(start)
  let found = cursor.valid
  for (let left = STEPS_BEFORE_SEEK; found && compareBytes(cursor.key, end) < 0; left--) {
    found = left > 0 && !isEntryKey(cursor.key, start) ? cursor.next() : cursor.seek(end)
  }
  return found
}
