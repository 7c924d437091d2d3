/** Finds the queues that need an operator: those with one of the `QueueProblems`, and the largest. */

import type { TenantId } from '../../domain/ids.ts'
import type { QueryContext, Reader } from '../../kv/range/coprocessor.ts'
import { qos0AtMsOf, readGroup } from '../groups/store/group-record.ts'
import { storedBytes } from '../queue/store/queue-record.ts'
import { refusesMessages } from '../queue/store/refusal.ts'
import { keyOf } from '../store/schema.ts'
import { type BacklogIndex, kindOf, tenantOf } from './backlog-index.ts'
import { isExpiring, loadOfflinePeriods } from './offline-sessions.ts'
import { readReport } from './report.ts'
import { NOTABLE_SCORE, sizeScoreOf, type TrackedQueue } from './tracked-queue.ts'
import {
  isRecentLoss,
  LARGEST_MAX,
  PROBLEMS_MAX,
  type ProblemsResult,
  QUEUE_KINDS,
  type QueueProblems,
  type QueueReport,
} from './types.ts'

type Ranked = Pick<QueueReport, 'kind' | 'messages' | keyof QueueProblems>

export function hasProblem(queue: Partial<QueueProblems>): boolean {
  const { stuck, refusing, deadLetters, usesQos0, overflowed, growing, expiring } = queue
  return Boolean(stuck || refusing || deadLetters || usesQos0 || overflowed || growing || expiring)
}

/**
 * Puts refusing queues first, because they affect other subscribers. Groups and large backlogs follow, so that devices
 * cannot hide them. The use of QoS 0 may be intended, so it comes last.
 */
export function worstFirst(a: Ranked, b: Ranked): number {
  const rank = ({ refusing, kind, stuck, deadLetters, overflowed, growing }: Ranked): number => {
    if (refusing) return 0
    if (kind === 'session') return growing ? 1 : 2
    return stuck || deadLetters || overflowed ? 1 : 3
  }
  return rank(a) - rank(b) || b.messages - a.messages
}

/** Returns the queues that may have a problem, worst first. It reads no storage, so a report must confirm each. */
export function suspectsAmong(index: BacklogIndex, queues: readonly TrackedQueue[], nowMs: number): TrackedQueue[] {
  return queues
    .map((queue) => {
      const kind = kindOf(queue.name)
      const { messages, deadLetters = 0 } = queue.state
      return {
        queue,
        kind,
        messages,
        deadLetters,
        stuck: queue.lacksProgress(kind, nowMs),
        refusing: refusesMessages(queue.state, null, nowMs) || index.isAtCeiling(queue),
        usesQos0: isRecentLoss(queue.qos0AtMs ?? 0, nowMs),
        overflowed: queue.hasOverflowed(nowMs),
        growing: queue.isGrowing(kind, nowMs),
        expiring: isExpiring(queue, nowMs),
      }
    })
    .filter(hasProblem)
    .sort(worstFirst)
    .map(({ queue }) => queue)
}

export function readProblems(
  index: BacklogIndex,
  tenant: string | null,
  reader: Reader,
  { boundary, nowMs }: QueryContext,
): ProblemsResult {
  const indexed = QUEUE_KINDS.flatMap((kind) => index.within(boundary, kind, tenant ?? undefined)).filter(
    ({ name }) => tenant !== null || index.isActive(tenantOf(name)),
  )
  for (const queue of indexed) {
    if (kindOf(queue.name) === 'group') queue.qos0AtMs ??= qos0AtMsOf(readGroup(reader, keyOf(queue.name)))
  }
  const sessions = indexed.filter(({ name }) => kindOf(name) === 'session')
  const isComplete = loadOfflinePeriods(sessions, reader)
  const reportsOf = (queues: readonly TrackedQueue[]): ProblemsResult['queues'] =>
    queues.flatMap(({ name }) => {
      const report = readReport(index, name, reader, nowMs)
      return report === null ? [] : { tenant: tenantOf(name) as TenantId, report: { ...report, members: [] } }
    })
  const suspects = suspectsAmong(index, indexed, nowMs)
  const largest = indexed
    .filter(({ state }) => sizeScoreOf(state) >= NOTABLE_SCORE)
    .sort((a, b) => storedBytes(b.state) - storedBytes(a.state))
  return {
    type: 'problems',
    queues: reportsOf(suspects.slice(0, PROBLEMS_MAX)).filter(({ report }) => hasProblem(report)),
    largest: reportsOf(largest.slice(0, LARGEST_MAX)),
    more: suspects.length > PROBLEMS_MAX || !isComplete,
  }
}
