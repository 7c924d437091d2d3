/**
 * Maximum number of Raft ticks for which the start of pending disk writes is recorded separately. Further writes count
 * as started in the last recorded tick, so a disk stall may be detected early but never late.
 */
const TICKS_KEPT_MAX = 64

/** Tracks how long this replica's disk writes have been in flight, in ticks. */
export class DiskStallTracker {
  #tick = 0
  /**
   * Used to compute the age of the oldest pending disk write. Each element holds a Raft tick and the sequence number of
   * the last write started during that tick. Oldest first.
   */
  #pending: { tick: number; write: number }[] = []
  /** The sequence number of the last pending disk write that contains a Raft vote; 0 if all votes are on disk. */
  #vote = 0

  tick(): void {
    this.#tick++
  }

  /** Records the start of a Raft disk write. `votes` is true if the write persists a new vote. */
  started(write: number, votes = false): void {
    if (votes) this.#vote = write
    const last = this.#pending.at(-1)
    if (last !== undefined && (last.tick === this.#tick || this.#pending.length >= TICKS_KEPT_MAX)) last.write = write
    else this.#pending.push({ tick: this.#tick, write })
  }

  /** Records that the given Raft disk write and all earlier ones have completed. */
  finished(write: number): void {
    if (write >= this.#vote) this.#vote = 0
    while (this.#pending.length > 0 && this.#pending[0]!.write <= write) this.#pending.shift()
  }

  /** Whether a Raft vote is currently being written to disk. */
  get hasVote(): boolean {
    return this.#vote > 0
  }

  /** The age of the oldest pending disk write, in ticks; 0 if there is none. */
  get oldestTicks(): number {
    return this.#pending.length === 0 ? 0 : this.#tick - this.#pending[0]!.tick
  }
}
