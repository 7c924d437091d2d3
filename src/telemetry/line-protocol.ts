import type { Histogram, MetricLabels, MetricSink } from '../base/metrics.ts'

/** Lines per request: the batch size that the InfluxDB documentation recommends. */
const LINES_MAX = 5_000

/**
 * Formats metrics in the InfluxDB line protocol. Each metric is a measurement, with its labels as tags and a `value`
 * field. A histogram has the fields `count`, `sum`, and a cumulative `le_BOUND` per bucket.
 *
 * Source: "Line protocol", InfluxDB 1.8 and 2.7.
 */
export class LineWriter implements MetricSink {
  readonly #tags: string
  readonly #end: string
  readonly #batches: { body: Buffer; lines: number }[] = []
  #text = ''
  #lines = 0

  /** @param tags the InfluxDB tags that are added to every line */
  constructor(tags: MetricLabels, nowMs: number) {
    this.#tags = tagsOf(tags)
    this.#end = ` ${nowMs}000000\n`
  }

  counter(name: string, _help: string, value: number, labels?: MetricLabels): void {
    this.#add(name, `value=${value}`, value, labels)
  }

  gauge(name: string, _help: string, value: number, labels?: MetricLabels): void {
    this.#add(name, `value=${value}`, value, labels)
  }

  histogram(name: string, _help: string, { bounds, counts, count, sum }: Histogram, labels?: MetricLabels): void {
    let upTo = 0
    let fields = `count=${count},sum=${sum}`
    for (const [index, bound] of bounds.entries()) fields += `,le_${bound}=${(upTo += counts[index]!)}`
    this.#add(name, fields, sum, labels)
  }

  /** Returns all metric lines written so far, split into bodies for HTTP requests to InfluxDB. */
  end(): { body: Buffer; lines: number }[] {
    this.#finishBatch()
    return this.#batches
  }

  #add(name: string, fields: string, value: number, labels: MetricLabels | undefined): void {
    if (!Number.isFinite(value)) return // The InfluxDB line protocol cannot represent NaN or infinity.
    this.#text += `${name}${this.#tags}${tagsOf(labels)} ${fields}${this.#end}`
    if (++this.#lines >= LINES_MAX) this.#finishBatch()
  }

  #finishBatch(): void {
    if (this.#lines === 0) return
    this.#batches.push({ body: Buffer.from(this.#text), lines: this.#lines })
    this.#text = ''
    this.#lines = 0
  }
}

function tagsOf(labels: MetricLabels | undefined): string {
  let text = ''
  // InfluxDB rejects empty tag values, so they are omitted.
  for (const name in labels) if (labels[name] !== '') text += `,${name}=${escaped(labels[name]!)}`
  return text
}

function escaped(value: string): string {
  if (!/[,= \\\n]/.test(value)) return value
  // The line protocol cannot escape line breaks, so they become spaces. A trailing backslash would escape the separator
  // after it.
  return value.replaceAll('\n', ' ').replaceAll(/[,= ]/g, '\\$&').replace(/\\$/, '\\ ')
}
