import type { MetricSink } from '../../base/metrics.ts'

/** Counts the delivered and the lost events of one sink. */
export class SinkCounts {
  taken = 0
  lost = 0

  collect(sink: MetricSink, name: string): void {
    const help = 'Events delivered or lost, by sink.'
    sink.counter('flockmq_event_sink_events_total', help, this.taken, { sink: name, result: 'taken' })
    sink.counter('flockmq_event_sink_events_total', help, this.lost, { sink: name, result: 'lost' })
  }
}

/** A token bucket that allows a burst of one second. The caller passes the time. */
export class SinkRateLimiter {
  readonly #perSecondMax: number
  #left: number
  #atMs = 0

  constructor(perSecondMax: number) {
    this.#perSecondMax = perSecondMax
    this.#left = perSecondMax
  }

  allows(nowMs: number): boolean {
    this.#left = Math.min(this.#perSecondMax, this.#left + ((nowMs - this.#atMs) * this.#perSecondMax) / 1_000)
    this.#atMs = nowMs
    if (this.#left < 1) return false
    this.#left--
    return true
  }
}
