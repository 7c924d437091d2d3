/**
 * Limits what an outage of the workers costs (since 0.6.0). After a job has become a dead letter by using up
 * its attempts, a pause begins, which a success ends early. Only a delivery that was sent after the pause can make the next
 * dead letter, because those from an outage still time out after it. The root partition stores the pause for the whole group.
 * `aside-jobs.ts` has the jobs that use up their attempts meanwhile.
 */

import { nextPauseMs } from '../../../domain/dead-letter-pause.ts'
import type { SharedGroupRecord } from '../../groups/store/group-record.ts'
import type { Status } from '../../store/command.ts'
import type { InboxTxn } from '../../store/transaction.ts'
import type { DeadLetterPauseCommand } from './types.ts'

/** Returns whether a delivery of this age may make a dead letter. If so, a pause of twice the previous length begins. */
export function beginPause(group: SharedGroupRecord, ageMs: number, nowMs: number): boolean {
  const { pauseMs: previousMs = 0, pausedUntilMs = 0 } = group.extension ?? {}
  if (nowMs - ageMs < pausedUntilMs) return false
  const pauseMs = nextPauseMs(previousMs)
  group.extension = { ...group.extension, pauseMs, pausedUntilMs: Math.ceil(nowMs) + pauseMs }
  return true
}

/** Returns the end of the pause, or undefined if none is running. */
export function pauseEndOf({ extension }: SharedGroupRecord, nowMs: number): number | undefined {
  const { pauseMs, pausedUntilMs = 0, skipsPause } = extension ?? {}
  return pauseMs !== undefined && !skipsPause && nowMs < pausedUntilMs ? pausedUntilMs : undefined
}

export function changePause(txn: InboxTxn, { type, key, extension }: DeadLetterPauseCommand): Status {
  const record = txn.inbox(key).group
  const group = record.get()
  if (group?.declared === undefined) return 'none'
  if (type === 'end-pause') {
    if (group.extension?.pauseMs === undefined) return 'none'
    delete group.extension.pauseMs
    group.extension.pausedUntilMs = Math.ceil(txn.nowMs)
  } else if (!beginPause(group, extension?.ageMs ?? 0, txn.nowMs)) return 'conflict'
  record.set(group)
  return 'done'
}
