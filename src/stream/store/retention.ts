import type { Head } from './schema.ts'

/** A segment closes at this fraction of the retention, by size or by age, within the bounds below. */
const SEGMENTS = 16
const SEGMENT_BYTES = { min: 1024, max: 64 * 1024 * 1024 }
const SEGMENT_MS = { min: 100, max: 24 * 3_600_000 }
/** Reads hide a record that has outlived its segment's latest expiry by this long, for example after a shorter retention. */
const LATE_MS = 5_000
/** The head of a deleted partition stays this long, so that a delayed `configure` cannot create it again. */
const TOMBSTONE_MS = 3_600_000

export function segmentBytesMax({ retentionBytes }: Head): number {
  return Math.min(Math.max(Math.floor(retentionBytes / SEGMENTS), SEGMENT_BYTES.min), SEGMENT_BYTES.max)
}

export function segmentMsMax({ retentionMs }: Head): number {
  return Math.min(Math.max(Math.floor(retentionMs / SEGMENTS), SEGMENT_MS.min), SEGMENT_MS.max)
}

/** Returns the time of the oldest record that a read may return. */
export function readableFromMs(head: Head, nowMs: number): number {
  return nowMs - head.retentionMs - segmentMsMax(head) - LATE_MS
}

/** Whether the first segment must go. The size limit spares a lone record in the open segment, however large. */
export function isOverRetention(head: Head, nowMs: number): boolean {
  if (head.messages === 0) return false
  if (head.expiryBaseMs + head.retentionMs <= nowMs) return true
  if (head.bytes <= head.retentionBytes) return false
  return head.closed > 0 || head.messages > 1
}

/** Whether the partition has records, expired segments or a tombstone. Otherwise retention has nothing to do for it. */
export function mayExpire(head: Head): boolean {
  return head.messages > 0 || head.dropFrom < head.dropTo || head.removedMs > 0
}

export function isTombstoneExpired(head: Head, nowMs: number): boolean {
  return head.removedMs > 0 && head.dropFrom === head.dropTo && head.removedMs + TOMBSTONE_MS <= nowMs
}
