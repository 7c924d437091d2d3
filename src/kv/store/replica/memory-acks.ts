import type { Range } from '../../range/range.ts'
import type { Completion } from '../write-batch.ts'
import type { Proposal } from './proposals.ts'
import type { RaftGroup } from './raft-group.ts'

const NOTHING = () => {}

/**
 * Sends early acknowledgements for the entries up to `index`, which a quorum has received in memory. Skips batches that
 * might still be rejected when applied, because their predecessor is missing or an earlier entry changes the range.
 * Those wait for the normal response.
 */
export function sendEarlyAcks<Command, Response, Query, Answer, Effect>(
  { range, group }: { range: Range<Command, Response, Query, Answer, Effect>; group: RaftGroup },
  inFlight: ReadonlyMap<number, { proposal: Proposal<Command, Response> }>,
  index: number,
  completions: Completion[],
): void {
  // Uncommitted entries from earlier terms could include a split.
  if (!group.established) return
  /** The last sequence number in flight, by stream. */
  const before = new Map<string, number>()
  for (const [at, { proposal }] of inFlight) {
    if (at > index || proposal.type === 'act') return
    for (const taken of proposal.taken) {
      const { run, epochVersion } = taken.batch
      const { stream, previous, first, count } = run
      if (previous > (before.get(stream) ?? 0) && !range.streams.has(stream, previous)) continue
      before.set(stream, first + count - 1)
      if (!taken.early || range.check(epochVersion, []) !== null) continue
      taken.early = false
      completions.push({ observe: NOTHING, answer: () => taken.answer(null, null) })
    }
  }
}
