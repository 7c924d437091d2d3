/** Draws a chart with uPlot. uPlot draws the axes, and a hook draws the lines, because each has its own times and gaps. */
import UPlot from 'uplot'
import { type Span, timeTicks } from './intervals.ts'
import { type Lane, TITLE_PIXELS } from './lanes.ts'
import type { Point, Series } from './series.ts'

export interface Scene {
  span: Span
  zone: string
  lanes: readonly Lane[]
  series: readonly Series[]
  /** The series that stands out, while the user points at it in the legend. */
  focused: Series | undefined
  /** The length of an interval if each is drawn as a level step, and otherwise null. */
  stepMs: number | null
  /** Set if lines share a lane, and must differ by more than their colour. */
  hasMarkers: boolean
  /** The area of the lines, in CSS pixels. The value axis is left of it, and the time axis below. */
  area: { left: number; width: number; height: number }
}

export const TIME_AXIS_PIXELS = 28
export const RIGHT_PIXELS = 8
/** The SVG path of each style's marker, around the origin. */
export const MARKERS = [
  'M-4 0a4 4 0 1 0 8 0a4 4 0 1 0-8 0',
  'M-3.5-3.5h7v7h-7z',
  'M0-4.8 4.8 3.6h-9.6z',
  'M0-5 5 0 0 5-5 0z',
  'M0 4.8 4.8-3.6h-9.6z',
  'M-1.6-4.6h3.2v3h3v3.2h-3v3h-3.2v-3h-3v-3.2h3z',
] as const

const MARKER_SPACING = 140
/** Points that are further apart than this are each drawn as a dot. */
const DOT_SPACING = 12

export function colourOf(style: number): string {
  return `var(--history-${style + 1})`
}

/** An interval that began before the span is drawn at the span's start. */
export function xOf({ span: { fromMs, toMs }, area }: Scene, timeMs: number): number {
  return (Math.max(0, timeMs - fromMs) / (toMs - fromMs)) * area.width
}

/** Creates the canvas in the colours of the current theme. Call the result's `draw` when the scene has changed. */
export function createCanvas(element: HTMLElement, scene: () => Scene): { draw(): void; destroy(): void } {
  // A canvas cannot use CSS variables, so an element resolves them.
  const resolve = (colour: string) => {
    element.style.color = colour
    return getComputedStyle(element).color
  }
  const palette = { lines: MARKERS.map((_, style) => resolve(colourOf(style))), surface: resolve('var(--surface)') }
  const font = `11px ${getComputedStyle(element).fontFamily}`
  const axis = { stroke: resolve('var(--muted)'), font, ticks: { show: false }, gap: 8 }
  const times = () => timeTicks(scene().span, scene().area.width, scene().zone)
  const values = () => scene().lanes.flatMap(({ ticks }) => ticks)
  const timeLabels = () =>
    times().map(({ ms, label }) =>
      xOf(scene(), ms) + label.length * 3 > scene().area.width + RIGHT_PIXELS ? '' : label,
    )
  const sizeOf = ({ area }: Scene) => ({
    width: area.left + area.width + RIGHT_PIXELS,
    height: area.height + TIME_AXIS_PIXELS,
  })
  const dataOf = ({ span, area }: Scene): UPlot.AlignedData => [
    [span.fromMs, span.toMs],
    [0, area.height],
  ]
  const exactly: UPlot.Range.Function = (_, min, max) => [min, max]
  const options: UPlot.Options = {
    ...sizeOf(scene()),
    padding: [0, RIGHT_PIXELS, 0, 0],
    legend: { show: false },
    cursor: { show: false },
    // The unit of the y scale is the pixel row, to which each lane maps its values.
    scales: { x: { time: false, range: exactly }, y: { dir: -1, range: exactly } },
    axes: [
      {
        ...axis,
        size: TIME_AXIS_PIXELS,
        grid: { stroke: resolve('var(--history-grid)'), width: 1 },
        splits: () => times().map(({ ms }) => ms),
        values: timeLabels,
      },
      {
        ...axis,
        size: () => scene().area.left,
        grid: { stroke: resolve('var(--border)'), width: 1 },
        space: 1,
        splits: () => values().map(({ y }) => y),
        values: () => values().map(({ label }) => label),
      },
    ],
    series: [{}, { paths: () => null, points: { show: false } }],
    hooks: { draw: [(plot) => drawLines(plot, scene(), palette)] },
  }
  const plot = new UPlot(options, dataOf(scene()), element)
  const draw = () =>
    plot.batch(() => {
      plot.setSize(sizeOf(scene()))
      plot.setData(dataOf(scene()))
    })
  return { draw, destroy: () => plot.destroy() }
}

