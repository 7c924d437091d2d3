import type { VNode } from 'preact'
import { useLayoutEffect, useRef, useState } from 'preact/hooks'
import UPlot from 'uplot'
import { formatClock, formatCompact, formatDateTime } from '../format.ts'
import { theme } from '../shell/theme.ts'
import { useStore } from '../store.ts'
import { Text } from './text.tsx'

interface ChartSeries {
  label: string
  /** The line's value at each of the chart's `times`. Null leaves a gap in the line. */
  values: readonly (number | null)[]
}

interface ChartProps {
  /** The accessible name of the chart. */
  label: string
  /** The time of each data point in the chart, ascending, in milliseconds since 1970. */
  times: readonly number[]
  series: readonly ChartSeries[]
  /** Formats a value for the legend and the axis. */
  format?: (value: number | null | undefined) => string
  height?: number
  /** Charts with the same group name move their cursors together. */
  group?: string
  /** The text that is shown while the chart has no data. */
  empty?: string
}

const COLOURS = 6
/** Lines also differ in their dash pattern, so that colour is not the only signal. */
const DASHES = [[], [6, 3], [2, 2], [8, 3, 2, 3], [4, 4]]
const FONT = '11px system-ui, sans-serif'
const DAY_MS = 86_400_000
const DATE = new Intl.DateTimeFormat('en-US', { month: 'short', day: 'numeric' })

const colourOf = (index: number) => `var(--series-${(index % COLOURS) + 1})`
const dashOf = (index: number) => DASHES[index % DASHES.length]!

/** A line chart over time. Its legend shows the latest values, or those under the pointer. */
export function Chart(props: ChartProps): VNode {
  const { label, times, series, format = formatCompact, height = 170, group, empty = 'No data yet' } = props
  const box = useRef<HTMLDivElement>(null)
  const plot = useRef<UPlot | null>(null)
  const latest = useRef(props)
  latest.current = props
  const [cursor, setCursor] = useState<number | null>(null)
  const shape = [useStore(theme), series.length, height, group]

  useLayoutEffect(() => {
    const element = box.current!
    const options = optionsOf(element, height, () => latest.current, setCursor)
    const created = new UPlot(options, dataOf(latest.current), element)
    plot.current = created
    const observer = new ResizeObserver(() => {
      if (element.clientWidth !== created.width) created.setSize({ width: element.clientWidth, height })
    })
    observer.observe(element)
    return () => {
      observer.disconnect()
      created.destroy()
    }
  }, shape)
  useLayoutEffect(() => {
    const data = dataOf(props)
    if (data.some((column, i) => column !== plot.current!.data[i])) plot.current!.setData(data)
  })

  const pointed = cursor === null ? undefined : times[cursor]
  const index = pointed === undefined ? times.length - 1 : cursor!
  const isEmpty = series.every(({ values }) => values.every((value) => value === null))
  return (
    <div class="chart">
      <div class="chart-legend">
        {series.map(({ label: name, values }, i) => (
          <span key={name}>
            <svg aria-hidden="true">
              <path d="M0 4h18" style={{ stroke: colourOf(i) }} stroke-dasharray={dashOf(i).join(' ') || undefined} />
            </svg>
            <Text value={name} max={48} /> <strong>{format(values[index])}</strong>
          </span>
        ))}
        {series.length === 0 && '\u00a0'}
      </div>
      <div class="chart-plot">
        <div ref={box} role="img" aria-label={label} style={{ height: `${height}px` }} />
        {pointed !== undefined && <div class="chart-time">{pointerLabel(pointed)}</div>}
        {isEmpty && (
          <div class="chart-empty">
            <span>{empty}</span>
          </div>
        )}
      </div>
    </div>
  )
}

function dataOf({ times, series }: ChartProps): UPlot.AlignedData {
  return [times, ...series.map(({ values }) => values)] as unknown as UPlot.AlignedData
}

