import { BrokerError } from '../../base/errors.ts'
import type { SnapshotOffer } from '../snapshot/index.ts'
import type { MergeParticipants } from './lifecycle/merge-loop.ts'
import { memberChanges, type ReplicaChange } from './lifecycle/replica-change.ts'
import type { SnapshotDecision, SnapshotTarget } from './lifecycle/snapshots.ts'
import type { ReplicaTombstone } from './replica/raft-schema.ts'
import type { Replica } from './replica/replica.ts'
import type { ReplicaHandle } from './replica/replica-handle.ts'
import type { ReplicaSet } from './replica-set.ts'
import type { RunQueue } from './run-queue.ts'

/** Finds a store's replicas by range id across all key spaces, and starts replica changes and leadership transfers. */
export class ReplicaRegistry implements MergeParticipants, SnapshotTarget {
  /** The replicas of each open key space, by its name. */
  readonly keySpaces = new Map<string, ReplicaSet>()
  readonly #storeId: string
  readonly #runQueue: RunQueue

  constructor(storeId: string, runQueue: RunQueue) {
    this.#storeId = storeId
    this.#runQueue = runQueue
  }

  *replicas(): Iterable<ReplicaHandle> {
    for (const keySpace of this.keySpaces.values()) yield* keySpace.replicas()
  }

  *initializedReplicas(): Iterable<Replica> {
    for (const keySpace of this.keySpaces.values()) yield* keySpace.initializedReplicas
  }

  keySpaceOf(range: string): ReplicaSet | undefined {
    for (const keySpace of this.keySpaces.values()) if (keySpace.replica(range) !== undefined) return keySpace
    return undefined
  }

  replica(range: string): ReplicaHandle | undefined {
    return this.keySpaceOf(range)?.replica(range)
  }

  initializedReplica(range: string): Replica | undefined {
    return this.keySpaceOf(range)?.initializedReplica(range)
  }

  /**
   * Destroying a replica leaves a small record on the store, called a tombstone. Returns this store's tombstone for
   * `range`, or null if there is none.
   */
  tombstone(range: string): ReplicaTombstone | null {
    for (const keySpace of this.keySpaces.values()) {
      const tombstone = keySpace.tombstone(range)
      if (tombstone !== null) return tombstone
    }
    return null
  }

  admit(offer: SnapshotOffer): SnapshotDecision {
    return this.keySpaces.get(offer.descriptor.service)?.admit(offer) ?? { refused: 'unknown service' }
  }

  /** Changes the replica set of a range that this store leads. Resolves when the change is committed. */
  change(range: string, changes: readonly ReplicaChange[]): Promise<void> {
    return new Promise((resolve, reject) => {
      const replica = this.initializedReplica(range)
      if (replica === undefined) return reject(this.notServed(range))
      if (replica.range.dispute !== null) return reject(replica.range.disputeError())
      const { members, places } = memberChanges(replica.range.latest, replica.group, changes)
      replica.change({ members, leave: 'auto' }, places, (error) => (error === null ? resolve() : reject(error)))
      this.#runQueue.wake(replica)
    })
  }

  /**
   * Starts removing the damaged replica on `store` from a range that this store leads, so that a balancer replaces it.
   * A failure is ignored, because the damage is reported again.
   */
  evict(range: string, store: string): void {
    this.change(range, [{ store, role: 'none' }]).catch(() => {})
  }

  /** Transfers a range's leadership to its voter on `store`. */
  transfer(range: string, store: string): Promise<void> {
    return new Promise((resolve, reject) => {
      const replica = this.initializedReplica(range)
      const to = replica?.descriptor.replicas.find((each) => each.store === store)
      if (replica === undefined || to === undefined) return reject(this.notServed(range))
      replica.transfer(to.replica, (error) => (error === null ? resolve() : reject(error)))
      this.#runQueue.wake(replica)
    })
  }

  /** Returns the error for a range or key space that this store does not have. */
  notServed(name: string): BrokerError {
    return new BrokerError('RANGE_NOT_FOUND', `Node "${this.#storeId}" has no replica of range or service "${name}"`)
  }
}
