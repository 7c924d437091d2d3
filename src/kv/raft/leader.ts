import { unreachable } from '../../base/assert.ts'
import type {
  AppendResponse,
  ConfigChange,
  Entry,
  HeartbeatResponse,
  Input,
  PeerStatus,
  ReceivedMessage,
  ReplicaId,
  Witness,
} from './contract.ts'
import { entryBytes } from './log.ts'
import { QuiesceTimer } from './quiesce.ts'
import { ReadIndex } from './read-index.ts'
import { Replication } from './replication.ts'
import type { RaftState } from './state.ts'
import { Transfer } from './transfer.ts'

const NO_BYTES = new Uint8Array(0)
/**
 * A disk write on the Raft leader that takes this many election timeouts is considered hung. The limit is high, because
 * an election among slow disks takes several of their syncs, during which no lease is granted.
 */
const HANGING_TIMEOUTS = 15
/**
 * A leader whose disk stalls transfers leadership only to a follower that has had no slow log write during the stall, and
 * for at least this many election timeouts.
 */
const FAST_TIMEOUTS = 2
const LEAVE_JOINT: ConfigChange = { members: [], leave: 'auto' }

/**
 * The leader's state for one term. Everything that is discarded on stepping down lives here.
 *
 * Source: Raft paper, 5.3 and 5.4.2 (commit rule); thesis, 6.2 (stepping down without a quorum).
 */
export class Leader {
  readonly #replica: RaftState
  readonly #replication: Replication
  readonly #reads = new ReadIndex()
  readonly #transfer: Transfer
  readonly #quiesceTimer: QuiesceTimer
  /**
   * The total size in bytes of this leader's uncommitted log entries. Proposals are rejected when it reaches
   * `uncommittedBytesMax`.
   */
  #uncommittedBytes = 0
  /**
   * A new configuration change is allowed only once this log index has been applied. It is the index of the previous
   * change, or of this leader's first entry if it has made no change yet.
   */
  #configIndex: number
  #heartbeatTicks = 0
  /** True once this leader has tried to transfer its leadership because its own disk is slow. */
  #triedTransfer = false

  constructor(replica: RaftState) {
    const { limits } = replica
    this.#replica = replica
    this.#replication = new Replication(replica)
    this.#transfer = new Transfer(limits.electionTicks, (context, why) => replica.out.refuse(context, 'CONFLICT', why))
    this.#quiesceTimer = new QuiesceTimer(limits.quiesceTicks, replica.leaseHeld)
    this.#configIndex = this.#push('empty', NO_BYTES, null)
  }

