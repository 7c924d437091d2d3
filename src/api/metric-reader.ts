import type { Logger } from '../base/logging.ts'
import type { MetricSink, MetricSource } from '../base/metrics.ts'

/** Reading for this long, messages come first. */
const TURN_MS = 1

/** Reads the figures of a node's sources, a millisecond a turn: messages go on meanwhile. */
export class MetricReader {
  readonly #sources: readonly MetricSource[]
  readonly #log: Logger
  #failures = 0

  constructor(sources: readonly MetricSource[], log: Logger) {
    this.#sources = sources
    this.#log = log
  }

  /** A source that throws loses its own figures and no others. */
  async read(sink: MetricSink): Promise<void> {
    let turnMs = performance.now()
    for (const source of this.#sources) {
      for (const portion of this.#portionsOf(source)) {
        this.#try(() => portion.collect(sink))
        if (performance.now() - turnMs < TURN_MS) continue
        await new Promise((resolve) => setImmediate(resolve))
        turnMs = performance.now()
      }
    }
    sink.counter('flockmq_metric_source_failures_total', 'Sources that threw when read.', this.#failures)
  }

  #portionsOf(source: MetricSource): readonly MetricSource[] {
    return this.#try(() => source.portions?.() ?? [source]) ?? []
  }

  #try<Value>(read: () => Value): Value | undefined {
    try {
      return read()
    } catch (error) {
      this.#failures++
      this.#log.error({ err: error }, 'A source of metrics failed: its figures are missing')
      return undefined
    }
  }
}
