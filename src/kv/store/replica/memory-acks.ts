import type { Range } from '../../range/range.ts'
import type { Show } from '../write-batch.ts'
import type { Proposal } from './proposals.ts'
import type { Group } from './raft-group.ts'

const NOTHING = () => {}

/**
 * A majority has received the entries up to `index`: whoever waits for no more is told, but for those whose commands may
 * be refused when they are applied, since what is before them is missing, or changes the range. They wait for the answer.
 */
export function tellReceived<Command, Response, Query, Answer, Effect>(
  { range, group }: { range: Range<Command, Response, Query, Answer, Effect>; group: Group },
  underWay: ReadonlyMap<number, { proposal: Proposal<Command, Response> }>,
  index: number,
  shows: Show[],
): void {
  // What earlier leaders have left may be a split.
  if (!group.established) return
  /** Of each stream the last number that is on its way. */
  const before = new Map<string, number>()
  for (const [at, { proposal }] of underWay) {
    if (at > index || proposal.type === 'act') return
    for (const taken of proposal.taken) {
      const { run, epochVersion } = taken.batch
      const { stream, previous, first, count } = run
      if (previous > (before.get(stream) ?? 0) && !range.streams.has(stream, previous)) continue
      before.set(stream, first + count - 1)
      if (!taken.early || range.check(epochVersion, []) !== null) continue
      taken.early = false
      shows.push({ observe: NOTHING, answer: () => taken.answer(null, null) })
    }
  }
}
