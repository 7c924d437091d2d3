import type { AppendMessage, AppendResponse, Entry, HeartbeatResponse, PeerStatus, ReplicaId } from './contract.ts'
import { Inflights, Progress } from './progress.ts'
import { ReceivedIndexTracker } from './received-index.ts'
import type { RaftState } from './state.ts'

/** A follower's log write counts as slow if it takes longer than this fraction of the minimum election timeout. */
const LATE_SHARE = 0.25

/**
 * The leader's log replication to its followers. Appends are sent only when the driver collects Raft's output (a
 * Ready), so that all proposals since the last Ready travel in the same appends.
 *
 * Source: Raft paper, 5.3; thesis, 10.2.1 (pipelining, and writing to the leader's disk in parallel).
 */
export class Replication {
  readonly peers = new Map<ReplicaId, Progress>()
  readonly receipts = new ReceivedIndexTracker()
  readonly #replica: RaftState
  #tick = 0
  /**
   * The leader's last log index at each recent tick, oldest first. Comparing a follower's progress with these indexes
   * shows how long it takes to persist entries.
   */
  readonly #ends: number[] = []

  constructor(replica: RaftState) {
    this.#replica = replica
    this.configure()
  }

  /**
   * Updates the leader's list of followers after a Raft membership change. Starts probing the new members, and forgets
   * the removed ones.
   */
  configure(): void {
    const { id, log, membership, limits } = this.#replica
    for (const peer of this.peers.keys()) {
      if (membership.members.includes(peer)) continue
      this.peers.delete(peer)
      this.receipts.forget(peer)
    }
    for (const member of membership.members) {
      if (member === id || this.peers.has(member)) continue
      const inflights = new Inflights(limits.inflightCountMax, limits.inflightBytesMax)
      this.peers.set(member, new Progress(log.lastIndex + 1, this.#tick, inflights))
    }
  }

  /**
   * Returns the index up to which a replica has persisted the leader's log. For the leader itself, too, only persisted
   * entries count.
   */
  match(id: ReplicaId): number {
    return id === this.#replica.id ? this.#replica.log.persisted : (this.peers.get(id)?.match ?? 0)
  }

  /** Handles an append response. Returns true if the follower's match index advanced. */
  handleAppendResponse(answer: AppendResponse): boolean {
    const peer = this.peers.get(answer.from)
    if (peer === undefined) return false
    peer.lastResponseTick = this.#tick
    const { log } = this.#replica
    if (answer.accepted) return answer.index <= log.lastIndex && peer.accepted(answer.index, log.firstIndex)
    this.receipts.forget(answer.from)
    if (answer.index > 0 && answer.index <= peer.match && answer.hintIndex === 0) {
      peer.resetAfterClear()
      return false
    }
    const hint = answer.hintTerm > 0 ? log.lastNotAbove(answer.hintIndex, answer.hintTerm).index : answer.hintIndex
    peer.refused(answer.index, hint)
    return false
  }

  /** Handles a heartbeat response. A follower that is behind is sent an append, which reveals any lost messages. */
  handleHeartbeatResponse(answer: HeartbeatResponse): void {
    const peer = this.peers.get(answer.from)
    if (peer === undefined) return
    peer.lastResponseTick = this.#tick
    peer.round = Math.max(peer.round, answer.round)
    peer.waiting = false
    peer.due = peer.state === 'probe' || peer.match < this.#replica.log.lastIndex
  }

  unreachable(id: ReplicaId): void {
    const peer = this.peers.get(id)
    if (peer?.state === 'replicate') peer.probe()
  }

  /**
   * Called when a snapshot transfer to a follower has succeeded or failed. Puts the follower back into the probe state.
   * No append is sent until the follower next responds, because it may still be writing the snapshot.
   * @param index the index of the state that was sent. It is later than the requested one if the transfer was queued.
   */
  snapshotReport(id: ReplicaId, arrived: boolean, index = 0): void {
    const peer = this.peers.get(id)
    if (peer?.state !== 'snapshot') return
    peer.snapshotIndex = arrived ? Math.max(peer.snapshotIndex, index) : 0
    peer.probe()
    peer.waiting = true
  }

  tick(): void {
    this.#tick++
    const { log, limits } = this.#replica
    this.#ends.push(log.lastIndex)
    if (this.#ends.length <= limits.electionTicks * LATE_SHARE) return
    const due = this.#ends.shift()!
    for (const peer of this.peers.values()) if (peer.match < due) peer.lateTick = this.#tick
  }

  /**
   * Marks all peers as recently active when an idle Raft group wakes up, because they were not expected to respond
   * while heartbeats were off.
   */
  wake(): void {
    for (const peer of this.peers.values()) peer.lastResponseTick = this.#tick
  }

  /** Whether a quorum has responded within the minimum election timeout. */
  hasActiveQuorum(): boolean {
    const { id, membership } = this.#replica
    return membership.quorum.has((member) => {
      const peer = this.peers.get(member)
      return member === id || (peer !== undefined && this.#isActive(peer))
    })
  }

  /** Returns the latest ReadIndex round that a quorum has acknowledged. */
  agreedRound(own: number): number {
    const { id, membership } = this.#replica
    return membership.quorum.agreed((member) => (member === id ? own : (this.peers.get(member)?.round ?? 0)))
  }

  /**
   * Whether replication has nothing left to do, which is required before an idle group stops its heartbeats. All
   * followers must be active and up to date, and the leader must have persisted and applied its whole log.
   */
  isSettled(): boolean {
    const { log } = this.#replica
    return this.isReplicated() && log.persisted === log.lastIndex && log.applied === log.lastIndex
  }

  /** Whether all followers are active and have persisted the whole log. */
  isReplicated(): boolean {
    const { log } = this.#replica
    for (const peer of this.peers.values()) {
      if (!this.#isActive(peer) || peer.state !== 'replicate' || peer.match < log.lastIndex) return false
    }
    return true
  }

  /**
   * Returns the most up-to-date active voter, or null. Considers only voters that have had no slow log write in the
   * last `fastTicks` ticks.
   */
  successor(fastTicks = 0): ReplicaId | null {
    const { membership } = this.#replica
    let best: ReplicaId | null = null
    for (const [id, peer] of this.peers) {
      if (!membership.staysVoter(id) || !this.#isActive(peer) || peer.state === 'snapshot') continue
      if (this.#tick - peer.lateTick < fastTicks) continue
      if (best === null || peer.match > this.match(best)) best = id
    }
    return best
  }

  /** Whether a follower responds to heartbeats, but is currently slow to persist entries. */
  isLate(id: ReplicaId): boolean {
    const peer = this.peers.get(id)
    return (
      peer?.state === 'replicate' && this.#isActive(peer) && peer.lateTick === this.#tick && peer.match < this.#ends[0]!
    )
  }

  heartbeat(round: number, quiesce = false): void {
    for (const id of this.peers.keys()) this.heartbeatTo(id, round, quiesce)
  }

  heartbeatTo(id: ReplicaId, round: number, quiesce = false): void {
    const peer = this.peers.get(id)
    if (peer === undefined) return
    const { log, term, id: from, out } = this.#replica
    out.send({ type: 'heartbeat', from, to: id, term, commit: Math.min(peer.match, log.commit), round, quiesce })
  }

  /**
   * Sends as many appends as flow control allows. `deferCommitBroadcast` skips appends that carry only the commit
   * index.
   */
  flush(deferCommitBroadcast = false): void {
    for (const [id, peer] of this.peers) this.#fill(id, peer, deferCommitBroadcast)
  }

  /** Whether the leader could send some follower a newer commit index than that follower has been sent. */
  needsCommitBroadcast(): boolean {
    for (const peer of this.peers.values()) {
      if (this.#needsCommitUpdate(peer) && this.#replica.log.term(peer.next - 1) !== null) return true
    }
    return false
  }

  status(): PeerStatus[] {
    return [...this.peers].map(([id, peer]) => {
      const { state, match, next, snapshotIndex, catchingUp, lost } = peer
      return { id, state, match, next, snapshotIndex, catchingUp, active: this.#isActive(peer), lost }
    })
  }

  #isActive(peer: Progress): boolean {
    return this.#tick - peer.lastResponseTick < this.#replica.limits.electionTicks
  }

  /** Whether the follower has been sent entries that are now committed, but has not been sent that commit index yet. */
  #needsCommitUpdate({ state, sentCommit, next }: Progress): boolean {
    return state === 'replicate' && sentCommit < Math.min(this.#replica.log.commit, next - 1)
  }

  #fill(id: ReplicaId, peer: Progress, deferCommitBroadcast: boolean): void {
    if (peer.state === 'snapshot') return
    const last = this.#lastToSend(id)
    while (peer.canSend() && peer.next <= last) if (!this.#append(id, peer)) return
    if (peer.next > last) peer.catchingUp = false
    if (!peer.canSend() && peer.state !== 'replicate') return
    const probes = peer.state === 'probe'
    const sendsCommit = !deferCommitBroadcast && this.#needsCommitUpdate(peer)
    if (probes || sendsCommit || peer.due) this.#append(id, peer)
  }

  /** Whether `id` is a lazy learner: see {@link RaftLimits.learnerAppendsPerAck}. */
  #isLazy(id: ReplicaId): boolean {
    const { limits, membership } = this.#replica
    return limits.learnerAppendsPerAck > 1 && !membership.isVoter(id)
  }

  /** Returns the last index that may be sent to `id`. No commit waits for a lazy learner, so it can wait for the commit. */
  #lastToSend(id: ReplicaId): number {
    const { log } = this.#replica
    return this.#isLazy(id) ? log.commit : log.lastIndex
  }

  /** Sends one AppendEntries message to a follower. Returns false if none could be sent. */
  #append(id: ReplicaId, peer: Progress): boolean {
    const { log, out, term, id: from, limits } = this.#replica
    const previousIndex = peer.next - 1
    const previousTerm = log.term(previousIndex)
    if (previousTerm === null || peer.next < log.firstIndex) {
      this.#snapshot(id, peer)
      return false
    }
    const last = this.#lastToSend(id)
    const entries = peer.canSend() ? log.slice(peer.next, last, limits.appendBytesMax) : []
    if (entries.length === 0 && peer.canSend() && peer.next <= last) return false
    const { commit } = log
    const answer = this.#answerTo(id, entries, peer)
    out.send({ type: 'append', from, to: id, term, previousIndex, previousTerm, entries, commit, answer })
    peer.sent(entries, commit, answer !== 'none')
    return true
  }

  #answerTo(id: ReplicaId, entries: readonly Entry[], { state, due, inflights }: Progress): AppendMessage['answer'] {
    const isRoutine = state === 'replicate' && !due
    if (entries.length === 0) return isRoutine ? 'none' : 'stored'
    if (this.#isLazy(id)) {
      return isRoutine && !inflights.needsAck(entries, this.#replica.limits.learnerAppendsPerAck) ? 'none' : 'stored'
    }
    return this.receipts.needsReceipt(entries[0]!.index, entries.at(-1)!.index) ? 'received' : 'stored'
  }

  /** Sends a snapshot, but only to an active follower. Reading one for an offline follower would be wasted work. */
  #snapshot(id: ReplicaId, peer: Progress): void {
    peer.due = false
    const { log, out, term, id: from } = this.#replica
    const snapshot = this.#isActive(peer) ? log.snapshot() : null
    if (snapshot === null) return
    peer.startSnapshot(snapshot.index)
    out.send({ type: 'snapshot', from, to: id, term, snapshot })
  }
}
