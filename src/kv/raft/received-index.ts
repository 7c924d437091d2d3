import type { ReplicaId } from './contract.ts'
import type { Quorum } from './quorum.ts'

/**
 * Tracks which log entries each replica has received in memory. A proposer can ask for an early acknowledgement, which
 * is sent once a quorum has its entry in memory, without waiting for the disk.
 *
 * This information is used only for those acknowledgements. It never affects what Raft persists, commits or resends.
 */
export class ReceivedIndexTracker {
  /**
   * The first and last log index of the entries that need an early acknowledgement. That is sent to the proposer once a
   * quorum has the entry in memory, without waiting for the disk.
   */
  #from = 0
  #to = 0
  /** The highest log index for which this leader has already announced that a quorum has the entry in memory. */
  #reported = 0
  readonly #marks = new Map<ReplicaId, number>()

  /**
   * Whether a proposer is still waiting for an early acknowledgement, which is sent once a quorum has its entry in
   * memory.
   */
  get waits(): boolean {
    return this.#reported < this.#to
  }

  /**
   * Records that the proposer of the log entry at `index` wants an early acknowledgement, which is sent as soon as a
   * quorum has the entry in memory.
   */
  expect(index: number): void {
    if (!this.waits) this.#from = index
    this.#to = index
  }

  /**
   * Whether a follower should confirm receiving these log entries before it has persisted them. True if they may
   * include a write that is to be acknowledged once it is replicated in memory.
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
   * Returns the highest log index that a quorum has in memory, or 0 if it covers no new proposal. Proposals up to that
   * index may be acknowledged before they are on disk.
   * @param stored returns a replica's match index
   */
  takeQuorumIndex(quorum: Quorum, stored: (id: ReplicaId) => number): number {
    const index = quorum.agreed((id) => Math.max(this.#marks.get(id) ?? 0, stored(id)))
    if (index <= this.#reported || index < this.#from) return 0
    this.#reported = index
    return index
  }
}
