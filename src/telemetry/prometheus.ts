import type { Histogram, MetricLabels, MetricSink } from '../base/metrics.ts'
import type { MetricReader } from './metric-reader.ts'
import { processMetrics } from './process-metrics.ts'

/** A metric's text is converted to a Buffer whenever it reaches this many characters. */
const TEXT_MAX = 1_024

/**
 * Renders this node's metrics in the Prometheus text format. Sources keep plain number fields that are read at scrape
 * time, so counting costs the hot path one addition. Concurrent scrapes share one result.
 *
 * A thousand tenants produce 40,000 lines. prom-client would format them in one event loop turn, so this class formats
 * them in time slices and uses prom-client only for the process metrics (bench/micro/scrape.ts).
 */
export class Exposition {
  readonly contentType = 'text/plain; version=0.0.4; charset=utf-8'
  readonly #reader: MetricReader
  #inFlight: Promise<Buffer> | null = null

  constructor(reader: MetricReader) {
    this.#reader = reader
  }

  render(): Promise<Buffer> {
    this.#inFlight ??= this.#render().finally(() => {
      this.#inFlight = null
    })
    return this.#inFlight
  }

  async #render(): Promise<Buffer> {
    const families = new Families()
    await this.#reader.read(families)
    return Buffer.concat([...families.bytes(), Buffer.from(await processMetrics().metrics())])
  }
}

/** Groups samples by metric name, as the text format requires, even if they come from different sources. */
class Families implements MetricSink {
  readonly #families = new Map<string, Family>()

  counter(name: string, help: string, value: number, labels?: MetricLabels): void {
    this.#family(name, help, 'counter').add(`${name}${textOf(labels)} ${numeral(value)}\n`)
  }

  gauge(name: string, help: string, value: number, labels?: MetricLabels): void {
    // Prometheus reserves the `quantile` label for summaries.
    const type = labels?.quantile === undefined ? 'gauge' : 'summary'
    this.#family(name, help, type).add(`${name}${textOf(labels)} ${numeral(value)}\n`)
  }

  histogram(name: string, help: string, value: Histogram, labels?: MetricLabels): void {
    const family = this.#family(name, help, 'histogram')
    let count = 0
    for (const [index, bound] of value.bounds.entries()) {
      count += value.counts[index]!
      family.add(`${name}_bucket${textOf({ ...labels, le: String(bound) })} ${count}\n`)
    }
    count += value.counts.at(-1)!
    family.add(`${name}_bucket${textOf({ ...labels, le: '+Inf' })} ${count}\n`)
    family.add(`${name}_sum${textOf(labels)} ${numeral(value.sum)}\n${name}_count${textOf(labels)} ${count}\n`)
  }

  bytes(): Buffer[] {
    return [...this.#families.values()].flatMap((family) => family.bytes())
  }

  #family(name: string, help: string, type: string): Family {
    let family = this.#families.get(name)
    if (family === undefined) this.#families.set(name, (family = new Family(name, help, type)))
    return family
  }
}

/**
 * Collects the Prometheus text lines of one metric during a scrape. A large scrape has 40,000 lines. Kept as strings,
 * they would cause an extra garbage collection, so they are moved into Buffers.
 */
class Family {
  readonly #full: Buffer[] = []
  #text: string

  constructor(name: string, help: string, type: string) {
    const sentence = help.replaceAll('\\', '\\\\').replaceAll('\n', '\\n')
    this.#text = `# HELP ${name} ${sentence}\n# TYPE ${name} ${type}\n`
  }

  add(lines: string): void {
    this.#text += lines
    if (this.#text.length < TEXT_MAX) return
    this.#full.push(Buffer.from(this.#text))
    this.#text = ''
  }

  bytes(): Buffer[] {
    return [...this.#full, Buffer.from(`${this.#text}\n`)]
  }
}

function textOf(labels: MetricLabels | undefined): string {
  let text = ''
  for (const name in labels) text += `${text === '' ? '{' : ','}${name}="${escaped(labels[name]!)}"`
  return text === '' ? '' : `${text}}`
}

function escaped(value: string): string {
  if (!/[\\"\n]/.test(value)) return value
  return value.replaceAll('\\', '\\\\').replaceAll('"', '\\"').replaceAll('\n', '\\n')
}

function numeral(value: number): string {
  if (Number.isFinite(value)) return String(value)
  return Number.isNaN(value) ? 'NaN' : value > 0 ? '+Inf' : '-Inf'
}
