import { assert } from '../../base/assert.ts'
import { BrokerError } from '../../base/errors.ts'
import { compareBytes, within } from '../engine/bytes.ts'
import { DamageError } from '../engine/damage.ts'
import type { Write } from '../engine/engine.ts'
import type { ApplyResult } from './apply-result.ts'
import { BoundedReader, getMany, writeWithin } from './boundary.ts'
import { hashWrites, joinHashes } from './checksum.ts'
import { ClientSessions, type ResponseCodec, STREAM_LIMITS, type StreamLimits } from './client-sessions.ts'
import type { Coprocessor, RangeDescriptor, Reader, ReplicaDescriptor } from './coprocessor.ts'
import { DeferredWrites } from './deferred-writes.ts'
import {
  type CommandsEntry,
  type Entry,
  freshCommands,
  type MergeCommitEntry,
  type MergeEntry,
  type Run,
  type SplitEntry,
} from './entry.ts'
import { HeadCachedReader } from './head-cached-reader.ts'
import { applyMerge, encodeMergeState, type MergeState, NO_MERGE } from './merge.ts'
import { PendingWritesReader } from './pending-writes-reader.ts'
import { type AppliedState, appliedKey, descriptorKey, encodeApplied, encodeDescriptor, mergeKey } from './schema.ts'

export interface RangeOptions<Command, Response, Query, QueryResult, Effect> {
  coprocessor: Coprocessor<Command, Response, Query, QueryResult, Effect>
  descriptor: RangeDescriptor
  applied: AppliedState
  /**
   * Reads the storage engine's column family that holds this range's data. It is not limited to the range's keys, and
   * does not see pending writes.
   */
  stored: Reader
  /** Reads the applied index from the storage engine. Needed if that writes on another thread. */
  storedIndex?: () => number
  /**
   * Encodes command responses for storage, so that a retried command gets its original response. If null, responses are
   * not persisted and may be lost in a restart.
   */
  codec: ResponseCodec | null
  limits?: Partial<StreamLimits>
  /** The stored progress of a merge of this range with its neighbour. Default: no merge in progress. */
  merge?: MergeState
}

/**
 * The local replica of the right-hand range in a merge. It has applied and written its log up to the entry that froze
 * it, so its state no longer changes.
 */
export interface FrozenRange {
  readonly applied: AppliedState
  readonly streams: ClientSessions
}

/**
 * One step of merging two ranges, as it is proposed to Raft. It lacks the header that every log entry has: the state
 * machine version, the time and the version of the range's key boundaries.
 */
export type MergeProposal = WithoutHead<MergeEntry>
type WithoutHead<Each> = Each extends unknown ? Omit<Each, 'logic' | 'nowMs' | 'epochVersion'> : never

/**
 * The Raft log index assigned to a new range's initial state, before any entry exists. The first real log entry gets
 * this index plus one.
 */
export const FIRST_INDEX = 1

interface Published {
  descriptor: RangeDescriptor
  children: readonly RangeDescriptor[]
}

/**
 * Maximum number of recently split-off ranges that an EPOCH_MISMATCH error lists, so that a client can update its stale
 * range cache.
 */
const CHILDREN_MAX = 16

/**
 * The state machine of one replica of a range. It is pure: the same entries produce the same writes, responses and hash
 * on every replica.
 *
 *     check -> propose -> (Raft commits the entry) -> apply -> (the store writes the batch) -> persisted
 *
 * It reads from the storage engine but never writes to it. Instead, it returns its writes in an {@link ApplyResult},
 * and keeps them in memory until the engine has them. Later entries see those pending writes, and so do queries if the
 * entry is committed.
 *
 * A range with a single voter may apply an entry before it is committed. That is safe, because one disk batch holds
 * both the entry and its writes, and writing that batch commits the entry. Queries do not see those writes until then.
 */
