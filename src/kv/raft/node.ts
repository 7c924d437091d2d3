import { unreachable } from '../../base/assert.ts'
import type {
  AppendMessage,
  AppliedConfig,
  Entry,
  HardState,
  HeartbeatMessage,
  Input,
  Leadership,
  Message,
  PeerStatus,
  Persisted,
  Ready,
  ReplicaId,
  SnapshotMessage,
  SnapshotMeta,
  Status,
  VoteRequest,
  VoteResponse,
} from './contract.ts'
import {
  answerVote,
  Campaign,
  learnCommit,
  refuseVote,
  requestVotes,
  shouldConsiderVote,
  yieldsToRival,
} from './election.ts'
import { handleAppend, handleHeartbeat, handleSnapshot, rejectStaleTerm } from './follower.ts'
import { Leader } from './leader.ts'
import type { RaftOptions } from './options.ts'
import { RaftState } from './state.ts'

/**
 * One replica of one Raft group, as a pure state machine.
 *
 * It reads no clock, opens no socket and touches no disk. The same options and the same inputs always give the same
 * outputs, so a whole cluster can be replayed from a seed.
 *
 * Source: Ongaro, "Consensus: Bridging Theory and Practice", 3.4 (election), 3.5 (replication), 9.6 (pre-vote).
 */
export class RaftNode {
  readonly #replica: RaftState
  /** The pre-vote in progress, if any. */
  #preVote: Campaign | null = null
  /**
   * The election that this replica is running as a candidate, or null. Pre-votes are tracked separately. Starting a new
   * pre-vote does not end this election, because votes from replicas with slow disks may still arrive.
   */
  #campaign: Campaign | null = null
  /** The leader state, while this replica leads. */
  #leader: Leader | null = null
  /** Whether the leader has sent `timeout-now` to transfer leadership to this replica. */
  #isTransferTarget = false
  #isStopping = false
  #writtenState: HardState
  #reportedLeadership: Leadership

  constructor(options: RaftOptions) {
    this.#replica = new RaftState(options)
    this.#writtenState = { ...options.hardState }
    this.#reportedLeadership = { role: 'follower', term: options.hardState.term, leader: null }
  }

  /** The last log index that {@link ready} has returned as committed. The storage must keep all later entries. */
  get applied(): number {
    return this.#replica.log.applied
  }

  /** Whether the group is quiesced, so that it needs no ticks until the next input. Read it after {@link ready}. */
  get quiescent(): boolean {
    return this.#replica.quiescent
  }

