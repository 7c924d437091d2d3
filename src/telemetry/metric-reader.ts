import type { Logger } from '../base/logging.ts'
import type { MetricSink, MetricSource } from '../base/metrics.ts'

/** Of a turn, reading takes as long as all else did, within these bounds: it is neither felt by few messages nor starved by many. */
const SLICE_MS_MIN = 0.1
const SLICE_MS_MAX = 2

/** Reads the figures of a node's sources, a slice a turn: messages go on meanwhile. */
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
    let untilMs = performance.now() + SLICE_MS_MIN
    for (const source of this.#sources) {
      for (const portion of this.#portionsOf(source)) {
        this.#try(() => portion.collect(sink))
        if (performance.now() >= untilMs) untilMs = await nextSlice()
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

/** Resolves in the next turn, with when the slice of that one ends. */
async function nextSlice(): Promise<number> {
  const leftMs = performance.now()
  await new Promise((resolve) => setImmediate(resolve))
  const nowMs = performance.now()
  return nowMs + Math.min(SLICE_MS_MAX, Math.max(SLICE_MS_MIN, nowMs - leftMs))
}
