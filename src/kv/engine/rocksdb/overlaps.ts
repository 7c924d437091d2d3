import type { Span } from '../engine.ts'
import type { File } from './manifest.ts'

/**
 * Finds where a family's files may still hold values of `spans` that were deleted or overwritten up to the sequence
 * number `sequence`. Returns one key inside each such file and span.
 *
 * A flush or compaction keeps only the newest version of a key, because the binding takes no snapshots. An old value
 * therefore exists only beneath a newer file that covers its key. The writes up to `sequence` must be flushed.
 */
export function findOverlaps(files: ReadonlyMap<number, File>, spans: readonly Span[], sequence: number): Uint8Array[] {
  // Newer data comes first.
  const old = [...files.values()]
    .filter(({ firstSequence }) => firstSequence <= sequence)
    .sort((a, b) => a.level - b.level || b.firstSequence - a.firstSequence)
  const keys: Uint8Array[] = []
  for (const { start, end } of spans) {
    const inside = old.filter((file) => isBefore(file.firstKey, end) && reaches(file, start))
    for (const [at, lower] of inside.entries()) {
      const from = later(start, lower.firstKey)
      for (let above = 0; above < at; above++) {
        const upper = inside[above]!
        if (upper.level === lower.level && lower.level > 0) break
        const first = later(from, upper.firstKey)
        if (!reaches(upper, first) || !reaches(lower, first)) continue
        keys.push(inner(first, upper, lower))
        break
      }
    }
  }
  return keys
}

function isBefore(a: Uint8Array, b: Uint8Array): boolean {
  return Buffer.compare(a, b) < 0
}

function later(a: Uint8Array, b: Uint8Array): Uint8Array {
  return isBefore(a, b) ? b : a
}

/** Whether the file's keys extend to `key` or beyond. */
function reaches({ lastKey, endsBeforeLastKey }: File, key: Uint8Array): boolean {
  return Buffer.compare(key, lastKey) < (endsBeforeLastKey ? 0 : 1)
}

/**
 * Returns `key`, or a key just before it if a file ends there. Padding appends bytes to the result, and RocksDB drops a
 * tombstone that lies outside the files beneath it.
 */
function inner(key: Uint8Array, ...files: File[]): Uint8Array {
  const last = key.at(-1)
  if (last === undefined || !files.some(({ lastKey }) => Buffer.compare(lastKey, key) === 0)) return key
  return last === 0 ? inner(key.subarray(0, -1), ...files) : Uint8Array.of(...key.subarray(0, -1), last - 1, 0xff)
}
