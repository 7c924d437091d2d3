import type { ReplicaId } from './contract.ts'

/**
 * A leadership transfer. The leader stops accepting proposals, waits until the target has the whole log, and tells it
 * to campaign immediately. After an election timeout it aborts the transfer and stays leader.
 *
 * Source: Ongaro, thesis, 3.10.
 */
export class Transfer {
  readonly #ticksMax: number
  readonly #refuse: (context: number, why: string) => void
  /** The ids of the requests that are waiting for this leadership transfer to finish. */
  #contexts: number[] = []
  #to: ReplicaId | null = null
  #ticks = 0
  #timeoutNowSent = false

  /**
   * Creates the tracker for a leader's leadership transfers.
   * @param refuse called for each waiting request when the transfer fails
   */
  constructor(ticksMax: number, refuse: (context: number, why: string) => void) {
    this.#ticksMax = ticksMax
    this.#refuse = refuse
  }

  get to(): ReplicaId | null {
    return this.#to
  }

  /**
   * Starts a leadership transfer. Repeating it for the same target does not extend the timeout, because proposals could
   * then be blocked indefinitely.
   */
  start(to: ReplicaId, context: number | null = null): void {
    if (this.#to !== to) this.stop('a leadership transfer to another replica was requested')
    if (context !== null) this.#contexts.push(context)
    if (this.#to === to) return
    this.#to = to
    this.#ticks = 0
    this.#timeoutNowSent = false
  }

  stop(why: string): void {
    for (const context of this.#contexts)
      this.#refuse(context, `Cannot transfer leadership to replica ${this.#to}: ${why}`)
    this.#contexts = []
    this.#to = null
  }

  tick(): void {
    if (this.#to !== null && ++this.#ticks >= this.#ticksMax) this.stop('it did not take over in time')
  }

  /**
   * Returns true when the target of the leadership transfer has caught up with the leader's log. It does so only once
   * per transfer.
   */
  isDue(match: number, lastIndex: number): boolean {
    if (this.#to === null || this.#timeoutNowSent || match < lastIndex) return false
    this.#timeoutNowSent = true
    return true
  }
}
