import { type IntervalHistogram, monitorEventLoopDelay } from 'node:perf_hooks'
import type { MetricSink, MetricSource } from '../base/metrics.ts'

const RESOLUTION_MS = 10

/**
 * Measures how late timers have fired since the last scrape. This one metric reveals any overload of the process,
 * whatever its cause.
 */
export class EventLoopDelay implements MetricSource {
  readonly #histogram: IntervalHistogram = monitorEventLoopDelay({ resolution: RESOLUTION_MS })

  start(): void {
    this.#histogram.enable()
  }

  stop(): void {
    this.#histogram.disable()
  }

  collect(sink: MetricSink): void {
    for (const quantile of [0.5, 0.99, 1]) {
      sink.gauge(
        'flockmq_event_loop_delay_seconds',
        'Event loop delay since the last scrape.',
        delaySeconds(this.#histogram.percentile(quantile * 100)),
        { quantile: String(quantile) },
      )
    }
    this.#histogram.reset()
  }
}

/**
 * Converts a Node.js event loop delay sample to seconds. A sample is the whole interval between two timer firings, in
 * ns, so the timer's period is subtracted.
 */
function delaySeconds(intervalNs: number): number {
  return Math.max(0, intervalNs / 1e9 - RESOLUTION_MS / 1e3)
}
