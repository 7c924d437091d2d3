/** More ticks with writes under way than this are remembered as one: older is the cautious side. */
const TICKS_KEPT_MAX = 64

/** How long this replica's own writes have been under way, in ticks. */
export class Writes {
  #tick = 0
  /** The last write handed out in each tick, oldest first. */
  #pending: { tick: number; write: number }[] = []
  /** The last one that holds a vote; 0 = all votes are on disk. */
  #vote = 0

  tick(): void {
    this.#tick++
  }

  /** `votes`: it holds a vote that was not written before. */
  started(write: number, votes = false): void {
    if (votes) this.#vote = write
    const last = this.#pending.at(-1)
    if (last !== undefined && (last.tick === this.#tick || this.#pending.length >= TICKS_KEPT_MAX)) last.write = write
    else this.#pending.push({ tick: this.#tick, write })
  }

  /** A write stands for all before it. */
  finished(write: number): void {
    if (write >= this.#vote) this.#vote = 0
    while (this.#pending.length > 0 && this.#pending[0]!.write <= write) this.#pending.shift()
  }

  /** A vote is on its way to the disk. */
  get hasVote(): boolean {
    return this.#vote > 0
  }

  /** Age of the oldest write that is not on disk; 0 where there is none. */
  get oldestTicks(): number {
    return this.#pending.length === 0 ? 0 : this.#tick - this.#pending[0]!.tick
  }
}
