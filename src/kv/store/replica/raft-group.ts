import type { ErrorCode } from '../../../base/errors.ts'
import type { Random } from '../../../base/time/clock.ts'
import type { Write } from '../../engine/engine.ts'
import {
  type ConfState,
  type Entry,
  type Input,
  type PeerStatus,
  type RaftLimits,
  RaftNode,
  type Ready,
  type Role,
  type SnapshotMeta,
  type Status,
  type Witness,
} from '../../raft/index.ts'
import type { ReplicaDescriptor } from '../../range/coprocessor.ts'
import type { StoreLimits } from '../limits.ts'
import type { RangeLog } from './range-log.ts'
import type { ReplicaWatcher } from './watcher.ts'

export interface RaftGroupOptions {
  replica: number
  replicas: readonly ReplicaDescriptor[]
  log: RangeLog
  config: ConfState
  /** The lowest replica id that has never been used. */
  nextReplica: number
  /**
   * Set if this replica deleted its data to install a snapshot, and the install did not finish. It holds that
   * snapshot's log index and term. See {@link RaftOptions.emptiedFor}.
   */
  emptiedFor?: { index: number; term: number } | null
  /** The index of the last Raft log entry that has been applied to the state machine. */
  applied: number
  random: Random
  limits?: Partial<RaftLimits>
  /** The store's heartbeats: see `store-heartbeats.ts`. */
  heartbeats: { leadershipChanged(): void }
}

const NO_WRITES: Write[] = []
/**
 * The factor by which a Raft log may exceed its size limit while a follower receives a snapshot and catches up after
 * it.
 */
const SENDING_LOG_FACTOR = 4

/**
 * The log size limit divided by this number gives the threshold for early Raft log compaction, by default 256 KiB.
 * Entries that all replicas have are deleted once their total size exceeds that threshold.
 */
const SPARE_PART = 64

/** The result of a Raft request: a proposal's log position, a read index, or the reason for rejection. */
export type RaftRequestResult =
  | { type: 'accepted'; index: number; term: number }
  | { type: 'granted'; index: number }
  | { type: 'refused'; code: ErrorCode; message: string }

/** The local member of a range's Raft group: the Raft state machine, its log, and the store of each peer. */
export class RaftGroup {
  readonly replica: number
  readonly log: RangeLog
  nextReplica: number
  /** Set whenever this replica receives a Raft message. The periodic check for stale replicas reads and clears it. */
  receivedMessage = false
  /** Receives the group's leadership and commit events. */
  watcher: ReplicaWatcher | null = null
  readonly #raft: RaftNode
  readonly #heartbeats: RaftGroupOptions['heartbeats']
  readonly #stores = new Map<number, string>()
  readonly #pendingRequests = new Map<number, (result: RaftRequestResult) => void>()
  /**
   * Raft output whose log entries have not been written yet. Only a group with a single replica defers these writes.
   */
  #unwritten: Ready | null = null
  #config: ConfState
  #contexts = 0
  #role: Role = 'follower'
  #term: number
  #leader: number | null = null
  #established = false
  /**
   * The highest log index that all replicas are known to have. `#announcedIndex` is the last such value that the leader
   * announced to its followers.
   */
  #replicatedIndex = 0
  #announcedIndex = 0
  /** The most bytes verified or sent of any snapshot whose receiver may not have caught up yet. */
  #snapshotBytes = 0
  #isKeptAwake = false

