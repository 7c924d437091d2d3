/** At this rate, handshakes take under 1 % of the main thread's time and so do not affect p99 latency. */
const CALM_PER_SECOND = 2
/** Handshakes allowed above that rate before offloading starts. */
const BURST = 20

/**
 * A leaky bucket that detects bursts of TLS handshakes that are too fast for the main thread. The caller passes the
 * time.
 */
export class HandshakeBurstDetector {
  #level = 0
  #atMs = 0

  /**
   * Records one new TLS client. A burst of any length ends after ten idle seconds.
   * @param nowMs monotonic time
   */
  arrive(nowMs: number): 'calm' | 'begins' | 'goes-on' {
    const before = Math.max(0, this.#level - ((nowMs - this.#atMs) * CALM_PER_SECOND) / 1000)
    this.#atMs = nowMs
    this.#level = Math.min(2 * BURST, before + 1)
    if (this.#level <= BURST) return 'calm'
    return before <= BURST ? 'begins' : 'goes-on'
  }
}
