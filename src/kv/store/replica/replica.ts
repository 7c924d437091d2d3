import { BrokerError } from '../../../base/errors.ts'
import type { BatchCallback, CommandBatch } from '../../client/transport.ts'
import {
  type ConfigChange,
  type Message,
  type Persisted,
  RAFT_LIMITS,
  type Ready,
  type SnapshotMeta,
  type Witness,
} from '../../raft/index.ts'
import type { KeySpaceName, RangeDescriptor } from '../../range/coprocessor.ts'
import { decodeEntry, type Entry, encodeEntry } from '../../range/entry.ts'
import { isMerging } from '../../range/merge.ts'
import type { MergeProposal } from '../../range/range.ts'
import type { ErasedCoprocessor, ErasedRange } from '../erased-types.ts'
import { ChecksumVote } from '../health/checksum-vote.ts'
import { Merger, type MergingReplica } from '../lifecycle/merge.ts'
import { ReplicaScrub } from '../scrub/replica-scrub.ts'
import type { StoreContext } from '../store-context.ts'
import type { WriteBatch } from '../write-batch.ts'
import { Applier, type ReplicaOwner } from './apply.ts'
import { ApplyCost } from './apply-cost.ts'
import { Checkpointer } from './checkpointer.ts'
import { LoadStats } from './load-stats.ts'
import { LogEraser } from './log-eraser.ts'
import { PendingPersists, type PersistingReplica } from './pending-persists.ts'
import { PendingReads } from './pending-reads.ts'
import { type Proposal, Proposals } from './proposals.ts'
import { Queries } from './queries.ts'
import type { RaftGroup, RaftRequestResult } from './raft-group.ts'
import { encodePlaces, type Place } from './raft-schema.ts'
import type { ReplicaHandle } from './replica-handle.ts'
import { ScheduledCommands } from './scheduled-commands.ts'

/**
 * Maximum number of uncommitted log entries per Raft group. Normally one is in flight while new commands are batched
 * into the next, because an entry costs each replica as much as about 30 commands. More are proposed only if a full
 * batch is queued, or if a write is to be acknowledged before it is on disk (bench: `cluster offline-acks`).
 */
const ENTRIES_IN_FLIGHT_MAX = 4
/**
 * While commits are slow, one more entry is proposed every this many ms, up to the second limit. A command would
 * otherwise wait for the slow disks twice: for the entry before its own, and then for its own.
 */
const SLOW_COMMIT_MS = 500
const SLOW_ENTRIES_IN_FLIGHT_MAX = 48

/**
 * An initialized replica of a range, which connects the range to its Raft group. It proposes requests to Raft, then
 * persists, sends and applies what Raft outputs.
 */
export class Replica implements ReplicaHandle, MergingReplica, PersistingReplica {
  readonly range: ErasedRange
  readonly group: RaftGroup
  readonly loadStats = new LoadStats()
  readonly queries: Queries
  readonly applier: Applier
  readonly checksums: ChecksumVote
  readonly scrub: ReplicaScrub
  readonly checkpointer: Checkpointer
  /** Null if the key space never erases data. */
  readonly logEraser: LogEraser | null = null
  readonly merger: Merger = new Merger(this)
  /**
   * During a merge, the local replica of the left-hand range, which waits for this replica and must be notified of its
   * progress. Otherwise null.
   */
  awaitedBy: ReplicaHandle | null = null
  readonly #context: StoreContext
  readonly #coprocessor: ErasedCoprocessor
  readonly #proposals: Proposals
  readonly #scheduled: ScheduledCommands
  readonly #applyCost: ApplyCost
  readonly #pendingPersists: PendingPersists = new PendingPersists(this)
  readonly #reads = new PendingReads()
  /** The number of proposals submitted to Raft in this loop iteration that have no log index yet. */
  #submitted = 0
  #proposedMs = 0
  /** True if no entry has been proposed for `SLOW_COMMIT_MS`. */
  #isProposalDue = false
  /** True while this replica keeps its place in the run queue for a later turn. */
  #isPostponed = false
  /** True from when more entries wait than fit one Ready, until all committed ones are applied. */
  #isCatchingUp = false
  #closed: BrokerError | null = null

