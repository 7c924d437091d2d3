import type { FillingResult } from '../../filling/ranking.ts'
import type { BacklogResult, ProblemsResult, QueuesQuery } from '../types.ts'

/**
 * These queries need a node's index in memory, so the state machine has no result for them. `withBacklogQueries` and
 * `withFillingQuery` respond instead.
 */
export const BACKLOG_QUERIES = {
  queues: { read: (_: QueuesQuery): BacklogResult | null => null },
  report: { read: (_: { key: Uint8Array }): BacklogResult | null => null },
  /** Reads the queues that need an operator, of one tenant or of all (feature gate `queue-upkeep`). */
  problems: { read: (_: { tenant: string | null }): ProblemsResult | null => null },
  /** Lists the consumers of the range's filling queues (feature gate `filling-queues`). */
  filling: { read: (_: unknown): FillingResult | null => null },
}
