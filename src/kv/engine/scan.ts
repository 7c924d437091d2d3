import type { Cursor } from './engine.ts'

/** The `msMax` of periodic scans. They can wait for a compaction, and must not stall the node. */
export const PERIODIC_SCAN_MS_MAX = 200

/** A cursor has exceeded its `msMax`. Nothing is damaged, and the scan can be repeated later. */
export class ScanTimeout extends Error {}

export interface Row<Bytes = Uint8Array> {
  key: Bytes
  value: Bytes
}

/**
 * Iterates over the rows of a new cursor, and closes the cursor when the loop ends, breaks or throws. A row is valid only
 * until the next one is read.
 */
export function* rowsOf(cursor: Cursor): Generator<Pick<Cursor, 'key' | 'value'>, void> {
  try {
    while (cursor.next()) yield cursor
  } finally {
    cursor.close()
  }
}

/** Like {@link rowsOf}, but each row is a copy that stays valid. */
export function* copiedRows(cursor: Cursor): Generator<Row, void> {
  for (const { key, value } of rowsOf(cursor)) yield { key: new Uint8Array(key), value: new Uint8Array(value) }
}

/** Returns the result of `read` for the first row of a new cursor, or null if it has no rows. Closes the cursor. */
export function readFirst<Result>(cursor: Cursor, read: (row: Pick<Cursor, 'key' | 'value'>) => Result): Result | null {
  try {
    return cursor.next() ? read(cursor) : null
  } finally {
    cursor.close()
  }
}
