import { Fifo } from '../../base/collections/fifo.ts'

/**
 * Linearizable reads without a log entry. The leader records its commit index, confirms its leadership with a round of
 * heartbeats, and grants the read at that index. Reads that arrive between rounds share the next one, and rounds may
 * overlap.
 *
 * Source: Ongaro, thesis, 6.4.
 */
export class ReadIndex {
  /** The number of the last heartbeat round that was started to confirm leadership for reads. */
  round = 0
  /**
   * The ids of the linearizable reads that wait for the next round of heartbeats, which will confirm that this replica
   * is still the leader.
   */
  #queued: number[] = []
  readonly #rounds = new Fifo<{ round: number; index: number; contexts: readonly number[] }>()
  #count = 0

  /** The number of pending linearizable reads. */
  get count(): number {
    return this.#count
  }

  request(context: number): void {
    this.#queued.push(context)
    this.#count++
  }

  /** Starts a heartbeat round to confirm leadership for the queued reads. Returns false if no read is queued. */
  begin(commit: number): boolean {
    if (this.#queued.length === 0) return false
    this.#rounds.push({ round: ++this.round, index: commit, contexts: this.#queued })
    this.#queued = []
    return true
  }

  /**
   * Grants the linearizable reads of heartbeat round `round`, which a quorum has acknowledged, and those of all earlier
   * rounds.
   */
  confirm(round: number, grant: (context: number, index: number) => void): void {
    for (let first = this.#rounds.peek(); first !== undefined && first.round <= round; first = this.#rounds.peek()) {
      this.#rounds.shift()
      this.#count -= first.contexts.length
      for (const context of first.contexts) grant(context, first.index)
    }
  }

  /** Rejects all pending reads. */
  abandon(refuse: (context: number) => void): void {
    this.confirm(this.round, refuse)
    this.#count = 0
    for (const context of this.#queued) refuse(context)
    this.#queued = []
  }
}
