import type { ReplicaId } from './contract.ts'
import type { Quorum } from './quorum.ts'

/**
 * What the replicas have received, if only in memory, for whoever waits for no more than that.
 *
 * It is told to the host alone. What is stored, committed or sent again is decided elsewhere, without a look at it.
 */
export class Receipts {
  /** Of the entries that somebody waits for the first and the last one. */
  #from = 0
  #to = 0
  /** A majority has received all up to here, as the host knows. */
  #told = 0
  readonly #marks = new Map<ReplicaId, number>()

  /** Somebody waits for what is not known to have come. */
  get waits(): boolean {
    return this.#told < this.#to
  }

  /** Somebody waits for this entry, the last one of the log. */
  expect(index: number): void {
    if (!this.waits) this.#from = index
    this.#to = index
  }

  /** Whether who gets these entries is to say so at once. */
  asks(first: number, last: number): boolean {
    return this.waits && first <= this.#to && last >= this.#from
  }

  take(from: ReplicaId, index: number): void {
    if (index > (this.#marks.get(from) ?? 0)) this.#marks.set(from, index)
  }

  /** It lacks something: what it had may be gone. */
  forget(from: ReplicaId): void {
    this.#marks.delete(from)
  }

  /** Up to where a majority has all, where that is news for somebody who waits; else 0. `stored`: what each has besides. */
  news(quorum: Quorum, stored: (id: ReplicaId) => number): number {
    const index = quorum.agreed((id) => Math.max(this.#marks.get(id) ?? 0, stored(id)))
    if (index <= this.#told || index < this.#from) return 0
    this.#told = index
    return index
  }
}
