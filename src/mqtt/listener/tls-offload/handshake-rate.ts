import { TokenBucket } from '../../../base/scheduling/token-bucket.ts'

/**
 * The main thread performs up to this many TLS handshakes per second itself, without offloading clients to a child
 * process. At this rate, handshakes take under 1 % of its time and do not affect p99 latency.
 */
const STEADY_PER_SECOND = 2
/**
 * How many TLS handshakes in excess of `STEADY_PER_SECOND` the main thread tolerates in a burst. After that, new TLS
 * clients are handed to a child process.
 */
const BURST = 20

/**
 * A token bucket that detects bursts of TLS handshakes that are too fast for the main thread. The caller passes the
 * time.
 */
export class HandshakeBurstDetector {
  readonly #bucket = new TokenBucket(STEADY_PER_SECOND, 0, 2 * BURST)

  /**
   * Counts the TLS handshake of one new client, and returns whether a burst of handshakes begins or continues. Even a
   * very long burst is considered over after ten seconds without handshakes.
   * @param nowMs monotonic time
   */
  arrive(nowMs: number): 'calm' | 'begins' | 'goes-on' {
    const before = this.#bucket.refill(nowMs)
    this.#bucket.spend(Math.min(1, before))
    if (before - 1 >= BURST) return 'calm'
    return before >= BURST ? 'begins' : 'goes-on'
  }
}
