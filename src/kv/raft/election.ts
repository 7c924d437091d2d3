import type { ReplicaId, VoteRequest, VoteResponse } from './contract.ts'
import type { Quorum, VoteOutcome } from './quorum.ts'
import type { RaftState } from './state.ts'

/**
 * One election or pre-vote round. A pre-vote changes no term, so a replica that cannot win, because it was offline or
 * removed, does not disrupt the group.
 *
 * Source: Ongaro, thesis, 9.6.
 */
export class Campaign {
  readonly pre: boolean
  /** The term that the candidate wants to lead. */
  readonly term: number
  readonly transfer: boolean
  readonly #votes = new Map<ReplicaId, boolean>()

  constructor(pre: boolean, term: number, transfer: boolean) {
    this.pre = pre
    this.term = term
    this.transfer = transfer
  }

  /** Records a vote. Only the first response from each voter counts. */
  record(from: ReplicaId, granted: boolean): void {
    if (!this.#votes.has(from)) this.#votes.set(from, granted)
  }

  isRefusedBy(id: ReplicaId): boolean {
    return this.#votes.get(id) === false
  }

  outcome(quorum: Quorum): VoteOutcome {
    return quorum.outcome(this.#votes)
  }
}

/**
 * Sends vote requests to all voters. Unlike a pre-vote, a real request waits until the candidate's term and log are on
 * disk. Otherwise the candidate could lose them in a crash, and then win with votes that were granted for log entries
 * that it no longer has.
 */
export function requestVotes(replica: RaftState, { pre, term, transfer }: Campaign): void {
  const { id: from, log, membership, out } = replica
  for (const to of membership.members) {
    if (to === from || !membership.isVoter(to)) continue
    const { lastIndex, lastTerm } = log
    const fields = { pre, lastIndex, lastTerm, transfer }
    const request: VoteRequest = { type: 'vote-request', from, to, term, ...fields, ...committed(replica) }
    if (pre) out.send(request)
    else out.sendAfterPersist(request)
  }
}

/**
 * Whether to consider a vote request. A replica with a live leader considers it only for a leadership transfer. Source:
 * thesis, 4.2.3.
 */
export function shouldConsiderVote(replica: RaftState, request: VoteRequest): boolean {
  return request.term >= replica.term && (request.transfer || !replica.hasLiveLeader)
}

/**
 * Refuses a vote request because this replica still has a live leader. A pre-vote gets an explicit rejection. A real
 * vote request gets no response, because the leader will contact the candidate anyway.
 */
export function refuseVote(replica: RaftState, request: VoteRequest): void {
  if (request.pre) answer(replica, request, false)
}

/**
 * Grants at most one vote per term, to a candidate whose log is at least as up to date. Source: Raft paper, 5.2 and
 * 5.4.1.
 */
export function answerVote(replica: RaftState, request: VoteRequest): void {
  const free = replica.vote === request.from || (replica.vote === null && replica.leader === null)
  const mayVote = free || request.term > replica.term
  const granted = mayVote && isCandidateUpToDate(replica, request)
  if (granted && !request.pre) {
    replica.vote = request.from
    replica.timer.reset()
  }
  answer(replica, request, granted)
}

/**
 * Breaks the tie when two replicas start a pre-vote at the same time. Returns true if this one should give up. The
 * longer log wins, then the lower id. Without this rule, both could pass the pre-vote and then split the real vote, for
 * example when only two of three replicas are up.
 */
export function yieldsToRival(replica: RaftState, rival: VoteRequest): boolean {
  const { id, term, log } = replica
  if (rival.term <= term || !isCandidateUpToDate(replica, rival)) return false
  return rival.from < id || rival.lastTerm > log.lastTerm || rival.lastIndex > log.lastIndex
}

/**
 * Whether the candidate's log is at least as up to date as this replica's. If this replica has cleared its log to
 * install a snapshot, the candidate must also be as up to date as that log was. Source: Raft paper, 5.4.1.
 */
function isCandidateUpToDate({ log, floor }: RaftState, { lastIndex, lastTerm }: VoteRequest): boolean {
  const aboveFloor = lastTerm > floor.term || (lastTerm === floor.term && lastIndex >= floor.index)
  return aboveFloor && log.isUpToDate(lastIndex, lastTerm)
}

/** Sends a vote response. A pre-vote response goes immediately; a real one waits until the vote is on disk. */
function answer(replica: RaftState, { from: to, term, pre }: VoteRequest, granted: boolean): void {
  const { id: from, out, term: own } = replica
  const what = { term: granted ? term : own, pre, granted }
  const answer: VoteResponse = { type: 'vote-answer', from, to, ...what, ...committed(replica) }
  if (pre) out.send(answer)
  else out.sendAfterPersist(answer)
}

/**
 * Advances this replica's commit index to one that another replica reported, for example in a vote request. That is
 * safe only if both logs have the same term at that index. Returns true if the commit index advanced.
 */
export function learnCommit(
  { log }: RaftState,
  { commit, commitTerm }: Pick<VoteRequest, 'commit' | 'commitTerm'>,
): boolean {
  if (commit <= log.commit || !log.matches(commit, commitTerm)) return false
  log.commitTo(commit)
  return true
}

/**
 * Sends the leader the highest log position that this replica knows to be committed, counting a partly installed
 * snapshot.
 *
 * This prevents a deadlock. The replica rejects snapshots older than the partly installed one. To make a newer
 * snapshot, the leader must commit more entries, which may need this replica's acknowledgement.
 */
export function reportFloor(replica: RaftState, to: ReplicaId): void {
  const { id: from, out, term } = replica
  out.send({ type: 'vote-answer', from, to, term, pre: false, granted: false, ...committed(replica) })
}

/**
 * Returns the highest log position known to be committed. The position of an unfinished snapshot install counts,
 * because a snapshot contains only committed entries.
 */
function committed({ log, floor }: RaftState): { commit: number; commitTerm: number } {
  if (floor.index > log.commit) return { commit: floor.index, commitTerm: floor.term }
  return { commit: log.commit, commitTerm: log.term(log.commit) ?? 0 }
}
