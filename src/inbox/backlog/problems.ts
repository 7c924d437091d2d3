/** Finds the queues that need an operator: those that refuse publishers, are stuck, have dead letters, or use QoS 0. */

import type { QueryContext, Reader } from '../../kv/range/coprocessor.ts'
import type { TenantId } from '../../model/ids.ts'
import { qos0AtMsOf, readGroup } from '../groups/store/group-record.ts'
import { refusesMessages } from '../queue/store/refusal.ts'
import { keyOf } from '../store/schema.ts'
import { type BacklogIndex, kindOf, tenantOf } from './backlog-index.ts'
import { readReport } from './report.ts'
import type { TrackedQueue } from './tracked-queue.ts'
import {
  isRecentQos0,
  PROBLEMS_MAX,
  type ProblemsResult,
  QUEUE_KINDS,
  type QueueProblems,
  type QueueReport,
} from './types.ts'

type Ranked = Pick<QueueReport, 'kind' | 'messages' | keyof QueueProblems>

export function hasProblem({
  stuck = false,
  refusing = false,
  deadLetters = 0,
  usesQos0 = false,
}: Partial<QueueProblems>): boolean {
  return stuck || refusing || deadLetters > 0 || usesQos0
}

/**
 * Puts refusing queues first, because they affect other subscribers. Groups follow, so that devices cannot hide them. The
 * use of QoS 0 may be intended, so it comes last.
 */
export function worstFirst(a: Ranked, b: Ranked): number {
  const rank = ({ refusing, kind, stuck, deadLetters }: Ranked): number => {
    if (refusing) return 0
    if (kind === 'session') return 2
    return stuck || deadLetters ? 1 : 3
  }
  return rank(a) - rank(b) || b.messages - a.messages
}

/** Returns the queues that may have a problem, worst first. It reads no storage, so a report must confirm each. */
export function suspectsAmong(queues: readonly TrackedQueue[], nowMs: number): TrackedQueue[] {
  return queues
    .map((queue) => {
      const kind = kindOf(queue.name)
      const { messages, deadLetters = 0 } = queue.state
      const refusing = refusesMessages(queue.state, null, nowMs)
      const usesQos0 = isRecentQos0(queue.qos0AtMs ?? 0, nowMs)
      return { queue, kind, messages, usesQos0, deadLetters, refusing, stuck: queue.lacksProgress(kind, nowMs) }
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
  const suspects = suspectsAmong(indexed, nowMs)
  const queues = suspects.slice(0, PROBLEMS_MAX).flatMap(({ name }) => {
    const report = readReport(index, name, reader, nowMs)
    if (report === null || !hasProblem(report)) return []
    return { tenant: tenantOf(name) as TenantId, report: { ...report, members: [] } }
  })
  return { type: 'problems', queues, more: suspects.length > PROBLEMS_MAX }
}
