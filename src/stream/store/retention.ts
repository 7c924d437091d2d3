import { type Head, markBytesOf } from './schema.ts'

/** A segment closes at this fraction of the retention, by size or by age, within the bounds below. */
const SEGMENTS = 16
export const SEGMENT_BYTES = { min: 1024, max: 64 * 1024 * 1024 }
const SEGMENT_MS = { min: 100, max: 24 * 3_600_000 }
/** Reads hide a record that has outlived its segment's latest expiry by this long, for example after a shorter retention. */
const LATE_MS = 5_000
/** The head of a deleted partition stays this long, so that a delayed `configure` cannot create it again. */
const TOMBSTONE_MS = 3_600_000

/** A generation of dedup marks lasts at least this long, unless it reaches a quarter of the retention, and this size. */
const MARKS_MIN = { ms: 3_600_000, bytes: 64 * 1024 }

export function segmentBytesMax({ retentionBytes }: Head): number {
  return Math.min(Math.max(Math.floor(retentionBytes / SEGMENTS), SEGMENT_BYTES.min), SEGMENT_BYTES.max)
}

export function segmentMsMax({ retentionMs }: Pick<Head, 'retentionMs'>): number {
  return Math.min(Math.max(Math.floor(retentionMs / SEGMENTS), SEGMENT_MS.min), SEGMENT_MS.max)
}

/** Returns the time of the oldest record that a read may return. */
export function readableFromMs(head: Pick<Head, 'retentionMs'>, nowMs: number): number {
  return nowMs - head.retentionMs - segmentMsMax(head) - LATE_MS
}

/**
 * Whether the first segment must go. Dedup marks take up to half of the size limit from the records. The limit spares a
 * lone record in the open segment, however large.
 */
export function isOverRetention(head: Head, nowMs: number): boolean {
  if (head.messages === 0) return false
  if (head.expiryBaseMs + head.retentionMs <= nowMs) return true
  if (head.bytes + Math.min(markBytesOf(head), head.retentionBytes / 2) <= head.retentionBytes) return false
  return head.closed > 0 || head.messages > 1
}

/** Whether the previous generation of dedup marks must go. The marks of a stored record never do. */
export function areMarksExpired(head: Head, nowMs: number): boolean {
  if (markBytesOf(head) === 0 || (head.messages > 0 && head.oldestMs <= head.generationMs)) return false
  const isFull = head.marks!.current >= Math.max(head.retentionBytes / 4, MARKS_MIN.bytes)
  return isFull || nowMs - head.generationMs >= MARKS_MIN.ms
}

/** Whether the partition has marks from before 0.3.0. */
export function hasUncountedMarks(head: Head): boolean {
  return head.marks === undefined && head.publishers + head.generation > 0
}

/** Returns the time from which retention has work on a partition that does not change, or Infinity if it never has. */
export function retentionDueMs(head: Head): number {
  const never = Number.POSITIVE_INFINITY
  if (head.dropFrom < head.dropTo || hasUncountedMarks(head) || isOverRetention(head, 0) || areMarksExpired(head, 0))
    return 0
  return Math.min(
    head.messages > 0 ? head.expiryBaseMs + head.retentionMs : never,
    areMarksExpired(head, never) ? head.generationMs + MARKS_MIN.ms : never,
    head.removedMs > 0 ? head.removedMs + TOMBSTONE_MS : never,
  )
}

export function isTombstoneExpired(head: Head, nowMs: number): boolean {
  return head.removedMs > 0 && head.dropFrom === head.dropTo && head.removedMs + TOMBSTONE_MS <= nowMs
}
