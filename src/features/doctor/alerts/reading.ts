import type { Histogram, MetricLabels, MetricSink } from '../../../base/metrics.ts'

export interface Series {
  labels: MetricLabels
  value: number
}

/** Some of a node's metrics at one moment. Names lack the prefix `flockmq_`. */
export class Reading implements MetricSink {
  /** In monotonic ms. */
  readonly atMs: number
  readonly #metrics: Map<string, Map<string, Series>>

  /** @param names the metrics to keep */
  constructor(names: readonly string[], atMs: number) {
    this.#metrics = new Map(names.map((name) => [`flockmq_${name}`, new Map()]))
    this.atMs = atMs
  }

  gauge(name: string, _help: string, value: number, labels: MetricLabels = {}): void {
    this.#metrics.get(name)?.set(JSON.stringify(labels), { labels, value })
  }

  /** A counter at zero is left out, so idle tenants take no memory. */
  counter(name: string, help: string, value: number, labels?: MetricLabels): void {
    if (value > 0) this.gauge(name, help, value, labels)
  }

  /** Keeps a counter for each bucket, with its upper bound in the label `le`. The counts are not cumulative. */
  histogram(name: string, help: string, { bounds, counts }: Histogram, labels?: MetricLabels): void {
    if (!this.#metrics.has(name)) return
    for (const [at, count] of counts.entries())
      this.counter(name, help, count, { le: String(bounds[at] ?? Infinity), ...labels })
  }

  series(name: string): Series[] {
    return [...(this.#metrics.get(`flockmq_${name}`)?.values() ?? [])]
  }

  /** The labels must be in the order in which they were reported. */
  value(name: string, labels: MetricLabels = {}): number | undefined {
    return this.#metrics.get(`flockmq_${name}`)?.get(JSON.stringify(labels))?.value
  }

  /** Returns the series of a counter that have grown, and by how much. One that has fallen has restarted at zero. */
  increases(name: string, earlier: Reading): Series[] {
    return this.series(name).flatMap(({ labels, value }) => {
      const before = earlier.value(name, labels) ?? 0
      return value === before ? [] : { labels, value: value < before ? value : value - before }
    })
  }
}
