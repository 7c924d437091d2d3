import { assert } from '../../base/assert.ts'
import { type Clock, randomName } from '../../base/clock.ts'
import { DeadlineTimer } from '../../base/deadline-timer.ts'
import { BrokerError } from '../../base/errors.ts'
import type { HealthReason } from '../../base/health.ts'
import type { MetricSink, MetricSource } from '../../base/metrics.ts'
import type { RangeClient } from '../client/client.ts'
import type { RangeTransport } from '../client/transport.ts'
import type { Engine } from '../engine/engine.ts'
import type { Coprocessor, RangeDescriptor, RangeObserver, ServiceName } from '../range/coprocessor.ts'
import type { FamilyWrite } from '../snapshot/index.ts'
import { BatchScheduler } from './batch-scheduler.ts'
import { makeClient } from './client.ts'
import { FreeSpaceMonitor } from './health/free-space-monitor.ts'
import { collectStore, healthOf, type RangeStats, statsOf } from './health/metrics.ts'
import type { InitialRanges } from './lifecycle/bootstrap.ts'
import { MergeLoop } from './lifecycle/merge-loop.ts'
import { memberChanges, type ReplicaChange } from './lifecycle/replica-change.ts'
import { Snapshots } from './lifecycle/snapshots.ts'
import { STORE_LIMITS, type StoreLimits } from './limits.ts'
import type { OpenOptions, ServeOptions, StoreOptions } from './options.ts'
import type { ReplicaTombstone } from './replica/raft-schema.ts'
import type { ReplicaHandle } from './replica/replica-handle.ts'
import { RaftTicker } from './replica/ticker.ts'
import { ReplicaSet } from './replica-set.ts'
import type { Packet } from './transport/packet.ts'
import { RaftRouter } from './transport/raft-router.ts'
import { RESPONSE_CODEC } from './transport/response-codec.ts'

export type { ServeOptions, StoreOptions } from './options.ts'

type AnyService = ReplicaSet<never, unknown, never, unknown, unknown>

/**
 * Runs all replicas of one node, for all services, in a single loop.
 *
 * Each iteration takes every range's queued commands and Raft output, and collects their writes into one batch with one
 * sync. When the batch is durable, the store sends the Raft responses that depend on it, applies newly committed
 * entries, notifies observers and then responds to clients. The next batch is collected while one is in flight, so a
 * slower disk gets larger batches.
 *
 * A single voter writes an entry's results in the same batch as the entry, and omits the entry if it has no learners.
 * With several voters the entry is written first. Once it commits, its results are visible immediately and are written
 * with a later batch; after a crash they are replayed from the log.
 */
export class Store implements MetricSource {
  readonly #options: StoreOptions
  readonly #engine: Engine
  readonly #clock: Clock
  readonly #limits: StoreLimits
  readonly #defer: (callback: () => void) => void
  readonly #services = new Map<string, AnyService>()
  readonly #clients: RangeClient<never, unknown, never, unknown>[] = []
  #calls: (() => void)[] = []
  #ready = new Set<ReplicaHandle>()
  readonly #batches: BatchScheduler
  readonly #router: RaftRouter
  readonly #snapshots: Snapshots
  readonly #merges: MergeLoop
  #stopPump: (() => void) | null = null
  readonly #ticker: RaftTicker
  #scheduled = false
  #state: 'open' | 'closing' | 'closed' | 'failed' = 'open'
  #failure: BrokerError | null = null
  readonly #space: FreeSpaceMonitor
  #idle: (() => void)[] = []
  readonly #due: DeadlineTimer
  #dueFired = false

