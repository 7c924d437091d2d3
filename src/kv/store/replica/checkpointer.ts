import type { Write } from '../../engine/engine.ts'
import type { Checkpoint, DeferredWrites } from '../../range/deferred-writes.ts'
import type { ErasedResult } from '../erased-types.ts'
import type { StoreContext } from '../store-context.ts'
import type { WriteBatch } from '../write-batch.ts'
import type { ReplicaHandle } from './replica-handle.ts'

/**
 * Decides when the writes of a replica's applied entries go to the storage engine. Normally they join the next write
 * batch. After an entry that has created short-lived keys, the following entries' writes are deferred instead, and only
 * their net effect is stored, as one checkpoint.
 */
export class Checkpointer {
  /** The highest log index whose writes are in a write batch or in the storage engine. */
  batchedIndex: number
  /** The highest log index whose writes are not lazy. */
  promptIndex = 0
  readonly #replica: ReplicaHandle
  readonly #deferred: DeferredWrites
  readonly #context: StoreContext
  /**
   * The size of the deferred log entries and of all values that they have written. Deleted values still count, because
   * after a crash the entries may be applied again in one write batch.
   */
  #bytes = 0
  /** Set from when deferring starts until its checkpoint is collected. */
  #cancelTimer: (() => void) | null = null

  constructor(replica: ReplicaHandle, deferred: DeferredWrites, appliedIndex: number, context: StoreContext) {
    this.batchedIndex = appliedIndex
    this.#replica = replica
    this.#deferred = deferred
    this.#context = context
  }

  /** Takes the writes of an applied log entry of `entryBytes` bytes. Must be called for each entry, in order. */
  add(outcome: ErasedResult, entryBytes: number, writeBatch: WriteBatch): void {
    const { limits, state, clock } = this.#context
    if (!outcome.lazy) this.promptIndex = outcome.index
    if (outcome.deferred) {
      this.#bytes += entryBytes
      for (const write of outcome.writes) if (write.type === 'put') this.#bytes += write.value.length
      if (this.#bytes > limits.deferredBytesMax || this.#deferred.size > limits.deferredKeysMax) this.#deferred.stop()
      return this.collect(writeBatch)
    }
    this.collect(writeBatch)
    this.#batch(outcome, writeBatch)
    if (state.phase !== 'open' || !outcome.writes.some(isShortLived)) return
    this.#deferred.start()
    this.#cancelTimer = clock.after(limits.deferredMsMax, () => this.flush())
  }

  /** Adds the checkpoint to the write batch, if the range has stopped deferring its writes. */
  collect(writeBatch: WriteBatch): void {
    if (this.#deferred.active || this.#cancelTimer === null) return
    this.close()
    const checkpoint = this.#deferred.takeCheckpoint()
    if (checkpoint === null) return
    // Its writes have waited already.
    this.promptIndex = Math.max(this.promptIndex, checkpoint.index)
    this.#batch(checkpoint, writeBatch)
  }

  /** Has the deferred writes stored without further delay. */
  flush(): void {
    if (this.#cancelTimer === null) return
    this.#deferred.stop()
    this.#context.runQueue.wake(this.#replica)
  }

  /** Cancels the timer. Writes that are still deferred are recovered from the log if the replica is opened again. */
  close(): void {
    this.#cancelTimer?.()
    this.#cancelTimer = null
    this.#bytes = 0
  }

  #batch({ index, writes, metaWrites }: Checkpoint, writeBatch: WriteBatch): void {
    for (const write of writes) writeBatch.data.push(write)
    for (const write of metaWrites) writeBatch.meta.push(write)
    this.batchedIndex = index
  }
}

function isShortLived(write: Write): boolean {
  return write.type === 'put' && write.shortLived === true
}