  /**
   * Applies one input to the Raft state machine. Its effects accumulate until {@link ready} is called, so that the
   * writes of many inputs can share one fsync.
   */
  step(input: Input): void {
    if (this.#replica.quiescent) this.#wake(input)
    switch (input.type) {
      case 'tick':
        return this.#tick()
      case 'message':
        return this.#receive(input.message)
      case 'persisted':
        return this.#persisted(input)
      case 'campaign':
        return this.#startCampaign(true, false)
      case 'stopping':
        this.#isStopping = true
        return
      case 'suspect':
        return this.#suspect(input.id)
      case 'committed':
        learnCommit(this.#replica, { commit: input.index, commitTerm: input.term })
        return
      case 'lease':
        this.#replica.leaseHeld = input.held
        return this.#leader?.lease(input.held)
      case 'unreachable':
        return this.#leader?.unreachable(input.id)
      case 'snapshot-report':
        return this.#leader?.snapshotReport(input.id, input.arrived, input.index)
      case 'propose':
      case 'change':
      case 'read':
      case 'transfer':
        return this.#request(input)
      default:
        return unreachable(input)
    }
  }

  /** Whether a follower has not yet been sent the current commit index. */
  get needsCommitBroadcast(): boolean {
    return this.#leader?.needsCommitBroadcast() ?? false
  }

  /**
   * Returns and clears the pending effects, such as entries to persist and messages to send. The caller must perform
   * them in order.
   *
   * @param deferCommitBroadcast if true, the leader sends no message just to announce a new commit index. Followers
   * learn it from the next append or heartbeat, or after a call without this flag.
   * @param committedCountMax maximum number of committed entries to return
   */
  ready(deferCommitBroadcast = false, committedCountMax = this.#replica.limits.committedCountMax): Ready {
    const { log, limits, out } = this.#replica
    const committed = log.takeToApply(limits.committedBytesMax, committedCountMax)
    this.#leader?.applied(committed)
    const configs = this.#applyConfigs(committed)
    if (this.#isTransferTarget && !log.hasToApply()) this.#takeOver()
    this.#leader?.flush(deferCommitBroadcast)
    const received = this.#leader?.received() ?? 0
    const snapshot = log.handleSnapshot()
    const entries = log.takeToWrite()
    const { term, vote } = this.#writtenState
    const hardState = this.#takeHardState(entries.length > 0 || snapshot !== null)
    const votes = hardState !== null && hardState.vote !== null && (hardState.vote !== vote || hardState.term !== term)
    const persisted = hardState === null ? null : this.#startWrite(votes)
    const leadership = this.#takeLeadership()
    const { messages, afterPersist, accepted, refused, reads } = out.take()
    // `more` asks the caller to call `ready` again immediately, because further committed entries wait to be applied.
    // It stays false while those entries are still being loaded from disk; the caller calls again once they are.
    const more = committed.length > 0 && log.hasToApply()
    return {
      snapshot,
      entries,
      hardState,
      persisted,
      messages,
      afterPersist,
      committed,
      configs,
      accepted,
      refused,
      reads,
      received,
      leadership,
      more,
    }
  }

  status(): Status {
    const { role, term, leader, log, membership, quiescent } = this.#replica
    return {
      role,
      term,
      leader,
      commit: log.commit,
      applied: log.applied,
      lastIndex: log.lastIndex,
      persisted: log.persisted,
      config: membership.state,
      quiescent,
    }
  }

  /**
   * The Raft hard state that {@link ready} last returned for persisting. If the caller erases this replica to install a
   * snapshot, it must keep the term and vote from this state.
   */
  get hardState(): HardState {
    return { ...this.#writtenState }
  }

  /**
   * Whether this replica needs the snapshot offered by the leader of `term`. A driver that streams snapshots must check
   * this before it clears the replica: a log that already covers the snapshot must not be discarded.
   */
  wants(snapshot: SnapshotMeta, term: number): boolean {
    const { log, term: own, floor } = this.#replica
    if (term < own || snapshot.index < floor.index || snapshot.index <= log.commit) return false
    return !log.matches(snapshot.index, snapshot.term)
  }

  /** If this replica is the leader, returns the replication progress of each peer. Otherwise returns an empty list. */
  peers(): PeerStatus[] {
    return this.#leader?.peers() ?? []
  }

  #tick(): void {
    const replica = this.#replica
    if (replica.quiescent) return
    replica.writes.tick()
    if (this.#leader !== null) {
      if (!this.#leader.tick()) this.#becomeFollower(replica.term, null)
    } else if (!replica.writes.hasVote && replica.timer.tick(this.#isStopping)) {
      replica.timer.campaign()
      this.#startCampaign(true, false)
    }
  }

  #persisted(report: Persisted): void {
    const { log, writes, term, id } = this.#replica
    writes.finished(report.write)
    log.confirm(report)
    if (this.#campaign !== null && report.hardTerm === term) {
      this.#campaign.record(id, true)
      this.#conclude(this.#campaign)
    }
    this.#leader?.stored()
  }

  #request(input: Extract<Input, { context: number }>): void {
    const { id, leader, out } = this.#replica
    if (this.#leader === null) {
      const hint = leader === null ? 'no leader is known' : `replica ${leader} leads`
      out.refuse(input.context, 'NOT_LEADER', `Cannot ${input.type} at replica ${id}: ${hint}`)
    } else this.#leader.request(input)
  }

  /**
   * Handles a report that replica `id` may be down. If that is the leader, this replica shortens its election timeout
   * and asks the leader for a heartbeat. A live leader responds before the timeout expires.
   */
  #suspect(id: ReplicaId): void {
    const { leader, role, timer } = this.#replica
    if (leader !== id || role === 'leader') return
    timer.suspect()
    this.#requestHeartbeat()
  }

  /**
   * Resumes the heartbeats of a Raft group that had stopped them because it was idle. Ticks and completed disk writes
   * do not resume them. Nor does a report that a follower may be down, because every follower already has the whole
   * log.
   */
  #wake(input: Input): void {
    const replica = this.#replica
    if (input.type === 'tick' || input.type === 'persisted' || input.type === 'stopping') return
    if (input.type === 'suspect' && (this.#leader !== null || input.id !== replica.leader)) return
    replica.quiescent = false
    this.#leader?.wake()
    if (this.#leader !== null) this.#leader.sendHeartbeat(null)
    else if (input.type !== 'message' || input.message.from !== replica.leader) this.#requestHeartbeat()
  }

  #requestHeartbeat(): void {
    const { id: from, leader: to, term, out } = this.#replica
    if (to !== null) out.send({ type: 'wake', from, to, term })
  }

  #receive(message: Message): void {
    const replica = this.#replica
    if (message.to !== replica.id || message.from === replica.id) return
    if (message.type === 'vote-request' || message.type === 'vote-answer') this.#learnCommit(message)
    if (message.type === 'vote-request') return this.#handleVoteRequest(message)
    const isPreVoteGrant = message.type === 'vote-answer' && message.pre && message.granted
    if (message.term > replica.term && !isPreVoteGrant) {
      this.#becomeFollower(message.term, isFromLeader(message) ? message.from : null)
    } else if (message.term < replica.term) {
      if (isFromLeader(message)) rejectStaleTerm(replica, message.from)
      return
    }
    switch (message.type) {
      case 'append':
      case 'heartbeat':
      case 'snapshot':
        return this.#handleLeaderMessage(message)
      case 'timeout-now':
        return this.#handleTimeoutNow(message.from)
      case 'vote-answer':
        return this.#handleVoteResponse(message)
      case 'append-answer':
        return this.#leader?.handleAppendResponse(message)
      case 'received':
        return this.#leader?.handleReceived(message)
      case 'heartbeat-answer':
        return this.#leader?.handleHeartbeatResponse(message)
      case 'wake':
        return this.#leader?.sendHeartbeat(message.from)
      default:
        // This is network input, so an unknown message type is ignored rather than asserted.
        return
    }
  }

  /**
   * The leader is transferring leadership to this replica, which must now start an election. It must apply the newly
   * committed entries first, so the election starts in {@link ready}.
   *
   * A stopping replica declines by sending the message back.
   */
  #handleTimeoutNow(from: ReplicaId): void {
    const { id, term, leader, out } = this.#replica
    if (this.#leader !== null) this.#leader.transferDeclined(from)
    else if (!this.#isStopping) this.#isTransferTarget = true
    else if (from === leader) out.send({ type: 'timeout-now', from: id, to: from, term })
  }

  #handleLeaderMessage(message: AppendMessage | HeartbeatMessage | SnapshotMessage): void {
    const replica = this.#replica
    if (replica.role === 'leader') return
    if (replica.role !== 'follower') this.#becomeFollower(replica.term, message.from)
    replica.leader = message.from
    replica.timer.recordLeaderContact()
    if (message.type === 'append') handleAppend(replica, message)
    else if (message.type === 'heartbeat') handleHeartbeat(replica, message)
    else handleSnapshot(replica, message)
  }

  /**
   * Vote requests and responses carry the sender's commit index, and this adopts it. The newly committed entries may
   * change who the voters are. So if the commit index advances while this replica is a candidate, it abandons its
   * election and soon starts another. The target of a transfer continues unless the voters did change, because the old
   * leader often commits its last entries just after `timeout-now`, and clients are waiting.
   */
  #learnCommit(message: VoteRequest | VoteResponse): void {
    const replica = this.#replica
    const { log } = replica
    const first = log.commit + 1
    if (!learnCommit(replica, message) || (this.#campaign ?? this.#preVote) === null) return
    if (this.#campaign?.transfer) {
      const entries = log.slice(first, log.commit, replica.limits.committedBytesMax)
      if (entries.at(-1)?.index === log.commit && entries.every(({ change }) => change === null)) return
    }
    this.#becomeFollower(replica.term, null)
    replica.timer.suspect()
  }

  #handleVoteRequest(request: VoteRequest): void {
    const replica = this.#replica
    if (!shouldConsiderVote(replica, request)) return refuseVote(replica, request)
    // Ignore pre-vote requests while this replica is writing a vote to disk. The pending vote may still decide the
    // current election. A new election would be no faster, because its vote would also have to wait for the disk.
    if (request.pre && replica.writes.hasVote) return
    if (request.term > replica.term && !request.pre) this.#becomeFollower(request.term, null)
    answerVote(replica, request)
    if (request.pre && this.#preVote !== null) this.#resolvePreVoteConflict(request, this.#preVote)
  }

  #resolvePreVoteConflict(rival: VoteRequest, own: Campaign): void {
    const lags = !this.#replica.log.isUpToDate(rival.lastIndex, rival.lastTerm)
    if (yieldsToRival(this.#replica, rival)) this.#preVote = null
    // Restart our pre-vote, because the rival candidate that rejected it would now grant it. The rival no longer
    // follows a leader, and its log is behind ours.
    else if (lags && own.isRefusedBy(rival.from)) this.#startCampaign(true, false)
  }

  #handleVoteResponse(answer: VoteResponse): void {
    const campaign = answer.pre ? this.#preVote : this.#campaign
    if (campaign === null || (answer.granted && answer.term !== campaign.term)) return
    campaign.record(answer.from, answer.granted)
    this.#conclude(campaign)
  }

  #startCampaign(pre: boolean, transfer: boolean): void {
    const replica = this.#replica
    if (!replica.mayCampaign) return
    if (!pre) {
      replica.term++
      replica.vote = replica.id
    }
    replica.role = pre ? 'pre-candidate' : 'candidate'
    replica.leader = null
    replica.timer.campaign()
    const campaign = new Campaign(pre, pre ? replica.term + 1 : replica.term, transfer)
    this.#preVote = pre ? campaign : null
    if (!pre) this.#campaign = campaign
    requestVotes(replica, campaign)
    if (!pre) return
    campaign.record(replica.id, true)
    this.#conclude(campaign)
  }

  #takeOver(): void {
    this.#isTransferTarget = false
    this.#startCampaign(false, true)
  }

  #conclude(campaign: Campaign): void {
    const outcome = campaign.outcome(this.#replica.membership.quorum)
    if (outcome === 'lost') this.#becomeFollower(this.#replica.term, null)
    else if (outcome === 'won' && campaign.pre) this.#startCampaign(false, false)
    else if (outcome === 'won') this.#becomeLeader()
  }

  #becomeFollower(term: number, leader: ReplicaId | null): void {
    const replica = this.#replica
    this.#leader?.abandon()
    this.#leader = null
    this.#isTransferTarget = false
    this.#endCampaign()
    replica.role = 'follower'
    replica.leader = leader
    if (term > replica.term) {
      replica.term = term
      replica.vote = null
    }
    replica.timer.reset()
  }

