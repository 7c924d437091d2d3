import type { BrokerError } from '../../../base/errors.ts'

type Run = (error: BrokerError | null) => void

/** Holds a range's linearizable reads until the replica can serve them. */
export class PendingReads {
  #reads: { index: number; run: Run }[] = []

  /** Queues a read until its read index has been applied. */
  untilApplied(index: number, run: Run): void {
    this.#reads.push({ index, run })
  }

  /** Queues a read until this replica, the only voter, has become leader and committed an entry in its term. */
  untilEstablished(run: Run): void {
    this.#reads.push({ index: Number.POSITIVE_INFINITY, run })
  }

  /**
   * Runs the waiting linearizable reads that the replica can now serve. A replica that has halted will never catch up.
   * In that case all reads are run, so that they fail instead of waiting indefinitely.
   */
  run(applied: number, established: boolean, halted: boolean): void {
    if (this.#reads.length === 0) return
    const waiting = this.#reads
    this.#reads = []
    for (const read of waiting) {
      const known = read.index === Number.POSITIVE_INFINITY ? established : read.index <= applied
      if (known || halted) read.run(null)
      else this.#reads.push(read)
    }
  }

  fail(error: BrokerError): void {
    for (const { run } of this.#reads.splice(0)) run(error)
  }
}