  constructor(options: StoreOptions) {
    this.#options = options
    this.#engine = options.engine
    this.#clock = options.clock
    this.#limits = { ...STORE_LIMITS, ...options.limits }
    this.#batches = new BatchScheduler({
      engine: options.engine,
      clock: options.clock,
      wake: () => this.#schedule(),
      onPersisted: (landings) => this.#onBatchWritten(landings),
      failed: (error) => this.#fail(error),
    })
    this.#due = new DeadlineTimer(
      options.clock,
      () => {
        this.#dueFired = true
        this.#schedule()
      },
      'wall',
    )
    this.#defer = options.defer ?? ((callback) => void setImmediate(callback))
    this.#snapshots = new Snapshots({
      engine: options.engine,
      log: options.log,
      now: () => options.clock.monotonic(),
      send: (store, service, toSender, message) =>
        this.#router.send(store, { type: 'snapshot', service, toSender, message }),
      admit: (offer) => this.#services.get(offer.descriptor.service)?.admit(offer) ?? { refused: 'unknown service' },
      wake: (host) => (host === null ? this.#schedule() : this.#wake(host)),
      bytesPerSecond: options.snapshotBytesPerSecond,
    })
    const replace = (range: string, store: string) => void this.change(range, [{ store, role: 'none' }]).catch(() => {})
    this.#router = new RaftRouter({
      snapshots: this.#snapshots,
      send: options.send ?? (() => {}),
      replica: (range) => this.#serviceOf(range)?.replica(range),
      informed: (range) => this.#replicaOf(range),
      wake: (host) => this.#wake(host),
      meet: (descriptor) => this.#services.get(descriptor.service)?.handleDescriptor(descriptor) ?? 0,
      remove: (host) => this.#services.get(host.service)?.remove(host),
      absorption: (range) => this.#tombstoneOf(range)?.absorption ?? null,
      absorbed: (range, proof) => this.#serviceOf(range)?.wasAbsorbed(range, proof),
      merge: (from, packet) => this.#merges.take(from, packet),
      erased: (range) => this.#tombstoneOf(range)?.replica ?? 0,
      replace,
    })
    this.#merges = new MergeLoop({
      storeId: options.storeId,
      clock: options.clock,
      host: (range) => this.#replicaOf(range),
      send: (store, packet) => this.#router.send(store, packet),
      stores: options.stores ?? (() => []),
      isAbsorbed: (range) => (this.#tombstoneOf(range)?.absorption ?? null) !== null,
      schedule: () => this.#schedule(),
    })
    this.#ticker = new RaftTicker({
      clock: options.clock,
      storeId: options.storeId,
      wake: (host) => this.#wake(host),
      replicas: () => this.#each((service) => service.replicas()),
      hosts: () => this.#each((service) => service.initializedReplicas),
      send: (store, packet) => this.#router.send(store, packet),
      transfer: (range, store) => void this.transfer(range, store).catch(() => {}),
      replace,
      flush: () => this.#router.flush(),
    })
    this.#space = new FreeSpaceMonitor(options)
  }

  /** Opens or creates the ranges of a service, and returns an in-process client. */
  serve<Command, Response, Query, Answer, Effect>(
    coprocessor: Coprocessor<Command, Response, Query, Answer, Effect>,
    observer: RangeObserver<Effect>,
    options: ServeOptions<Command> = {},
  ): RangeClient<Command, Response, Query, Answer> {
    const { initialSplits: splits = [], watch } = options
    return this.client(coprocessor, this.open(coprocessor, observer, { splits, watch }), options)
  }

  /** Creates a client that reaches a service's ranges, local or remote, through `transport`. */
  client<Command, Response, Query, Answer, Effect>(
    coprocessor: Coprocessor<Command, Response, Query, Answer, Effect>,
    transport: RangeTransport<Command, Response, Query, Answer>,
    options: ServeOptions<Command> = {},
  ): RangeClient<Command, Response, Query, Answer> {
    const client = makeClient(this.#options, coprocessor, transport, options, () => this.#space.lack)
    this.#clients.push(client as unknown as RangeClient<never, unknown, never, unknown>)
    return client
  }

  /** Like {@link serve}, but returns the local transport instead of a client. */
  open<Command, Response, Query, Answer, Effect>(
    coprocessor: Coprocessor<Command, Response, Query, Answer, Effect>,
    observer: RangeObserver<Effect>,
    { watch, ...beginning }: OpenOptions = {},
  ): RangeTransport<Command, Response, Query, Answer> {
    assert(!this.#services.has(coprocessor.service), `Service "${coprocessor.service}" is opened twice`)
    const service = new ReplicaSet(coprocessor, observer, {
      engine: this.#engine,
      storeId: this.#options.storeId,
      limits: this.#limits,
      streamLimits: this.#options.streamLimits ?? {},
      raftLimits: this.#options.raftLimits ?? {},
      random: this.#options.random,
      monotonic: () => this.#clock.monotonic(),
      send: (store, packet) => this.#router.send(store, packet),
      requestSnapshot: (host, to, store) => this.#snapshots.request(host, to, store),
      cancelSnapshots: (host, reason) => this.#snapshots.cancel(host, reason),
      arriving: () => this.#snapshots.arriving(),
      writeLast: (writes) => this.#writeLast(writes),
      codec: this.#engine.persistent ? RESPONSE_CODEC : null,
      log: this.#options.log,
      lossy: this.#options.lossy ?? false,
      decodeAlways: this.#options.decodeAlways ?? false,
      now: () => this.#clock.now(),
      watch,
      merging: (host) => this.#merges.watch(host),
      wake: (host) => this.#wake(host),
      opened: (host) => this.#router.opened(host),
      schedule: (callback) => this.#call(callback),
      refusal: () => this.#refusal(),
      pressure: () => this.#space.refusal,
    })
    this.#services.set(coprocessor.service, service as unknown as AnyService)
    const { meta, raft } = this.#batches.writeBatch
    service.open({ splits: [], stores: [this.#options.storeId], ...beginning }, meta, raft)
    this.#schedule()
    return service
  }

  /** Creates the initial ranges of an open service that has none. Only one node in a cluster may ever do this. */
  begin(service: ServiceName, beginning: Partial<InitialRanges> = {}): void {
    const found = this.#services.get(service)
    assert(found !== undefined, `Service "${service}" is not open`)
    const { meta, raft } = this.#batches.writeBatch
    found.begin({ splits: [], stores: [this.#options.storeId], ...beginning }, meta, raft)
    this.#schedule()
  }

  /** Deletes all ranges of all services. Resolves when the deletion is on disk. */
  reset(): Promise<void> {
    for (const service of this.#services.values()) service.reset()
    return this.flushed()
  }

  /** Resolves when all writes collected so far are on disk. */
  flushed(): Promise<void> {
    return new Promise((resolve) => {
      this.#batches.writeBatch.onPersisted.push(resolve)
      this.#batches.writeBatch.sync = true
      this.#schedule()
    })
  }

  /** Splits the range that contains `key`. The keys from `key` onwards become a new range. No data moves. */
  split(service: ServiceName, key: Uint8Array): Promise<void> {
    return new Promise((resolve, reject) => {
      const child = `${service}-${randomName(this.#options.random, 8)}`
      const found = this.#services.get(service)
      const error = this.#refusal() ?? (found === undefined ? this.#unknown(service) : null)
      if (error !== null) reject(error)
      else found!.split(key, child, (failure) => (failure === null ? resolve() : reject(failure)))
    })
  }

  /**
   * Merges the range `right` into its neighbour `left`, which this store must lead. Both must be on the same stores,
   * and no data moves. Resolves when the merge is applied, and rejects with CONFLICT if it is cancelled. If the
   * leadership changes, the next leader completes or cancels it.
   */
  merge(left: string, right: string): Promise<void> {
    return new Promise((resolve, reject) => {
      const error = this.#refusal()
      const host = this.#replicaOf(left)
      const neighbour = this.#replicaOf(right)
      if (error !== null) reject(error)
      else if (host === undefined || neighbour === undefined) reject(this.#unknown(host === undefined ? left : right))
      else host.merger.begin(neighbour.range.latest, (failure) => (failure === null ? resolve() : reject(failure)))
    })
  }

  ranges(): RangeStats[] {
    return Array.from(
      this.#each((service) => service.initializedReplicas),
      (host) => statsOf(host),
    )
  }

  /** The ranges of a service that this store leads. */
  led(service: ServiceName): RangeDescriptor[] {
    return [...(this.#services.get(service)?.initializedReplicas ?? [])].flatMap((host) =>
      host.group.leads ? [host.descriptor] : [],
    )
  }

  /** Returns the problems that currently prevent ranges from serving requests. */
  health(): HealthReason[] {
    const hosts = this.#each((service) => service.initializedReplicas)
    return healthOf(this.#space.lack, this.#failure, hosts)
  }

  collect(sink: MetricSink): void {
    collectStore(sink, this.#engine, this.ranges(), this.#snapshots.counts, this.#batches)
  }

  /** Rejects new requests, finishes queued work, then closes clients and observers. The engine stays open. */
  async close(): Promise<void> {
    if (this.#state === 'closed') return
    if (this.#state === 'open') this.#state = 'closing'
    if (this.#busy()) await new Promise<void>((resolve) => this.#idle.push(resolve))
    this.#state = 'closed'
    this.#stopTimers()
    for (const client of this.#clients) await client.close()
    for (const service of this.#services.values()) service.close()
    this.#services.clear()
  }

  /** Stops the store as a crash would, without completing any request. For simulations. */
  abandon(): void {
    this.#state = 'closed'
    this.#stopTimers()
    this.#calls = []
    this.#ready.clear()
  }

  /** Handles packets from another store. */
  receive(from: string, packets: readonly Packet[]): void {
    if (this.#state === 'closed' || this.#state === 'failed') return
    for (const packet of packets) this.#router.take(from, packet)
    this.#schedule()
  }

  /**
   * Hints that another store may be dead, because its connection broke or gossip suspects it. Ranges that it leads
   * start an election early, unless a message from it arrives first.
   */
  suspect(store: string): void {
    if (this.#state !== 'open') return
    for (const service of this.#services.values()) {
      for (const host of service.replicas()) if (host.group.suspect(store)) this.#wake(host)
    }
  }

  /**
   * Changes the replica set of a range that this store leads. A new voter must be a learner that has caught up;
   * otherwise the call rejects with CONFLICT. Resolves when the change is committed. A change of several voters uses a
   * joint configuration, which the group leaves automatically.
   */
  change(range: string, changes: readonly ReplicaChange[]): Promise<void> {
    return new Promise((resolve, reject) => {
      const host = this.#replicaOf(range)
      if (host === undefined) return reject(this.#unknown(range))
      const { members, places } = memberChanges(host.range.latest, host.group, changes)
      host.change({ members, leave: 'auto' }, places, (error) => (error === null ? resolve() : reject(error)))
      this.#wake(host)
    })
  }

  /** Transfers a range's leadership to its voter on `store`. Rejects with CONFLICT if the transfer times out. */
  transfer(range: string, store: string): Promise<void> {
    return new Promise((resolve, reject) => {
      const host = this.#replicaOf(range)
      const to = host?.descriptor.replicas.find((replica) => replica.store === store)
      if (host === undefined || to === undefined) return reject(this.#unknown(range))
      host.transfer(to.replica, (error) => (error === null ? resolve() : reject(error)))
      this.#wake(host)
    })
  }

  #writeLast(writes: readonly FamilyWrite[]): void {
    for (const write of writes) this.#batches.writeBatch.last.push(write)
    this.#batches.writeBatch.sync = true
    this.#schedule()
  }

  #call(callback: () => void): void {
    this.#calls.push(callback)
    this.#schedule()
  }

  #wake(host: ReplicaHandle): void {
    this.#ready.add(host)
    this.#schedule()
  }

  #schedule(): void {
    if (this.#scheduled) return
    this.#scheduled = true
    this.#defer(this.#iterate)
  }

  readonly #iterate = (): void => {
    this.#scheduled = false
    // Run callbacks even while a batch is in flight: reads and client flushes do not need the disk.
    const calls = this.#calls
    this.#calls = []
    for (const callback of calls) callback()
    if (this.#state === 'closed' || this.#state === 'failed') return
    const nowMs = this.#clock.now()
    const ends = this.#state !== 'open'
    if (this.#dueFired && !this.#batches.writing) this.#wakeDue(nowMs)
    this.#advance(nowMs, true)
    if (this.#snapshots.busy) this.#pump()
    this.#batches.endIteration(ends)
    this.#afterIteration()
  }

  /** Advances every replica that has work. If `proposes` is set, queued commands are proposed too. */
  #advance(nowMs: number, proposes: boolean): void {
    const ready = this.#ready
    this.#ready = new Set()
    for (const host of ready) {
      // A single replica waits only for the disk, so let its commands accumulate until the batch in flight completes.
      if (proposes && this.#batches.writing && host.group.singleReplica && !host.batchFull) this.#ready.add(host)
      else this.#advanceRange(host, nowMs, proposes)
    }
    const { writeBatch } = this.#batches
    const { completions } = writeBatch
    if (completions.length > 0) {
      writeBatch.completions = []
      for (const show of completions) show.observe()
      for (const show of completions) show.answer()
    }
    this.#router.flush()
  }

  #advanceRange(host: ReplicaHandle, nowMs: number, proposes: boolean): void {
    const wasHalted = host.halted !== null
    const { writeBatch, writing } = this.#batches
    const { data } = writeBatch
    const from = data.length
    if (writing && host.batchFull) writeBatch.batchFull = true
    host.advance(nowMs, writeBatch, proposes)
    this.#options.observeTime?.(host.appliedMs)
    if (data.length > from) writeBatch.families.push({ family: host.service, until: data.length, from })
    if (host.waits) this.#ready.add(host)
    if (host.halted !== null && !wasHalted) {
      this.#options.log.error(
        { range: host.id, reason: host.halted },
        'Range halted: its replica on this node serves no more requests',
      )
    }
    if (this.#state !== 'closed') this.#ticker.start(host)
  }

  #pump(): void {
    if (!this.#batches.writing) this.#snapshots.begin()
    this.#snapshots.pump(this.#batches.writeBatch)
    this.#router.flush()
    this.#stopPump?.()
    const waitMs = this.#snapshots.waitMs()
    this.#stopPump = waitMs === null ? null : this.#clock.after(waitMs, () => this.#schedule())
  }

  #onBatchWritten(landings: readonly (() => void)[]): void {
    if (this.#state === 'closed') return
    for (const landing of landings) landing()
    this.#batches.follow()
    // Advance now, so that requests waiting for this batch do not also wait for the next iteration. New commands keep
    // accumulating.
    this.#advance(this.#clock.now(), false)
    this.#afterIteration()
  }

  #afterIteration(): void {
    if (!this.#batches.writing && !this.#dueFired) this.#setDueTimer()
    if (this.#calls.length > 0 || this.#hasFullBatch()) this.#schedule()
    else this.#batches.plan(this.#ready.size > 0 || this.#dueFired)
    if (!this.#busy()) for (const resolve of this.#idle.splice(0)) resolve()
  }

  #hasFullBatch(): boolean {
    for (const host of this.#ready) if (host.batchFull && host.group.singleReplica) return true
    return false
  }

  #fail(error: Error): void {
    if (this.#state === 'closed') return
    this.#state = 'failed'
    const message = `Store "${this.#options.storeId}" stopped after a failed write (${error.message}); fix the disk and restart the node`
    this.#failure = new BrokerError('STORAGE_FAILED', message, { cause: error })
    this.#options.log.error({ err: error }, 'Disk write failed: stopping the store')
    this.#stopTimers()
    for (const service of this.#services.values()) for (const host of service.replicas()) host.abort(this.#failure)
    for (const resolve of this.#idle.splice(0)) resolve()
    this.#options.fatal?.(error)
  }

  #busy(): boolean {
    if (this.#state === 'failed' || this.#state === 'closed') return false
    if (this.#batches.pending) return true
    return this.#batches.writing || this.#scheduled || this.#ready.size > 0 || this.#calls.length > 0
  }

  #refusal(): BrokerError | null {
    if (this.#failure !== null) return this.#failure
    return this.#state === 'open' ? null : new BrokerError('UNAVAILABLE', `Store "${this.#options.storeId}" is closing`)
  }

  #unknown = (service: string) =>
    new BrokerError('RANGE_NOT_FOUND', `Store "${this.#options.storeId}" does not serve "${service}"`)

  #wakeDue(nowMs: number): void {
    this.#dueFired = false
    if (this.#state !== 'open') return
    for (const service of this.#services.values()) {
      for (const host of service.initializedReplicas) if (host.isDue(nowMs)) this.#ready.add(host)
    }
  }

  #setDueTimer(): void {
    let next = Number.POSITIVE_INFINITY
    for (const { dueMs } of this.#each((service) => service.initializedReplicas)) next = Math.min(next, dueMs)
    if (this.#state === 'open') this.#due.at(next)
  }

  *#each<Item>(of: (service: AnyService) => Iterable<Item>): Iterable<Item> {
    for (const service of this.#services.values()) yield* of(service)
  }

  #serviceOf(range: string): AnyService | undefined {
    return this.#first((service) => (service.replica(range) === undefined ? undefined : service))
  }

  #replicaOf(range: string) {
    return this.#first((service) => service.initializedReplica(range))
  }

  #tombstoneOf(range: string): ReplicaTombstone | undefined {
    return this.#first((service) => service.gone(range) ?? undefined)
  }

  #first<Item>(of: (service: AnyService) => Item | undefined): Item | undefined {
    for (const service of this.#services.values()) {
      const found = of(service)
      if (found !== undefined) return found
    }
    return undefined
  }

  #stopTimers(): void {
    this.#ticker.stop()
    this.#due.cancel()
    this.#batches.stop()
    this.#space.stop()
    this.#stopPump?.()
    this.#merges.stop()
  }
}
