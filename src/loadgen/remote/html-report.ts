/**
 * Renders a benchmark result as one HTML page with inline SVG plots. The page has no script and loads no other files.
 */
import { escapeText } from '../../base/text/escape.ts'
import {
  type BenchResult,
  type BenchRun,
  countsConnections,
  formatCount,
  formatMicros,
  formatSettings,
  summaryRows,
} from './result.ts'
import type { Sample } from './timeline.ts'

export const WIDTH = 880
const HEIGHT = 250
export const MARGIN = { left: 76, right: 24, top: 12, bottom: 28 }
/** The height of one row of the marks' labels. They alternate between two rows above a plot, to keep neighbours apart. */
const LABEL_HEIGHT = 16
/** The width that a label may need. Closer to the right edge, it is written to the left of its line. */
const LABEL_WIDTH = 100

const STYLE = `
:root { color-scheme: light dark; --grid: #8884; --s0: #2a78d6; --s1: #e07b1a; --s2: #9467bd }
body { font: 15px/1.5 system-ui, sans-serif; max-width: ${WIDTH}px; margin: 2rem auto; padding: 0 1rem }
h1 { font-size: 1.5rem } h2 { font-size: 1.1rem; margin: 1.6rem 0 0 }
th { text-align: left; vertical-align: top; padding-right: 1.5rem; white-space: nowrap } td { overflow-wrap: anywhere }
svg { width: 100%; height: auto } text { fill: currentColor; font-size: 12px } line { stroke: var(--grid) }
path { fill: none; stroke: currentColor; stroke-width: 2; stroke-linejoin: round; stroke-linecap: round }
rect { fill: #8882 } .legend { margin: 0 } .legend span { margin-right: 1rem; font-weight: 600 }
.s0 { color: var(--s0) } .s1 { color: var(--s1) } path.s1 { stroke-dasharray: 5 5 } .s2 { color: var(--s2) }
circle { fill: currentColor; stroke: currentColor; stroke-width: 2 } circle.missed { fill: Canvas }
line.mark { stroke: currentColor; stroke-dasharray: 2 4 } .steps { overflow-x: auto }
.steps td { padding-right: 1.5rem; white-space: nowrap } .steps td:last-child { padding: 0; white-space: normal; min-width: 12rem }`

/** One interval of a plot's time axis. */
type Interval = Pick<Sample, 'at' | 'seconds'> & Partial<Pick<Sample, 'phase'>>

/** An event that every plot shows as a labelled vertical line. */
export interface Mark {
  /** Seconds since the run began. */
  at: number
  label: string
}

export interface Plot<Step = Sample> {
  title: string
  /**
   * The lines of the plot, by name. Each function returns its line's value for a sample, or undefined to leave a gap.
   */
  lines: Record<string, (sample: Step) => number | undefined>
  format(value: number): string
}

export const latencyPlot: Plot<Pick<Sample, 'latencyMicros'>> = {
  title: 'Latency',
  lines: { p50: (s) => s.latencyMicros?.p50, p99: (s) => s.latencyMicros?.p99, max: (s) => s.latencyMicros?.max },
  format: formatMicros,
}

export function htmlReport(result: BenchResult): string {
  return htmlPage(result, summaryRows(result), plotsOf(result), result.timeline)
}

export function htmlPage<Step extends Interval>(
  result: BenchRun,
  summary: readonly [string, string][],
  plots: readonly Plot<Step>[],
  samples: readonly Step[],
  marks: readonly Mark[] = [],
): string {
  const isShaded = samples.some(({ phase }) => phase === 'measuring')
  const note = isShaded ? '<p>The shaded part of each plot is the measured window.</p>' : ''
  const events = marks.map(({ at, label }) => `${at.toFixed(0)} s: ${label}`).join('; ')
  const rows: readonly [string, string][] = marks.length === 0 ? summary : [...summary, ['events', events]]
  return htmlDocument(result, rows, [note, ...plots.map((plot) => renderPlot(plot, samples, marks))].join('\n'))
}

/** @param body the HTML that follows the summary, with its text already escaped */
export function htmlDocument(result: BenchRun, summary: readonly [string, string][], body: string): string {
  const title = escapeHtml(`flockmq bench ${result.scenario}`)
  const rows: [string, string][] = [
    ...summary,
    ['brokers', result.urls.join(', ')],
    ['started', result.startedAt],
    ['settings', formatSettings(result)],
    ['topics', result.topicPrefix],
  ]
  return `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'">
<title>${title}</title>
<style>${STYLE}</style>
<h1>${title}</h1>
<table>
${rows.map(([name, value]) => `<tr><th>${escapeHtml(name)}</th><td>${escapeHtml(value)}</td></tr>`).join('\n')}
</table>
${body}
</html>
`
}