  constructor(range: ErasedRange, group: RaftGroup, owner: ReplicaOwner, context: StoreContext) {
    this.range = range
    this.group = group
    this.#context = context
    this.#coprocessor = owner.coprocessor
    this.#proposals = new Proposals(range, context.limits, group)
    this.#scheduled = new ScheduledCommands(range, group)
    this.queries = new Queries(range, group, this.#proposals, this.loadStats, context.log)
    this.checkpointer = new Checkpointer(this, range.deferred, range.applied.index, context)
    this.checksums = new ChecksumVote(range, group, context)
    this.scrub = new ReplicaScrub(this, context)
    this.#applyCost = new ApplyCost(context.clock)
    this.applier = new Applier(this, owner, this.#proposals, this.#scheduled, context.merges, this.#applyCost)
    group.log.snapshotMeta = () => this.snapshot()
    range.onUnreadable = () => context.outvoted(this.id)
    if (owner.coprocessor.erases !== undefined) {
      this.logEraser = new LogEraser(group, owner.coprocessor, context.clock, () => context.runQueue.wake(this))
      this.logEraser.resume(range.applied.index)
    }
    if (isMerging(range.merge)) group.keepAwake(true)
  }

  get id(): string {
    return this.range.latest.id
  }

  get service(): KeySpaceName {
    return this.range.latest.service
  }

  get persistedAppliedIndex(): number {
    return this.applier.persistedIndex
  }

  snapshot(): SnapshotMeta | null {
    // A copy of doubtful data would give it a false majority.
    return this.range.halted === null && this.range.dispute === null ? this.applier.snapshot() : null
  }

  get descriptor(): RangeDescriptor {
    return this.range.descriptor
  }

  get halted(): string | null {
    return this.range.halted ?? this.range.dataDispute ?? this.checksums.lastingDispute
  }

  get appliedMs(): number {
    return this.range.applied.nowMs
  }

  get dueMs(): number {
    return this.#scheduled.dueMs
  }

  isDue(nowMs: number): boolean {
    return this.#scheduled.isDue(nowMs)
  }

  get waits(): boolean {
    if (this.#closed !== null) return false
    return (this.#mayPropose && this.#proposals.queued > 0) || this.group.needsCommitBroadcast
  }

  get batchFull(): boolean {
    return this.#proposals.batchFull && this.#mayPropose
  }

  /** The number and total bytes of the commands that are queued for proposal to Raft or in flight in this range. */
  get load(): { commands: number; bytes: number } {
    return this.#proposals.load
  }

  enqueue(batch: CommandBatch<unknown>, answer: BatchCallback<unknown>): BrokerError | null {
    const error = this.#refusal() ?? this.#proposals.push(batch, answer)
    if (error === null) this.loadStats.noteCommands(batch.run.count, batch.keys)
    else this.loadStats.refused += batch.run.count
    return error
  }

  enqueueSplit(key: Uint8Array, child: string, answer: (error: Error | null) => void): void {
    this.#enqueueAdminOperation((nowMs) => this.range.proposeSplit(key, child, nowMs), answer)
  }

  proposeMerge(make: () => MergeProposal, answer: (error: Error | null) => void): void {
    this.#enqueueAdminOperation((nowMs) => this.range.proposeMerge(make(), nowMs), answer)
  }

  unsettled(): string | null {
    const { config, established } = this.group
    if (!established) return 'its leader was only just elected'
    const changes = this.applier.mayChangeConfig || config.outgoing.length > 0
    return changes ? 'its replica set is changing' : null
  }

  /**
   * Starts a linearizable read. Returns true if the caller may read immediately. Otherwise `run` is called later, when
   * the read may proceed or has failed. A quiesced leader ignores the witness, because it may have been deposed long ago,
   * and a query can return its time.
   */
  read(run: (error: BrokerError | null) => void, witness?: Witness): boolean {
    const { group } = this
    if (group.singleVoter && group.established) return true
    const error = this.#refusal()
    if (error !== null) run(error)
    else if (!group.leads) this.#reads.untilEstablished(run)
    else {
      const request = { type: 'read', witness: group.quiescent ? undefined : witness } as const
      group.submit(request, (result) => this.#onReadIndex(result, run))
    }
    return false
  }

  advance(nowMs: number, writeBatch: WriteBatch, proposes: boolean): void {
    if (this.#closed !== null) return
    const { limits, runQueue } = this.#context
    // A sole voter applies an entry as it proposes it, so it waits for the next turn if other ranges have used this one.
    if (proposes) this.#isPostponed = this.group.singleVoter && runQueue.busyMs > limits.applyMsMax
    if (this.#isPostponed) runQueue.wake(this)
    else if (this.group.leads && proposes) {
      // An entry cannot be interrupted, so a full batch of wills would stall every replica of a slow cluster in turn.
      const due = this.#scheduled.take(nowMs, this.#applyCost.countWithin(limits.applyMsMax, limits.dueMax))
      if (due !== null) this.#proposals.pushScheduled(due, this.#scheduled.onCompleted, nowMs)
      this.#isProposalDue = Math.abs(nowMs - this.#proposedMs) >= SLOW_COMMIT_MS
      while (this.#mayPropose && this.#propose(nowMs)) {}
    }
    this.#drainReady(nowMs, writeBatch, !proposes)
    if (this.group.elect()) this.#drainReady(nowMs, writeBatch, false)
    this.applier.complete(writeBatch)
    this.#reads.run(this.range.applied.index, this.group.established, this.range.halted !== null)
    // Do not compact the Raft log while this range is frozen, waiting to be merged into its neighbour. The merge relies
    // on every replica still having that log.
    if (this.range.merge.frozen === null) {
      writeBatch.raft.push(...this.group.compact(this.persistedAppliedIndex, this.#context.limits))
      if (this.logEraser !== null) writeBatch.raft.push(...this.logEraser.compact(this.persistedAppliedIndex))
    }
    if (this.awaitedBy !== null) this.#context.runQueue.wake(this.awaitedBy)
  }

  /** Proposes a Raft configuration change. `answer` is called when the change commits or fails. */
  change(change: ConfigChange, places: readonly Place[], answer: (error: BrokerError | null) => void): void {
    const error = this.#refusal() ?? this.merger.changeRefusal()
    if (error !== null) return answer(error)
    const next = places.reduce((most, { replica }) => Math.max(most, replica + 1), this.group.nextReplica)
    this.group.nextReplica = next
    this.group.submit({ type: 'change', change, data: encodePlaces(places) }, (result) => {
      if (result.type === 'refused') answer(new BrokerError(result.code, result.message))
      else if (result.type === 'accepted') this.applier.trackChange(result, answer)
    })
  }

  /** Transfers the leadership to a voter. If the transfer fails, nothing changes. */
  transfer(to: number, answer: (error: BrokerError | null) => void): void {
    const error = this.#refusal()
    if (error !== null) return answer(error)
    this.group.submit({ type: 'transfer', to }, (result) => {
      answer(result.type === 'refused' ? new BrokerError(result.code, result.message) : null)
    })
  }

  /**
   * Returns the range's current descriptor (boundaries and replicas), and any newer ones that are not yet on disk.
   * There can be several, for example after a merge followed by a split.
   */
  get boundaries(): ReadonlySet<RangeDescriptor> {
    return new Set([this.descriptor, ...this.applier.pendingDescriptors(), this.range.latest])
  }

  /** Sends a Raft message to the recipient's store. If that store is unknown the message is dropped, which Raft tolerates. */
  send(message: Message): void {
    const store = this.group.storeOf(message.to)
    if (store === undefined) return
    if (message.type === 'snapshot') this.#context.snapshots.request(this, message.to, store)
    else this.#context.outbox.send(store, { type: 'raft', range: this.id, message })
  }

  onPersisted(persisted: Persisted | null, applied: number): void {
    if (persisted !== null) this.group.step(persisted)
    this.applier.persisted(applied)
    this.#context.runQueue.add(this)
  }

  abort(error: BrokerError): void {
    this.#closed = error
    this.#pendingPersists.close()
    this.scrub.close()
    this.checkpointer.close()
    this.logEraser?.close()
    this.merger.leadershipLost(error)
    this.#proposals.close(error)
    this.applier.abort(error)
    this.#reads.fail(error)
  }

  get #mayPropose(): boolean {
    if (!this.group.leads || this.#awaitsStoredWrites) return false
    if (this.group.watcher?.holdsProposals && !this.#proposals.batchFull) return false
    return this.applier.proposalsInFlight + this.#submitted < this.#inFlightMax
  }

  /**
   * A range's only replica needs no log entry on disk if it stores the entry's writes instead. That is possible only
   * once all earlier writes are stored, which would never happen under constant load unless proposals wait for it.
   */
  get #awaitsStoredWrites(): boolean {
    return this.group.singleReplica && !this.range.deferred.active && !this.range.mayApplyAhead
  }

  get #inFlightMax(): number {
    const { batchFull, wantsEarlyAck } = this.#proposals
    if (!this.group.singleVoter && this.#isProposalDue) return SLOW_ENTRIES_IN_FLIGHT_MAX
    if (!this.group.singleVoter) return batchFull || wantsEarlyAck ? ENTRIES_IN_FLIGHT_MAX : 1
    // A sole voter with a full batch queued may have two log entries in flight, so that one is applied while the other
    // is written to disk. The second waits for a later event loop turn, because both would otherwise share one disk
    // write.
    return this.#submitted === 0 && batchFull ? 2 : 1
  }

  /**
   * Returns null if this replica can serve requests, and otherwise the error to reject them with. To serve requests, it
   * must be open, and be the leader or the only voter.
   */
  #refusal(): BrokerError | null {
    if (this.#closed !== null) return this.#closed
    if (this.group.leads || this.group.singleVoter) return null
    const store = this.group.leaderStore
    const { id } = this.descriptor
    const message = store === null ? `Range "${id}" has no known leader` : `Range "${id}" is led by store "${store}"`
    return new BrokerError('NOT_LEADER', message, { hint: { range: id, leader: store } })
  }

  #enqueueAdminOperation(make: (nowMs: number) => Entry<unknown>, answer: (error: Error | null) => void): void {
    const error = this.#refusal()
    if (error !== null) return answer(error)
    this.#proposals.pushAdmin(make, answer)
    this.#context.runQueue.wake(this)
  }

  /** Proposes the next log entry to Raft. Returns false if the proposal queue is empty. */
  #propose(nowMs: number): boolean {
    const { applyMsMax, entryCommandsMax } = this.#context.limits
    const proposal = this.#proposals.next(nowMs, this.#applyCost.countWithin(applyMsMax, entryCommandsMax))
    if (proposal === null) return false
    const coprocessor = this.#coprocessor
    const data = encodeEntry(proposal.entry, (commands) => coprocessor.encode(commands))
    if (this.#context.decodeAlways) {
      proposal.entry = decodeEntry(data.slice(), (payload) => coprocessor.decode(payload))
    }
    this.#submitted++
    this.#proposedMs = nowMs
    this.#isProposalDue = false
    const early = proposal.type === 'commands' && proposal.early
    this.group.submit({ type: 'propose', data, early }, (result) => this.#proposed(proposal, result))
    return true
  }

  #proposed(proposal: Proposal, result: RaftRequestResult): void {
    this.#submitted--
    if (result.type === 'accepted') this.applier.trackProposal(result.index, result.term, proposal)
    else if (result.type === 'refused') this.#proposals.fail(proposal, new BrokerError(result.code, result.message))
  }

  #drainReady(nowMs: number, writeBatch: WriteBatch, deferCommitBroadcast: boolean): void {
    const { clock, runQueue, limits } = this.#context
    do {
      const startMs = clock.monotonic()
      // A Ready cannot be interrupted, so a replica that catches up takes slow entries one at a time.
      const { committedCountMax } = RAFT_LIMITS
      this.#isCatchingUp ||= this.group.log.lastIndex() - this.range.applied.index > committedCountMax
      const readyMs = this.#isCatchingUp ? committedCountMax * this.#applyCost.entryMs : 0
      const countMax = runQueue.busyMs + readyMs < limits.applyMsMax ? undefined : 1
      const ready = this.group.take(writeBatch.raft, deferCommitBroadcast, countMax)
      this.#handleReady(ready, nowMs, writeBatch)
      runQueue.busyMs += clock.monotonic() - startMs
      this.#isCatchingUp &&= ready.more
      if (!ready.more) return
    } while (runQueue.busyMs < limits.applyMsMax)
    runQueue.wake(this)
  }

  #handleReady(ready: Ready, nowMs: number, writeBatch: WriteBatch): void {
    const before = this.checkpointer.batchedIndex
    this.checkpointer.collect(writeBatch)
    if (ready.leadership !== null) this.#onLeaderChange(nowMs)
    if (ready.entries.length > 0) {
      this.applier.applyAhead(ready.entries, writeBatch)
      this.group.write(writeBatch.raft, this.checkpointer.batchedIndex)
    }
    this.applier.applyCommitted(ready, writeBatch)
    for (const message of ready.messages) this.send(message)
    const { persisted, afterPersist } = ready
    const applied = this.checkpointer.batchedIndex
    if (applied > before && this.#awaitsStoredWrites) writeBatch.urgent = true
    const isUnawaited = ready.entries.length > 0 && afterPersist.length === 0 && !this.group.leads
    if (persisted !== null && isUnawaited) return this.#pendingPersists.writeLazily(writeBatch, persisted, applied)
    if (persisted !== null) return this.#pendingPersists.write(writeBatch, persisted, afterPersist, applied)
    this.#pendingPersists.sendWhenDurable(afterPersist)
    if (applied > before)
      this.#pendingPersists.appliedOnly(writeBatch, applied, this.checkpointer.promptIndex <= before)
  }

  #onLeaderChange(nowMs: number): void {
    if (this.group.leads) {
      this.#context.elected?.(this.descriptor)
      this.#context.merges.watch(this)
      return this.#scheduled.schedule(nowMs)
    }
    this.#scheduled.stop()
    const error = this.#refusal()
    // Fail the pending requests, because this replica is no longer the leader. For a sole voter `error` is null and the
    // requests are kept, because it is re-elected immediately.
    if (error === null) return
    this.#proposals.failQueued(error)
    this.merger.leadershipLost(error)
    this.#reads.fail(error)
    const message = `The outcome of the request is unknown: the leader of range "${this.descriptor.id}" changed`
    this.applier.failInFlight(new BrokerError('UNAVAILABLE', message, { hint: error.hint }))
  }

  #onReadIndex(result: RaftRequestResult, run: (error: BrokerError | null) => void): void {
    if (result.type === 'refused') run(new BrokerError(result.code, result.message))
    else if (result.type === 'granted') this.#reads.untilApplied(result.index, run)
  }
}
