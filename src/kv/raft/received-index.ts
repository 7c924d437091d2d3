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
   * Whether the leader should ask a follower to confirm these entries as soon as it has them in memory. That is needed
   * if they may include a proposal that wants to be acknowledged before it is on disk.
   */
  needsReceipt(first: number, last: number): boolean {
    return this.waits && first <= this.#to && last >= this.#from
  }

  take(from: ReplicaId, index: number): void {
    if (index > (this.#marks.get(from) ?? 0)) this.#marks.set(from, index)
  }

  /**
   * Forgets which log entries a follower holds in memory. Called when the follower rejects an append or is removed,
   * because it may have lost those entries.
   */
  forget(from: ReplicaId): void {
    this.#marks.delete(from)
  }

  /**
   * A proposal can ask to be acknowledged as soon as a quorum has it in memory, before it is on disk. Returns the
   * highest log index that a quorum has in memory, or 0 if no further proposal can be acknowledged yet.
   * @param stored returns a replica's match index
   */
  takeQuorumIndex(quorum: Quorum, stored: (id: ReplicaId) => number): number {
    const index = quorum.agreed((id) => Math.max(this.#marks.get(id) ?? 0, stored(id)))
    if (index <= this.#reported || index < this.#from) return 0
    this.#reported = index
    return index
  }
}
