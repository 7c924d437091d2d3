import { OrderedTracker } from '../../../src/loadgen/tracker.ts'

/** Tracks a receiver that gets every `stride`-th message of a publisher. */
export class StridedTracker extends OrderedTracker {
  readonly #stride: number

  constructor(stride: number) {
    super()
    this.#stride = stride
  }

  override accept(sequence: number): number {
    return super.accept(Math.floor(sequence / this.#stride))
  }
}
