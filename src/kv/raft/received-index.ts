import type { ReplicaId } from './contract.ts'
import type { Quorum } from './quorum.ts'

/**
 * Tracks which entries each replica has received in memory, for proposals that want an early acknowledgement.
 *
 * The result is only reported to the driver. It never affects what is persisted, committed or resent.
 */
export class ReceivedIndexTracker {
  /** The first and last index of the entries that want an early acknowledgement. */
  #from = 0
  #to = 0
  /** The last quorum-received index reported to the driver. */
  #reported = 0
  readonly #marks = new Map<ReplicaId, number>()

  /** Whether an early acknowledgement is outstanding. */
  get waits(): boolean {
    return this.#reported < this.#to
  }

  /** Requests an early acknowledgement for the entry that was just appended. */
  expect(index: number): void {
    if (!this.waits) this.#from = index
    this.#to = index
  }

  /** Whether an append of these entries should ask for an immediate `received` response. */
  asks(first: number, last: number): boolean {
    return this.waits && first <= this.#to && last >= this.#from
  }

  take(from: ReplicaId, index: number): void {
    if (index > (this.#marks.get(from) ?? 0)) this.#marks.set(from, index)
  }

  /** Resets a replica that rejected an append or was removed. It may have lost its in-memory entries. */
  forget(from: ReplicaId): void {
    this.#marks.delete(from)
  }

  /**
   * Returns the index that a quorum has received, if it acknowledges further waiting entries, and otherwise 0. `stored`
   * gives each replica's match index.
   */
  news(quorum: Quorum, stored: (id: ReplicaId) => number): number {
    const index = quorum.agreed((id) => Math.max(this.#marks.get(id) ?? 0, stored(id)))
    if (index <= this.#reported || index < this.#from) return 0
    this.#reported = index
    return index
  }
}
