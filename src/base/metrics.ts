/**
 * A component that exposes metrics. Hot code counts in plain number fields, and the owner of those fields implements
 * this interface, which is called only during a scrape.
 *
 * Names follow the Prometheus conventions: the prefix `flockmq_`, the base unit as a suffix (`_seconds`, `_bytes`), and
 * `_total` for counters.
 */
export interface MetricSource {
  /** Reports every metric to the sink. Called on each scrape. Must not block or change any state. */
  collect(sink: MetricSink): void
  /** Splits a metric source into smaller ones, for sources whose `collect` would block the event loop for too long. */
  portions?(): readonly MetricSource[]
  /** Fetches values from other processes before a scrape. Must resolve within a bounded time, and never reject. */
  prepare?(): Promise<void>
}

export type MetricLabels = { readonly [name: string]: string }

export interface MetricSink {
  /** Reports a counter: a metric whose value only increases during the life of the process. */
  counter(name: string, help: string, value: number, labels?: MetricLabels): void
  /** Reports a gauge: a metric whose value can go up and down. */
  gauge(name: string, help: string, value: number, labels?: MetricLabels): void
  histogram(name: string, help: string, value: Histogram, labels?: MetricLabels): void
}

/** A histogram with fixed buckets. Observing a value takes a short loop and allocates nothing. */
export class Histogram {
  /** Inclusive upper bounds of the histogram buckets, in ascending order. */
  readonly bounds: readonly number[]
  /**
   * Count of observed values per histogram bucket, not cumulative. The extra last element counts the values above all
   * bounds.
   */
  readonly counts: Float64Array
  sum = 0

  constructor(bounds: readonly number[]) {
    this.bounds = bounds
    this.counts = new Float64Array(bounds.length + 1)
  }

  observe(value: number): void {
    let index = 0
    while (index < this.bounds.length && value > this.bounds[index]!) index++
    this.counts[index]!++
    this.sum += value
  }

  /** Total number of values that the histogram has observed. */
  get count(): number {
    let count = 0
    for (const each of this.counts) count += each
    return count
  }

  /** Adds the counts of another histogram that has the same bounds. */
  add({ counts, sum }: Histogram): void {
    for (let i = 0; i < counts.length; i++) this.counts[i]! += counts[i]!
    this.sum += sum
  }
}
