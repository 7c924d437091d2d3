import { TokenBucket } from '../../../base/token-bucket.ts'

/** At this rate, handshakes take under 1 % of the main thread's time and so do not affect p99 latency. */
const CALM_PER_SECOND = 2
/** Handshakes allowed above that rate before offloading starts. */
const BURST = 20

/**
 * A token bucket that detects bursts of TLS handshakes that are too fast for the main thread. The caller passes the
 * time.
 */
export class HandshakeBurstDetector {
  readonly #bucket = new TokenBucket(CALM_PER_SECOND, 0, 2 * BURST)

  /**
   * Records one new TLS client. A burst of any length ends after ten idle seconds.
   * @param nowMs monotonic time
   */
  arrive(nowMs: number): 'calm' | 'begins' | 'goes-on' {
    const before = this.#bucket.refill(nowMs)
    this.#bucket.spend(Math.min(1, before))
    if (before - 1 >= BURST) return 'calm'
    return before >= BURST ? 'begins' : 'goes-on'
  }
}
