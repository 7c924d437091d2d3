import { assert } from '../../base/assert.ts'
import type { BrokerError } from '../../base/errors.ts'
import type { MetricSink, MetricSource } from '../../base/metrics.ts'
import { randomName } from '../../base/time/clock.ts'
import type { HealthReason } from '../../cluster/health.ts'
import type { RangeClient } from '../client/client.ts'
import type { PendingVisitor } from '../client/routed-client.ts'
import { RoutedClient } from '../client/routed-client.ts'
import type { RangeTransport } from '../client/transport.ts'
import { isLazyKeySpace } from '../key-spaces.ts'
import type { Witness } from '../raft/index.ts'
import type { Coprocessor, KeySpaceName, RangeDescriptor, RangeObserver } from '../range/coprocessor.ts'
import type { ErasedCoprocessor } from './erased-types.ts'
import { collectStore, healthOf, type RangeStats, statsOf } from './health/metrics.ts'
import type { InitialRanges } from './lifecycle/bootstrap.ts'
import type { ReplicaChange } from './lifecycle/replica-change.ts'
import { retireVoters } from './lifecycle/retirement.ts'
import { LocalTransport } from './local-transport.ts'
import type { OpenOptions, ServeOptions, StoreOptions } from './options.ts'
import type { ReplicaRegistry } from './replica-registry.ts'
import { ReplicaSet } from './replica-set.ts'
import type { StoreContext } from './store-context.ts'
import { StoreLoop } from './store-loop.ts'
import type { Packet } from './transport/packet.ts'
import { RaftRouter } from './transport/raft-router.ts'

export type { ServeOptions, StoreOptions } from './options.ts'

/** The public interface to all range replicas of one node, for all key spaces. {@link StoreLoop} runs the replicas. */
export class Store implements MetricSource {
  readonly #loop: StoreLoop
  readonly #context: StoreContext
  readonly #registry: ReplicaRegistry
  readonly #router: RaftRouter
  readonly #clients: { close(): Promise<void>; forEachPending(visit: PendingVisitor): void }[] = []

  constructor(options: StoreOptions) {
    this.#loop = new StoreLoop(options)
    this.#context = this.#loop.context
    this.#registry = this.#loop.registry
    this.#router = new RaftRouter(this.#context, this.#registry)
  }

  /** Opens or creates the ranges of a key space, and returns an in-process client. */
  serve<Command, Response, Query, QueryResult, Effect>(
    coprocessor: Coprocessor<Command, Response, Query, QueryResult, Effect>,
    observer: RangeObserver<Effect>,
    options: ServeOptions<Command> = {},
  ): RangeClient<Command, Response, Query, QueryResult> {
    const { initialSplits: splits = [], watch } = options
    return this.client(coprocessor, this.open(coprocessor, observer, { splits, watch }), options)
  }

  /** Creates a client that reaches a key space's ranges, local or remote, through `transport`. */
  client<Command, Response, Query, QueryResult, Effect>(
    coprocessor: Coprocessor<Command, Response, Query, QueryResult, Effect>,
    transport: RangeTransport<Command, Response, Query, QueryResult>,
    options: ServeOptions<Command> = {},
  ): RangeClient<Command, Response, Query, QueryResult> {
    const { engine, storeId, clock, random, log, freeSpace } = this.#context
    const grows = (command: Command) => coprocessor.grows?.(command) ?? true
    // A unique id for this sender of Raft commands, which must never be reused. It combines the store id, the disk's
    // write sequence number, the time and a random part. It stays unique even if the clock is set back or a random
    // seed repeats.
    const newIncarnation = () => `${storeId}/${engine.durable()}-${clock.now()}-${randomName(random, 10)}`
    // An unused key space draws no random numbers, so that adding one does not change what a simulation's seed replays.
    let incarnation = isLazyKeySpace(coprocessor.service) ? null : newIncarnation()
    const client = new RoutedClient<Command, Response, Query, QueryResult>({
      service: coprocessor.service,
      transport,
      clock,
      random,
      log,
      get incarnation(): string {
        return (incarnation ??= newIncarnation())
      },
      commandBytes: options.commandBytes,
      grows,
      refuses: (command) => {
        try {
          options.checkCommand?.(command)
        } catch (error) {
          return error as BrokerError
        }
        return grows(command) ? freeSpace.lastingRefusal : null
      },
      limits: options.clientLimits ?? {},
      delay: options.delay,
      isBackground: coprocessor.isBackground,
    })
    this.#clients.push(client)
    return client
  }

