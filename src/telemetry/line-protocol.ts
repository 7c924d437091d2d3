import type { Histogram, MetricLabels, MetricSink } from '../base/metrics.ts'

/** A request of this size is what InfluxDB's documentation advises. */
const LINES_MAX = 5_000

/**
 * Figures as InfluxDB's line protocol: a measurement for each metric, labels as tags, the figure as `value`; of a
 * histogram `count`, `sum`, and how many were at most each bound as `le_BOUND`.
 *
 * Source: "Line protocol", InfluxDB 1.8 and 2.7.
 */
export class LineWriter implements MetricSink {
  readonly #tags: string
  readonly #end: string
  readonly #batches: { body: Buffer; lines: number }[] = []
  #text = ''
  #lines = 0

  /** @param tags for every line */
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

  /** All that was written, in requests. */
  end(): { body: Buffer; lines: number }[] {
    this.#cut()
    return this.#batches
  }

  #add(name: string, fields: string, value: number, labels: MetricLabels | undefined): void {
    if (!Number.isFinite(value)) return // the protocol has no such numbers
    this.#text += `${name}${this.#tags}${tagsOf(labels)} ${fields}${this.#end}`
    if (++this.#lines >= LINES_MAX) this.#cut()
  }

  #cut(): void {
    if (this.#lines === 0) return
    this.#batches.push({ body: Buffer.from(this.#text), lines: this.#lines })
    this.#text = ''
    this.#lines = 0
  }
}

function tagsOf(labels: MetricLabels | undefined): string {
  let text = ''
  // An empty tag is an error there; a line break cannot be written at all.
  for (const name in labels) if (labels[name] !== '') text += `,${name}=${escaped(labels[name]!)}`
  return text
}

function escaped(value: string): string {
  if (!/[,= \\\n]/.test(value)) return value
  // A backslash at the end would escape what follows.
  return value.replaceAll('\n', ' ').replaceAll(/[,= ]/g, '\\$&').replace(/\\$/, '\\ ')
}
