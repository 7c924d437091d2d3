/** The weight of a new sample in a source's smoothed latency. */
const SMOOTHING = 0.25
/** A source's lowest latency is remembered for one to two periods of this length. */
const BASELINE_MS = 10_000
/** A source counts for this long after its last sample. */
const RECENT_MS = 500
/** The highest {@link QueueingDelay.stretch}, which keeps a write's delay well below the duration of a lease. */
export const STRETCH_MAX = 5 / 3

interface Source {
  smoothedMs: number
  sampledAtMs: number
  /** The lowest latency in the current period, and in the one before. */
  lowestMs: number
  previousLowestMs: number
}

/**
 * Estimates how long work waits in the slowest queue that a node depends on, such as a range's leader on another node.
 *
 * The queueing delay of a source is its smoothed latency minus its recent minimum. A slow disk or a distant leader
 * therefore does not look like overload, but a growing queue does. The caller passes the monotonic time.
 */
export class QueueingDelay {
  readonly #sources = new Map<string, Source>()
  #periodEndsMs = 0
  #stretch = 1

  /**
   * The factor by which batches are held longer, and writes may queue longer, than on three nodes. A round of batches
   * costs a frame per peer however little it carries. In a larger cluster, that cost causes delay by itself, and only
   * larger batches reduce it.
   */
  get stretch(): number {
    return this.#stretch
  }

  /** Sets the number of live nodes, including this one. */
  setNodes(nodes: number): void {
    this.#stretch = Math.min(STRETCH_MAX, Math.max(1, (nodes - 1) / 2))
  }

  /** Records the latency of one completed request. */
  record(name: string, latencyMs: number, nowMs: number): void {
    if (nowMs >= this.#periodEndsMs) this.#nextPeriod(nowMs)
    const source = this.#sources.get(name)
    if (source === undefined) {
      const first = { smoothedMs: latencyMs, sampledAtMs: nowMs, lowestMs: latencyMs, previousLowestMs: latencyMs }
      this.#sources.set(name, first)
      return
    }
    source.smoothedMs += (latencyMs - source.smoothedMs) * SMOOTHING
    source.sampledAtMs = nowMs
    if (latencyMs < source.lowestMs) source.lowestMs = latencyMs
  }

  /**
   * Keeps the minimums from expiring for one period. The caller does so while it keeps the queues filled itself, because
   * their delay would otherwise become the new minimum.
   */
  keepBaselines(nowMs: number): void {
    this.#periodEndsMs = nowMs + BASELINE_MS
  }

  /** Returns the longest queueing delay among the sources that have completed a request recently. */
  longestMs(nowMs: number): number {
    let longestMs = 0
    for (const { smoothedMs, sampledAtMs, lowestMs, previousLowestMs } of this.#sources.values()) {
      if (nowMs - sampledAtMs > RECENT_MS) continue
      longestMs = Math.max(longestMs, smoothedMs - Math.min(lowestMs, previousLowestMs))
    }
    return longestMs
  }

  /** Also forgets the sources without a sample in the last period, such as ranges that were merged. */
  #nextPeriod(nowMs: number): void {
    this.#periodEndsMs = nowMs + BASELINE_MS
    for (const [name, source] of this.#sources) {
      if (source.lowestMs === Number.POSITIVE_INFINITY) this.#sources.delete(name)
      source.previousLowestMs = source.lowestMs
      source.lowestMs = Number.POSITIVE_INFINITY
    }
  }
}