  /** Visits the commands of all this store's clients that have no outcome yet. */
  forEachPending(visit: PendingVisitor): void {
    for (const client of this.#clients) client.forEachPending(visit)
  }

  /** Opens or creates the ranges of a key space, and returns the in-process transport to their local replicas. */
  open<Command, Response, Query, QueryResult, Effect>(
    coprocessor: Coprocessor<Command, Response, Query, QueryResult, Effect>,
    observer: RangeObserver<Effect>,
    { watch, ...beginning }: OpenOptions = {},
  ): RangeTransport<Command, Response, Query, QueryResult> {
    assert(!this.#registry.keySpaces.has(coprocessor.service), `Service "${coprocessor.service}" is opened twice`)
    const keySpace = new ReplicaSet(coprocessor as ErasedCoprocessor, observer, watch, this.#context, this.#router)
    this.#registry.keySpaces.set(coprocessor.service, keySpace)
    const { meta, raft } = this.#context.batches.writeBatch
    keySpace.open({ splits: [], stores: [this.#context.storeId], ...beginning }, meta, raft)
    this.#context.runQueue.schedule()
    return new LocalTransport(keySpace, this.#context) as RangeTransport<Command, Response, Query, QueryResult>
  }

  /**
   * Creates the first ranges of a key space. The key space must already be open on this store and have no ranges.
   * Only one node in a cluster may ever do this.
   */
  begin(keySpace: KeySpaceName, beginning: Partial<InitialRanges> = {}): void {
    const found = this.#registry.keySpaces.get(keySpace)
    assert(found !== undefined, `Service "${keySpace}" is not open`)
    const { meta, raft } = this.#context.batches.writeBatch
    found.begin({ splits: [], stores: [this.#context.storeId], ...beginning }, meta, raft)
    this.#context.runQueue.schedule()
  }

  /** See {@link ReplicaSet.joinFirstRange}. Does nothing unless the store and the key space are open. */
  joinFirstRange(keySpace: KeySpaceName, stores: readonly string[], isNew: boolean): void {
    if (this.#context.state.phase !== 'open' || this.#context.repair?.isStandby) return
    const { meta, raft } = this.#context.batches.writeBatch
    this.#registry.keySpaces.get(keySpace)?.joinFirstRange(stores, isNew, meta, raft)
    this.#context.runQueue.schedule()
  }

  /** Deletes this store's replicas of all ranges, for every key space. Resolves when the deletion is on disk. */
  reset(): Promise<void> {
    for (const keySpace of this.#registry.keySpaces.values()) keySpace.reset()
    return this.flushed()
  }

  /** See {@link retireVoters}. */
  retireVoters(successorOf: (range: string) => string | null): void {
    if (this.#context.state.phase === 'open') retireVoters(this.#context, this.#registry, successorOf)
  }

  /** Deletes the data of the replicas that were removed while `RepairPort.keepsData` was true. */
  eraseRemoved(): void {
    if (this.#context.state.phase !== 'open') return
    for (const keySpace of this.#registry.keySpaces.values()) keySpace.eraseRemoved()
  }

  /** Returns the latest descriptor of each initialized replica, even if it is not on disk yet. */
  descriptors(): RangeDescriptor[] {
    return Array.from(this.#registry.initializedReplicas(), ({ range }) => range.latest)
  }

  /** Whether writes that need space are being rejected. */
  get isFull(): boolean {
    return this.#context.freeSpace.lastingRefusal !== null
  }

  /** Returns the duration of the shortest sync since the last call, or null if there was none. */
  takeShortestSyncMs(): number | null {
    return this.#context.batches.takeShortestSyncMs()
  }

  /** Resolves when all writes collected so far are on disk. */
  flushed(): Promise<void> {
    return new Promise((resolve) => {
      this.#context.batches.writeBatch.onPersisted.push(resolve)
      this.#context.batches.writeBatch.sync = true
      this.#context.runQueue.schedule()
    })
  }

  /** Splits the range that contains `key`. The keys from `key` onwards become a new range. No data moves. */
  split(keySpace: KeySpaceName, key: Uint8Array): Promise<void> {
    return new Promise((resolve, reject) => {
      const child = `${keySpace}-${randomName(this.#context.random, 8)}`
      const found = this.#registry.keySpaces.get(keySpace)
      const error = this.#context.state.refusal() ?? (found === undefined ? this.#registry.notServed(keySpace) : null)
      if (error !== null) reject(error)
      else
        new LocalTransport(found!, this.#context).split(key, child, (failure) =>
          failure === null ? resolve() : reject(failure),
        )
    })
  }

  /**
   * Merges the range `right` into its neighbour `left`, which this store must lead. Both must be on the same stores,
   * and no data moves. Resolves when the merge is applied, and rejects with CONFLICT if it is cancelled. If the
   * leadership changes, the next leader completes or cancels it.
   */
  merge(left: string, right: string): Promise<void> {
    return new Promise((resolve, reject) => {
      const error = this.#context.state.refusal()
      const replica = this.#registry.initializedReplica(left)
      const neighbour = this.#registry.initializedReplica(right)
      if (error !== null) reject(error)
      else if (replica === undefined || neighbour === undefined)
        reject(this.#registry.notServed(replica === undefined ? left : right))
      else replica.merger.begin(neighbour.range.latest, (failure) => (failure === null ? resolve() : reject(failure)))
    })
  }

  /**
   * Reads the local replica of a range in full and compares it with the others, unless a pass ended within `ageMsMax`.
   * Rejects with UNAVAILABLE if the replica differs, or after 10 s. The comparison then goes on, and a retry waits for it.
   */
  verify(range: string, ageMsMax = 0): Promise<void> {
    return (
      this.#registry.initializedReplica(range)?.scrub.verify(ageMsMax) ??
      Promise.reject(this.#registry.notServed(range))
    )
  }

  ranges(): RangeStats[] {
    return Array.from(this.#registry.initializedReplicas(), (replica) => statsOf(replica))
  }

  /** The ranges of a key space that this store leads. */
  led(keySpace: KeySpaceName): RangeDescriptor[] {
    return [...(this.#registry.keySpaces.get(keySpace)?.initializedReplicas ?? [])].flatMap((replica) =>
      replica.group.leads ? [replica.descriptor] : [],
    )
  }

  /** Returns the store that this store's replica of a range follows: null if none, undefined without such a replica. */
  leaderOf(range: string): string | null | undefined {
    return this.#registry.initializedReplica(range)?.group.leaderStore
  }

  /** Returns the local replica of a range as the witness of a read, if it follows a leader on the store `leader`. */
  witness(range: string, leader: string): Witness | undefined {
    const group = this.#registry.initializedReplica(range)?.group
    return group?.leaderStore === leader && !group.leads ? { replica: group.replica, term: group.term } : undefined
  }

  /** Returns the problems that currently prevent ranges from serving requests. */
  health(): HealthReason[] {
    const { freeSpace, state } = this.#context
    return healthOf(freeSpace.lastingRefusal ?? freeSpace.stall, state.failure, this.#registry.initializedReplicas())
  }

  collect(sink: MetricSink): void {
    const { engine, snapshots, batches } = this.#context
    collectStore(sink, engine, this.ranges(), snapshots.counts, batches)
    this.#loop.scrubber?.collect(sink)
  }

  /**
   * Rejects new requests, finishes queued work, then closes range clients and observers. The storage engine stays open.
   */
  async close(): Promise<void> {
    if (this.#context.state.phase === 'closed') return
    const drained = this.#loop.drain()
    if (drained !== null) {
      // The next iteration starts the writes that were being deferred.
      this.#context.runQueue.schedule()
      await drained
    }
    this.#loop.stop()
    for (const client of this.#clients) await client.close()
    this.closeObservers()
  }

  /** Reports every replica as closed, so that no observer reads the storage engine any more. */
  closeObservers(): void {
    for (const keySpace of this.#registry.keySpaces.values()) keySpace.close()
    this.#registry.keySpaces.clear()
  }

  /** Stops the store as a crash would, without completing any request. For simulations. */
  abandon(): void {
    this.#loop.stop()
    this.#context.runQueue.clear()
  }

  /** Makes the replicas avoid leadership from now on, because this node is shutting down. */
  declineLeadership(): void {
    for (const replica of this.#registry.replicas()) replica.group.step({ type: 'stopping' })
  }

  /** Handles packets from another store. A closing store drops them, or a busy peer would keep its disk writing. */
  receive(from: string, packets: readonly Packet[]): void {
    if (this.#context.state.phase !== 'open' || this.#context.repair?.isStandby) return
    for (const packet of packets) this.#router.receive(from, packet)
    this.#context.runQueue.schedule()
  }

  /**
   * Reports that another store may be dead, because its connection broke or gossip suspects it. Ranges led by that
   * store start an election early, unless a message from the leader arrives first.
   */
  suspect(store: string): void {
    if (this.#context.state.phase !== 'open') return
    for (const replica of this.#registry.replicas())
      if (replica.group.suspect(store)) this.#context.runQueue.wake(replica)
  }

  /**
   * Changes the replica set of a range that this store leads. A new voter must be a learner that has caught up;
   * otherwise the call rejects with CONFLICT. Resolves when the change is committed. A change of several voters uses a
   * joint configuration, which the group leaves automatically.
   */
  change(range: string, changes: readonly ReplicaChange[]): Promise<void> {
    return this.#registry.change(range, changes)
  }

  /** Transfers a range's leadership to its voter on `store`. Rejects with CONFLICT if the transfer times out. */
  transfer(range: string, store: string): Promise<void> {
    return this.#registry.transfer(range, store)
  }
}
