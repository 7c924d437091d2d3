import { Registry } from 'prom-client'
import type { Histogram, MetricLabels, MetricSink } from '../base/metrics.ts'
import type { MetricReader } from './metric-reader.ts'
import { processMetrics } from './process-metrics.ts'

/** Characters of one metric that wait to become bytes. */
const TEXT_MAX = 1_024

/**
 * All figures of this node in Prometheus' text format. Nothing is kept between two scrapes: the sources' plain fields
 * are read when somebody asks, so that counting costs hot code one addition. Who asks while another scrape is under way
 * gets the same answer.
 *
 * A thousand tenants are 40,000 lines. They are written here, a slice a turn; prom-client, which would take
 * all of them in one, gives the figures of the process (bench/micro/scrape.ts).
 */
export class Exposition {
  readonly contentType = Registry.PROMETHEUS_CONTENT_TYPE
  readonly #reader: MetricReader
  readonly #process = processMetrics()
  #underWay: Promise<Buffer> | null = null

  constructor(reader: MetricReader) {
    this.#reader = reader
  }

  render(): Promise<Buffer> {
    this.#underWay ??= this.#render().finally(() => {
      this.#underWay = null
    })
    return this.#underWay
  }

  async #render(): Promise<Buffer> {
    const families = new Families()
    await this.#reader.read(families)
    return Buffer.concat([...families.bytes(), Buffer.from(await this.#process.metrics())])
  }
}

/** Lines of text by metric: all samples of one stand together, whoever gave them. */
class Families implements MetricSink {
  readonly #families = new Map<string, Family>()

  counter(name: string, help: string, value: number, labels?: MetricLabels): void {
    this.#family(name, help, 'counter').add(`${name}${textOf(labels)} ${numeral(value)}\n`)
  }

  gauge(name: string, help: string, value: number, labels?: MetricLabels): void {
    // Prometheus keeps this label for summaries.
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

/** Kept as bytes: 40,000 strings would live long enough to cost a garbage collection of their own. */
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
