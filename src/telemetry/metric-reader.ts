import type { Logger } from '../base/logging.ts'
import type { MetricSink, MetricSource } from '../base/metrics.ts'
import type { Scheduler } from '../base/scheduling/scheduler.ts'

/** Reads a node's metric sources as background work, so that a scrape does not block message processing. */
export class MetricReader {
  readonly #sources: readonly MetricSource[]
  readonly #log: Logger
  readonly #scheduler: Scheduler
  #failures = 0

  constructor(sources: readonly MetricSource[], log: Logger, scheduler: Scheduler) {
    this.#scheduler = scheduler
    this.#sources = sources
    this.#log = log
  }

  /** Writes all metrics to the sink. If a source throws, only that source's metrics are missing. */
  async read(sink: MetricSink): Promise<void> {
    for (const source of this.#sources) if (source.prepare !== undefined) await source.prepare()
    await this.#scheduler.forEach('', this.#portions(), (portion) => this.#try(() => portion.collect(sink)))
    sink.counter(
      'flockmq_metric_source_failures_total',
      'Times that a metric source threw an error during collection.',
      this.#failures,
    )
  }

  *#portions(): Generator<MetricSource> {
    for (const source of this.#sources) yield* this.#try(() => source.portions?.() ?? [source]) ?? []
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
