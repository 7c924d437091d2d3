import type { Message, Persisted } from '../../raft/index.ts'
import type { WriteBatch } from '../write-batch.ts'

/** The work to do when a batch has been written. */
interface PendingPersist {
  /** The report for Raft, if the batch contains log entries or hard state. */
  persisted: Persisted | null
  /** Raft messages that may be sent only once this batch and all earlier ones are durable. */
  messages: Message[]
  /** The last entry whose writes are in this batch or an earlier one. */
  applied: number
}

/** The part of `Replica` that continues once a write batch is durable. */
export interface PersistingReplica {
  send(message: Message): void
  onPersisted(persisted: Persisted | null, applied: number): void
}

/**
 * Tracks one replica's writes in pending batches, and holds its Raft messages until the state they depend on is
 * durable.
 */
export class PendingPersists {
  readonly #replica: PersistingReplica
  /** The latest pending write of log entries or hard state. */
  #lastWrite: PendingPersist | null = null
  #closed = false

  constructor(replica: PersistingReplica) {
    this.#replica = replica
  }

  /** Records that the next batch contains log entries or hard state, and so must be synced. */
  write(writeBatch: WriteBatch, persisted: Persisted, messages: readonly Message[], applied: number): void {
    writeBatch.sync = true
    this.#lastWrite = { persisted, messages: [...messages], applied }
    this.#register(writeBatch, this.#lastWrite)
  }

  /** Records that the next batch contains only the writes of entries up to `applied`, which need no sync. */
  appliedOnly(writeBatch: WriteBatch, applied: number): void {
    this.#register(writeBatch, { persisted: null, messages: [], applied })
  }

  /** Sends messages after the latest pending log write completes, or immediately if there is none. */
  sendWhenDurable(messages: readonly Message[]): void {
    if (this.#lastWrite !== null) this.#lastWrite.messages.push(...messages)
    else for (const message of messages) this.#replica.send(message)
  }

  /** Ignores all batches that complete from now on. */
  close(): void {
    this.#closed = true
  }

  #register(writeBatch: WriteBatch, pending: PendingPersist): void {
    writeBatch.onPersisted.push(() => {
      if (this.#lastWrite === pending) this.#lastWrite = null
      if (this.#closed) return
      this.#replica.onPersisted(pending.persisted, pending.applied)
      for (const message of pending.messages) this.#replica.send(message)
    })
  }
}
