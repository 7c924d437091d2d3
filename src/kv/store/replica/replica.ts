import { BrokerError } from '../../../base/errors.ts'
import type { BatchCallback, CommandBatch } from '../../client/transport.ts'
import type { ConfigChange, ConfState, Entry as LogEntry, Persisted, Ready, SnapshotMeta } from '../../raft/index.ts'
import type { ApplyResult } from '../../range/apply-result.ts'
import type { RangeDescriptor, ServiceName } from '../../range/coprocessor.ts'
import { decodeEntry, type Entry, encodeEntry, isMergeCommit } from '../../range/entry.ts'
import { isMerging } from '../../range/merge.ts'
import type { FrozenRange, MergeProposal, Range } from '../../range/range.ts'
import { configKey } from '../../range/schema.ts'
import { ExpectedChecksum } from '../health/consistency-check.ts'
import { Merger, type MergingReplica, rightOf } from '../lifecycle/merge.ts'
import { PendingChanges, replicasOf } from '../lifecycle/replica-change.ts'
import type { StoreLimits } from '../limits.ts'
import type { ReplicaSet } from '../replica-set.ts'
import type { WriteBatch } from '../write-batch.ts'
import { notifyObserver } from './apply-notifications.ts'
import { LoadStats } from './load-stats.ts'
import { sendEarlyAcks } from './memory-acks.ts'
import { PendingPersists } from './pending-persists.ts'
import { PendingReads } from './pending-reads.ts'
import { type Applied, type Proposal, Proposals } from './proposals.ts'
import type { RaftGroup, RaftRequestResult } from './raft-group.ts'
import { decodePlaces, encodeConfig, encodePlaces, type Place } from './raft-schema.ts'
import type { ReplicaHandle } from './replica-handle.ts'
import { ScheduledCommands } from './scheduled-commands.ts'

interface Committed {
  entry: LogEntry
  /** The resulting configuration, if the entry changes it. */
  config: ConfState | null
}

const NO_ANSWER = () => {}
/**
 * Maximum uncommitted entries per group. Each entry costs every replica a frame, a write and a response, about as much
 * as 30 commands. So normally only one is in flight while the next accumulates. This limit applies when a full entry is
 * queued or a client wants an early acknowledgement (bench: `cluster offline-acks`).
 */
const ENTRIES_IN_FLIGHT_MAX = 4

/** An initialized replica. It connects a range's proposal queue, Raft group, state machine and observer. */
export class Replica<Command, Response, Query, Answer, Effect> implements ReplicaHandle, MergingReplica {
  readonly range: Range<Command, Response, Query, Answer, Effect>
  readonly group: RaftGroup
  readonly traffic = new LoadStats()
  readonly #service: ReplicaSet<Command, Response, Query, Answer, Effect>
  readonly #limits: StoreLimits
  readonly #proposals: Proposals<Command, Response, Query, Answer, Effect>
  /** Proposals submitted to Raft in this iteration that have no log index yet. */
  #submitted = 0
  /** Proposals that are in the log but not known to be committed, by index. */
  readonly #inFlight = new Map<number, { term: number; proposal: Proposal<Command, Response> }>()
  /** Applied entries whose observers and clients have not been notified yet, in order. */
  #uncompleted: Applied<Command, Response, Effect>[] = []
  persistedAppliedIndex: number
  readonly #pendingPersists: PendingPersists
  /** Raft configurations with the index at which each takes effect. The first is the one stored in the engine. */
  #configs: { index: number; config: ConfState }[]
  readonly #reads = new PendingReads()
  readonly expected: ExpectedChecksum
  readonly #scheduled: ScheduledCommands<Command>
  readonly #changes: PendingChanges
  /** Whether this replica has been removed from its group. */
  #removed = false
  #closed: BrokerError | null = null
  /** Committed entries that cannot be applied yet, because the first is a merge commit waiting for the right range. */
  readonly #backlog: Committed[] = []
  readonly merger: Merger = new Merger(this)
  /** The left replica of a merge, to be woken after each step of this replica. */
  awaitedBy: ReplicaHandle | null = null