function plotsOf({ scenario }: BenchResult): Plot[] {
  const throughput: Plot = countsConnections(scenario)
    ? { title: 'Connections per second', lines: { accepted: (s) => s.receivedPerSecond }, format: formatCount }
    : {
        title: 'Throughput, in messages per second',
        lines: { received: (s) => s.receivedPerSecond, sent: (s) => s.sentPerSecond },
        format: formatCount,
      }
  return [
    throughput,
    latencyPlot,
    { title: 'Clients', lines: { connected: (s) => s.connections }, format: formatCount },
  ]
}

function renderPlot<Step extends Interval>(
  { title, lines, format }: Plot<Step>,
  samples: readonly Step[],
  marks: readonly Mark[],
): string {
  const readers = Object.values(lines)
  const highest = samples.reduce((most, sample) => Math.max(most, ...readers.map((read) => read(sample) ?? 0)), 5)
  const yTicks = ticks(highest)
  const seconds = samples.at(-1)?.at ?? 1
  const bottom = HEIGHT - MARGIN.bottom
  const x = (at: number) => round(MARGIN.left + (at / seconds) * (WIDTH - MARGIN.left - MARGIN.right))
  const y = (value: number) => round(bottom - (value / yTicks.at(-1)!) * (bottom - MARGIN.top))

  const measured = samples.filter(({ phase }) => phase === 'measuring')
  const shading = measured.slice(0, 1).map((first) => {
    const left = x(first.at - first.seconds)
    const width = round(x(measured.at(-1)!.at) - left)
    return `<rect x="${left}" y="${MARGIN.top}" width="${width}" height="${bottom - MARGIN.top}"/>`
  })
  const yAxis = yTicks.map(
    (value) =>
      `<line x1="${x(0)}" x2="${x(seconds)}" y1="${y(value)}" y2="${y(value)}"/>` +
      `<text x="${x(0) - 8}" y="${y(value) + 4}" text-anchor="end">${value === 0 ? 0 : format(value)}</text>`,
  )
  const xAxis = ticks(seconds)
    .filter((at) => at <= seconds)
    .map((at) => `<text x="${x(at)}" y="${bottom + 20}" text-anchor="middle">${at} s</text>`)
  // Draw each sample as a horizontal line across its time interval, so that even a benchmark phase with a single sample
  // is visible.
  const paths = readers.map((read, i) => {
    const steps = samples.map((sample, at) => {
      const value = read(sample)
      if (value === undefined) return ''
      const follows = at > 0 && read(samples[at - 1]!) !== undefined
      return `${follows ? 'L' : 'M'}${x(sample.at - sample.seconds)} ${y(value)}H${x(sample.at)}`
    })
    return `<path class="s${i}" d="${steps.join('')}"/>`
  })
  const events = marks.map(({ at, label }, i) => renderMark(label, x(Math.min(at, seconds)), i % 2))
  const headroom = Math.min(marks.length, 2) * LABEL_HEIGHT
  const legend = Object.keys(lines).map((name, i) => `<span class="s${i}">${i === 1 ? '╌' : '━'} ${name}</span>`)
  return `<h2>${title}</h2>
<p class="legend">${legend.join('')}</p>
<svg viewBox="0 ${-headroom} ${WIDTH} ${HEIGHT + headroom}" role="img" aria-label="${title}">
${[...shading, ...yAxis, ...xAxis, ...events, ...paths].join('\n')}
</svg>`
}

function renderMark(label: string, x: number, row: number): string {
  const top = -(row + 1) * LABEL_HEIGHT
  const [offset, anchor] = x > WIDTH - LABEL_WIDTH ? [-5, 'end'] : [5, 'start']
  return (
    `<line class="mark" x1="${x}" x2="${x}" y1="${top}" y2="${HEIGHT - MARGIN.bottom}"/>` +
    `<text x="${round(x + offset)}" y="${top + 12}" text-anchor="${anchor}">${escapeHtml(label)}</text>`
  )
}

/** Returns round axis values from 0 to at least `highest`, in about five steps of 1, 2 or 5 times a power of ten. */
function ticks(highest: number): number[] {
  const power = 10 ** Math.floor(Math.log10(highest / 5))
  const step = power * ([1, 2, 5].find((factor) => factor * power * 6 >= highest) ?? 10)
  return Array.from({ length: Math.ceil(highest / step) + 1 }, (_, i) => Number((i * step).toPrecision(6)))
}

export function round(pixels: number): number {
  return Math.round(pixels * 10) / 10
}

export function escapeHtml(text: string): string {
  return escapeText(text).replace(/[&<>"']/g, (character) => `&#${character.charCodeAt(0)};`)
}
