/**
 * Records failed deliveries in a declared group (since 0.5.0). A timeout or a second lost connection
 * makes an entry a *suspect*, which a node sends alone: see `feed/core/isolation.ts`. Only a failure in isolation is an
 * attempt, and a lost connection only if it began after the previous delivery.
 * A rolling deployment ends older connections only.
 */

import {
  assignmentsOf,
  type GroupContext,
  isOnline,
  orderingKeyIn,
  putReturned,
} from '../../groups/store/group-entries.ts'
import type { GroupMember } from '../../groups/store/group-record.ts'
import { CHANCE_FAILURES_MAX, type Failure, type FailureReason } from '../../queue/store/failure-record.ts'
import { failureOf, withFailure } from '../../queue/store/queue-entry-codec.ts'
import type { CommandExtension } from '../../store/extensions.ts'
import type { InboxTxn } from '../../store/transaction.ts'
import { stepAside } from './aside-jobs.ts'
import { beginPause } from './dead-letter-pause.ts'
import { moveToDeadLetters, newFailure } from './dead-letters.ts'
import { pinSuspect } from './suspect-pins.ts'
import type { FailedDelivery, FailResponse, MemberFailCommand } from './types.ts'

export function recordFailures(
  txn: InboxTxn,
  opened: GroupContext,
  member: GroupMember,
  { reason, deliveries, extension = {} }: MemberFailCommand,
): FailResponse {
  const { keepsAssigned, stepsAside } = extension
  const { inbox, queue, group } = opened
  const attemptsMax = group.declared?.attemptsMax || Number.POSITIVE_INFINITY
  const assignments = assignmentsOf(opened, member)
  let isComplete = true
  // Other members get the entries first. The member's next trim restores its credit.
  if (reason !== 'rejected' && !keepsAssigned) member.credit = 0
  for (const delivery of deliveries) {
    const { sequence } = delivery
    const value = assignments.packetId(sequence) === 0 ? txn.entry(inbox, queue.incarnation, sequence) : undefined
    if (value === undefined) continue
    const previous = failureOf(value)
    if (reason !== 'rejected' && delivery.earlier !== (previous?.deliveries ?? 0)) {
      isComplete = false
      continue
    }
    const failure = nextFailure(txn, member, reason, delivery, previous)
    const isExhausted = delivery.wasIsolated && failure.attempts >= attemptsMax
    const isAttempt = failure.attempts > (previous?.attempts ?? 0)
    const isDead =
      reason === 'rejected' || (isExhausted && becomesDeadLetter(txn, opened, extension, delivery, isAttempt))
    assignments.delete(sequence)
    member.assigned--
    if (isDead) {
      moveToDeadLetters(txn, opened, sequence, failure)
      continue
    }
    const suspect = withFailure(value, failure)
    const key = orderingKeyIn(group, value)
    txn.putEntry(inbox, queue.incarnation, sequence, suspect)
    txn.addUsage(queue, 0, suspect.length - value.length)
    if (keepsAssigned) {
      // The assignment stores the entry's size, which has changed.
      assignments.add(sequence, suspect.length, group.followsDemand === true)
      member.assigned++
    } else putReturned(txn, opened, sequence, key)
    // A job that stays assigned may still be running.
    if (stepsAside && isExhausted && isAttempt && !keepsAssigned && stepAside(opened, sequence, key)) continue
    if (reason === 'connection-lost' && (delivery.wasIsolated || failure.needsNewConnection))
      pinSuspect(txn, opened, sequence, key, failure)
  }
  if (keepsAssigned && deliveries.every(({ sequence }) => assignments.packetId(sequence) === undefined))
    return 'dropped'
  return { type: 'failed', isComplete, hasOthers: group.members.some((other) => other !== member && isOnline(other)) }
}

/** Whether an entry without attempts left becomes a dead letter now. This may begin a pause. */
function becomesDeadLetter(
  txn: InboxTxn,
  { group }: GroupContext,
  { checksPause, isPaused }: CommandExtension,
  { ageMs }: FailedDelivery,
  isAttempt: boolean,
): boolean {
  // Commands from before 0.6.0 know no pause.
  if (!checksPause && isPaused === undefined) return true
  if (!isAttempt) return false
  if (group.extension?.skipsPause) return true
  return checksPause ? beginPause(group, ageMs, txn.nowMs) : !isPaused
}

function nextFailure(
  txn: InboxTxn,
  member: GroupMember,
  reason: FailureReason,
  { ageMs, wasIsolated, hasStalled, isSingledOut }: FailedDelivery,
  previous: Failure | undefined,
): Failure {
  const failure = newFailure(txn, member, reason)
  const mayBeRestart = reason === 'connection-lost' && (member.openedAtMs ?? 0) < (previous?.sentAtMs ?? 0)
  const isAttempt = reason === 'rejected' || (wasIsolated && !mayBeRestart)
  failure.deliveries += previous?.deliveries ?? 0
  failure.attempts = (previous?.attempts ?? 0) + Number(isAttempt)
  failure.stalls = (previous?.stalls ?? 0) + Number(hasStalled)
  failure.isSingledOut = previous?.isSingledOut === true || isSingledOut
  const keepsFailing = reason === 'connection-lost' && failure.deliveries > CHANCE_FAILURES_MAX
  failure.needsNewConnection = previous?.needsNewConnection === true || (wasIsolated ? mayBeRestart : keepsFailing)
  failure.sentAtMs = Math.max(0, failure.failedAtMs - ageMs)
  return failure
}
