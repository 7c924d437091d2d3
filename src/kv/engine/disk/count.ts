import { DamageError } from '../damage.ts'
import type { Cursor } from '../engine.ts'

/**
 * The size of a column family is counted exactly, instead of estimated, if it has fewer entries and bytes than these
 * limits.
 */
const COUNTED_ROWS = 64
const COUNTED_BYTES = 64 * 1024

/**
 * Adds up the key and value sizes of a column family until a row or byte limit is reached, or damage is met.
 * `all` is true if the whole family was counted.
 */
export function countFirst(open: () => Cursor): { bytes: number; all: boolean } {
  let bytes = 0
  let all = false
  let cursor: Cursor | undefined
  try {
    cursor = open()
    for (let rows = 0; rows < COUNTED_ROWS && bytes < COUNTED_BYTES && !all; rows++) {
      all = !cursor.next()
      bytes += cursor.key.length + cursor.value.length
    }
  } catch (error) {
    if (!(error instanceof DamageError)) throw error
  } finally {
    cursor?.close()
  }
  return { bytes, all }
}