  constructor(
    service: ReplicaSet<Command, Response, Query, Answer, Effect>,
    range: Range<Command, Response, Query, Answer, Effect>,
    group: RaftGroup,
    limits: StoreLimits,
  ) {
    this.#service = service
    this.range = range
    this.expected = new ExpectedChecksum(range)
    this.group = group
    this.#limits = limits
    this.#proposals = new Proposals(range, limits, group)
    this.#changes = new PendingChanges(range.latest.id)
    this.#pendingPersists = new PendingPersists(
      (message) => service.send(this, message),
      (persisted, index) => this.#onPersisted(persisted, index),
    )
    this.#scheduled = new ScheduledCommands<Command>(range as never, group)
    this.persistedAppliedIndex = range.applied.index
    this.#configs = [{ index: range.applied.index, config: group.config }]
    group.log.snapshotMeta = () => this.snapshot()
    if (isMerging(range.merge)) group.keepAwake(true)
  }

  get id(): string {
    return this.range.latest.id
  }

  get service(): ServiceName {
    return this.range.latest.service
  }

  /**
   * Returns the log position and configuration of the state in the engine. Accurate only while no batch is in flight.
   */
  snapshot(): SnapshotMeta | null {
    const term = this.group.log.term(this.persistedAppliedIndex)
    return term === null ? null : { index: this.persistedAppliedIndex, term, config: this.#configs[0]!.config }
  }

  get descriptor(): RangeDescriptor {
    return this.range.descriptor
  }

  get halted(): string | null {
    return this.range.halted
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

  /** Commands and bytes that are queued or in flight. */
  get load(): { commands: number; bytes: number } {
    return this.#proposals.load
  }

  enqueue(batch: CommandBatch<Command>, answer: BatchCallback<Response>): BrokerError | null {
    const error = this.#refusal() ?? this.#proposals.push(batch, answer)
    if (error === null) this.traffic.noteCommands(batch.run.count, batch.keys)
    else this.traffic.refused += batch.run.count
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
    const changes = this.#changes.size > 0 || this.#backlog.length > 0 || config.outgoing.length > 0
    return changes ? 'its replica set is changing' : null
  }

  /**
   * Starts a linearizable read. Returns true if the caller may read immediately; otherwise `run` is called when it may,
   * or with an error.
   */
  read(run: (error: BrokerError | null) => void): boolean {
    const { group } = this
    if (group.singleVoter && group.established) return true
    const error = this.#refusal()
    if (error !== null) run(error)
    else if (!group.leads) this.#reads.untilEstablished(run)
    else group.submit({ type: 'read' }, (asked) => this.#onReadIndex(asked, run))
    return false
  }

  advance(nowMs: number, writeBatch: WriteBatch, proposes: boolean): void {
    if (this.#closed !== null) return
    if (this.group.leads && proposes) {
      const due = this.#scheduled.take(nowMs, this.#limits.dueMax)
      if (due !== null) this.#proposals.pushOwn(due, this.#scheduled.answered, nowMs)
      while (this.#mayPropose && this.#propose(nowMs)) {}
    }
    this.#drainReady(nowMs, writeBatch, !proposes)
    if (this.group.elect()) this.#drainReady(nowMs, writeBatch, false)
    this.#completeReadyEntries(writeBatch)
    this.#reads.run(this.range.applied.index, this.group.established, this.range.halted !== null)
    // Never compact a frozen range's log: the merge relies on every replica keeping it.
    if (this.range.merge.frozen === null)
      writeBatch.raft.push(...this.group.compact(this.persistedAppliedIndex, this.#limits))
    if (this.awaitedBy !== null) this.#service.wake(this.awaitedBy)
  }

  /** Proposes a configuration change. `answer` is called when it commits or fails. */
  change(change: ConfigChange, places: readonly Place[], answer: (error: BrokerError | null) => void): void {
    const error = this.#refusal() ?? this.merger.bound()
    if (error !== null) return answer(error)
    const next = places.reduce((most, { replica }) => Math.max(most, replica + 1), this.group.nextReplica)
    this.group.nextReplica = next
    this.group.submit({ type: 'change', change, data: encodePlaces(places) }, (asked) => {
      if (asked.type === 'refused') answer(new BrokerError(asked.code, asked.message))
      else if (asked.type === 'accepted') this.#changes.add(asked, answer)
    })
  }

  /** Transfers the leadership to a voter. If the transfer fails, nothing changes. */
  transfer(to: number, answer: (error: BrokerError | null) => void): void {
    const error = this.#refusal()
    if (error !== null) return answer(error)
    this.group.submit({ type: 'transfer', to }, (asked) => {
      answer(asked.type === 'refused' ? new BrokerError(asked.code, asked.message) : null)
    })
  }

  /** The published descriptor and all later ones. A merge followed by a split may be waiting to be written. */
  get boundaries(): ReadonlySet<RangeDescriptor> {
    return new Set([this.descriptor, ...this.#uncompleted.map(({ outcome }) => outcome.descriptor), this.range.latest])
  }

  /** Whether all applied entries have completed. In particular, no split is waiting to be written. */
  get settled(): boolean {
    return this.#uncompleted.length === 0
  }

  /** Marks the replica as removed from its group. It is destroyed once its applied entries have completed. */
  leave(): void {
    this.#removed = true
  }

  abort(error: BrokerError): void {
    this.#closed = error
    this.#pendingPersists.close()
    this.merger.lost(error)
    this.#proposals.close(error)
    this.#failInFlight(error)
    for (const { proposal } of this.#uncompleted.splice(0)) if (proposal !== null) this.#proposals.fail(proposal, error)
    this.#reads.fail(error)
  }

  get #mayPropose(): boolean {
    if (!this.group.leads) return false
    return this.#inFlight.size + this.#submitted < this.#inFlightMax
  }

  get #inFlightMax(): number {
    const { batchFull, wantsEarlyAck } = this.#proposals
    if (!this.group.singleVoter) return batchFull || wantsEarlyAck ? ENTRIES_IN_FLIGHT_MAX : 1
    // Apply one entry while the previous one is written. Two in the same iteration would only share a batch.
    return this.#submitted === 0 && batchFull ? 2 : 1
  }

  /** Returns the error for requests to this replica, or null if it is the leader or the only voter. */
  #refusal(): BrokerError | null {
    if (this.#closed !== null) return this.#closed
    if (this.group.leads || this.group.singleVoter) return null
    const store = this.group.leaderStore
    const { id } = this.descriptor
    const message = store === null ? `Range "${id}" has no known leader` : `Range "${id}" is led by store "${store}"`
    return new BrokerError('NOT_LEADER', message, { hint: this.#leaderHint })
  }

  #enqueueAdminOperation(make: (nowMs: number) => Entry<Command>, answer: (error: Error | null) => void): void {
    const error = this.#refusal()
    if (error !== null) return answer(error)
    this.#proposals.pushAct(make, answer)
    this.#service.wake(this)
  }

  get #leaderHint(): { range: string; leader: string | null } {
    return { range: this.descriptor.id, leader: this.group.leaderStore }
  }

  /** Proposes the next entry. Returns false if the queue is empty. */
  #propose(nowMs: number): boolean {
    const proposal = this.#proposals.next(nowMs)
    if (proposal === null) return false
    const { coprocessor } = this.#service
    const data = encodeEntry(proposal.entry, (commands) => coprocessor.encode(commands))
    if (this.#service.decodeAlways) {
      proposal.entry = decodeEntry(data.slice(), (payload) => coprocessor.decode(payload))
    }
    this.#submitted++
    const early = proposal.type === 'commands' && proposal.early
    this.group.submit({ type: 'propose', data, early }, (asked) => this.#proposed(proposal, asked))
    return true
  }

  #proposed(proposal: Proposal<Command, Response>, asked: RaftRequestResult): void {
    this.#submitted--
    if (asked.type === 'accepted') this.#inFlight.set(asked.index, { term: asked.term, proposal })
    else if (asked.type === 'refused') this.#proposals.fail(proposal, new BrokerError(asked.code, asked.message))
  }

  #drainReady(nowMs: number, writeBatch: WriteBatch, deferCommitBroadcast: boolean): void {
    for (;;) {
      const ready = this.group.take(writeBatch.raft, deferCommitBroadcast)
      this.#handleReady(ready, nowMs, writeBatch)
      if (!ready.more) break
    }
  }

  #handleReady(ready: Ready, nowMs: number, writeBatch: WriteBatch): void {
    const before = this.range.applied.index
    if (ready.leadership !== null) this.#onLeaderChange(nowMs)
    if (ready.entries.length > 0) {
      this.#applyAhead(ready.entries, writeBatch)
      this.group.write(writeBatch.raft, this.range.applied.index)
    }
    while (this.#backlog.length > 0 && this.#tryApplyCommitted(this.#backlog[0]!, writeBatch)) this.#backlog.shift()
    let configs = 0
    for (const entry of ready.committed) {
      const config = entry.type === 'config' ? ready.configs[configs++]!.config : null
      const waits = this.#backlog.length > 0 || !this.#tryApplyCommitted({ entry, config }, writeBatch)
      if (waits) this.#backlog.push({ entry, config })
    }
    if (ready.received > 0) sendEarlyAcks(this, this.#inFlight, ready.received, writeBatch.completions)
    for (const message of ready.messages) this.#service.send(this, message)
    const { persisted, afterPersist } = ready
    const applied = this.range.applied.index
    if (persisted !== null) return this.#pendingPersists.write(writeBatch, persisted, afterPersist, applied)
    this.#pendingPersists.promise(afterPersist)
    if (applied > before) this.#pendingPersists.effects(writeBatch, applied)
  }

  /**
   * Applies a committed entry. Returns false if it is a merge commit and the local right replica has not caught up yet.
   */
  #tryApplyCommitted({ entry, config }: Committed, writeBatch: WriteBatch): boolean {
    // Ignore entries after this replica's removal. In particular, a later split must not create a child here.
    if (this.#removed) return true
    const right = entry.type === 'command' && isMergeCommit(entry.data) ? rightOf(entry, this, this.#service) : null
    if (right === 'waits') return false
    this.group.committed(entry)
    if (config !== null) this.#configured(entry, config, writeBatch)
    else this.#committed(entry, writeBatch, right)
    return true
  }

  #onPersisted(persisted: Persisted | null, applied: number): void {
    if (persisted !== null) this.group.persisted(persisted)
    if (applied > this.persistedAppliedIndex) {
      this.persistedAppliedIndex = applied
      this.range.persisted(applied)
      while (this.#configs.length > 1 && this.#configs[1]!.index <= applied) this.#configs.shift()
    }
    this.#service.wake(this)
  }

  #onLeaderChange(nowMs: number): void {
    if (this.group.leads) {
      this.#service.merging(this)
      return this.#scheduled.schedule(nowMs)
    }
    this.#scheduled.stop()
    const error = this.#refusal()
    // A single voter is re-elected immediately, so its pending requests stay valid.
    if (error === null) return
    this.#proposals.failQueued(error)
    this.merger.lost(error)
    this.#reads.fail(error)
    const message = `The outcome of the request is unknown: the leader of range "${this.descriptor.id}" changed`
    this.#failInFlight(new BrokerError('UNAVAILABLE', message, { hint: error.hint }))
  }

  /**
   * Applies a single voter's entries before they commit. Persisting them commits them, so their results can go in the
   * same batch. That saves a write and leaves nothing to replay after a crash.
   */
  #applyAhead(entries: readonly LogEntry[], writeBatch: WriteBatch): void {
    const { group, range } = this
    if (!group.singleVoter || !group.leads) return
    for (const entry of entries) {
      const follows = entry.index === range.applied.index + 1
      if (!follows || entry.type === 'config' || range.halted !== null) return
      if (entry.type === 'command' && isMergeCommit(entry.data)) return
      if (!range.mayApplyAhead) return
      const outcome = this.#apply(entry, true)
      if (range.applied.index < entry.index) return
      this.#addToBatch(outcome, { committed: false, waits: true, proposal: null }, writeBatch)
    }
  }

  #committed(entry: LogEntry, writeBatch: WriteBatch, right: FrozenRange | null): void {
    const proposal = this.#claim(entry)
    const ahead = this.#uncompleted.find((each) => each.outcome.index === entry.index)
    if (ahead !== undefined) {
      ahead.committed = true
      ahead.proposal = proposal
      return
    }
    if (this.range.halted !== null) {
      const { code, message } = this.range.check(-1, [])!
      if (proposal !== null) this.#proposals.fail(proposal, new BrokerError(code, message))
      return
    }
    const outcome = this.#apply(entry, false, proposal, right)
    const halted = this.range.applied.index < entry.index
    if (halted && proposal === null) return
    const keeps = { committed: true, waits: outcome.child !== null || outcome.merged !== null, proposal }
    if (halted) this.#uncompleted.push({ outcome, ...keeps })
    else this.#addToBatch(outcome, keeps, writeBatch)
  }

  #configured(entry: LogEntry, config: Ready['configs'][number]['config'], writeBatch: WriteBatch): void {
    const { group, range } = this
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
    this.#addToBatch(outcome, { committed: true, waits: false, proposal: null }, writeBatch)
    this.#changes.committed(entry)
    if (!replicas.some(({ replica }) => replica === group.replica)) this.#removed = true
  }

  /**
   * Returns the local proposal that became `entry`. A proposal at the same index with another term was overwritten, and
   * fails.
   */
  #claim(entry: LogEntry): Proposal<Command, Response> | null {
    const found = this.#inFlight.get(entry.index)
    if (found === undefined) return null
    this.#inFlight.delete(entry.index)
    if (found.term === entry.term) return found.proposal
    const message = `The proposal to range "${this.descriptor.id}" was overwritten by another leader`
    this.#proposals.fail(found.proposal, new BrokerError('NOT_LEADER', message, { hint: this.#leaderHint }))
    return null
  }

  #apply(
    entry: LogEntry,
    ahead: boolean,
    proposal: Proposal<Command, Response> | null = this.#inFlight.get(entry.index)?.proposal ?? null,
    right: FrozenRange | null = null,
  ): ApplyResult<Response, Effect> {
    if (entry.type === 'empty') return this.range.applyNothing(ahead)
    const { coprocessor } = this.#service
    const decode = (payload: Uint8Array) => coprocessor.decode(payload)
    const own = proposal?.entry ?? decodeEntry(entry.data, decode, coprocessor.version)
    return this.range.apply(own, ahead, right)
  }

  #addToBatch(
    outcome: ApplyResult<Response, Effect>,
    how: Omit<Applied<Command, Response, Effect>, 'outcome'>,
    writeBatch: WriteBatch,
  ): void {
    for (const write of outcome.writes) writeBatch.data.push(write)
    for (const write of outcome.metaWrites) writeBatch.meta.push(write)
    // Write promptly: clients see the old descriptor until the batch completes.
    if (how.waits || outcome.descriptor !== this.range.descriptor) writeBatch.urgent = true
    if (outcome.child !== null) writeBatch.raft.push(...this.#service.beginChild(outcome.child))
    if (outcome.merged !== null) this.#service.absorb(outcome.merged.id, this.range.latest)
    if (outcome.merge !== null) this.group.keepAwake(isMerging(outcome.merge))
    this.#uncompleted.push({ outcome, ...how })
    this.expected.check()
  }

  #completeReadyEntries(writeBatch: WriteBatch): void {
    let count = 0
    for (const { committed, waits, outcome } of this.#uncompleted) {
      if (!committed || (waits && outcome.index > this.persistedAppliedIndex)) break
      count++
    }
    if (this.#removed && count === this.#uncompleted.length) {
      writeBatch.completions.push({ observe: NO_ANSWER, answer: () => this.#service.remove(this) })
    }
    if (count === 0) return
    for (const applied of this.#uncompleted.splice(0, count)) {
      const { outcome, proposal } = applied
      const answer = proposal === null ? NO_ANSWER : () => this.#proposals.answer(proposal, outcome)
      writeBatch.completions.push({ observe: () => this.#observe(outcome), answer })
    }
  }

  #observe(outcome: ApplyResult<Response, Effect>): void {
    notifyObserver(outcome, this, this.#service)
    if (outcome.merge !== null) {
      this.merger.decided()
      this.#service.merging(this)
    }
    if (outcome.merged !== null) this.#scheduled.schedule(outcome.nowMs)
    else this.#scheduled.scheduleSoon(outcome.nowMs)
  }

  #onReadIndex(asked: RaftRequestResult, run: (error: BrokerError | null) => void): void {
    if (asked.type === 'refused') run(new BrokerError(asked.code, asked.message))
    else if (asked.type === 'granted') this.#reads.untilApplied(asked.index, run)
  }

  #failInFlight(error: BrokerError): void {
    const lost = [...this.#inFlight.values()]
    this.#inFlight.clear()
    this.#changes.fail(error)
    for (const { proposal } of lost) this.#proposals.fail(proposal, error)
  }
}
