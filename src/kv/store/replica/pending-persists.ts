import type { Message, Persisted } from '../../raft/index.ts'
import type { WriteBatch } from '../write-batch.ts'

/** What a replica must do once a write batch is on disk. */
interface PendingPersist {
  /**
   * The log entries and hard state in this write batch, to be reported to Raft once the batch is durable. Null if the
   * batch has neither.
   */
  persisted: Persisted | null
  /** Raft messages that may be sent only once this write batch and all earlier ones are durable. */
  messages: Message[]
  /** Once this write batch is durable, the storage engine has the results of all Raft log entries up to this index. */
  applied: number
}

/** The methods of a range's replica that are called once a write batch is durable. */
export interface PersistingReplica {
  send(message: Message): void
  onPersisted(persisted: Persisted | null, applied: number): void
}

/**
 * Tracks one replica's disk writes that are not durable yet. It holds back each outgoing Raft message until the writes
 * that the message depends on are durable.
 */
export class PendingPersists {
  readonly #replica: PersistingReplica
  /** The latest write of Raft log entries or hard state that is not on disk yet. */
  #lastWrite: PendingPersist | null = null
  /** The write batch that contains that write. */
  #lastBatch: WriteBatch | null = null
  #closed = false

  constructor(replica: PersistingReplica) {
    this.#replica = replica
  }

  /** Records that `writeBatch` contains Raft log entries or hard state, and marks it to be synced to disk. */
  write(writeBatch: WriteBatch, persisted: Persisted, messages: readonly Message[], applied: number): void {
    writeBatch.sync = true
    this.#registerWrite(writeBatch, { persisted, messages: [...messages], applied })
  }

  /**
   * Like {@link write}, for log entries that the leader sent without asking for an acknowledgement. The batch may wait
   * until a message depends on it.
   */
  writeLazily(writeBatch: WriteBatch, persisted: Persisted, applied: number): void {
    writeBatch.lazySyncs++
    this.#registerWrite(writeBatch, { persisted, messages: [], applied })
  }

  /**
   * Records that a write batch stores the results of applying the Raft log up to `applied`. Use it only if the batch
   * has no log entries or hard state of this replica, which would require an fsync.
   */
  appliedOnly(writeBatch: WriteBatch, applied: number, isLazy: boolean): void {
    if (isLazy) writeBatch.lazyResults++
    this.#register(writeBatch, { persisted: null, messages: [], applied })
  }

  /** Sends Raft messages after the latest pending log write is durable, or immediately if no log write is pending. */
  sendWhenDurable(messages: readonly Message[]): void {
    if (this.#lastWrite === null) for (const message of messages) this.#replica.send(message)
    else if (messages.length > 0) {
      this.#lastWrite.messages.push(...messages)
      this.#lastBatch!.sync = true
    }
  }

  /** Ignores all write batches that complete from now on, because the replica is closed. */
  close(): void {
    this.#closed = true
  }

  #registerWrite(writeBatch: WriteBatch, pending: PendingPersist): void {
    this.#lastWrite = pending
    this.#lastBatch = writeBatch
    this.#register(writeBatch, pending)
  }

  #register(writeBatch: WriteBatch, pending: PendingPersist): void {
    writeBatch.onPersisted.push(() => {
      if (this.#lastWrite === pending) {
        this.#lastWrite = null
        this.#lastBatch = null
      }
      if (this.#closed) return
      this.#replica.onPersisted(pending.persisted, pending.applied)
      for (const message of pending.messages) this.#replica.send(message)
    })
  }
}
