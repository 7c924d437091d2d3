import { BrokerError } from '../../base/errors.ts'
import { DeadlineTimer } from '../../base/time/deadline-timer.ts'
import { type BatchListener, BatchScheduler } from './batch-scheduler.ts'
import { FreeSpaceMonitor } from './health/admission.ts'
import { MergeLoop } from './lifecycle/merge-loop.ts'
import { Snapshots } from './lifecycle/snapshots.ts'
import { STORE_LIMITS } from './limits.ts'
import type { StoreOptions } from './options.ts'
import type { ReplicaHandle } from './replica/replica-handle.ts'
import { ReplicaRegistry } from './replica-registry.ts'
import { RunQueue } from './run-queue.ts'
import { ScrubBudget } from './scrub/budget.ts'
import { Scrubber } from './scrub/scrubber.ts'
import { type StoreContext, StoreState } from './store-context.ts'
import { StoreHeartbeats } from './store-heartbeats.ts'
import { RaftTicker } from './ticker.ts'
import { PacketOutbox } from './transport/outbox.ts'

/**
 * Runs all replicas of one node, for all key spaces, in a single loop.
 *
 * Each iteration takes every range's queued commands and Raft output, and collects their writes into one batch with one
 * sync. When the batch is durable, the store sends the Raft responses that depend on it, applies newly committed
 * entries, notifies observers and then responds to clients. The next batch is collected while one is in flight, so a
 * slower disk gets larger batches.
 *
 * A range with a single voter writes a log entry and the results of applying it in the same batch. If the range has no
 * learners either, only the results are written.
 *
 * A range that has several voters, or is deferring its writes, writes the log entry first. Once the entry commits, its
 * results are visible immediately and are written with a later batch. After a crash they are replayed from the log.
 */
export class StoreLoop implements BatchListener {
  readonly context: StoreContext
  readonly registry: ReplicaRegistry
  readonly scrubber: Scrubber | null
  readonly #options: StoreOptions
  readonly #state: StoreState
  readonly #runQueue: RunQueue
  readonly #batches: BatchScheduler
  readonly #outbox: PacketOutbox
  readonly #loggedAsHalted = new WeakMap<ReplicaHandle, string>()
  readonly #ticker: RaftTicker
  /** Fires when the time-triggered commands of some range, such as session expiry and will messages, may be due. */
  readonly #dueTimer: DeadlineTimer
  #dueFired = false
  #cancelSnapshotTimer: (() => void) | null = null
  /** Callbacks to run once the store loop has no work left. */
  readonly #idle: (() => void)[] = []