  constructor(options: RaftGroupOptions) {
    const { replica, replicas, log, config, applied, random, limits, emptiedFor } = options
    this.nextReplica = options.nextReplica
    this.#heartbeats = options.heartbeats
    this.replica = replica
    this.log = log
    this.#config = config
    this.#term = log.hardState.term
    this.learnPlaces(replicas)
    const { hardState } = log
    this.#raft = new RaftNode({
      id: replica,
      storage: log,
      random,
      hardState,
      applied,
      config,
      limits: limits ?? {},
      emptiedFor: emptiedFor ?? null,
    })
    log.cached = !this.singleReplica
  }

  get config(): ConfState {
    return this.#config
  }

  get leads(): boolean {
    return this.#role === 'leader'
  }

  get term(): number {
    return this.#term
  }

  /** Whether this replica leads and has committed an entry in its term, so that it knows all earlier commits. */
  get established(): boolean {
    return this.#established
  }

  /** Whether this replica is the only voter, so that persisting an entry commits it. */
  get singleVoter(): boolean {
    const { voters, outgoing } = this.#config
    return voters.length === 1 && voters[0] === this.replica && outgoing.length === 0
  }

  /** Whether this is the Raft group's only replica, learners included. Such a replica exchanges no Raft messages. */
  get singleReplica(): boolean {
    return this.singleVoter && this.#config.learners.length === 0
  }

  get quiescent(): boolean {
    return this.#raft.quiescent
  }

  /** The id of the store that leads the range, or null if no leader is known. */
  get leaderStore(): string | null {
    return this.#leader === null ? null : (this.#stores.get(this.#leader) ?? null)
  }

  storeOf(replica: number): string | undefined {
    return this.#stores.get(replica)
  }

  /**
   * Records which store holds each replica, so that messages can be sent to it. A replica's store is remembered even
   * after the replica leaves the group, because it may still have to be notified of its removal.
   */
  learnPlaces(places: readonly { replica: number; store: string }[]): void {
    for (const { replica, store } of places) {
      this.#stores.set(replica, store)
      // Every replica tracks which replica ids have been used, because any replica may become leader and assign new
      // ones.
      this.nextReplica = Math.max(this.nextReplica, replica + 1)
    }
  }

  /**
   * Records that a Raft message arrived from `replica`, and which store holds that replica. A replica that is not
   * initialized yet may have no other way to learn where to send its response.
   */
  noteMessageFrom(replica: number, store: string): void {
    this.receivedMessage = true
    if (!this.#stores.has(replica)) this.#stores.set(replica, store)
  }

  step(input: Exclude<Input, { context: number }>): void {
    this.#step(input)
  }

  /**
   * Reports that `store` may be dead. If the range's leader is on that store, starts an early election and returns
   * true.
   */
  suspect(store: string): boolean {
    if (this.#leader === null || this.leads || this.leaderStore !== store) return false
    this.#step({ type: 'suspect', id: this.#leader })
    return true
  }

  /**
   * Starts an election immediately if this replica is the only voter and not yet leader. Returns true if an election
   * was started.
   */
  elect(): boolean {
    if (!this.singleVoter || this.#role !== 'follower') return false
    this.#step({ type: 'campaign' })
    return true
  }

  /**
   * Submits a proposal, configuration change, read or leadership transfer to Raft. `done` is called with the result
   * during a later {@link take}. A transfer succeeds when this replica steps down, and fails if the target does not
   * take over in time.
   */
  submit(
    request:
      | { type: 'propose'; data: Uint8Array; early: boolean }
      | Omit<Extract<Input, { type: 'change' }>, 'context'>
      | { type: 'read'; urgent?: boolean; witness?: Witness | undefined }
      | { type: 'transfer'; to: number },
    done: (result: RaftRequestResult) => void,
  ): void {
    const context = ++this.#contexts
    this.#pendingRequests.set(context, done)
    this.#step({ context, ...request } as Input)
  }

  /** Whether this leader has a new commit index to broadcast. */
  get needsCommitBroadcast(): boolean {
    return this.leads && this.#raft.needsCommitBroadcast
  }

  /**
   * Returns Raft's pending output (a Ready), and completes the proposals and reads that it decides. Adds new log
   * entries and hard state to `writes`, except that a sole replica gets those writes later from {@link write}.
   * @param deferCommitBroadcast see {@link RaftNode.ready}, also for `committedCountMax`
   */
  take(writes: Write[], deferCommitBroadcast = false, committedCountMax?: number): Ready {
    const ready = this.#raft.ready(deferCommitBroadcast, committedCountMax)
    if (ready.entries.length > 0 && this.singleReplica) this.#unwritten = ready
    else if (ready.hardState !== null) writes.push(...this.log.append(ready.entries, ready.hardState))
    if (ready.leadership !== null) {
      const { role, term, leader } = ready.leadership
      this.#role = role
      if (!this.leads || term !== this.#term) this.#established = false
      this.#term = term
      this.#leader = leader
      this.#heartbeats.leadershipChanged()
      this.watcher?.leaderChanged()
    }
    for (const { context, index, term } of ready.accepted) this.#complete(context, { type: 'accepted', index, term })
    for (const { context, code, message } of ready.refused) this.#complete(context, { type: 'refused', code, message })
    for (const { context, index } of ready.reads) this.#complete(context, { type: 'granted', index })
    if (!this.leads && this.#pendingRequests.size > 0) {
      for (const context of [...this.#pendingRequests.keys()]) this.#complete(context, { type: 'granted', index: 0 })
    }
    return ready
  }

  /**
   * Adds the deferred Raft log writes of a single-replica group to `writes`. If all those entries are already applied,
   * they are never written to the log. That is safe because no other replica needs them, and their results are in this
   * write batch or an earlier one.
   */
  write(writes: Write[], applied: number): void {
    if (this.#unwritten === null) return
    const { entries, hardState } = this.#unwritten
    this.#unwritten = null
    const settles = entries.at(-1)!.index <= applied
    writes.push(...(settles ? this.log.settle(entries, hardState!) : this.log.append(entries, hardState)))
  }

  /**
   * Must be called for each committed log entry, in order. A leader counts as established once an entry of its own term
   * has committed.
   */
  committed(entry: Entry): void {
    if (!this.#established && this.leads && entry.term === this.#term) {
      this.#established = true
      this.watcher?.leaderChanged()
    }
  }

  configured(config: ConfState): void {
    this.#config = config
    this.log.cached = !this.singleReplica
  }

  /**
   * Returns the writes that compact the Raft log, or none if too few entries can be deleted. `storedIndex` is the
   * last entry whose results are in the storage engine.
   *
   * An entry is deleted soon after all replicas have it. The storage engine has then usually not yet flushed it from
   * memory to a data file. Otherwise such flushes would make up a third of all bytes written (benchmark: `cluster
   * offline-acks`).
   */
  compact(storedIndex: number, limits: StoreLimits): Write[] {
    const { log } = this
    // A sole voter stores an entry's results before Raft reads the entry back to report it as committed.
    const persistedIndex = Math.min(storedIndex, this.#raft.applied)
    const { logBytesGroup, logBytesMax } = limits
    log.resultsPersisted(persistedIndex)
    // Do not compact the Raft log while it is small, so that entries are deleted in bulk rather than one at a time.
    if (log.bytes <= logBytesGroup / SPARE_PART) return NO_WRITES
    if (this.#snapshotBytes > 0 && !this.#isSendingSnapshot) this.#snapshotBytes = 0
    if (this.leads) this.learnReplicatedIndex(this.neededFrom(persistedIndex))
    const spare = Math.min(persistedIndex, this.#replicatedIndex)
    if (log.bytesUpTo(spare) > logBytesGroup / SPARE_PART) return log.compact(spare, 0)
    if (log.bytes <= 2 * logBytesGroup) return NO_WRITES
    const most = this.#isSendingSnapshot ? logBytesMax * SENDING_LOG_FACTOR + this.#snapshotBytes : logBytesMax
    return log.compact(log.bytes > most ? persistedIndex : this.neededFrom(persistedIndex), logBytesGroup)
  }

  /**
   * Records how much of a snapshot has been verified or sent. The log may grow by as much, so a range of any size is
   * copied only once, as long as it is written more slowly than it is copied.
   */
  noteSnapshotBytes(bytes: number): void {
    this.#snapshotBytes = Math.max(this.#snapshotBytes, bytes)
  }

  /**
   * Returns the writes that compact the log up to `index`, once every replica has that entry. Up to `overdueIndex`, only
   * a replica that is receiving a snapshot or catching up after one delays it.
   */
  compactTo(index: number, overdueIndex: number): Write[] {
    const to = Math.min(index, this.#raft.applied)
    if (this.leads) this.learnReplicatedIndex(this.neededFrom(to))
    if (this.#replicatedIndex >= to) return this.log.compact(to, 0)
    return this.#isSendingSnapshot ? NO_WRITES : this.log.compact(Math.min(to, overdueIndex), 0)
  }

  /** Records that every replica has the log up to `index`, so no future leader will need those entries. */
  learnReplicatedIndex(index: number): void {
    this.#replicatedIndex = Math.max(this.#replicatedIndex, index)
  }

  /**
   * Returns the highest Raft log index that all replicas are known to have, so that the leader can announce it to its
   * followers. Returns 0 if there is nothing new to announce.
   */
  takeReplicatedIndex(): number {
    const index = Math.min(this.#replicatedIndex, this.log.firstIndex() - 1)
    if (!this.leads || index <= this.#announcedIndex) return 0
    return (this.#announcedIndex = index)
  }

  /**
   * Returns the highest index up to which the Raft log can be deleted without removing entries that a follower needs.
   * The result is at most `persistedIndex`.
   */
  neededFrom(persistedIndex: number): number {
    let index = persistedIndex
    // While a snapshot is being sent to a follower, keep the log entries after the snapshot's index. Otherwise the
    // follower would need another snapshot as soon as it had installed this one.
    for (const { state, match, snapshotIndex } of this.#raft.peers()) {
      index = Math.min(index, state === 'snapshot' ? snapshotIndex : match)
    }
    return index
  }

  /**
   * Whether a follower is receiving a snapshot or catching up after one. Compacting the log could force another
   * snapshot.
   */
  get #isSendingSnapshot(): boolean {
    return this.#raft.peers().some(({ state, catchingUp, active }) => state === 'snapshot' || (catchingUp && active))
  }

  /** Whether this replica needs the snapshot offered by the leader of `term`. */
  wants(snapshot: SnapshotMeta, term: number): boolean {
    return this.#raft.wants(snapshot, term)
  }

  /** Whether replica `id` was once a member of the group and has been removed. */
  isGone(id: number): boolean {
    const { voters, outgoing, learners, learnersNext } = this.#config
    if (id >= this.nextReplica || voters.length === 0) return false
    return ![voters, outgoing, learners, learnersNext].some((ids) => ids.includes(id))
  }

  /** Makes the Raft group send heartbeats even while idle. They detect a failed leader during a range merge. */
  keepAwake(held: boolean): void {
    if (held === this.#isKeptAwake) return
    this.#isKeptAwake = held
    this.#step({ type: 'lease', held })
  }

  status(): Status {
    return this.#raft.status()
  }

  peers(): PeerStatus[] {
    return this.#raft.peers()
  }

  #step(input: Input): void {
    const wasQuiescent = this.#raft.quiescent
    this.#raft.step(input)
    if (wasQuiescent && !this.#raft.quiescent) this.watcher?.woke?.()
  }

  #complete(context: number, result: RaftRequestResult): void {
    const answer = this.#pendingRequests.get(context)
    this.#pendingRequests.delete(context)
    answer?.(result)
  }
}
