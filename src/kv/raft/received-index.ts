import type { ReplicaId } from './contract.ts'
import type { Quorum } from './quorum.ts'

/**
 * Tracks which entries each replica has received in memory, for proposals that want an early acknowledgement.
 *
 * The result is only reported to the driver. It never affects what is persisted, committed or resent.
 */
export class ReceivedIndexTracker {
  /**
   * The first and last log index of the entries whose proposers want an early acknowledgement, sent once a quorum has
   * the entry in memory.
   */
  #from = 0
  #to = 0
  /** The last log index that was reported to the driver as received in memory by a quorum. */
  #reported = 0
  readonly #marks = new Map<ReplicaId, number>()

  /** Whether a proposal is still waiting to be acknowledged as received in memory by a quorum. */
  get waits(): boolean {
    return this.#reported < this.#to
  }

  /** Marks the entry that was just appended, so that it is reported as soon as a quorum has it in memory. */
  expect(index: number): void {
    if (!this.waits) this.#from = index
    this.#to = index
  }

  /**
   * Whether an append of these entries should ask the follower to confirm receipt immediately, before it writes them to
   * disk.
   */
  needsReceipt(first: number, last: number): boolean {
    return this.waits && first <= this.#to && last >= this.#from
  }

  take(from: ReplicaId, index: number): void {
    if (index > (this.#marks.get(from) ?? 0)) this.#marks.set(from, index)
  }

  /**
   * Forgets which entries a follower has received, because it rejected an append or was removed and may have lost its
   * in-memory entries.
   */
  forget(from: ReplicaId): void {
    this.#marks.delete(from)
  }

  /**
   * Returns the highest log index that a quorum has received in memory, so that proposals up to it can be acknowledged
   * early. Returns 0 if the index has not advanced, or if no proposal up to it wants an early acknowledgement.
   * @param stored returns a replica's match index
   */
  takeQuorumIndex(quorum: Quorum, stored: (id: ReplicaId) => number): number {
    const index = quorum.agreed((id) => Math.max(this.#marks.get(id) ?? 0, stored(id)))
    if (index <= this.#reported || index < this.#from) return 0
    this.#reported = index
    return index
  }
}
