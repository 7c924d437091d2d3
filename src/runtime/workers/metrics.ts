/**
 * Adds the client traffic of a node's worker processes to that node's metrics. Storage, gossip and RPC metrics are not
 * added up, and describe only one process.
 */
import { Histogram, type MetricLabels, type MetricSink, type MetricSource } from '../../base/metrics.ts'
import type { MetricSample } from './messages.ts'
import type { WorkerPool } from './pool.ts'
import type { WorkerProcess } from './worker-process.ts'

/** The metrics that are summed over a node's processes. */
const SUMMED =
  /^flockmq_(api_held|auth|clients|deliver|dist_(cache|publishes)|event_(sink|plugin)|inbox_feeds_watching|listener|messages|mqtt|node_(lease_closed|held_for_gone)|plugin|quota|stream_(failed|reader|recorded)|sub_broker|tenant)/
/**
 * Metrics that must not be added up across a node's processes, because every process reports the same value. These are
 * exceptions to {@link SUMMED}.
 */
const COPIED = /^flockmq_(auth_(users|verifiers)$|listener_certificate_|plugin_circuit_open$)/
/** The gauges among {@link SUMMED} for which a node reports the highest value of its processes. */
const MAXIMUM = /^flockmq_stream_reader_lag_/
/**
 * How long a metrics request waits for the values of a worker process. After that, it uses the worker's previous
 * values.
 */
const FETCH_MS_MAX = 2_000

type Samples = Map<string, MetricSample>

/**
 * Runs in a worker process and records its metric values, so that the main process can add them to the node's totals.
 */
export class SampleRecorder implements MetricSink {
  readonly samples: MetricSample[] = []

  counter(name: string, help: string, value: number, labels?: MetricLabels): void {
    this.#record({ type: 'counter', name, help, value, labels })
  }

  gauge(name: string, help: string, value: number, labels?: MetricLabels): void {
    this.#record({ type: 'gauge', name, help, value, labels })
  }

  histogram(name: string, help: string, { sum, bounds, counts }: Histogram, labels?: MetricLabels): void {
    this.#record({ type: 'histogram', name, help, value: sum, labels, buckets: { bounds, counts: [...counts] } })
  }

  #record(sample: MetricSample): void {
    if (SUMMED.test(sample.name) && !COPIED.test(sample.name)) this.samples.push(sample)
  }
}

/**
 * Reports the metrics of a whole node, by adding the values of its worker processes to those of its main process. Also
 * reports a few metrics about each worker.
 */
export class NodeMetrics implements MetricSource {
  readonly #own: readonly MetricSource[]
  readonly #pool: Pick<WorkerPool, 'workers' | 'processes'>
  readonly #latest = new Map<WorkerProcess, MetricSample[]>()
  /**
   * The final counter values of worker processes that have exited. They stay in the totals, so that a worker's restart
   * does not make a counter fall.
   */
  readonly #ended: Samples = new Map()

  constructor(own: readonly MetricSource[], pool: Pick<WorkerPool, 'workers' | 'processes'>) {
    this.#own = own
    this.#pool = pool
  }

  async prepare(): Promise<void> {
    const fetches = this.#pool.processes.map(async (process) => {
      const samples = process.report === null ? null : await process.request({ type: 'metrics' }, FETCH_MS_MAX)
      if (samples !== null) this.#latest.set(process, samples)
    })
    await Promise.all([...fetches, ...this.#own.map((source) => source.prepare?.())])
    const { processes } = this.#pool
    for (const [process, samples] of this.#latest) {
      if (processes.includes(process)) continue
      for (const sample of samples) if (sample.type !== 'gauge') add(this.#ended, sample)
      this.#latest.delete(process)
    }
  }

  portions(): MetricSource[] {
    const sums: Samples = new Map(this.#ended)
    const summing = [...this.#latest.values()].map((samples) => ({
      collect: () => {
        for (const sample of samples) add(sums, sample)
      },
    }))
    const own = this.#own.flatMap((source) => source.portions?.() ?? [source])
    const rest = (sink: MetricSink) => {
      for (const sample of sums.values()) report(sink, sample)
      this.#collectWorkers(sink)
    }
    return [
      ...summing,
      ...own.map((source) => ({ collect: (sink: MetricSink) => source.collect(adding(sink, sums)) })),
      { collect: rest },
    ]
  }

  collect(sink: MetricSink): void {
    for (const portion of this.portions()) portion.collect(sink)
  }

  #collectWorkers(sink: MetricSink): void {
    for (const { index, process, restarts } of this.#pool.workers) {
      const labels = { worker: String(index) }
      const { started = false, connections = 0, cpuSeconds = 0, residentBytes = 0 } = process?.report ?? {}
      sink.gauge('flockmq_worker_up', '1 while the worker is running and has started', started ? 1 : 0, labels)
      sink.gauge('flockmq_worker_connections', 'MQTT connections that the worker serves', connections, labels)
      sink.gauge('flockmq_worker_resident_bytes', 'Resident memory of the worker', residentBytes, labels)
      sink.counter('flockmq_worker_cpu_seconds_total', "CPU time of the worker's current process", cpuSeconds, labels)
      sink.counter('flockmq_worker_restarts_total', 'Times that the worker ended unexpectedly', restarts, labels)
    }
  }
}

/**
 * Wraps `sink` so that each metric includes the worker processes' total from `sums`. Each total is removed from `sums`
 * once it has been added.
 */
function adding(sink: MetricSink, sums: Samples): MetricSink {
  const take = (name: string, labels: MetricLabels | undefined) => {
    const key = keyOf(name, labels)
    const sample = sums.get(key)
    sums.delete(key)
    return sample
  }
  return {
    counter: (name, help, value, labels) => sink.counter(name, help, value + (take(name, labels)?.value ?? 0), labels),
    gauge: (name, help, value, labels) =>
      sink.gauge(name, help, combine(name, value, take(name, labels)?.value ?? 0), labels),
    histogram: (name, help, value, labels) => {
      const sample = take(name, labels)
      const total = sample === undefined ? new Histogram(value.bounds) : histogramOf(sample)
      total.add(value)
      sink.histogram(name, help, total, labels)
    },
  }
}

function add(sums: Samples, sample: MetricSample): void {
  const key = keyOf(sample.name, sample.labels)
  const known = sums.get(key)
  if (known === undefined) return void sums.set(key, sample)
  const sum = { ...sample, value: combine(sample.name, known.value, sample.value) }
  if (sample.buckets !== undefined) {
    sum.buckets = { ...sample.buckets, counts: sample.buckets.counts.map((n, i) => n + known.buckets!.counts[i]!) }
  }
  sums.set(key, sum)
}

function combine(name: string, a: number, b: number): number {
  return MAXIMUM.test(name) ? Math.max(a, b) : a + b
}

function report(sink: MetricSink, sample: MetricSample): void {
  const { type, name, help, value, labels } = sample
  if (type === 'histogram') sink.histogram(name, help, histogramOf(sample), labels)
  else sink[type](name, help, value, labels)
}

function histogramOf({ value, buckets }: MetricSample): Histogram {
  const histogram = new Histogram(buckets!.bounds)
  histogram.counts.set(buckets!.counts)
  histogram.sum = value
  return histogram
}

function keyOf(name: string, labels: MetricLabels = {}): string {
  return name + JSON.stringify(labels)
}