export class Range<Command, Response, Query, QueryResult, Effect> {
  readonly streams: ClientSessions
  readonly deferred: DeferredWrites
  readonly #coprocessor: Coprocessor<Command, Response, Query, QueryResult, Effect>
  readonly #options: RangeOptions<Command, Response, Query, QueryResult, Effect>
  readonly #overlay: PendingWritesReader
  readonly #appliedKey: Uint8Array
  #descriptor: RangeDescriptor
  #applied: AppliedState
  #halted: string | null = null
  /** The {@link dispute} about the checksum of the writes, and the one about the stored data. Each ends on its own. */
  writeDispute: string | null = null
  dataDispute: string | null = null
  #merge: MergeState
  #children: readonly RangeDescriptor[] = []
  #isDamaged = false
  /** Called when a read halts this replica because it met damage. */
  onUnreadable: () => void = () => {}
  /**
   * The range's key boundaries and replicas as requests see them. A split shows here only after it is written to the
   * storage engine, because the new range cannot serve requests before then.
   */
  #published: Published
  /**
   * Pending changes to the range's boundaries or replica set, oldest first. Requests see each change only once its log
   * entry, at `index`, has been written to the storage engine.
   */
  #unpublished: { index: number; published: Published }[] = []
  /**
   * Reads the range's keys as of the last applied log entry, including writes that are not yet in the storage engine.
   */
  #reader: Reader
  #headCache: HeadCachedReader
  /**
   * The two readers that serve queries. `withPending` also sees writes that are applied but not yet in the storage
   * engine, and `storedOnly` does not. Both are limited to the range's key boundaries as clients currently see them.
   */
  #publishedReaders: { withPending: Reader; storedOnly: Reader }
  #persistedIndex: number
  /**
   * A range with a single voter can safely apply log entries before they are committed. This is the index of the last
   * entry that was applied in that way.
   */
  #aheadIndex: number
  /** The highest applied index that a query has seen in the storage engine, which may not have reported that write yet. */
  #seenIndex = 0
  readonly #visible: Reader = {
    get: (key) => this.#visibleReader().get(key),
    getMany: (keys) => getMany(this.#visibleReader(), keys),
    cursor: (bounds) => this.#visibleReader().cursor(bounds),
  }

