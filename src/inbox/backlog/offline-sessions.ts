/** Finds the offline sessions whose expiry will soon discard a backlog. */

import type { Reader } from '../../kv/range/coprocessor.ts'
import { SESSION_RECORD, type Session, sessionEndMs } from '../sessions/store/session-record.ts'
import { readRecord } from '../store/records.ts'
import { keyOf } from '../store/schema.ts'
import type { OfflinePeriod, TrackedQueue } from './tracked-queue.ts'

/** The longest notice of an expiry. It covers a weekend. */
const NOTICE_MS_MAX = 3 * 24 * 3_600_000
/** Maximum session records that one call reads. The times are cached, so later calls reach the smaller backlogs. */
const READS_MAX = 1_000

export function offlinePeriodOf(session: Session | null): OfflinePeriod | null {
  return session === null || session.attached ? null : { sinceMs: session.detachedAtMs, endMs: sessionEndMs(session) }
}

/** The notice begins no earlier than halfway through the expiry interval, so that a device that wakes in time causes none. */
export function isExpiring({ offline, state }: TrackedQueue, nowMs: number): boolean {
  if (offline === null || state.messages === 0) return false
  return offline.endMs - nowMs <= Math.min(NOTICE_MS_MAX, (offline.endMs - offline.sinceMs) / 2)
}

/** Reads the times of the offline sessions that have a backlog, unless they are cached. Returns false if some are left. */
export function loadOfflinePeriods(sessions: readonly TrackedQueue[], reader: Reader): boolean {
  const unknown = sessions.filter(({ offline, state }) => offline === null && !state.attached && state.messages > 0)
  unknown.sort((a, b) => b.state.messages - a.state.messages)
  for (const queue of unknown.slice(0, READS_MAX))
    queue.offline = offlinePeriodOf(readRecord(reader, keyOf(queue.name), SESSION_RECORD))
  return unknown.length <= READS_MAX
}
