import { setBounded } from '../../../base/collections/bounded-map.ts'
import type { Digest, ScrubVote, Verdict } from './contract.ts'
import type { ScrubbedReplica, ScrubContext } from './scrub-context.ts'
import type { ScrubVoter } from './voter.ts'

/** A vote that arrives after its round has ended is still judged, for this many rounds. */
const DECIDED_MAX = 16

/** A round's result. `replicas` are the members at that time, so that a rebuilt replica is not taken for its predecessor. */
export interface Decided {
  term: number
  index: number
  winner: string
  replicas: readonly { store: string; replica: number }[]
}

/** What all comparisons of one leader know about the other replicas, and how they send verdicts. */
export class ScrubPeers {
  /** The stores that let a round time out, and have sent nothing since. A round need not wait for them. */
  readonly silent = new Set<string>()
  rounds = 0
  readonly #replica: ScrubbedReplica
  readonly #voter: ScrubVoter
  readonly #context: ScrubContext
  readonly #decided = new Map<number, Decided>()

  constructor(replica: ScrubbedReplica, voter: ScrubVoter, context: ScrubContext) {
    this.#replica = replica
    this.#voter = voter
    this.#context = context
  }

  /** Returns the stores that can reach the commit index without a snapshot, and which of them Raft finds running. */
  list(): { store: string; isRunning: boolean }[] {
    const { group } = this.#replica
    return group.peers().flatMap(({ id, state, active }) => {
      const store = group.storeOf(id)
      if (store === undefined || id === group.replica || state === 'snapshot') return []
      // A quiesced leader notices the loss of its quorum, but not that of a learner.
      return { store, isRunning: active && (!group.quiescent || group.config.voters.includes(id)) }
    })
  }

  /** Halts the replicas that voted against the majority. */
  decide(round: number, decided: Decided, votes: ReadonlyMap<string, string>): void {
    setBounded(this.#decided, round, decided, DECIDED_MAX)
    for (const [store, vote] of votes) this.#judge(decided, store, vote)
  }

  judgeLate(from: string, { term, round, vote }: ScrubVote): void {
    const decided = this.#decided.get(round)
    if (decided?.term === term && typeof vote === 'object') this.#judge(decided, from, textOf(vote))
  }

  /** Sends a verdict, by default to all replicas including the local one. */
  announce(verdict: Verdict, to: Decided['replicas'] = this.#replica.range.latest.replicas): void {
    const { storeId, outbox } = this.#context
    for (const { store, replica } of to) {
      if (store === storeId) this.#voter.accept(verdict)
      else outbox.send(store, { type: 'scrub-verdict', range: this.#replica.range.latest.id, replica, verdict })
    }
  }

  #judge({ winner, index, replicas }: Decided, from: string, vote: string): void {
    const voter = replicas.filter(({ store }) => store === from)
    if (vote !== winner) this.announce({ type: 'outvoted', index }, voter)
  }
}

export function textOf({ records, hash }: Digest): string {
  return `${records}/${hash}`
}
