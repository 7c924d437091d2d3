/** Finds the queues that need an operator: those that refuse publishers, are stuck, or have dead letters. */
import type { TenantId } from '../../base/ids.ts'
import type { QueryContext, Reader } from '../../kv/range/coprocessor.ts'
import { refusesMessages } from '../store/refusal.ts'
import { type BacklogIndex, kindOf, tenantOf } from './backlog-index.ts'
import { readReport } from './report.ts'
import type { TrackedQueue } from './tracked-queue.ts'
import { PROBLEMS_MAX, type ProblemsResult, QUEUE_KINDS, type QueueProblems, type QueueReport } from './types.ts'

type Ranked = Pick<QueueReport, 'kind' | 'messages' | keyof QueueProblems>

export function hasProblem({ stuck = false, refusing = false, deadLetters = 0 }: Partial<QueueProblems>): boolean {
  return stuck || refusing || deadLetters > 0
}

/** Puts refusing queues first, because they affect other subscribers. Groups follow, so that devices cannot hide them. */
export function worstFirst(a: Ranked, b: Ranked): number {
  const rank = ({ refusing, kind }: Ranked): number => (refusing ? 0 : kind === 'group' ? 1 : 2)
  return rank(a) - rank(b) || b.messages - a.messages
}

/** Returns the queues that may have a problem, worst first. It reads no storage, so a report must confirm each. */
export function suspectsAmong(queues: readonly TrackedQueue[], nowMs: number): TrackedQueue[] {
  return queues
    .map((queue) => {
      const kind = kindOf(queue.name)
      const { messages, deadLetters = 0 } = queue.state
      const refusing = refusesMessages(queue.state, null, nowMs)
      return { queue, kind, messages, deadLetters, refusing, stuck: queue.lacksProgress(kind, nowMs) }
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
  const indexed = QUEUE_KINDS.flatMap((kind) => index.within(boundary, kind, tenant ?? undefined))
  const suspects = suspectsAmong(indexed, nowMs)
  const queues = suspects.slice(0, PROBLEMS_MAX).flatMap(({ name }) => {
    const report = readReport(index, name, reader, nowMs)
    if (report === null || !hasProblem(report)) return []
    return { tenant: tenantOf(name) as TenantId, report: { ...report, members: [] } }
  })
  return { type: 'problems', queues, more: suspects.length > PROBLEMS_MAX }
}
