/**
 * Limits what an outage of the workers costs (feature gate `job-rules`). After a job has become a dead letter by using up
 * its attempts, the next one must wait for a success or for the end of a pause. The root partition stores the pause for
 * the whole group.
 */
import type { DeadLetterPauseCommand, Response } from './command.ts'
import type { SharedGroupRecord } from './group-record.ts'
import type { InboxTxn } from './transaction.ts'

const FIRST_PAUSE_MS = 60_000
const PAUSE_MS_MAX = 3_600_000

/** Returns whether a job may become a dead letter now. If so, a pause of twice the previous length begins. */
export function beginPause(group: SharedGroupRecord, nowMs: number): boolean {
  const { pauseMs: previousMs = 0, pausedUntilMs = 0 } = group.extension ?? {}
  if (nowMs < pausedUntilMs) return false
  const pauseMs = Math.min(2 * previousMs || FIRST_PAUSE_MS, PAUSE_MS_MAX)
  group.extension = { ...group.extension, pauseMs, pausedUntilMs: Math.ceil(nowMs) + pauseMs }
  return true
}

export function changePause(txn: InboxTxn, { type, key }: DeadLetterPauseCommand): Response {
  const record = txn.inbox(key).group
  const group = record.get()
  if (group?.declared === undefined) return 'none'
  if (type === 'end-pause') {
    if (group.extension?.pauseMs === undefined) return 'none'
    delete group.extension.pauseMs
    delete group.extension.pausedUntilMs
  } else if (!beginPause(group, txn.nowMs)) return 'conflict'
  record.set(group)
  return 'done'
}
