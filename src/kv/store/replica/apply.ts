import { BrokerError } from '../../../base/errors.ts'
import type { Write } from '../../engine/engine.ts'
import type { ConfState, Entry as LogEntry, Ready, SnapshotMeta } from '../../raft/index.ts'
import type { RangeChild } from '../../range/apply-result.ts'
import type { RangeDescriptor, RangeObserver } from '../../range/coprocessor.ts'
import { decodeEntry, isMergeCommit, type MergeCommitEntry } from '../../range/entry.ts'
import { isMerging } from '../../range/merge.ts'
import type { FrozenRange } from '../../range/range.ts'
import { configKey } from '../../range/schema.ts'
import type { ErasedCoprocessor, ErasedRange, ErasedResult } from '../erased-types.ts'
import type { ChecksumVote } from '../health/checksum-vote.ts'
import type { MergingReplica } from '../lifecycle/merge.ts'
import type { MergeLoop } from '../lifecycle/merge-loop.ts'
import { PendingChanges, replicasOf } from '../lifecycle/replica-change.ts'
import type { ReplicaScrub } from '../scrub/replica-scrub.ts'
import type { Completion, WriteBatch } from '../write-batch.ts'
import type { ApplyCost } from './apply-cost.ts'
import type { Checkpointer } from './checkpointer.ts'
import type { LogEraser } from './log-eraser.ts'
import type { Proposal, Proposals } from './proposals.ts'
import type { RaftGroup } from './raft-group.ts'
import { decodePlaces, encodeConfig } from './raft-schema.ts'
import type { ReplicaHandle } from './replica-handle.ts'
import type { ScheduledCommands } from './scheduled-commands.ts'

/**
 * The operations that create and destroy replicas, implemented by `ReplicaSet`. They are needed to apply a log entry
 * that splits or merges a range, or removes a replica.
 */
export interface ReplicaOwner {
  /** Called when a change of the range's replicas has been applied. */
  replicasChanged(): void
  readonly coprocessor: ErasedCoprocessor
  readonly observer: RangeObserver<unknown>
  beginChild(child: RangeChild): Write[]
  openChild(child: RangeChild, leads: boolean): { readonly range: ErasedRange }
  rightOf(left: ReplicaHandle, entry: MergeCommitEntry): FrozenRange | 'waits' | null
  absorb(range: string, by: RangeDescriptor): void
  remove(replica: ReplicaHandle): void
}

type ApplyingReplica = ReplicaHandle &
  MergingReplica & {
    readonly range: ErasedRange
    readonly checksums: ChecksumVote
    readonly scrub: ReplicaScrub
    readonly checkpointer: Checkpointer
    readonly logEraser: LogEraser | null
  }

interface Committed {
  entry: LogEntry
  /** The resulting Raft configuration, if the log entry changes the configuration. */
  config: ConfState | null
}

/**
 * A Raft log entry that this replica has applied, but not yet reported to the range's observers or to the clients that
 * proposed it.
 */
interface Applied {
  outcome: ErasedResult
  committed: boolean
  /** Whether the entry's writes must be in the storage engine before observers and clients are notified. */
  waits: boolean
  proposal: Proposal | null
}

const NO_OP = () => {}

/**
 * Applies one replica's committed log entries to its range, and then responds to the clients that proposed them. This
 * is a hot path (bench: `micro/store`).
 */
export class Applier {
  readonly #replica: ApplyingReplica
  readonly #range: ErasedRange
  readonly #group: RaftGroup
  readonly #owner: ReplicaOwner
  readonly #proposals: Proposals
  readonly #scheduled: ScheduledCommands
  readonly #merges: MergeLoop
  readonly #cost: ApplyCost
  /** Local proposals that are in the Raft log but not known to be committed, by log index. */
  readonly #inFlight = new Map<number, { term: number; proposal: Proposal }>()
  readonly #changes: PendingChanges
  /**
   * Committed log entries that are held up by a range merge. The first of them completes the merge, so it cannot be
   * applied until the local replica of the absorbed range has caught up.
   */
  readonly #backlog: Committed[] = []
  /** Applied entries whose observers and clients have not been notified yet, in log order. */
  readonly #uncompleted: Applied[] = []
  /**
   * The range's Raft configurations, each with the log index at which it takes effect. The first is the one in the
   * storage engine, and the others are newer ones that are not stored yet.
   */
  readonly #configs: { index: number; config: ConfState }[]
  #persistedIndex: number
  /** Whether this replica has been removed from its Raft group. */
  #removed = false

