import type { Cursor } from '../engine.ts'

/** The size of a family with fewer entries and bytes than this is counted exactly. */
const COUNTED_ROWS = 64
const COUNTED_BYTES = 64 * 1024

/** Sums the bytes of a family's first entries. `all` is true if that was the whole family. Closes the cursor. */
export function countFirst(cursor: Cursor): { bytes: number; all: boolean } {
  let bytes = 0
  let all = false
  for (let rows = 0; rows < COUNTED_ROWS && bytes < COUNTED_BYTES && !all; rows++) {
    all = !cursor.next()
    bytes += cursor.key.length + cursor.value.length
  }
  cursor.close()
  return { bytes, all }
}