function drawLines({ ctx, bbox }: UPlot, scene: Scene, palette: { lines: string[]; surface: string }): void {
  ctx.save()
  ctx.translate(bbox.left, bbox.top)
  ctx.scale(UPlot.pxRatio, UPlot.pxRatio)
  ctx.beginPath()
  ctx.rect(-5, 0, scene.area.width + 10, scene.area.height + 5)
  ctx.clip()
  // Erasing the grid behind the titles sets the lanes apart.
  for (const { top } of scene.lanes) ctx.clearRect(-1, top + 1, scene.area.width + 2, TITLE_PIXELS - 2)
  ctx.lineJoin = 'round'
  ctx.lineCap = 'round'
  // The page's own topic comes first, and is drawn last so that it is on top.
  for (const series of scene.series.toReversed()) {
    ctx.fillStyle = palette.lines[series.style]!
    ctx.strokeStyle = palette.lines[series.style]!
    const opacity = scene.focused === undefined || scene.focused === series ? 1 : 0.15
    for (const run of series.runs) drawRun(ctx, scene, series, cornersOf(run, scene), opacity)
    ctx.strokeStyle = palette.surface
    if (scene.hasMarkers) drawMarkers(ctx, scene, series)
  }
  ctx.restore()
}

/** With steps, each point is repeated at the end of its interval. */
function cornersOf(run: Point[], { stepMs, span }: Scene): Point[] {
  if (stepMs === null) return run
  return run.flatMap((point, i) => [
    point,
    { ...point, timeMs: run[i + 1]?.timeMs ?? Math.min(point.timeMs + stepMs, span.toMs) },
  ])
}

function drawRun(ctx: CanvasRenderingContext2D, scene: Scene, { lane }: Series, run: Point[], opacity: number): void {
  const { yOf } = scene.lanes[lane]!
  const [band, line] = [new Path2D(), new Path2D()]
  for (const { timeMs, max } of run) band.lineTo(xOf(scene, timeMs), yOf(max!))
  for (const { timeMs, min } of run.toReversed()) band.lineTo(xOf(scene, timeMs), yOf(min!))
  for (const { timeMs, mean } of run) line.lineTo(xOf(scene, timeMs), yOf(mean!))
  ctx.globalAlpha = 0.18 * opacity
  ctx.fill(band)
  // The outline keeps a spike visible although its interval is only a few pixels wide.
  ctx.globalAlpha = (run.length === 1 ? 0.7 : 0.5) * opacity
  ctx.lineWidth = 1
  ctx.stroke(band)
  ctx.globalAlpha = opacity
  ctx.lineWidth = 1.6
  ctx.stroke(line)
  const pixels = xOf(scene, run.at(-1)!.timeMs) - xOf(scene, run[0]!.timeMs)
  if (pixels > 4 && (scene.stepMs !== null || pixels < DOT_SPACING * (run.length - 1))) return
  for (const { timeMs, mean } of run) {
    ctx.beginPath()
    ctx.arc(xOf(scene, timeMs), yOf(mean!), 2.6, 0, 2 * Math.PI)
    ctx.fill()
  }
}

function drawMarkers(ctx: CanvasRenderingContext2D, scene: Scene, { runs, style, lane }: Series): void {
  const marker = new Path2D(MARKERS[style])
  const offset = ((style + 0.5) * MARKER_SPACING) / MARKERS.length
  // Each line gets one marker in every stretch of the axis. The stretches are staggered, so that markers do not overlap.
  let previous = -1
  for (const point of runs.flat()) {
    const x = xOf(scene, point.timeMs)
    const stretch = Math.floor((x - offset) / MARKER_SPACING)
    if (stretch === previous) continue
    previous = stretch
    ctx.save()
    ctx.translate(x, scene.lanes[lane]!.yOf(point.mean!))
    ctx.lineWidth = 2
    ctx.stroke(marker)
    ctx.fill(marker)
    ctx.restore()
  }
}
