/**
 * Records latencies in an HDR histogram. The messages of one burst have the same send and receive times, so consecutive
 * equal values are counted and recorded together, which is exact and much cheaper.
 */
import type { Histogram } from 'hdr-histogram-js'
// Import an internal file of hdr-histogram-js instead of its entry point, which would load unneeded WebAssembly and
// compression code.
import { constructorFromBucketSize } from 'hdr-histogram-js/dist/JsHistogramFactory.js'
import type { Latency } from './spec.ts'

const microsMax = 120_000_000
const significantDigits = 3
const Float64Histogram = constructorFromBucketSize(64)

export class LatencyRecorder {
  /** A message with a higher latency counts as late. */
  lateMicros = 1_000_000
  #late = 0
  readonly #histogram = createHistogram()
  /** The latencies since the last `takeInterval`. Null unless `trackIntervals` was called. */
  #interval: Histogram | null = null
  #sent = 0
  #now = 0
  #count = 0

  /**
   * Records the latency of one message from its send and receive times. Both are in microseconds of the load
   * generator's clock, modulo 2^32.
   */
  record(sent: number, now: number): void {
    if (sent === this.#sent && now === this.#now) {
      this.#count++
      return
    }
    this.#take()
    this.#sent = sent
    this.#now = now
    this.#count = 1
  }

  /** Records `count` messages with the same latency. */
  recordMany(micros: number, count: number): void {
    this.#take()
    this.#sent = 0
    this.#now = Math.min(micros, microsMax)
    this.#count = count
  }

  reset(): void {
    this.#take()
    this.#histogram.reset()
    this.#late = 0
  }

  /** Returns the number of late messages since the last `reset`. */
  countLate(): number {
    this.#take()
    return this.#late
  }

  summary(): Latency | null {
    this.#take()
    return summarize(this.#histogram)
  }

  trackIntervals(): void {
    this.#interval ??= createHistogram()
  }

  /**
   * Returns the latency percentiles for the period since the previous call. `reset` does not clear this period's data.
   */
  takeInterval(): Latency | null {
    if (this.#interval === null) return null
    this.#take()
    const latency = summarize(this.#interval)
    this.#interval = createHistogram()
    return latency
  }

  #take(): void {
    if (this.#count === 0) return
    // A message's send time may be slightly later than the recorded receive time. Such a negative latency counts as 0.
    const micros = Math.min(Math.max(0, (this.#now - this.#sent) | 0), microsMax)
    if (micros > this.lateMicros) this.#late += this.#count
    this.#histogram.recordValueWithCount(micros, this.#count)
    this.#interval?.recordValueWithCount(micros, this.#count)
    this.#count = 0
  }
}

function createHistogram(): Histogram {
  return new Float64Histogram(1, microsMax, significantDigits)
}

function summarize(histogram: Histogram): Latency | null {
  if (histogram.totalCount === 0) return null
  const max = histogram.maxValue
  // A percentile is the upper edge of its bucket, which can exceed the largest recorded value.
  const at = (percentile: number) => Math.min(histogram.getValueAtPercentile(percentile), max)
  return { p50: at(50), p99: at(99), p999: at(99.9), max, mean: Math.min(Math.round(histogram.mean), max) }
}

/**
 * Returns the load generator's current time in microseconds, modulo 2^32 (so it wraps every 71 minutes). Benchmark
 * messages carry their send time in this form.
 */
export function clockMicros(): number {
  return (performance.now() * 1000) >>> 0
}
