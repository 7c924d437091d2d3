import { assert } from '../../base/assert.ts'
import { BrokerError } from '../../base/errors.ts'
import { FIRST_KEY, overlaps, subtract } from '../engine/bytes.ts'
import { DamageError } from '../engine/damage.ts'
import type { Bounds, Write } from '../engine/engine.ts'
import { isLazyKeySpace } from '../key-spaces.ts'
import { NO_CONFIG, type RaftLimits, type ReplicaId } from '../raft/index.ts'
import type { RangeChild } from '../range/apply-result.ts'
import { engineReader } from '../range/boundary.ts'
import type { RangeDescriptor, RangeObserver } from '../range/coprocessor.ts'
import type { MergeCommitEntry } from '../range/entry.ts'
import { type FrozenRange, Range } from '../range/range.ts'
import { emptyRange, type FamilyWrite, findMarker, LATE_KEY, type SnapshotOffer } from '../snapshot/index.ts'
import type { ErasedCoprocessor } from './erased-types.ts'
import {
  beginRanges,
  FIRST_TERM,
  hadInitialRanges,
  hasLostWrites,
  hasOtherVoters,
  type InitialRanges,
  initialDescriptors,
  loadRange,
  loadRanges,
  loadStreams,
  type StoredRange,
  storedApplied,
  storedConfig,
  storedMerge,
  storedTombstone,
} from './lifecycle/bootstrap.ts'
import { absorbedBy, isNeeded, isOutgrown } from './lifecycle/overlap.ts'
import { destroyReplicaWrites, receiverOf } from './lifecycle/replica-lifecycle.ts'
import type { SnapshotAdmission } from './lifecycle/snapshots.ts'
import type { ReplicaOwner } from './replica/apply.ts'
import { RaftGroup } from './replica/raft-group.ts'
import {
  type Absorption,
  encodeTombstone,
  LOSS_KEY,
  type ReplicaTombstone,
  type UninitializedRecord,
} from './replica/raft-schema.ts'
import { RangeLog } from './replica/range-log.ts'
import { Replica } from './replica/replica.ts'
import type { ReplicaHandle } from './replica/replica-handle.ts'
import { UninitializedReplica, uninitializedRecord } from './replica/uninitialized-replica.ts'
import { type WatchReplicas, watched } from './replica-observer.ts'
import type { ReplicaOpenListener, StoreContext } from './store-context.ts'
import { RESPONSE_CODEC } from './transport/response-codec.ts'

const LOSS = 'the disk has lost writes'
const FULL: Bounds = {}
/**
 * Maximum number of remembered key spans in which interrupted snapshot installs have left partial data for the next
 * install to clear. The limit is low because the on-disk record that lists them has little space.
 */
const BOUNDARIES_KEPT_MAX = 3
/** The Raft limits of a key space with lazy learners. Such a learner's lag stays far below what counts as caught up. */
const LAZY_LEARNERS: Partial<RaftLimits> = { learnerAppendsPerAck: 128 }

/**
 * Opens, creates and destroys this node's replicas of one key space's ranges, and ensures that their keys never overlap.
 */
export class ReplicaSet implements ReplicaOwner {
  readonly coprocessor: ErasedCoprocessor
  readonly observer: RangeObserver<unknown>
  readonly #watch: WatchReplicas | undefined
  readonly #context: StoreContext
  readonly #router: ReplicaOpenListener
  readonly #initialized = new Map<string, Replica>()
  readonly #uninitialized = new Map<string, UninitializedReplica>()
  /**
   * Tombstones of the replicas destroyed since startup, kept in memory because they may not be on disk yet. They
   * prevent recreating a replica under its old id, which could let it vote twice in one term.
   */
  readonly #tombstones = new Map<string, ReplicaTombstone>()
  /** The postponed deletions of removed replicas: see `RepairPort.keepsData`. */
  readonly #erasures: (() => void)[] = []

