/** Handshakes a second that take the thread less than a hundredth of its time, so that no p99 shows them. */
const CALM_PER_SECOND = 2
/** So many more at once are no rush yet. */
const BURST = 20

/** Whether TLS clients come too fast for the thread that moves messages: a leaky bucket. Time is an argument. */
export class Rush {
  #level = 0
  #atMs = 0

  /**
   * Notes one more client. However long a rush has been, it is over after ten quiet seconds.
   * @param nowMs monotonic
   */
  arrive(nowMs: number): 'calm' | 'begins' | 'goes-on' {
    const before = Math.max(0, this.#level - ((nowMs - this.#atMs) * CALM_PER_SECOND) / 1000)
    this.#atMs = nowMs
    this.#level = Math.min(2 * BURST, before + 1)
    if (this.#level <= BURST) return 'calm'
    return before <= BURST ? 'begins' : 'goes-on'
  }
}