function optionsOf(
  element: HTMLElement,
  height: number,
  props: () => ChartProps,
  onCursor: (index: number | null) => void,
): UPlot.Options {
  const { series, group } = props()
  // A canvas cannot use colours that are CSS variables. To get the actual colour, set it on the DOM element and read
  // the computed style.
  const resolve = (colour: string) => {
    element.style.color = colour
    return getComputedStyle(element).color
  }
  const axis = { stroke: resolve('var(--muted)'), font: FONT, ticks: { show: false } }
  const grid = { stroke: resolve('var(--border)'), width: 1 }
  const line = (_: ChartSeries, i: number): UPlot.Series => {
    const stroke = resolve(colourOf(i))
    const fill = i === 0 ? { fill: stroke.replace('rgb(', 'rgba(').replace(')', ', 0.1)') } : {}
    const points = { show: false, size: 4, fill: stroke, filter: isolatedPoints }
    return { stroke, width: 1.5, dash: dashOf(i).map((length) => length * devicePixelRatio), points, ...fill }
  }
  const valueLabels = (_: UPlot, splits: number[]) => {
    const labels = splits.map((value) => (props().format ?? formatCompact)(value))
    // A format that rounds would put the label "1" at 0.5, so only whole numbers get a label then.
    const isRounded = new Set(labels).size < labels.length
    const kept = labels.map((text, i) => (isRounded && !Number.isInteger(splits[i]) ? '' : text))
    return kept.map((text, i) => (text === kept[i - 1] ? '' : text))
  }
  const range: UPlot.Range.Function = (_, min: number | null, max: number | null) => {
    if (min === null || max === null) return [0, 1]
    return [Math.min(0, min), max > 0 ? max * 1.1 : 1]
  }
  return {
    width: element.clientWidth,
    height,
    ms: 1,
    padding: [8, 4, 0, 0],
    legend: { show: false },
    select: { show: false, left: 0, top: 0, width: 0, height: 0 },
    cursor: {
      y: false,
      drag: { x: false, y: false },
      points: { size: 7 },
      ...(group !== undefined && { sync: { key: group } }),
    },
    scales: {
      x: { range: (_, min, max) => (spansTime(props().times) ? [min, max] : aroundOf(props().times[0])) },
      y: { range },
    },
    axes: [
      { ...axis, grid: { show: false }, size: 24, gap: 6, space: 58, values: timeLabels },
      { ...axis, grid, space: 28, values: valueLabels, size: (_, labels) => widthOf(labels) },
    ],
    series: [{}, ...series.map(line)],
    hooks: { setCursor: [({ cursor }) => onCursor(cursor.idx ?? null)] },
  }
}

function spansTime(times: ArrayLike<number>): boolean {
  return times.length > 1 && times[0] !== times[times.length - 1]
}

/**
 * Returns the time axis for a chart with fewer than two different times. The axis spans one minute, and ends at the only
 * time or at the current time.
 */
function aroundOf(time = Date.now()): [number, number] {
  return [time - 60_000, time]
}

function pointerLabel(time: number): string {
  return new Date(time).toDateString() === new Date().toDateString() ? formatClock(time) : formatDateTime(time)
}

/** A label at midnight shows the month and day instead of the time. */
function timeLabels(plot: UPlot, splits: number[], _axis: number, _space: number, stepMs: number): string[] {
  return splits.map((time) => {
    if (stepMs < 1000 && time % 1000 !== 0) return ''
    const clock = formatClock(time)
    const isDate = stepMs >= DAY_MS || (stepMs >= 60_000 && clock === '00:00:00')
    const text = isDate ? DATE.format(time) : clock.slice(0, stepMs < 60_000 ? 8 : 5)
    const isClipped = plot.valToPos(time, 'x') + text.length * 3 > plot.bbox.width / devicePixelRatio
    return isClipped ? '' : text
  })
}

function widthOf(labels: string[] | null): number {
  return Math.max(48, ...(labels ?? []).map((text) => 10 + text.length * 6.5))
}

/**
 * Returns the indexes of the chart's values that have a gap on both sides. A line needs two adjacent values at
 * different times, so it cannot show these.
 */
function isolatedPoints({ data }: UPlot, seriesIndex: number): number[] | null {
  const values = data[seriesIndex] as (number | null)[]
  const isMissing = (i: number) => (values[i] ?? null) === null
  const isIsolated = (i: number) => !spansTime(data[0]) || (isMissing(i - 1) && isMissing(i + 1))
  const found = values.flatMap((_, i) => (!isMissing(i) && isIsolated(i) ? [i] : []))
  return found.length === 0 ? null : found
}
