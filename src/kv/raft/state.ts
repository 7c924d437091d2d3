import { Membership } from './conf-change.ts'
import type { HardState, ReplicaId, Role } from './contract.ts'
import { DiskStallTracker } from './disk-stall.ts'
import { ElectionTimer } from './election-timer.ts'
import { RaftLog } from './log.ts'
import { checkedLimits, type RaftLimits, type RaftOptions } from './options.ts'
import { Outbox } from './outbox.ts'

/** The Raft state that a replica has in every role. {@link RaftNode} adds the role-specific state. */
export class RaftState {
  readonly id: ReplicaId
  readonly limits: RaftLimits
  readonly log: RaftLog
  readonly timer: ElectionTimer
  readonly writes = new DiskStallTracker()
  readonly out = new Outbox()
  term: number
  vote: ReplicaId | null
  role: Role = 'follower'
  leader: ReplicaId | null = null
  membership: Membership
  /** True while the Raft group is idle (quiesced): it sends no heartbeats and needs no ticks. */
  quiescent = false
  leaseHeld = false
  /**
   * The index and term of a snapshot for which this replica has cleared its log, but which it has not finished
   * installing. Both are 0 if there is none.
   */
  readonly floor: { index: number; term: number }

  constructor(options: RaftOptions) {
    this.floor = options.emptiedFor ?? { index: 0, term: 0 }
    this.limits = checkedLimits(options)
    this.id = options.id
    this.term = options.hardState.term
    this.vote = options.hardState.vote
    this.log = new RaftLog(options.storage, options.hardState.commit, options.applied)
    this.timer = new ElectionTimer(this.limits, options.random)
    this.membership = new Membership(options.config)
  }

  get hardState(): HardState {
    return { term: this.term, vote: this.vote, commit: this.log.commit }
  }

  /**
   * Whether this replica has a live leader, so that no other should be elected. A leader without a quorum steps down by
   * itself.
   */
  get hasLiveLeader(): boolean {
    return this.role === 'leader' || (this.leader !== null && this.timer.hasRecentLeaderContact)
  }

  /** True if the disk counts as stalled: its oldest pending write has taken at least the minimum election timeout. */
  get diskStalled(): boolean {
    return this.writes.oldestTicks >= this.limits.electionTicks
  }

  /**
   * Whether this replica may start an election. It must be a voter, must have applied all known committed entries (they
   * may change the voters), and must have a disk that can persist its own vote.
   */
  get mayCampaign(): boolean {
    const { log } = this
    const current = log.applied === log.commit && !log.installing
    return this.role !== 'leader' && this.membership.isVoter(this.id) && current && !this.diskStalled
  }
}