  constructor(options: RangeOptions<Command, Response, Query, QueryResult, Effect>, streams?: ClientSessions) {
    this.#options = options
    this.#coprocessor = options.coprocessor
    this.#overlay = new PendingWritesReader(options.stored)
    this.deferred = new DeferredWrites(this.#overlay)
    this.#descriptor = options.descriptor
    this.#merge = options.merge ?? NO_MERGE
    this.#published = { descriptor: options.descriptor, children: [] }
    this.#reader = new BoundedReader(this.deferred, options.descriptor)
    this.#headCache = new HeadCachedReader(this.#reader)
    this.#publishedReaders = this.#readersWithin(options.descriptor)
    this.#applied = options.applied
    this.#persistedIndex = options.applied.index
    this.#aheadIndex = options.applied.index
    this.#appliedKey = appliedKey(options.descriptor.service, options.descriptor.id)
    this.streams = streams ?? this.#newStreams(options.descriptor.id)
  }

  /**
   * Whether a range with a single voter may apply its next log entry before it is committed. That is allowed only if
   * all committed writes have reached the storage engine, because queries then read only the engine, to hide the
   * uncommitted writes.
   */
  get mayApplyAhead(): boolean {
    return !this.deferred.active && (this.settled || this.#aheadIndex === this.#applied.index)
  }

  /** The range's descriptor (key boundaries and replica set) as of the last log entry written to the storage engine. */
  get descriptor(): RangeDescriptor {
    return this.#published.descriptor
  }

  /** The range's descriptor (key boundaries and replica set) as of the last applied log entry. */
  get latest(): RangeDescriptor {
    return this.#descriptor
  }

  get applied(): AppliedState {
    return this.#applied
  }

  /** The reason why the range has stopped applying entries, or null if it is running. */
  get halted(): string | null {
    return this.#halted
  }

  /** Why the replicas cannot tell which of them is right, or null. The range then applies entries, but serves nothing. */
  get dispute(): string | null {
    return this.writeDispute ?? this.dataDispute
  }

  /** The progress of this range's merge with a neighbour, as of the last applied log entry. */
  get merge(): MergeState {
    return this.#merge
  }

  /** Stops the range from applying entries and serving requests. */
  halt(reason: string): void {
    this.#halted ??= reason
  }

  /** Halts a replica whose data is wrong. It then refuses even stale reads, and clients retry on another replica. */
  haltDamaged(reason: string): void {
    this.halt(reason)
    this.#isDamaged = true
  }

  /** Halts the replica after a read of its data has failed, so that it is rebuilt. */
  haltUnreadable({ message }: Error): void {
    if (this.#isDamaged) return
    this.haltDamaged(`its data cannot be read: ${message}`)
    this.onUnreadable()
  }

  /** Returns the result of `read`. If that meets damage, halts the replica and returns `fallback`. */
  unlessDamaged<Result>(read: () => Result, fallback: Result): Result {
    try {
      return read()
    } catch (error) {
      if (!(error instanceof DamageError)) throw error
      this.haltUnreadable(error)
      return fallback
    }
  }

  /**
   * A reader of the range's committed data. The same reader object stays valid when a split or merge changes the
   * range's key boundaries.
   */
  get reader(): Reader {
    return this.#visible
  }

  /** Returns a reader of the range's committed data, limited to the key boundaries of `descriptor`. */
  readerAs(descriptor: RangeDescriptor): Reader {
    if (descriptor.epoch.version === this.#published.descriptor.epoch.version) return this.#visible
    const { withPending, storedOnly } = this.#readersWithin(descriptor)
    return this.#aheadIndex > this.#persistedIndex ? storedOnly : withPending
  }

  /** Whether the writes of all applied Raft entries have reached the storage engine. */
  get settled(): boolean {
    return this.#persistedIndex >= this.#applied.index
  }

  /**
   * Checks whether this range can accept commands for `keys`. `epochVersion` is the version of the range's key
   * boundaries that the client knows, and must be current. Returns the error, or null if the commands may be proposed.
   */
  check(epochVersion: number, keys: readonly Uint8Array[]): BrokerError | null {
    if (this.#halted !== null) return this.#haltedError()
    if (this.dispute !== null) return this.disputeError()
    if (epochVersion !== this.#descriptor.epoch.version) return this.#epochError()
    if (this.#merge.frozen !== null) return this.#frozenError()
    const { start, end } = this.#descriptor
    if (start === undefined && end === undefined) return null
    for (const key of keys) if (!within(key, this.#descriptor)) return this.#epochError()
    return null
  }

  /** Builds the log entry for `commands`. */
  propose(runs: readonly Run[], commands: readonly Command[], nowMs: number): CommandsEntry<Command> {
    const head = this.#head(nowMs)
    return {
      type: 'commands',
      ...head,
      runs,
      commands: this.#coprocessor.clampTimestamps?.(commands, head.nowMs) ?? commands,
    }
  }

  /** Builds the entry that splits the range at `key`. Throws if either side would be empty. */
  proposeSplit(key: Uint8Array, child: string, nowMs: number): SplitEntry {
    // The new range would start with a fresh checksum, which hides the damage.
    if (this.dispute !== null) throw this.disputeError()
    const { start, end, id } = this.#descriptor
    const objection = this.#splitError()
    if (objection !== null) throw objection
    if (!within(key, this.#descriptor) || compareBytes(key, start ?? new Uint8Array(0)) === 0) {
      throw new BrokerError('INVALID_ARGUMENT', `Cannot split range "${id}": the split key is not inside the range`)
    }
    assert(end === undefined || compareBytes(key, end) < 0, 'The split key must be before the end of the range')
    return { type: 'split', ...this.#head(nowMs), key, child }
  }

  proposeMerge(step: MergeProposal, nowMs: number): MergeEntry {
    return { ...step, ...this.#head(nowMs) }
  }

  /**
   * Whether applying this `merge-commit` log entry will complete the merge of two adjacent ranges. If so, {@link apply}
   * must be given the right-hand range, which is frozen for the merge.
   */
  takes(entry: MergeCommitEntry): boolean {
    if (this.#halted !== null || entry.logic > this.#coprocessor.version || this.#merge.frozen !== null) return false
    if (entry.epochVersion !== this.#descriptor.epoch.version) return false
    return typeof applyMerge(this.#descriptor, this.#merge, entry, this.#applied.index + 1) !== 'string'
  }

  /**
   * Applies a Raft log entry to the range. Each entry must be applied once, in log order.
   * @param ahead true if the entry is not committed yet; see {@link mayApplyAhead}
   * @param right the right-hand neighbour to absorb, if this entry completes a merge of two ranges ({@link takes})
   */
  apply(entry: Entry<Command>, ahead = false, right: FrozenRange | null = null): ApplyResult<Response, Effect> {
    if (ahead) this.#markAppliedAhead()
    const runs = entry.type === 'commands' ? entry.runs : []
    if (this.#halted === null && entry.logic > this.#coprocessor.version) {
      this.#halted = `its log needs version ${entry.logic} of the ${this.#coprocessor.service} logic, but this node has version ${this.#coprocessor.version}; upgrade this node`
    }
    if (this.#halted !== null) return this.#emptyOutcome(runs, this.#haltedError())
    const isOld = entry.epochVersion !== this.#descriptor.epoch.version
    if (this.#merge.frozen !== null && (isOld || entry.type !== 'thaw')) {
      // This range is about to be merged into its neighbour, so reject the entry without changing even the range's
      // timestamp. All replicas then merge the same state, even if some have applied more entries than others.
      return this.#advance(this.#emptyOutcome(runs, this.#frozenError()), this.#applied.nowMs)
    }
    const nowMs = Math.max(entry.nowMs, this.#applied.nowMs)
    if (isOld) return this.#advance(this.#emptyOutcome(runs, this.#epochError()), nowMs)
    if (entry.type === 'split') return this.#split(entry, nowMs)
    try {
      return entry.type === 'commands' ? this.#mutate(entry, nowMs) : this.#applyMergeEntry(entry, nowMs, right)
    } catch (error) {
      if (error instanceof DamageError) this.haltUnreadable(error)
      this.#halted ??= `entry ${this.#applied.index + 1} cannot be applied: ${error instanceof Error ? error.message : error}`
      return this.#emptyOutcome(runs, this.#haltedError(error))
    }
  }

  /** Applies the empty entry that each leader appends at the start of its term. */
  applyNothing(ahead = false): ApplyResult<Response, Effect> {
    if (ahead) this.#markAppliedAhead()
    return this.#advance(this.#emptyOutcome([], null), this.#applied.nowMs)
  }

  /** Applies a change of the replica set. */
  applyReplicas(replicas: readonly ReplicaDescriptor[]): ApplyResult<Response, Effect> {
    const { epoch } = this.#descriptor
    const outcome = this.#emptyOutcome([], null)
    this.#descriptor = { ...this.#descriptor, epoch: { ...epoch, confVersion: epoch.confVersion + 1 }, replicas }
    this.#publishOncePersisted()
    const { taking } = this.#merge
    // Cancel a pending merge of two ranges when the replica set changes, because both must have their replicas on the
    // same nodes. This is a safeguard: leaders already reject replica changes during a merge.
    if (taking !== null) this.#setMerge({ ...this.#merge, taking: { ...taking, cancelled: true } }, outcome)
    const { service, id } = this.#descriptor
    const value = encodeDescriptor(this.#descriptor)
    outcome.metaWrites.push({ type: 'put', key: descriptorKey(service, id), value })
    return this.#advance(outcome, this.#applied.nowMs)
  }

  /** Records that the writes of all log entries up to `index` have reached the storage engine. */
  persisted(index: number): void {
    this.#overlay.persisted(index)
    this.#persistedIndex = Math.max(this.#persistedIndex, index)
    while (this.#unpublished.length > 0 && this.#unpublished[0]!.index <= index) {
      this.#published = this.#unpublished.shift()!.published
      this.#publishedReaders = this.#readersWithin(this.#published.descriptor)
    }
  }

  /**
   * Checks whether this range can serve a query for `key`. `epochVersion` is the version of the range's key boundaries
   * that the client knows, and must be current. Returns the error, or null if there is none.
   */
  checkQuery(epochVersion: number, key: Uint8Array, linearizable = true): BrokerError | null {
    const { descriptor } = this.#published
    if (epochVersion !== descriptor.epoch.version || !within(key, descriptor)) return this.#epochError()
    // Reject linearizable reads while this range is being merged into its neighbour (it is frozen). The neighbour may
    // already have taken over these keys and accepted newer writes to them.
    if (linearizable && this.#merge.frozen !== null) return this.#frozenError()
    if (this.dispute !== null) return this.disputeError()
    return this.#halted === null ? null : this.#haltedError()
  }

  /**
   * Runs a query against the committed state. The writes of an entry that was applied ahead can reach the storage engine
   * between two reads of the query, which then runs again.
   */
  query(query: Query, nowMs: number, closedMs?: number, reader: Reader = this.#visibleReader()): QueryResult {
    const context = { nowMs, closedMs, boundary: this.#published.descriptor }
    for (;;) {
      try {
        const result = this.#coprocessor.query(query, reader, context)
        if (!this.#seesNewWrite()) return result
      } catch (error) {
        if (!this.#seesNewWrite()) throw error
      }
    }
  }

  #seesNewWrite(): boolean {
    const known = Math.max(this.#seenIndex, this.#persistedIndex)
    if (known >= this.#aheadIndex) return false
    this.#seenIndex = this.#options.storedIndex?.() ?? known
    return this.#seenIndex > known
  }

  due(nowMs: number, limit: number): Command[] {
    if (this.#halted !== null || this.#merge.frozen !== null) return []
    const timeMs = Math.max(nowMs, this.#applied.nowMs)
    return this.unlessDamaged(() => this.#coprocessor.due(this.#dueReader(), timeMs, limit, this.#descriptor), [])
  }

  nextDueMs(): number | null {
    if (this.#halted !== null || this.#merge.frozen !== null) return null
    return this.unlessDamaged(() => this.#coprocessor.nextDueMs(this.#dueReader(), this.#descriptor), null)
  }

  #dueReader(): Reader {
    if (this.#headCache.below !== this.#reader) this.#headCache = new HeadCachedReader(this.#reader)
    return this.#headCache
  }

  #mutate(entry: CommandsEntry<Command>, nowMs: number): ApplyResult<Response, Effect> {
    const outcome = this.#emptyOutcome([], null)
    const { metaWrites } = outcome
    const admissions = entry.runs.map((run) =>
      run.stream === '' ? { repeated: 0, error: null } : this.streams.admit(run, nowMs, metaWrites),
    )
    const commands = freshCommands(entry, admissions)
    const index = this.#applied.index + 1
    let responses: readonly Response[] = []
    let mayDefer = true
    if (commands.length > 0) {
      const context = { nowMs, index, boundary: this.#descriptor, logic: entry.logic }
      const mutation = this.#coprocessor.mutate(commands, this.#reader, context)
      responses = mutation.responses
      assert(
        responses.length === commands.length,
        `The coprocessor returned ${responses.length} responses for ${commands.length} commands`,
      )
      const isInside = mutation.writes.every((write) => writeWithin(write, this.#descriptor))
      assert(isInside, 'a write is outside the range boundary')
      outcome.writes = mutation.writes
      outcome.effects = mutation.effects
      mayDefer = mutation.urgent !== true
    }
    let at = 0
    entry.runs.forEach((run, i) => {
      const { repeated, error } = admissions[i]!
      if (error !== null) {
        outcome.runs.push({ error, responses: [] })
        return
      }
      const fresh = run.count - repeated
      const own = fresh === responses.length ? responses : responses.slice(at, at + fresh)
      at += fresh
      if (run.stream !== '' && fresh > 0) this.streams.record(run, repeated, own, metaWrites)
      const known = repeated === 0 ? own : [...(this.streams.recall(run, repeated) as Response[]), ...own]
      outcome.runs.push({ error: null, responses: known })
    })
    return this.#advance(outcome, nowMs, mayDefer)
  }

  #split(entry: SplitEntry, nowMs: number): ApplyResult<Response, Effect> {
    const objection = this.#splitError()
    if (objection !== null) return this.#advance(this.#emptyOutcome([], objection), nowMs)
    const { epoch, end, ...rest } = this.#descriptor
    const next = { ...epoch, version: epoch.version + 1 }
    const child: RangeDescriptor = { ...rest, id: entry.child, epoch: next, start: entry.key, end }
    this.#descriptor = { ...rest, epoch: next, end: entry.key }
    this.#children = [...this.#children.slice(1 - CHILDREN_MAX), child]
    this.#reader = new BoundedReader(this.deferred, this.#descriptor)
    this.#publishOncePersisted()
    const streams = this.#newStreams(child.id)
    const applied = { index: FIRST_INDEX, nowMs, hash: 0 }
    const { service } = child
    const metaWrites: Write[] = [
      { type: 'put', key: descriptorKey(service, this.#descriptor.id), value: encodeDescriptor(this.#descriptor) },
      { type: 'put', key: descriptorKey(service, child.id), value: encodeDescriptor(child) },
      { type: 'put', key: appliedKey(service, child.id), value: encodeApplied(applied) },
    ]
    this.streams.copyTo(streams, metaWrites)
    const outcome = { ...this.#emptyOutcome([], null), metaWrites, child: { descriptor: child, applied, streams } }
    return this.#advance(outcome, nowMs)
  }

  /** Applies a Raft log entry that is one step of merging two adjacent ranges. */
  #applyMergeEntry(entry: MergeEntry, nowMs: number, right: FrozenRange | null): ApplyResult<Response, Effect> {
    const before = this.#descriptor
    const next = applyMerge(before, this.#merge, entry, this.#applied.index + 1)
    if (typeof next === 'string') {
      const message = `Cannot merge range "${before.id}": ${next}`
      return this.#advance(this.#emptyOutcome([], new BrokerError('CONFLICT', message)), nowMs)
    }
    const outcome = this.#emptyOutcome([], null)
    const { metaWrites } = outcome
    if (entry.type === 'merge-commit') {
      const reader = new BoundedReader(this.deferred, next.descriptor)
      outcome.writes = this.#coprocessor.merge?.(reader, next.descriptor, entry.right) ?? []
      for (const write of outcome.writes)
        assert(writeWithin(write, next.descriptor), 'a write is outside the range boundary')
    }
    this.#setMerge(next.state, outcome)
    if (next.descriptor === before) return this.#advance(outcome, nowMs)
    this.#descriptor = next.descriptor
    this.#reader = new BoundedReader(this.deferred, next.descriptor)
    this.#publishOncePersisted()
    const value = encodeDescriptor(next.descriptor)
    metaWrites.push({ type: 'put', key: descriptorKey(before.service, before.id), value })
    if (entry.type !== 'merge-commit') return this.#advance(outcome, nowMs)
    assert(right !== null, 'A merge commit needs the right range')
    this.streams.absorb(right.streams, metaWrites)
    outcome.merged = entry.right
    this.#applied = { ...this.#applied, hash: joinHashes(this.#applied.hash, right.applied.hash) }
    return this.#advance(outcome, Math.max(nowMs, right.applied.nowMs))
  }

  #setMerge(state: MergeState, outcome: ApplyResult<Response, Effect>): void {
    this.#merge = state
    outcome.merge = state
    const key = mergeKey(this.#descriptor.service, this.#descriptor.id)
    const none = state.taking === null && state.frozen === null
    outcome.metaWrites.push(none ? { type: 'delete', key } : { type: 'put', key, value: encodeMergeState(state) })
  }

  #splitError(): BrokerError | null {
    const { taking } = this.#merge
    if (taking === null || taking.cancelled) return null
    const { id } = this.#descriptor
    return new BrokerError('CONFLICT', `Cannot split range "${id}": it is merging with range "${taking.right}"`)
  }

  #publishOncePersisted(): void {
    const published = { descriptor: this.#descriptor, children: this.#children }
    this.#unpublished.push({ index: this.#applied.index + 1, published })
  }

  #markAppliedAhead(): void {
    assert(this.mayApplyAhead, 'Applying ahead must not hide committed writes')
    this.#aheadIndex = this.#applied.index + 1
  }

  #visibleReader(): Reader {
    return this.#aheadIndex > this.#persistedIndex
      ? this.#publishedReaders.storedOnly
      : this.#publishedReaders.withPending
  }

  #readersWithin(bounds: RangeDescriptor): { withPending: Reader; storedOnly: Reader } {
    return {
      withPending: new BoundedReader(this.deferred, bounds),
      storedOnly: new BoundedReader(this.#options.stored, bounds),
    }
  }

  /**
   * The last step of applying a log entry. Updates the range's applied index, timestamp and checksum, and fills in the
   * remaining fields of `outcome`.
   */
  #advance(outcome: ApplyResult<Response, Effect>, nowMs: number, mayDefer = false): ApplyResult<Response, Effect> {
    const index = this.#applied.index + 1
    this.#applied = { index, nowMs, hash: hashWrites(this.#applied.hash, outcome.writes) }
    this.#headCache.wrote(outcome.writes)
    outcome.index = index
    outcome.nowMs = nowMs
    outcome.descriptor = this.#descriptor
    outcome.metaWrites.push({ type: 'put', key: this.#appliedKey, value: encodeApplied(this.#applied) })
    outcome.lazy = mayDefer && this.#coprocessor.lazyResults === true
    outcome.deferred = mayDefer && this.deferred.add(index, outcome.writes, outcome.metaWrites)
    if (outcome.deferred) return outcome
    this.deferred.stop()
    this.#overlay.add(index, outcome.writes)
    return outcome
  }

  /** Returns the result of applying a log entry that writes nothing, and whose commands all get `error`. */
  #emptyOutcome(runs: readonly Run[], error: BrokerError | null): ApplyResult<Response, Effect> {
    const { index, nowMs } = this.#applied
    const answers = runs.map(() => ({ error, responses: [] }))
    return {
      index,
      nowMs,
      descriptor: this.#descriptor,
      writes: [],
      metaWrites: [],
      deferred: false,
      lazy: false,
      effects: [],
      child: null,
      merge: null,
      merged: null,
      runs: answers,
      error,
    }
  }

  #head(nowMs: number) {
    return {
      logic: this.#coprocessor.version,
      nowMs: Math.max(Math.floor(nowMs), this.#applied.nowMs),
      epochVersion: this.#descriptor.epoch.version,
    }
  }

  #newStreams(range: string): ClientSessions {
    const limits = { ...STREAM_LIMITS, ...this.#options.limits }
    return new ClientSessions({ service: this.#coprocessor.service, range }, this.#options.codec, limits)
  }

  disputeError(): BrokerError {
    return new BrokerError('UNAVAILABLE', `Range "${this.#descriptor.id}" is stopped: ${this.dispute}`)
  }

  #haltedError(cause?: unknown): BrokerError {
    const message = `Range "${this.#descriptor.id}" is halted: ${this.#halted}`
    const isReplaced = this.#isDamaged && this.#descriptor.replicas.length > 1
    return new BrokerError(isReplaced ? 'REPLICA_GONE' : 'RANGE_HALTED', message, { cause })
  }

  #frozenError(): BrokerError {
    const { id } = this.#descriptor
    const message = `Range "${id}" is frozen while it is merged into range "${this.#merge.frozen?.left}"`
    return new BrokerError('EPOCH_MISMATCH', message, { hint: { descriptors: [this.#published.descriptor] } })
  }

  #epochError(): BrokerError {
    const { descriptor, children } = this.#published
    const message = `The request used a stale range descriptor: range "${descriptor.id}" is at version ${descriptor.epoch.version}`
    return new BrokerError('EPOCH_MISMATCH', message, { hint: { descriptors: [descriptor, ...children] } })
  }
}
