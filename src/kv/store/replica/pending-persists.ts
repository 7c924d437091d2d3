import type { Message, Persisted } from '../../raft/index.ts'
import type { WriteBatch } from '../write-batch.ts'

/** The work to do when a batch has been written. */
interface PendingPersist {
  /** The report for Raft, if the batch contains log entries or hard state. */
  persisted: Persisted | null
  /** Raft messages that may be sent only once this batch and all earlier ones are durable. */
  promises: Message[]
  /** The last entry whose writes are in this batch or an earlier one. */
  applied: number
}

/**
 * Tracks one replica's writes in pending batches, and holds its Raft messages until the state they depend on is
 * durable.
 */
export class PendingPersists {
  readonly #send: (message: Message) => void
  readonly #onPersisted: (persisted: Persisted | null, applied: number) => void
  /** The latest pending write of log entries or hard state. */
  #lastWrite: PendingPersist | null = null
  #closed = false

  constructor(send: (message: Message) => void, landed: (persisted: Persisted | null, applied: number) => void) {
    this.#send = send
    this.#onPersisted = landed
  }

  /** Records that the next batch contains log entries or hard state, and so must be synced. */
  write(writeBatch: WriteBatch, persisted: Persisted, promises: readonly Message[], applied: number): void {
    writeBatch.sync = true
    this.#lastWrite = { persisted, promises: [...promises], applied }
    this.#register(writeBatch, this.#lastWrite)
  }

  /** Records that the next batch contains only the writes of entries up to `applied`, which need no sync. */
  effects(writeBatch: WriteBatch, applied: number): void {
    this.#register(writeBatch, { persisted: null, promises: [], applied })
  }

  /** Sends messages after the latest pending log write completes, or immediately if there is none. */
  promise(promises: readonly Message[]): void {
    if (this.#lastWrite !== null) this.#lastWrite.promises.push(...promises)
    else for (const message of promises) this.#send(message)
  }

  /** Ignores all batches that complete from now on. */
  close(): void {
    this.#closed = true
  }

  #register(writeBatch: WriteBatch, pending: PendingPersist): void {
    writeBatch.onPersisted.push(() => {
      if (this.#lastWrite === pending) this.#lastWrite = null
      if (this.#closed) return
      this.#onPersisted(pending.persisted, pending.applied)
      for (const message of pending.promises) this.#send(message)
    })
  }
}
