import type { Logger } from '../base/logging.ts'
import type { MetricSink, MetricSource } from '../base/metrics.ts'

/**
 * Minimum and maximum time spent reading metrics per event loop iteration. Between these bounds, reading gets as much
 * time as all other work took in the previous iteration. A scrape then adds little latency under light load and is not
 * starved under heavy load.
 */
const SLICE_MS_MIN = 0.1
const SLICE_MS_MAX = 2

/** Reads a node's metric sources in short time slices, so that a scrape does not block message processing. */
export class MetricReader {
  readonly #sources: readonly MetricSource[]
  readonly #log: Logger
  #failures = 0

  constructor(sources: readonly MetricSource[], log: Logger) {
    this.#sources = sources
    this.#log = log
  }

  /** Writes all metrics to the sink. If a source throws, only that source's metrics are missing. */
  async read(sink: MetricSink): Promise<void> {
    for (const source of this.#sources) if (source.prepare !== undefined) await source.prepare()
    let untilMs = performance.now() + SLICE_MS_MIN
    for (const source of this.#sources) {
      for (const portion of this.#portionsOf(source)) {
        this.#try(() => portion.collect(sink))
        if (performance.now() >= untilMs) untilMs = await nextSlice()
      }
    }
    sink.counter(
      'flockmq_metric_source_failures_total',
      'Times that a metric source threw an error during collection.',
      this.#failures,
    )
  }

  #portionsOf(source: MetricSource): readonly MetricSource[] {
    return this.#try(() => source.portions?.() ?? [source]) ?? []
  }

  #try<Value>(read: () => Value): Value | undefined {
    try {
      return read()
    } catch (error) {
      this.#failures++
      this.#log.error({ err: error }, 'Cannot collect some metrics: omitting them')
      return undefined
    }
  }
}

/** Pauses metric collection to let the event loop run, then returns the time at which collection must pause again. */
async function nextSlice(): Promise<number> {
  const leftMs = performance.now()
  await new Promise((resolve) => setImmediate(resolve))
  const nowMs = performance.now()
  return nowMs + Math.min(SLICE_MS_MAX, Math.max(SLICE_MS_MIN, nowMs - leftMs))
}