  constructor(
    replica: ApplyingReplica,
    owner: ReplicaOwner,
    proposals: Proposals,
    scheduled: ScheduledCommands,
    merges: MergeLoop,
    cost: ApplyCost,
  ) {
    const range: ErasedRange = replica.range
    this.#replica = replica
    this.#range = range
    this.#group = replica.group
    this.#owner = owner
    this.#proposals = proposals
    this.#scheduled = scheduled
    this.#merges = merges
    this.#cost = cost
    this.#changes = new PendingChanges(range.latest.id)
    this.#persistedIndex = range.applied.index
    this.#configs = [{ index: range.applied.index, config: replica.group.config }]
  }

  /** The highest applied log index whose writes are in the storage engine. */
  get persistedIndex(): number {
    return this.#persistedIndex
  }

  get proposalsInFlight(): number {
    return this.#inFlight.size
  }

  /**
   * Whether a change of the Raft configuration may be pending. True if one is uncommitted. Also true if committed
   * entries are held up by a range merge, because they could include such a change.
   */
  get mayChangeConfig(): boolean {
    return this.#changes.size > 0 || this.#backlog.length > 0
  }

  /**
   * True if observers and clients have been notified of every applied entry. This implies that any range split has been
   * written to storage.
   */
  get settled(): boolean {
    return this.#uncompleted.length === 0
  }

  /**
   * Returns the range's descriptor as it was after each recently applied log entry. Only entries that observers have
   * not been notified of yet are included.
   */
  pendingDescriptors(): RangeDescriptor[] {
    return this.#uncompleted.map(({ outcome }) => outcome.descriptor)
  }

