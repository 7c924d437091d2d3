import type { RangeDescriptor } from '../../range/coprocessor.ts'

/** The stores whose checksums of a range count. */
export interface Electorate {
  voters: readonly string[]
  /** The learners that count too. Otherwise a single damaged voter would have its only good copy replaced. */
  witnesses: readonly string[]
}

export interface Ballot<Vote> extends Electorate {
  /** The checksums of one state, by store. */
  votes: ReadonlyMap<string, Vote>
  /** The leader's store. Its vote weighs no more than any other. */
  leader: string | null
}

export interface Decision<Vote> {
  /** The checksum of the majority, or undefined if none has one. */
  winner: Vote | undefined
  /** Whether any two votes that count are different. */
  differ: boolean
}

/** With this many voters, they can outvote one of their own, and no learner counts. */
const SUFFICIENT_VOTERS = 3

/** @param isCache whether a store's learners are only read caches, which never count */
export function electorateOf({ replicas }: RangeDescriptor, isCache: (store: string) => boolean): Electorate {
  const storesOf = (wanted: string) => replicas.filter(({ role }) => role === wanted).map(({ store }) => store)
  const voters = storesOf('voter')
  const learners = voters.length < SUFFICIENT_VOTERS ? storesOf('learner') : []
  return { voters, witnesses: learners.filter((store) => !isCache(store)) }
}

/** The rule that decides which replicas are damaged. It is an object so that a simulation can plant a wrong rule. */
export const Majority = {
  decide<Vote>({ votes, voters, witnesses }: Ballot<Vote>): Decision<Vote> {
    const castBy = (stores: readonly string[]) =>
      stores.filter((store) => votes.has(store)).map((store) => votes.get(store)!)
    const winnerOf = (stores: readonly string[]) =>
      castBy(stores).find((vote, _, cast) => 2 * cast.filter((each) => each === vote).length > stores.length)
    const all = [...voters, ...witnesses]
    const winner = (voters.length > 1 ? winnerOf(voters) : undefined) ?? winnerOf(all)
    return { winner, differ: new Set(castBy(all)).size > 1 }
  },
}
