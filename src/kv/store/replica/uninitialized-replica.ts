import type { Write } from '../../engine/engine.ts'
import type { Message, Persisted } from '../../raft/index.ts'
import type { KeySpaceName, RangeDescriptor } from '../../range/coprocessor.ts'
import { uninitializedKey } from '../../range/schema.ts'
import type { FamilyWrite } from '../../snapshot/index.ts'
import type { RunQueue } from '../run-queue.ts'
import type { PacketOutbox } from '../transport/outbox.ts'
import type { WriteBatch } from '../write-batch.ts'
import type { RaftGroup } from './raft-group.ts'
import { encodeUninitialized } from './raft-schema.ts'
import type { ReplicaHandle } from './replica-handle.ts'

export interface UninitializedReplicaOptions {
  descriptor: RangeDescriptor
  group: RaftGroup
  emptiedFor: { index: number; term: number } | null
  outbox: PacketOutbox
  runQueue: RunQueue
}

/**
 * A replica that has no data yet and is waiting for a snapshot. It can already vote in elections, under Raft's usual
 * log comparison. Its replica id is persisted before it sends any vote or acknowledgement.
 */
export class UninitializedReplica implements ReplicaHandle {
  readonly id: string
  readonly service: KeySpaceName
  readonly group: RaftGroup
  /**
   * The last known descriptor (key bounds and replicas) of this replica's range. It came from another node, or was kept
   * when this replica's data was cleared.
   */
  readonly descriptor: RangeDescriptor
  readonly halted = null
  readonly waits = false
  readonly batchFull = false
  readonly appliedMs = 0
  readonly #options: UninitializedReplicaOptions
  #pendingPersists = 0
  #recorded: boolean
  #closed = false

  /**
   * Creates a replica that waits for its first snapshot.
   * @param recorded whether the record that marks this replica as existing is already on disk
   */
  constructor(options: UninitializedReplicaOptions, recorded: boolean) {
    this.#options = options
    this.#recorded = recorded
    this.descriptor = options.descriptor
    this.id = options.descriptor.id
    this.service = options.descriptor.service
    this.group = options.group
  }

  advance(_nowMs: number, writeBatch: WriteBatch): void {
    if (this.#closed) return
    const writes: Write[] = []
    const { persisted, messages, afterPersist } = this.group.take(writes)
    // The writes in `writeBatch.last` are applied last, and may delete an earlier replica of this range. Write the new
    // Raft term and vote after them, or that deletion would erase both.
    if (writeBatch.last.length === 0) writeBatch.raft.push(...writes)
    else writeBatch.last.push(...writes.map((write) => ({ family: 'raft' as const, write })))
    for (const message of messages) this.#send(message)
    if (persisted === null && (afterPersist.length === 0 || this.#pendingPersists === 0)) {
      for (const message of afterPersist) this.#send(message)
      return
    }
    if (!this.#recorded)
      writeBatch.last.push(uninitializedRecord(this.descriptor, this.group.replica, this.#options.emptiedFor))
    this.#recorded = true
    writeBatch.sync = true
    this.#pendingPersists++
    writeBatch.onPersisted.push(() => this.#onPersisted(persisted, afterPersist))
  }

  abort(): void {
    this.#closed = true
  }

  #send(message: Message): void {
    const store = this.group.storeOf(message.to)
    if (store !== undefined) this.#options.outbox.send(store, { type: 'raft', range: this.id, message })
  }

  #onPersisted(persisted: Persisted | null, messages: readonly Message[]): void {
    this.#pendingPersists--
    if (this.#closed) return
    if (persisted !== null) this.group.step(persisted)
    for (const message of messages) this.#send(message)
    this.#options.runQueue.wake(this)
  }
}

/** Returns the disk write that records that a replica exists but has no data yet (is uninitialized). */
export function uninitializedRecord(
  descriptor: RangeDescriptor,
  replica: number,
  emptiedFor: { index: number; term: number } | null,
): FamilyWrite {
  const value = encodeUninitialized({ replica, emptiedFor, descriptor })
  return { family: 'meta', write: { type: 'put', key: uninitializedKey(descriptor.service, descriptor.id), value } }
}
