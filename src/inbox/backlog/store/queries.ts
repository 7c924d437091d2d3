import type { FillingResult } from '../../filling/ranking.ts'
import type { BacklogResult, ProblemsResult, QueuesQuery } from '../types.ts'
import { readSize } from './queue-size.ts'

export const BACKLOG_QUERIES = {
  /** Reads the size of a queue, and up to `membersMax` persistent members of a group. Older releases ignore `membersMax`. */
  queue: { read: readSize },

  // The other queries need a node's index in memory, so the state machine has no result for them. `withBacklogQueries`
  // and `withFillingQuery` respond instead.
  queues: { read: (_: QueuesQuery): BacklogResult | null => null },
  report: { read: (_: { key: Uint8Array }): BacklogResult | null => null },
  /** Reads the queues that need an operator, of one tenant or of all (feature gate `queue-upkeep`). */
  problems: { read: (_: { tenant: string | null }): ProblemsResult | null => null },
  /** Lists the consumers of the range's filling queues (feature gate `filling-queues`). */
  filling: { read: (_: unknown): FillingResult | null => null },
}