  constructor(options: StoreOptions) {
    const { storeId, engine, clock, random, log, snapshotBytesPerSecond: bytesPerSecond } = options
    const { defer = (callback) => void setImmediate(callback), send = () => {}, stores = () => [] } = options
    const runQueue = new RunQueue(defer, () => this.#iterate())
    const outbox = new PacketOutbox(send)
    const registry = new ReplicaRegistry(storeId, runQueue)
    this.registry = registry
    this.#options = options
    this.#state = new StoreState(storeId)
    this.#runQueue = runQueue
    this.#outbox = outbox
    this.#batches = new BatchScheduler({ engine, clock, runQueue, listener: this })
    this.context = {
      storeId,
      limits: { ...STORE_LIMITS, ...options.limits },
      streamLimits: options.streamLimits ?? {},
      raftLimits: options.raftLimits ?? {},
      outvoted: (range) => this.#onDamaged(range),
      repair: options.repair,
      lossy: options.lossy ?? false,
      decodeAlways: options.decodeAlways ?? false,
      elected: options.elected,
      engine,
      clock,
      random,
      log,
      state: this.#state,
      runQueue,
      batches: this.#batches,
      outbox,
      heartbeats: new StoreHeartbeats({ clock, random, registry, outbox, runQueue }),
      snapshots: new Snapshots({ engine, log, clock, registry, outbox, runQueue, bytesPerSecond }),
      merges: new MergeLoop({ storeId, clock, registry, outbox, runQueue, stores }),
      freeSpace: new FreeSpaceMonitor(options),
      scrubBudget: new ScrubBudget(clock),
      isCache: options.isCache ?? (() => false),
    }
    this.#ticker = new RaftTicker(this.context, registry)
    const { scrubIntervalMs } = options
    this.scrubber = scrubIntervalMs === undefined ? null : new Scrubber(this.context, registry, scrubIntervalMs)
    this.#dueTimer = new DeadlineTimer(clock, () => this.#onDue(), 'wall')
  }

  /**
   * Makes the store reject new requests. Returns a promise that resolves when the queued work is finished, or null if
   * no work is queued.
   */
  drain(): Promise<void> | null {
    if (this.#state.phase === 'open') this.#state.phase = 'closing'
    for (const replica of this.registry.initializedReplicas()) replica.checkpointer.flush()
    return this.#busy() ? new Promise((resolve) => this.#idle.push(resolve)) : null
  }

  stop(): void {
    this.#state.phase = 'closed'
    this.#stopTimers()
  }

  onBatchWritten(callbacks: readonly (() => void)[]): void {
    if (this.#state.phase === 'closed') return
    for (const callback of callbacks) callback()
    // Under continuous writes, this is the only moment at which no batch is in flight.
    if (!this.#batches.writing) this.context.snapshots.begin()
    this.#batches.follow()
    // A disk write has just completed. Process the replicas' Raft output now instead of in the next loop iteration, to
    // lower the latency of requests that waited for the write. New commands are proposed later.
    this.#advance(this.#options.clock.now(), false)
    if (this.#runQueue.replicas.size > 0 || this.context.snapshots.busy) this.#runQueue.schedule()
    this.#afterIteration()
  }

  onBatchFailed(error: Error): void {
    if (this.#state.phase === 'closed') return
    this.#state.phase = 'failed'
    const message = `The replicas on node "${this.#options.storeId}" stopped after a failed write (${error.message}); fix the disk and restart the node`
    this.#state.failure = new BrokerError('STORAGE_FAILED', message, { cause: error })
    this.#options.log.error({ err: error }, 'Disk write failed: stopping all replicas on this node')
    this.#stopTimers()
    for (const replica of this.registry.replicas()) replica.abort(this.#state.failure)
    for (const resolve of this.#idle.splice(0)) resolve()
    this.#options.fatal?.(error)
  }

  #onDamaged(range: string): void {
    const { repair, clock } = this.#options
    repair?.report({ kind: 'replica', range, detail: this.registry.replica(range)?.halted ?? 'it is damaged' })
    // The replica may be in the middle of applying entries.
    clock.after(0, () => this.#ticker.replaceHalted(range))
  }

  #iterate(): void {
    if (this.#state.stopped) return
    const nowMs = this.#options.clock.now()
    const closing = this.#state.phase !== 'open'
    if (this.#dueFired && !this.#batches.writing) this.#wakeDue(nowMs)
    this.#advance(nowMs, true)
    if (this.context.snapshots.busy) this.#pumpSnapshots()
    this.#batches.endIteration(closing)
    this.#afterIteration()
  }

  /**
   * Processes the Raft output of every replica that has work, and collects its writes. If `proposes` is set, the
   * replicas' queued commands are proposed too.
   */
  #advance(nowMs: number, proposes: boolean): void {
    const held: ReplicaHandle[] = []
    for (const replica of this.#runQueue.takeReplicas()) {
      // A range with a single replica commits as soon as the disk write finishes. While a write is in flight, let the
      // range's commands accumulate for the next one.
      if (proposes && this.#batches.writing && replica.group.singleReplica && !replica.batchFull) held.push(replica)
      else this.#advanceRange(replica, nowMs, proposes)
    }
    // A busy range starts the next write without a gap. The others must join that write, or they would wait for as long
    // as the range stays busy.
    for (const replica of held) {
      if (this.#batches.followsImmediately) this.#advanceRange(replica, nowMs, proposes)
      else this.#runQueue.add(replica)
    }
    const { writeBatch } = this.#batches
    const { completions } = writeBatch
    if (completions.length > 0) {
      writeBatch.completions = []
      for (const completion of completions) completion.observe()
      for (const completion of completions) completion.answer()
    }
    this.#outbox.flush()
  }

  #advanceRange(replica: ReplicaHandle, nowMs: number, proposes: boolean): void {
    const { writeBatch, writing } = this.#batches
    const { data } = writeBatch
    const from = data.length
    if (writing && replica.batchFull) writeBatch.batchFull = true
    replica.advance(nowMs, writeBatch, proposes)
    this.#options.observeTime?.(replica.appliedMs)
    if (data.length > from) writeBatch.families.push({ family: replica.service, until: data.length, from })
    if (replica.waits) this.#runQueue.add(replica)
    if (replica.halted !== null && this.#loggedAsHalted.get(replica) !== replica.halted) {
      this.#loggedAsHalted.set(replica, replica.halted)
      this.#options.log.error(
        { range: replica.id, reason: replica.halted },
        'Range halted: its replica on this node serves no more requests',
      )
    }
    if (this.#state.phase !== 'closed') this.#ticker.start(replica)
  }

  #pumpSnapshots(): void {
    if (!this.#batches.writing) this.context.snapshots.begin()
    this.context.snapshots.pump(this.#batches.writeBatch)
    this.#outbox.flush()
    this.#cancelSnapshotTimer?.()
    const waitMs = this.context.snapshots.waitMs()
    this.#cancelSnapshotTimer =
      waitMs === null ? null : this.#options.clock.after(waitMs, () => this.#runQueue.schedule())
  }

  #afterIteration(): void {
    if (!this.#batches.writing && !this.#dueFired) this.#setDueTimer()
    if (this.#hasFullBatch()) this.#runQueue.schedule()
    else this.#batches.plan(this.#runQueue.replicas.size > 0 || this.#dueFired)
    if (!this.#busy()) for (const resolve of this.#idle.splice(0)) resolve()
  }

  #hasFullBatch(): boolean {
    for (const replica of this.#runQueue.replicas) if (replica.batchFull && replica.group.singleReplica) return true
    return false
  }

  #busy(): boolean {
    if (this.#state.stopped) return false
    if (this.#batches.pending) return true
    return this.#batches.writing || !this.#runQueue.isEmpty
  }

  #onDue(): void {
    this.#dueFired = true
    this.#runQueue.schedule()
  }

  #wakeDue(nowMs: number): void {
    this.#dueFired = false
    if (this.#state.phase !== 'open') return
    for (const replica of this.registry.initializedReplicas()) if (replica.isDue(nowMs)) this.#runQueue.add(replica)
  }

  #setDueTimer(): void {
    let next = Number.POSITIVE_INFINITY
    for (const { dueMs } of this.registry.initializedReplicas()) next = Math.min(next, dueMs)
    if (this.#state.phase === 'open') this.#dueTimer.at(next)
  }

  #stopTimers(): void {
    this.#ticker.stop()
    this.scrubber?.stop()
    for (const { scrub } of this.registry.initializedReplicas()) scrub.close()
    this.context.heartbeats.stop()
    this.#dueTimer.cancel()
    this.#batches.stop()
    this.context.freeSpace.stop()
    this.#cancelSnapshotTimer?.()
    this.context.merges.stop()
  }
}