  #becomeLeader(): void {
    const replica = this.#replica
    this.#endCampaign()
    replica.role = 'leader'
    replica.leader = replica.id
    this.#leader = new Leader(replica)
  }

  #endCampaign(): void {
    this.#preVote = null
    this.#campaign = null
  }

  #applyConfigs(committed: readonly Entry[]): AppliedConfig[] {
    const configs: AppliedConfig[] = []
    for (const { index, change } of committed) {
      if (change === null) continue
      this.#replica.membership = this.#replica.membership.after(change)
      configs.push({ index, config: this.#replica.membership.state })
      if (this.#leader?.configured() === false) this.#becomeFollower(this.#replica.term, null)
    }
    return configs
  }

  #takeHardState(written: boolean): HardState | null {
    const { hardState } = this.#replica
    const { term, vote } = this.#writtenState
    if (!written && hardState.term === term && hardState.vote === vote) return null
    this.#writtenState = hardState
    return hardState
  }

  #startWrite(votes: boolean): Persisted {
    const { log, writes, term } = this.#replica
    const report = log.startWrite(term)
    writes.started(report.write, votes)
    return report
  }

  #takeLeadership(): Leadership | null {
    const { role, term, leader } = this.#replica
    const reported = this.#reportedLeadership
    if (role === reported.role && term === reported.term && leader === reported.leader) return null
    this.#reportedLeadership = { role, term, leader }
    return this.#reportedLeadership
  }
}

function isFromLeader(message: Message): boolean {
  return message.type === 'append' || message.type === 'heartbeat' || message.type === 'snapshot'
}
