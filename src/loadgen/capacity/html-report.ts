/** The HTML report of `flockmq bench capacity`: a chart of latency against rate, and a table of the steps. */
import { escapeHtml, htmlDocument, MARGIN, round, WIDTH } from '../remote/html-report.ts'
import { formatCount, formatMicros } from '../remote/result.ts'
import { type CapacityResult, capacityRows, STEP_COLUMNS, stepCells } from './result.ts'

const HEIGHT = 380
const AREA = { left: MARGIN.left, right: WIDTH - 40, top: 24, bottom: HEIGHT - 48 }
const PERCENTILES = ['p99', 'p50'] as const
const TICKS_MAX = 12

interface Axis {
  ticks: number[]
  position(value: number): number
}

export function capacityHtml(result: CapacityResult): string {
  const row = (tag: string, cells: readonly string[]) =>
    `<tr>${cells.map((cell) => `<${tag}>${escapeHtml(cell)}</${tag}>`).join('')}</tr>`
  const body = `<h2>Latency against rate</h2>
<p class="legend"><span class="s0">━ p99</span><span class="s1">╌ p50</span><span>● held</span><span>○ missed</span></p>
<svg viewBox="0 0 ${WIDTH} ${HEIGHT}" role="img" aria-label="Latency against rate">
${renderChart(result).join('\n')}
</svg>
<h2>Steps</h2>
<div class="steps"><table>
${[row('th', STEP_COLUMNS), ...result.steps.map((step) => row('td', stepCells(step)))].join('\n')}
</table></div>`
  return htmlDocument(result, capacityRows(result), body)
}

function renderChart({ steps, targetMs, heldPerSecond }: CapacityResult): string[] {
  const { left, right, top, bottom } = AREA
  const points = steps
    .flatMap(({ rate, miss, latencyMicros }) => (latencyMicros === null ? [] : [{ rate, miss, ...latencyMicros }]))
    .sort((a, b) => a.rate - b.rate)
  const target = targetMs * 1000
  const { ticks: rates, position: x } = logAxis(
    steps.map(({ rate }) => rate),
    left,
    right,
  )
  const { ticks: latencies, position: y } = logAxis(
    [target, ...points.flatMap(({ p50, p99 }) => [p50, p99])],
    bottom,
    top,
  )
  const horizontal = (at: number, kind: string) =>
    `<line class="${kind}" x1="${left}" x2="${right}" y1="${at}" y2="${at}"/>`
  const vertical = (at: number, kind: string) =>
    `<line class="${kind}" x1="${at}" x2="${at}" y1="${top}" y2="${bottom}"/>`
  // Of two steps at one rate, the line goes through the second, which decided.
  const deciding = points.filter(({ rate }, i) => rate !== points[i + 1]?.rate)
  const series = PERCENTILES.flatMap((name, i) => [
    `<path class="s${i}" d="${deciding.map((point, at) => `${at === 0 ? 'M' : 'L'}${x(point.rate)} ${y(point[name])}`).join('')}"/>`,
    ...points.map(
      (point) =>
        `<circle class="s${i} ${point.miss === null ? 'held' : 'missed'}" cx="${x(point.rate)}" cy="${y(point[name])}" r="3.5">` +
        `<title>${formatCount(point.rate)} messages/s: ${name} ${formatMicros(point[name])}</title></circle>`,
    ),
  ])
  return [
    ...latencies.map(
      (micros) => horizontal(y(micros), 'grid') + label(left - 8, y(micros) + 4, formatMicros(micros), 'end'),
    ),
    ...rates.map((rate) => vertical(x(rate), 'grid') + label(x(rate), bottom + 20, formatCount(rate))),
    label((left + right) / 2, bottom + 42, 'messages per second (both axes are logarithmic)'),
    horizontal(y(target), 'mark') + label(left + 6, y(target) - 6, `target ${formatMicros(target)}`, 'start'),
    ...(heldPerSecond === null
      ? []
      : [vertical(x(heldPerSecond), 'mark') + label(x(heldPerSecond), top - 8, `held ${formatCount(heldPerSecond)}`)]),
    ...series,
  ]
}

function label(x: number, y: number, text: string, anchor = 'middle'): string {
  return `<text x="${x}" y="${round(y)}" text-anchor="${anchor}">${text}</text>`
}

/** Returns an axis that covers the values, with ticks at 1, 2 and 5 times a power of ten, or only at the powers. */
function logAxis(values: readonly number[], fromPixel: number, toPixel: number): Axis {
  const [lowest, highest] = [Math.max(1, Math.min(...values)), Math.max(...values)]
  const ticksAt = (factors: number[]) => {
    const all = Array.from({ length: 10 }, (_, power) => factors.map((factor) => factor * 10 ** power)).flat()
    return all.slice(
      all.findLastIndex((tick) => tick <= lowest),
      all.findIndex((tick) => tick > highest) + 1,
    )
  }
  const fine = ticksAt([1, 2, 5])
  const ticks = fine.length <= TICKS_MAX ? fine : ticksAt([1])
  const share = (value: number) => Math.log(Math.max(1, value) / ticks[0]!) / Math.log(ticks.at(-1)! / ticks[0]!)
  return { ticks, position: (value) => round(fromPixel + share(value) * (toPixel - fromPixel)) }
}