  /**
   * Returns the metadata for a Raft snapshot of the range's stored data: the last log index and term that the data
   * includes, and the Raft configuration. It matches the data only while no write to the storage engine is in flight.
   */
  snapshot(): SnapshotMeta | null {
    const term = this.#group.log.term(this.#persistedIndex)
    return term === null ? null : { index: this.#persistedIndex, term, config: this.#configs[0]!.config }
  }

  /** Records the log position that Raft assigned to a local proposal. */
  trackProposal(index: number, term: number, proposal: Proposal): void {
    this.#inFlight.set(index, { term, proposal })
  }

  /** Records the log position of a local configuration change. `answer` is called when the change commits or fails. */
  trackChange(position: { index: number; term: number }, answer: (error: BrokerError | null) => void): void {
    this.#changes.add(position, answer)
  }

  /**
   * Applies log entries before they commit, if this replica is the only voter. For a single voter, writing an entry to
   * disk commits it, so the entry and the data that it changes can safely go in one atomic write. This saves a write
   * and leaves nothing to replay after a crash. It is not done while the range defers its writes.
   */
  applyAhead(entries: readonly LogEntry[], writeBatch: WriteBatch): void {
    const group = this.#group
    const range = this.#range
    if (!group.singleVoter || !group.leads) return
    for (const entry of entries) {
      const follows = entry.index === range.applied.index + 1
      if (!follows || entry.type === 'config' || range.halted !== null) return
      if (entry.type === 'command' && isMergeCommit(entry.data)) return
      if (!range.mayApplyAhead) return
      const outcome = this.#apply(entry, true)
      if (range.applied.index < entry.index) return
      this.#addToBatch(entry, outcome, { committed: false, waits: true, proposal: null }, writeBatch)
    }
  }

  /**
   * Applies committed entries in log order: first those that had to wait for a range merge, then the new ones in
   * `ready`.
   */
  applyCommitted(ready: Ready, writeBatch: WriteBatch): void {
    while (this.#backlog.length > 0 && this.#tryApplyCommitted(this.#backlog[0]!, writeBatch)) this.#backlog.shift()
    let configs = 0
    for (const entry of ready.committed) {
      const config = entry.type === 'config' ? ready.configs[configs++]!.config : null
      const waits = this.#backlog.length > 0 || !this.#tryApplyCommitted({ entry, config }, writeBatch)
      if (waits) this.#backlog.push({ entry, config })
    }
    if (ready.received > 0) sendEarlyAcks(this.#replica, this.#inFlight, ready.received, writeBatch.completions)
  }

  /** Records that the writes of all log entries up to `index` are in the storage engine. */
  persisted(index: number): void {
    if (index <= this.#persistedIndex) return
    this.#persistedIndex = index
    this.#range.persisted(index)
    while (this.#configs.length > 1 && this.#configs[1]!.index <= index) this.#configs.shift()
  }

  /**
   * Queues the client responses and notifications for applied log entries. Each entry must first be committed, and some
   * must also wait until their writes are in the storage engine.
   */
  complete(writeBatch: WriteBatch): void {
    let count = 0
    for (const { committed, waits, outcome } of this.#uncompleted) {
      if (!committed || (waits && outcome.index > this.#persistedIndex)) break
      count++
    }
    if (this.#removed && count === this.#uncompleted.length) {
      writeBatch.completions.push({ observe: NO_OP, answer: () => this.#owner.remove(this.#replica) })
    }
    if (count === 0) return
    for (const applied of this.#uncompleted.splice(0, count)) {
      const { outcome, proposal } = applied
      const answer = proposal === null ? NO_OP : () => this.#proposals.answer(proposal, outcome)
      writeBatch.completions.push({ observe: () => this.#observe(outcome), answer })
    }
  }

  /**
   * Marks the replica as removed from its Raft group. The replica is destroyed once the clients of its applied entries
   * have their responses.
   */
  markRemoved(): void {
    this.#removed = true
  }

  /** Fails the proposals and configuration changes that are in the Raft log but not known to be committed. */
  failInFlight(error: BrokerError): void {
    const lost = [...this.#inFlight.values()]
    this.#inFlight.clear()
    this.#changes.fail(error)
    for (const { proposal } of lost) this.#proposals.fail(proposal, error)
  }

  /** Fails every request that has not received its response, because the replica is closed. */
  abort(error: BrokerError): void {
    this.failInFlight(error)
    for (const { proposal } of this.#uncompleted.splice(0)) if (proposal !== null) this.#proposals.fail(proposal, error)
  }

  /**
   * Applies a committed log entry. Returns false if the entry commits a range merge and the local replica of the range
   * being absorbed has not caught up yet.
   */
  #tryApplyCommitted({ entry, config }: Committed, writeBatch: WriteBatch): boolean {
    // Ignore log entries that follow this replica's removal. In particular, a later split must not create a new replica
    // on this store.
    if (this.#removed) return true
    const right = entry.type === 'command' && isMergeCommit(entry.data) ? this.#rightOf(entry) : null
    if (right === 'waits') return false
    this.#group.committed(entry)
    if (config !== null) this.#applyConfig(entry, config, writeBatch)
    else this.#applyCommand(entry, writeBatch, right)
    return true
  }

  /**
   * Returns the local replica of the neighbouring range that this log entry merges into this range. Returns 'waits'
   * while that replica is still applying its log, and null if the entry merges nothing.
   * If there is no such replica, this range halts, because it cannot merge without the data.
   */
  #rightOf({ data, index }: LogEntry): FrozenRange | 'waits' | null {
    const merge = decodeEntry(data, (payload) => this.#owner.coprocessor.decode(payload))
    if (merge.type !== 'merge-commit' || !this.#range.takes(merge)) return null
    const right = this.#owner.rightOf(this.#replica, merge)
    if (right === null) {
      this.#range.halt(`entry ${index} merges range "${merge.right.id}", which has no replica on this node`)
    }
    return right
  }

  #applyCommand(entry: LogEntry, writeBatch: WriteBatch, right: FrozenRange | null): void {
    const proposal = this.#claim(entry)
    const ahead = this.#uncompleted.find((each) => each.outcome.index === entry.index)
    if (ahead !== undefined) {
      ahead.committed = true
      ahead.proposal = proposal
      return
    }
    if (this.#range.halted !== null) {
      const { code, message } = this.#range.check(-1, [])!
      if (proposal !== null) this.#proposals.fail(proposal, new BrokerError(code, message))
      return
    }
    const outcome = this.#apply(entry, false, proposal, right)
    const halted = this.#range.applied.index < entry.index
    if (halted && proposal === null) return
    const state = { committed: true, waits: outcome.child !== null || outcome.merged !== null, proposal }
    if (halted) this.#uncompleted.push({ outcome, ...state })
    else this.#addToBatch(entry, outcome, state, writeBatch)
  }

  #applyConfig(entry: LogEntry, config: ConfState, writeBatch: WriteBatch): void {
    const group = this.#group
    const range = this.#range
    group.learnPlaces(decodePlaces(entry.data))
    group.configured(config)
    this.#configs.push({ index: entry.index, config })
    const replicas = replicasOf(config, group, range.latest.id)
    const outcome = range.applyReplicas(replicas)
    const { service, id } = range.latest
    outcome.metaWrites.push({
      type: 'put',
      key: configKey(service, id),
      value: encodeConfig(config, group.nextReplica),
    })
    this.#addToBatch(entry, outcome, { committed: true, waits: false, proposal: null }, writeBatch)
    this.#changes.committed(entry)
    this.#owner.replicasChanged()
    if (!replicas.some(({ replica }) => replica === group.replica)) this.#removed = true
  }

  /**
   * Returns the local proposal that became the log entry `entry`. A proposal at the same index with another term was
   * overwritten by another leader, and fails.
   */
  #claim(entry: LogEntry): Proposal | null {
    const found = this.#inFlight.get(entry.index)
    if (found === undefined) return null
    this.#inFlight.delete(entry.index)
    if (found.term === entry.term) return found.proposal
    const hint = { range: this.#range.descriptor.id, leader: this.#group.leaderStore }
    const message = `The proposal to range "${hint.range}" was overwritten by another leader`
    this.#proposals.fail(found.proposal, new BrokerError('NOT_LEADER', message, { hint }))
    return null
  }

  #apply(
    entry: LogEntry,
    ahead: boolean,
    proposal: Proposal | null = this.#inFlight.get(entry.index)?.proposal ?? null,
    right: FrozenRange | null = null,
  ): ErasedResult {
    if (entry.type === 'empty') return this.#range.applyNothing(ahead)
    const { coprocessor } = this.#owner
    const decode = (payload: Uint8Array) => coprocessor.decode(payload)
    const own = proposal?.entry ?? decodeEntry(entry.data, decode, coprocessor.version)
    this.#cost.begin()
    const outcome = this.#range.apply(own, ahead, right)
    this.#cost.end(outcome)
    this.#replica.logEraser?.applied(entry.index, own)
    return outcome
  }

  #addToBatch(entry: LogEntry, outcome: ErasedResult, state: Omit<Applied, 'outcome'>, writeBatch: WriteBatch): void {
    this.#replica.checkpointer.add(outcome, entry.data.length, writeBatch)
    // Write a changed range descriptor promptly, because clients see the old one until the write batch completes.
    if (state.waits || outcome.descriptor !== this.#range.descriptor) writeBatch.urgent = true
    if (outcome.child !== null) writeBatch.raft.push(...this.#owner.beginChild(outcome.child))
    if (outcome.merged !== null) this.#owner.absorb(outcome.merged.id, this.#range.latest)
    if (outcome.merge !== null) this.#group.keepAwake(isMerging(outcome.merge))
    this.#uncompleted.push({ outcome, ...state })
    this.#replica.checksums.applied()
    this.#replica.scrub.voter.applied()
  }

  /**
   * Notifies this replica's listeners that a log entry was applied, including any range split or merge that it caused.
   * Also rechecks when the range's next timer is due.
   */
  #observe(outcome: ErasedResult): void {
    this.#range.unlessDamaged(() => this.#notifyObserver(outcome), undefined)
    const { watcher } = this.#group
    if (outcome.child !== null) watcher?.split?.(outcome.child.descriptor)
    if (outcome.merged !== null) watcher?.merged?.(outcome.merged)
    watcher?.applied(outcome.index)
    if (outcome.merge !== null) {
      this.#replica.merger.decided()
      this.#merges.watch(this.#replica)
    }
    if (outcome.merged !== null) this.#scheduled.schedule(outcome.nowMs)
    else this.#scheduled.scheduleSoon(outcome.nowMs)
  }

  #notifyObserver({ index, nowMs, descriptor, writes, effects, child, merged }: ErasedResult): void {
    const { observer } = this.#owner
    if (writes.length > 0 || effects.length > 0) {
      const reader = this.#range.readerAs(descriptor)
      observer.applied(descriptor, { index, nowMs, writes, effects, leader: this.#group.leads, reader })
    }
    if (child !== null) {
      const { reader } = this.#owner.openChild(child, this.#group.leads).range
      if (observer.split !== undefined) observer.split(descriptor, child.descriptor, reader)
      else observer.opened(child.descriptor, reader)
    }
    if (merged === null) return
    const { reader } = this.#range
    if (observer.merged !== undefined) return observer.merged(descriptor, merged, reader)
    observer.closed(merged)
    observer.opened(descriptor, reader)
  }
}

/**
 * Acknowledges the writes in the log entries up to `index` before they commit. A quorum has these entries in memory,
 * but maybe not on disk.
 * Writes that could still be rejected are skipped. That is the case if the same client's previous batch is missing, or
 * if an earlier entry changes the range.
 */
export function sendEarlyAcks(
  { range, group }: { range: ErasedRange; group: RaftGroup },
  inFlight: ReadonlyMap<number, { proposal: Proposal }>,
  index: number,
  completions: Completion[],
): void {
  // A new leader must not acknowledge writes before they are on disk until it has committed an entry in its own term.
  // Until then, an uncommitted entry from an earlier term could still split the range and make those writes fail.
  if (!group.established) return
  /**
   * For each client, the last command sequence number in the earlier entries of this loop. It is used to check that the
   * client's previous batch is not missing.
   */
  const before = new Map<string, number>()
  for (const [at, { proposal }] of inFlight) {
    if (at > index || proposal.type === 'admin') return
    for (const taken of proposal.taken) {
      const { run, epochVersion } = taken.batch
      const { stream, previous, first, count } = run
      if (previous > (before.get(stream) ?? 0) && !range.streams.has(stream, previous)) continue
      before.set(stream, first + count - 1)
      if (!taken.early || range.check(epochVersion, []) !== null) continue
      taken.early = false
      completions.push({ observe: NO_OP, answer: () => taken.answer(null, null) })
    }
  }
}