  constructor(
    coprocessor: ErasedCoprocessor,
    observer: RangeObserver<unknown>,
    watch: WatchReplicas | undefined,
    context: StoreContext,
    router: ReplicaOpenListener,
  ) {
    this.coprocessor = coprocessor
    this.observer = observer
    this.#watch = watch
    this.#context = context
    this.#router = router
  }

  get initializedReplicas(): Iterable<Replica> {
    return this.#initialized.values()
  }

  /** Iterates over all replicas, including uninitialized ones. */
  *replicas(): Iterable<ReplicaHandle> {
    yield* this.#initialized.values()
    yield* this.#uninitialized.values()
  }

  replica(range: string): ReplicaHandle | undefined {
    return this.#initialized.get(range) ?? this.#uninitialized.get(range)
  }

  initializedReplica(range: string): Replica | undefined {
    return this.#initialized.get(range)
  }

  /**
   * Opens the key space's stored ranges. If it has none yet, creates the initial ones, with the keys `splits` as their
   * boundaries. The resulting metadata and Raft log writes are appended to `meta` and `raft`.
   */
  open({ splits, stores }: InitialRanges, meta: Write[], raft: Write[]): void {
    const { engine, storeId } = this.#context
    const { service } = this.coprocessor
    const { ranges, uninitialized, damaged } = loadRanges(engine, service, storeId, meta, raft)
    const isEmpty = ranges.length === 0 && uninitialized.length === 0 && damaged.length === 0
    const begins = isEmpty && !hadInitialRanges(engine, service, splits.length + 1)
    if (begins) ranges.push(...beginRanges(engine, service, { splits, stores }, meta, raft))
    const lossy = this.#context.lossy && !begins
    if (this.#context.lossy) raft.push({ type: 'put', key: LOSS_KEY, value: encodeTombstone(0, null) })
    const isHere = ({ descriptor }: StoredRange) => descriptor.replicas.some(({ store }) => store === storeId)
    for (const each of ranges) {
      // This replica was removed from its Raft group, but the process stopped before deleting it. Delete it now. Leave
      // a tombstone, so that this store never recreates the replica with an id that the range has already used.
      if (!isHere(each)) {
        this.#erase(each.descriptor, each.log, {
          replica: storedConfig(engine, each.descriptor).next - 1,
          absorption: null,
        })
      } else if (lossy && hasOtherVoters(each.descriptor, storeId)) damaged.push({ ...each, reason: LOSS })
      else {
        try {
          this.#openRange(each).scrub.isFromDisk = !begins
        } catch (error) {
          if (!hasOtherVoters(each.descriptor, storeId)) throw error
          damaged.push({ ...each, reason: (error as Error).message })
        }
      }
    }
    for (const { descriptor, reason } of damaged) {
      const own = descriptor.replicas.find(({ store }) => store === storeId)
      if (reason !== LOSS) this.#context.repair?.report({ kind: 'replica', range: descriptor.id, detail: reason })
      this.#dropUntrusted(descriptor, own?.replica ?? 0, reason)
    }
    for (const each of uninitialized) {
      if (lossy) this.#dropUntrusted(each.descriptor, each.replica, LOSS)
      else this.#openUninitialized(each)
    }
    for (const localReplica of this.#initialized.values()) {
      this.#loadObserver(localReplica)
      this.#context.runQueue.wake(localReplica)
    }
  }

  /** Halts a replica whose data the observer cannot read, so that the node still starts and serves its other ranges. */
  #loadObserver({ descriptor, range }: Replica): void {
    try {
      this.observer.opened(descriptor, range.reader)
    } catch (error) {
      if (!(error instanceof DamageError) || descriptor.replicas.length === 1) throw error
      range.haltUnreadable(error)
    }
  }

  replicasChanged(): void {
    this.#context.repair?.replicasChanged()
  }

  eraseRemoved(): void {
    for (const erase of this.#erasures.splice(0)) erase()
  }

  /**
   * Returns the writes that create the Raft log of the new range of a split. They go in the same batch as the split.
   */
  beginChild({ descriptor, applied }: RangeChild): Write[] {
    return RangeLog.begin(this.#context.engine, descriptor.id, applied.index, FIRST_TERM).writes
  }

  /** Opens the local replica of the range that a split created, once that range's records are written. */
  openChild(child: RangeChild, leads: boolean): Replica {
    const { id } = child.descriptor
    const log = RangeLog.open(this.#context.engine, id)
    assert(log !== null, `The split must have created the log of range "${id}"`)
    const localReplica = this.#openRange({ ...child, log }, child.streams)
    // After a split, the leader of the original range immediately campaigns in the new range, to avoid an election
    // timeout. It still needs the votes of the other replicas.
    if (leads) localReplica.group.step({ type: 'campaign' })
    this.#router.opened(localReplica)
    return localReplica
  }

  /**
   * Creates an empty replica of a range if another node reports that this node should have one. Returns the replica's
   * id if this node has already destroyed that replica, and 0 otherwise.
   */
  handleDescriptor(descriptor: RangeDescriptor): ReplicaId | 0 {
    const { engine, storeId } = this.#context
    const own = descriptor.replicas.find(({ store }) => store === storeId)
    if (own === undefined) return 0
    const here = this.replica(descriptor.id)
    if (here !== undefined) {
      // If the range now lists this node under a newer replica id, the existing local replica must have been removed
      // from the Raft group.
      if (here.group.replica < own.replica) this.remove(here)
      return 0
    }
    const gone = this.tombstone(descriptor.id)
    if (gone !== null && gone.absorption !== null) return 0
    if (gone !== null && gone.replica >= own.replica) return own.replica
    if (this.#erasures.length > 0) return 0
    // The first voters of a key space create their own replicas, and need no snapshot: see `joinFirstRange`.
    const { version, confVersion } = descriptor.epoch
    if (isLazyKeySpace(descriptor.service) && version === 1 && confVersion === 1) return 0
    const proof = { into: descriptor.id, version }
    for (const each of absorbedBy(this.#initialized.values(), descriptor, [])) this.remove(each, proof)
    if (this.#covering(descriptor).length > 0) return 0
    if (own.role === 'voter' && (this.#context.lossy || hasLostWrites(engine))) {
      // The range descriptor lists this store as a voter, but the store has no replica of the range, so its disk must
      // have lost the replica. A replica that has lost its state must not vote again.
      this.#dropUntrusted(descriptor, own.replica, LOSS)
      return own.replica
    }
    const { log } = RangeLog.begin(engine, descriptor.id, 0, 0)
    this.#addUninitialized(descriptor, own.replica, log, null, false)
    return 0
  }

  /**
   * Returns the tombstone that was left when this store destroyed its replica of the range, or null if there is none.
   */
  tombstone(range: string): ReplicaTombstone | null {
    return this.#tombstones.get(range) ?? storedTombstone(this.#context.engine, range)
  }

  /** Creates a key space's initial ranges. Only the node that bootstraps the cluster does this, once. */
  begin(beginning: InitialRanges, meta: Write[], raft: Write[]): void {
    assert(
      this.#initialized.size === 0 && this.#uninitialized.size === 0,
      'Cannot bootstrap a service that already has replicas',
    )
    for (const each of beginRanges(this.#context.engine, this.coprocessor.service, beginning, meta, raft)) {
      const localReplica = this.#openRange(each)
      this.observer.opened(localReplica.descriptor, localReplica.range.reader)
      this.#context.runQueue.wake(localReplica)
    }
  }

  /**
   * Creates this store's replica of a key space's first range, whose voters are `stores`. Does nothing if the store has
   * or had that replica, or has another one of the key space. A store that joins late is merely a lagging replica.
   * @param isNew true if no earlier process on this disk can have created the replica and then lost it
   */
  joinFirstRange(stores: readonly string[], isNew: boolean, meta: Write[], raft: Write[]): void {
    const { engine, storeId, lossy } = this.#context
    const beginning = { splits: [], stores }
    const descriptor = initialDescriptors(this.coprocessor.service, beginning)[0]!
    if (this.#uninitialized.size > 0 || this.#covering(FULL).length > 0 || this.tombstone(descriptor.id) !== null)
      return
    const replica = stores.indexOf(storeId) + 1
    if (!isNew && (lossy || hasLostWrites(engine))) return this.#dropUntrusted(descriptor, replica, LOSS)
    this.begin(beginning, meta, raft)
    const localReplica = this.#initialized.get(descriptor.id)!
    // The first voter campaigns immediately, to avoid an election timeout.
    if (isNew && replica === 1) localReplica.group.step({ type: 'campaign' })
    this.#router.opened(localReplica)
  }

  /** Destroys a replica that was removed from its group, or whose range was merged into another. */
  remove(localReplica: ReplicaHandle, absorption: Absorption | null = null): void {
    const { id } = localReplica
    if (this.replica(id) !== localReplica) return
    if (localReplica instanceof Replica && !localReplica.applier.settled) {
      localReplica.applier.markRemoved()
      return this.#context.runQueue.wake(localReplica)
    }
    this.#closeReplica(
      localReplica,
      absorption === null ? 'was removed from its Raft group' : 'was merged into another range',
    )
    this.#erase({ ...this.#boundsOf(localReplica), id }, localReplica.group.log, {
      replica: localReplica.group.replica,
      absorption,
    })
  }

  /** Handles a report from another store that `range` was merged into another range. */
  wasAbsorbed(range: string, proof: Absorption): void {
    const localReplica = this.replica(range)
    if (localReplica === undefined || this.#isInstalling(proof.into)) return
    if (!isNeeded(this.#initialized.values(), this.#boundsOf(localReplica), proof, [localReplica]))
      this.remove(localReplica, proof)
  }

  /**
   * Returns the right-hand range that the replica `by` is absorbing in a merge, once that range has stopped accepting
   * writes on this node. Until then, returns 'waits' and wakes `by` whenever the other replica makes progress. Returns
   * null if this node has no replica of that range.
   */
  rightOf(by: ReplicaHandle, { right, index, term }: MergeCommitEntry): FrozenRange | 'waits' | null {
    const localReplica = this.#initialized.get(right.id)
    if (localReplica === undefined)
      return this.replica(right.id) === undefined && !this.#isInstalling(right.id) ? null : 'waits'
    const isFrozen = localReplica.range.merge.frozen?.index === index
    if (isFrozen && localReplica.applier.settled && localReplica.range.settled) return localReplica.range
    // To finish a merge, the absorbed range must first apply the log entry that stops its writes. Ask its local
    // replica that this entry is committed, because it may not know yet. That is safe: a merge commits only after every
    // replica has persisted the entry.
    localReplica.group.step({ type: 'committed', index, term })
    // Wake the replica that is being merged away only once. When it runs, it makes the absorbing replica call this
    // method again, so waking it every time would loop forever.
    if (localReplica.awaitedBy !== by) this.#context.runQueue.wake(localReplica)
    localReplica.awaitedBy = by
    return 'waits'
  }

  /**
   * Removes a replica whose range was merged into the local range `by`. The replica's data stays, and now belongs to
   * `by`.
   */
  absorb(range: string, by: RangeDescriptor): void {
    const localReplica = this.#initialized.get(range)!
    this.#closeReplica(localReplica, `was merged into range "${by.id}"`, false)
    const gone = { replica: localReplica.group.replica, absorption: { into: by.id, version: by.epoch.version } }
    this.#tombstones.set(range, gone)
    const record = encodeTombstone(gone.replica, gone.absorption)
    this.#context.batches.writeLast(destroyReplicaWrites(localReplica.service, range, localReplica.group.log, record))
  }

  /**
   * Deletes all replicas without leaving tombstones. Used when this node gives up the cluster that it founded, in order
   * to join another one.
   */
  reset(): void {
    for (const localReplica of [...this.replicas()]) {
      this.#closeReplica(localReplica, 'belonged to an abandoned cluster')
      this.#erase({ ...this.#boundsOf(localReplica), id: localReplica.id }, localReplica.group.log, null)
    }
  }

  /**
   * Decides whether to accept an offered snapshot. If so, closes the replica and returns the receiver that installs the
   * snapshot.
   */
  admit(offer: SnapshotOffer): SnapshotAdmission | 'needless' | { refused: string } {
    const { descriptor, snapshot, to, term } = offer
    const localReplica = this.replica(descriptor.id)
    if (localReplica === undefined || localReplica.group.replica !== to)
      return { refused: 'the target replica does not exist' }
    if (!descriptor.replicas.some(({ replica, store }) => replica === to && store === this.#context.storeId)) {
      return { refused: 'the snapshot predates the target replica' }
    }
    if (this.#erasures.length > 0) return { refused: 'the store is damaged' }
    if (!localReplica.group.wants(snapshot, term)) {
      // Raft has declined the snapshot, which normally means that the replica needs none. An empty replica does need
      // one, as it may have deleted its data for a newer snapshot. In that case, report this snapshot as too old.
      return localReplica instanceof UninitializedReplica ? { refused: 'the snapshot is too old' } : 'needless'
    }
    if (localReplica instanceof Replica && !localReplica.applier.settled)
      return { refused: 'the replica is still writing applied entries' }
    // Refuse a Raft snapshot whose keys overlap another range on this node, as they do if the snapshot predates a
    // split. Overlap is allowed only with a range that has been merged into the snapshot's range, and is therefore
    // obsolete.
    if (isOutgrown(descriptor, this.#uninitialized.values())) return { refused: 'the snapshot predates a split' }
    const absorbed = absorbedBy(this.#initialized.values(), descriptor, [localReplica])
    if (this.#covering(descriptor, [localReplica, ...absorbed]).length > 0) {
      return { refused: 'the snapshot overlaps another replica' }
    }
    if (!absorbed.every(({ applier }) => applier.settled))
      return { refused: 'an overlapping replica is still writing applied entries' }
    this.#closeReplica(localReplica, 'is being replaced by a snapshot')
    const proof = { into: descriptor.id, version: descriptor.epoch.version }
    for (const each of absorbed) this.remove(each, proof)
    const { log } = localReplica.group
    const boundaries = this.#spansToClear(localReplica, descriptor)
    const receiver = receiverOf(offer, log, boundaries, this.#context.clock.monotonic())
    return {
      receiver,
      ended: (outcome) => {
        const complete = findMarker(this.#context.engine, descriptor.service, descriptor.id) === null
        assert(
          complete === (outcome === 'installed'),
          `The snapshot install of range "${descriptor.id}" ended as "${outcome}", which contradicts its marker on disk`,
        )
        if (outcome === 'emptied') this.#addUninitialized(descriptor, to, log, snapshot, true)
        else this.#reopen(descriptor.id)
      },
    }
  }

  /** Tells everything that reads the replicas to stop, because the engine closes next. */
  close(): void {
    for (const { group, descriptor } of this.#initialized.values()) {
      group.watcher?.closed()
      this.observer.closed(descriptor)
    }
  }

  #openRange({ descriptor, applied, log }: StoredRange, streams?: RangeChild['streams']): Replica {
    const { engine, streamLimits, storeId, random, raftLimits } = this.#context
    const { id, service } = descriptor
    assert(!this.#initialized.has(id), `Range "${id}" is already open`)
    const range = new Range(
      {
        coprocessor: this.coprocessor,
        descriptor,
        applied,
        stored: engineReader(engine, service),
        ...(engine.persistent && { storedIndex: () => storedApplied(engine, descriptor).index }),
        codec: engine.persistent ? RESPONSE_CODEC : null,
        limits: streamLimits,
        merge: storedMerge(engine, descriptor),
      },
      streams,
    )
    if (streams === undefined) loadStreams(engine, range)
    const own = descriptor.replicas.find(({ store }) => store === storeId)
    assert(own !== undefined, `Range "${id}" is in the data directory, but has no replica on store "${storeId}"`)
    const { config, next } = storedConfig(engine, descriptor)
    const group = new RaftGroup({
      replica: own.replica,
      replicas: descriptor.replicas,
      log,
      config,
      nextReplica: next,
      applied: applied.index,
      random,
      limits: this.coprocessor.lazyLearners ? { ...LAZY_LEARNERS, ...raftLimits } : raftLimits,
      heartbeats: this.#context.heartbeats,
    })
    const localReplica = new Replica(range, group, this, this.#context)
    this.#initialized.set(id, localReplica)
    this.replicasChanged()
    group.watcher = this.#watch?.(watched(localReplica, this.#context)) ?? null
    return localReplica
  }

  #reopen(id: string): void {
    const localReplica = this.#openRange(loadRange(this.#context.engine, this.coprocessor.service, id))
    this.observer.opened(localReplica.descriptor, localReplica.range.reader)
    this.#router.opened(localReplica)
  }

  #addUninitialized(
    descriptor: RangeDescriptor,
    replica: ReplicaId,
    log: RangeLog,
    emptiedFor: { index: number; term: number } | null,
    recorded: boolean,
  ): void {
    const { random, raftLimits, outbox, runQueue } = this.#context
    const group = new RaftGroup({
      replica,
      replicas: descriptor.replicas,
      log,
      config: NO_CONFIG,
      nextReplica: 0,
      emptiedFor,
      applied: 0,
      random,
      limits: raftLimits,
      heartbeats: this.#context.heartbeats,
    })
    const localReplica = new UninitializedReplica({ descriptor, group, emptiedFor, outbox, runQueue }, recorded)
    this.#uninitialized.set(descriptor.id, localReplica)
    this.#router.opened(localReplica)
  }

  /**
   * Destroys a replica whose disk may have lost votes or acknowledged entries. Such a replica must not vote again. The
   * range's leader will replace it.
   */
  #dropUntrusted(descriptor: RangeDescriptor, replica: ReplicaId, reason: string): void {
    const message = 'Replica dropped: it will be rebuilt from the other replicas'
    this.#context.log.error({ range: descriptor.id, reason }, message)
    const { log } = RangeLog.begin(this.#context.engine, descriptor.id, 0, 0)
    this.#erase(descriptor, log, { replica, absorption: null }, reason !== LOSS && this.#context.repair !== undefined)
  }

  /**
   * Deletes a replica's data, metadata and log.
   * @param gone the tombstone to store as a record of the deletion, or null to store none
   */
  #erase(
    { id, start: from, end: to }: Bounds & { id: string },
    log: RangeLog,
    gone: ReplicaTombstone | null,
    keep = this.#context.repair?.keepsData,
  ): void {
    if (gone !== null) this.#tombstones.set(id, gone)
    const erase = () => this.#eraseNow(id, { start: from, end: to }, log, gone)
    // After a crash, a replica that was kept opens again and learns of its removal. That is unsafe if it has lost writes.
    // The keys of a merged range are about to be reused.
    if (keep && gone?.absorption === null) this.#erasures.push(erase)
    else erase()
  }

  #eraseNow(id: string, bounds: Bounds, log: RangeLog, gone: ReplicaTombstone | null): void {
    const writes: FamilyWrite[] = []
    // Delete this replica's data, except for the keys that another local replica has taken over in a range split or
    // merge.
    for (const { start = FIRST_KEY, end = LATE_KEY } of subtract(bounds, this.#covering(bounds))) {
      writes.push({ family: this.coprocessor.service, write: { type: 'deleteRange', start, end, clearsReplica: true } })
    }
    const record = gone === null ? null : encodeTombstone(gone.replica, gone.absorption)
    this.#context.batches.writeLast([...writes, ...destroyReplicaWrites(this.coprocessor.service, id, log, record)])
  }

  /** Closes a replica: cancels its snapshots, fails its pending requests and stops routing to it. */
  #closeReplica(localReplica: ReplicaHandle, why: string, notifyObserver = true): void {
    this.#context.snapshots.cancel(localReplica, `the replica ${why}`)
    localReplica.abort(new BrokerError('REPLICA_GONE', `The replica of range "${localReplica.id}" on this node ${why}`))
    const wasOpen = this.#initialized.delete(localReplica.id)
    if (wasOpen && notifyObserver && localReplica instanceof Replica) this.observer.closed(localReplica.descriptor)
    this.#uninitialized.delete(localReplica.id)
    this.#context.heartbeats.closed(localReplica)
    this.replicasChanged()
  }

  #isInstalling(range: string): boolean {
    for (const { id } of this.#context.snapshots.arriving()) if (id === range) return true
    return false
  }

  /**
   * Returns the key intervals whose old data must be deleted before a Raft snapshot is installed. That is the replica's
   * own interval or, if it has no usable data, wherever an interrupted install left partial data.
   */
  #spansToClear(localReplica: ReplicaHandle, descriptor: RangeDescriptor): Bounds[] {
    if (localReplica instanceof Replica) return [this.#boundsOf(localReplica)]
    const marker = findMarker(this.#context.engine, descriptor.service, descriptor.id)
    const covering = this.#covering(FULL, [localReplica])
    return (marker?.boundaries ?? []).flatMap((each) => subtract(each, covering)).slice(0, BOUNDARIES_KEPT_MAX)
  }

  #boundsOf(localReplica: ReplicaHandle): Bounds {
    const { start, end } =
      localReplica instanceof Replica ? localReplica.range.latest : (localReplica as UninitializedReplica).descriptor
    return { start, end }
  }

  /**
   * Returns the key spans of the local replicas and incoming snapshots that overlap `bounds`. The replicas listed in
   * `but` are ignored.
   */
  #covering(bounds: Bounds, but: readonly ReplicaHandle[] = []): Bounds[] {
    const covering: Bounds[] = []
    for (const localReplica of this.#initialized.values()) {
      if (!but.includes(localReplica))
        for (const each of localReplica.boundaries) if (overlaps(each, bounds)) covering.push(each)
    }
    for (const arriving of this.#context.snapshots.arriving()) {
      if (arriving.service === this.coprocessor.service && overlaps(arriving, bounds)) covering.push(arriving)
    }
    return covering
  }

  #openUninitialized({ replica, emptiedFor, descriptor }: UninitializedRecord): void {
    const { engine } = this.#context
    const { id, service } = descriptor
    const marker = findMarker(engine, service, id)
    // The installation of a snapshot was interrupted. Delete the partial data, but keep the record that says that this
    // replica exists and has no data yet.
    if (marker !== null) {
      const own = marker.boundaries.flatMap((each) => subtract(each, this.#covering(FULL)))
      this.#context.batches.writeLast([
        ...emptyRange(descriptor, marker, own),
        uninitializedRecord(descriptor, replica, emptiedFor),
      ])
    }
    const log = RangeLog.open(engine, id)
    assert(log !== null, `The uninitialized replica of range "${id}" has no log`)
    this.#addUninitialized(descriptor, replica, log, emptiedFor, true)
  }
}
