import { createHistogram } from 'node:perf_hooks'
import type { MetricSink, MetricSource } from '../base/metrics.ts'

const RESOLUTION_MS = 10

/**
 * Measures how late timers have fired since the last scrape. This one metric reveals any overload of the process,
 * whatever its cause.
 *
 * It does not use `monitorEventLoopDelay`, which discards the first interval after it is enabled and after each reset.
 * That would hide a stall of any length that begins within 10 ms of a scrape, or that the scrape itself causes.
 */
export class EventLoopDelay implements MetricSource {
  readonly #histogram = createHistogram()
  #timer: NodeJS.Timeout | undefined

  start(): void {
    let previousMs = performance.now()
    this.#timer = setInterval(() => {
      const nowMs = performance.now()
      this.#histogram.record(Math.max(1, Math.round((nowMs - previousMs) * 1e6)))
      previousMs = nowMs
    }, RESOLUTION_MS).unref()
  }

  stop(): void {
    clearInterval(this.#timer)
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
 * Converts an event loop delay sample to seconds. A sample is the whole interval between two timer firings, in
 * ns, so the timer's period is subtracted.
 */
function delaySeconds(intervalNs: number): number {
  return Math.max(0, intervalNs / 1e9 - RESOLUTION_MS / 1e3)
}
