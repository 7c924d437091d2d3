import type { ErasedRange } from '../erased-types.ts'

/**
 * Detects whether this replica's state differs from the leader's. It keeps the checksum that the leader reported for a
 * log index, and compares it with the local one once this replica has applied that index.
 */
export class ExpectedChecksum {
  readonly #range: ErasedRange
  #index = 0
  #hash = 0

  constructor(range: ErasedRange) {
    this.#range = range
  }

  expect(index: number, hash: number): void {
    this.#index = index
    this.#hash = hash
    this.check()
  }

  /** Halts the replica if its checksum differs from the leader's. */
  check(): void {
    const { index, hash } = this.#range.applied
    if (this.#index === 0 || index < this.#index) return
    if (index === this.#index && hash !== this.#hash) {
      this.#range.halt(`its checksum differs from the leader's after entry ${index}`)
    }
    this.#index = 0
  }
}