  /** Advances time by one tick. Returns false if the leader must step down. */
  tick(): boolean {
    const { limits } = this.#replica
    this.#quiesceTimer.tick()
    this.#replication.tick()
    this.#transfer.tick()
    if (!this.#replication.hasActiveQuorum() || !this.#checkDisk()) return false
    if (++this.#heartbeatTicks >= limits.heartbeatTicks) this.#broadcastHeartbeat()
    return true
  }

  request(input: Extract<Input, { context: number }>): void {
    this.#quiesceTimer.reset()
    switch (input.type) {
      case 'propose':
        return this.#propose(input)
      case 'change':
        return this.#change(input)
      case 'read':
        return this.#read(input)
      case 'transfer':
        return this.#startTransfer(input.to, input.context)
      default:
        return unreachable(input)
    }
  }

  lease(held: boolean): void {
    this.#quiesceTimer.leaseHeld = held
  }

  transferDeclined(by: ReplicaId): void {
    if (this.#transfer.to === by) this.#transfer.stop('it is stopping')
  }

  /**
   * Sends a heartbeat immediately: to the replica `to`, which requested one, or to all replicas if `to` is null because
   * an idle group is resuming.
   */
  sendHeartbeat(to: ReplicaId | null): void {
    if (to !== null) this.#replication.heartbeatTo(to, this.#reads.round)
    else this.#broadcastHeartbeat()
  }

  wake(): void {
    this.#quiesceTimer.reset()
    this.#replication.wake()
  }

  unreachable(id: ReplicaId): void {
    this.#replication.unreachable(id)
  }

  snapshotReport(id: ReplicaId, arrived: boolean, index?: number): void {
    this.#replication.snapshotReport(id, arrived, index)
  }

  handleAppendResponse(answer: AppendResponse): void {
    if (!this.#replication.handleAppendResponse(answer)) return
    this.stored()
    // An append that all followers have acknowledged replaces a heartbeat, except for confirming reads.
    if (this.#reads.count === 0 && this.#replication.isReplicated()) this.#heartbeatTicks = 0
  }

  handleReceived({ from, index }: ReceivedMessage): void {
    const { peers, receipts } = this.#replication
    if (peers.has(from) && index <= this.#replica.log.lastIndex) receipts.take(from, index)
  }

  /**
   * Returns the highest log index that a quorum has received, whether or not it is on disk yet. The leader's own
   * entries count as soon as they are appended.
   */
  received(): number {
    const { receipts } = this.#replication
    if (!receipts.waits) return 0
    const { id, log, membership } = this.#replica
    const stored = (member: ReplicaId) => (member === id ? log.lastIndex : this.#replication.match(member))
    return receipts.takeQuorumIndex(membership.quorum, stored)
  }

  handleHeartbeatResponse(answer: HeartbeatResponse): void {
    this.#replication.handleHeartbeatResponse(answer)
    this.#grantReads()
  }

  /** Advances the commit index if a quorum has now persisted more entries. */
  stored(): void {
    const { log, membership } = this.#replica
    const index = membership.quorum.agreed((id) => this.#replication.match(id))
    if (index > log.commit && this.mayCommit(index)) {
      log.commitTo(index)
      this.#quiesceTimer.reset()
    }
  }

  /** Only an entry of the current term may be committed by counting replicas (Raft paper, figure 8). */
  mayCommit(index: number): boolean {
    return this.#replica.log.matches(index, this.#replica.term)
  }

  /**
   * Whether an entry of this term is committed. Only then does the leader know everything that earlier leaders
   * committed.
   */
  knowsCommit(): boolean {
    return this.#replica.log.matches(this.#replica.log.commit, this.#replica.term)
  }

  applied(entries: readonly Entry[]): void {
    for (const entry of entries) if (entry.term === this.#replica.term) this.#uncommittedBytes -= entryBytes(entry)
  }

  /**
   * Called on the leader after the group's voters or learners have changed. Returns false if the leader itself is no
   * longer a voter and must step down.
   */
  configured(): boolean {
    const { id, membership } = this.#replica
    // Send the new commit index before replication to the removed replicas stops, so that they can learn that they were
    // removed.
    this.#replication.flush()
    this.#replication.configure()
    const { to } = this.#transfer
    if (to !== null && !membership.staysVoter(to)) this.#transfer.stop('it is no longer a voter')
    if (membership.isVoter(id)) {
      this.stored()
      return true
    }
    this.#handOffAfterRemoval()
    return false
  }

  needsCommitBroadcast(): boolean {
    return this.#replication.needsCommitBroadcast()
  }

  /**
   * Sends the Raft messages that result from all inputs since the last Ready (batch of Raft output). If
   * `deferCommitBroadcast` is set, append messages that would carry only a new commit index are held back.
   */
  flush(deferCommitBroadcast: boolean): void {
    const { log, membership } = this.#replica
    if (membership.state.autoLeave && log.applied >= this.#configIndex) {
      this.#configIndex = this.#push('config', NO_BYTES, LEAVE_JOINT)
    }
    if (this.knowsCommit() && this.#reads.begin(log.commit)) {
      this.#broadcastHeartbeat()
      this.#grantReads()
    }
    this.#replication.flush(deferCommitBroadcast)
    this.#completeTransfer()
  }

  /** Fails all pending reads when the leader steps down. */
  abandon(): void {
    const { out } = this.#replica
    this.#reads.abandon((context) =>
      out.refuse(context, 'NOT_LEADER', 'Cannot read: this replica is no longer the leader'),
    )
  }

  peers(): PeerStatus[] {
    return this.#replication.status()
  }

  #propose({ data, context, early = false }: Extract<Input, { type: 'propose' }>): void {
    const { out, term, log, limits } = this.#replica
    if (this.#refusesInTransfer(context)) return
    const waiting = Math.max(this.#uncommittedBytes, log.unpersistedBytes)
    if (waiting > 0 && waiting + data.length > limits.uncommittedBytesMax) {
      out.refuse(context, 'OVERLOADED', `Cannot propose: ${waiting} bytes are waiting to be persisted; try again later`)
      return
    }
    const index = this.#push('command', data, null)
    if (early) this.#replication.receipts.expect(index)
    out.accept(context, index, term)
  }

  #change(input: Extract<Input, { type: 'change' }>): void {
    const { out, term, log, membership } = this.#replica
    const { change, data, context } = input
    if (this.#refusesInTransfer(context)) return
    const objection = membership.objection(change)
    if (log.applied < this.#configIndex) {
      out.refuse(
        context,
        'CONFLICT',
        `Cannot change the Raft membership: the previous change (entry ${this.#configIndex}) must be applied first`,
      )
    } else if (objection !== null) {
      const code = membership.joint ? 'CONFLICT' : 'INVALID_ARGUMENT'
      out.refuse(context, code, `Cannot change the Raft membership: ${objection}`)
    } else {
      this.#configIndex = this.#push('config', data, change)
      out.accept(context, this.#configIndex, term)
    }
  }

  #read({ context, urgent = false, witness }: Extract<Input, { type: 'read' }>): void {
    const { out, limits, log } = this.#replica
    if (witness !== undefined && this.#isConfirmedBy(witness)) out.grant(context, log.commit)
    else if (this.#reads.count < limits.readsMax * (urgent ? 2 : 1)) this.#reads.request(context)
    else out.refuse(context, 'OVERLOADED', `Cannot read: ${this.#reads.count} reads are already waiting for a quorum`)
  }

  /** Whether this leader and the witness are a quorum. No later leader was then elected before the read began. */
  #isConfirmedBy(witness: Witness): boolean {
    const { id, term, membership } = this.#replica
    if (witness.term !== term || !this.knowsCommit()) return false
    return membership.quorum.has((member) => member === id || member === witness.replica)
  }

  #startTransfer(to: ReplicaId, context: number): void {
    const { id, membership, out } = this.#replica
    const prefix = `Cannot transfer leadership to replica ${to}`
    if (to === id || !membership.staysVoter(to))
      out.refuse(context, 'INVALID_ARGUMENT', `${prefix}: it is not another voter`)
    // A transfer blocks proposals until its target has caught up.
    else if (this.#transfer.to !== to && this.#replication.isLate(to))
      out.refuse(context, 'CONFLICT', `${prefix}: it is slow to persist entries`)
    else this.#transfer.start(to, context)
  }

  #push(type: Entry['type'], data: Uint8Array, change: ConfigChange | null): number {
    const { log, term } = this.#replica
    const entry: Entry = { index: log.lastIndex + 1, term, type, data, change }
    log.push(entry)
    this.#uncommittedBytes += entryBytes(entry)
    return entry.index
  }

  #refusesInTransfer(context: number): boolean {
    const { to } = this.#transfer
    if (to === null) return false
    this.#replica.out.refuse(context, 'NOT_LEADER', `Cannot propose: leadership is being transferred to replica ${to}`)
    return true
  }

  #grantReads(): void {
    const { out } = this.#replica
    const round = this.#replication.agreedRound(this.#reads.round)
    this.#reads.confirm(round, (context, index) => out.grant(context, index))
  }

  #broadcastHeartbeat(): void {
    this.#heartbeatTicks = 0
    const quiesce = this.#mayQuiesce()
    this.#replication.heartbeat(this.#reads.round, quiesce)
    this.#replica.quiescent = quiesce
  }

  #mayQuiesce(): boolean {
    const busy = this.#reads.count > 0 || this.#transfer.to !== null || this.#replica.membership.joint
    return this.#quiesceTimer.isLong && !busy && this.#replication.isSettled()
  }

  /**
   * Checks the leader's disk, and returns false if the leader must step down.
   * - Slow disk: transfers leadership to a voter with a fast disk, and steps down if the transfer times out.
   * - Slow disks on all voters: stays leader, because an election would wait for the same disks.
   * - Hung disk: always gives up leadership.
   */
  #checkDisk(): boolean {
    const { diskStalled, writes, limits } = this.#replica
    if (!diskStalled) {
      this.#triedTransfer = false
      return true
    }
    if (this.#transfer.to !== null) return true
    const hangs = writes.oldestTicks >= HANGING_TIMEOUTS * limits.electionTicks
    const fastTicks = Math.max(FAST_TIMEOUTS * limits.electionTicks, writes.oldestTicks)
    const successor = this.#triedTransfer ? null : this.#replication.successor(hangs ? 0 : fastTicks)
    if (successor === null) return !this.#triedTransfer && !hangs
    this.#triedTransfer = true
    this.#transfer.start(successor)
    return true
  }

  #completeTransfer(): void {
    const { to } = this.#transfer
    if (to === null) return
    if (this.#transfer.isDue(this.#replication.match(to), this.#replica.log.lastIndex)) this.#sendTimeoutNow(to)
  }

  /**
   * Called by a removed leader. Sends the final commit index and asks an up-to-date voter to campaign without waiting
   * for a timeout.
   */
  #handOffAfterRemoval(): void {
    const { log } = this.#replica
    this.#replication.flush()
    const successor = this.#replication.successor()
    if (successor !== null && this.#replication.match(successor) === log.lastIndex) this.#sendTimeoutNow(successor)
  }

  #sendTimeoutNow(to: ReplicaId): void {
    const { id: from, term, out } = this.#replica
    out.send({ type: 'timeout-now', from, to, term })
  }
}
