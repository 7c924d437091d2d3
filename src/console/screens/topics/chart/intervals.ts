/** Chooses the interval of a chart's points, and the ticks of its time axis. */
import { formatWall, fromWall, toWall } from '../../../time-zone.ts'

export interface Span {
  fromMs: number
  toMs: number
}

export interface Interval {
  ms: number
  /** As the API takes it, such as `30m`. */
  every: string
  label: string
}

const HOUR_MS = 3_600_000
const DAY_MS = 24 * HOUR_MS
const PIXELS_PER_POINT = 2
const PIXELS_PER_TICK = 72
const MONTHS = ['Jan', 'Feb', 'Mar', 'Apr', 'May', 'Jun', 'Jul', 'Aug', 'Sep', 'Oct', 'Nov', 'Dec']
/** 5 January 1970, the first Monday of Unix time. */
const MONDAY_MS = 4 * DAY_MS

const UNITS = [
  ['ms', 'ms', 1, [10, 20, 50, 100, 200, 500]],
  ['s', 's', 1000, [1, 2, 5, 10, 15, 30]],
  ['m', 'min', 60_000, [1, 2, 5, 10, 15, 30]],
  ['h', 'h', HOUR_MS, [1, 2, 3, 6, 12]],
  ['d', 'day', DAY_MS, [1]],
  ['d', 'days', DAY_MS, [7]],
] as const

const INTERVALS: readonly Interval[] = UNITS.flatMap(([unit, word, unitMs, counts]) =>
  counts.map((count) => ({ ms: count * unitMs, every: `${count}${unit}`, label: `${count} ${word}` })),
)

/** Returns the shortest interval that leaves each point its pixels. */
export function chooseInterval(lengthMs: number, width: number): Interval {
  return INTERVALS.find(({ ms }) => lengthMs / ms <= width / PIXELS_PER_POINT) ?? INTERVALS.at(-1)!
}

/** Returns the smallest unit that a time needs to name an interval. */
export function unitOf({ ms }: Interval): 'ms' | 'second' | 'minute' {
  return ms < 1000 ? 'ms' : ms < 60_000 ? 'second' : 'minute'
}

/** Multiplies the length of a span, and centres it on a time. */
export function scaled({ fromMs, toMs }: Span, factor: number, centreMs = (fromMs + toMs) / 2): Span {
  const halfMs = ((toMs - fromMs) * factor) / 2
  return { fromMs: centreMs - halfMs, toMs: centreMs + halfMs }
}

/** Moves a span by a share of its length. */
export function moved(span: Span, share: number): Span {
  return scaled(span, 1, span.fromMs + (span.toMs - span.fromMs) * (0.5 + share))
}

/** Returns the ticks of a time axis, at round times of the zone's clock. */
export function timeTicks(span: Span, width: number, zone: string): { ms: number; label: string }[] {
  const neededMs = ((span.toMs - span.fromMs) * PIXELS_PER_TICK) / Math.max(width, PIXELS_PER_TICK)
  const stepMs = [...INTERVALS.map(({ ms }) => ms), 2 * DAY_MS, 14 * DAY_MS]
    .sort((a, b) => a - b)
    .find((ms) => ms >= neededMs)
  const times = stepMs === undefined ? monthStarts(span, neededMs, zone) : clockTimes(span, stepMs, zone)
  return [...new Set(times)]
    .filter((ms) => ms >= span.fromMs && ms <= span.toMs)
    .map((ms) => ({ ms, label: labelOf(formatWall(ms, zone), stepMs) }))
}

function clockTimes({ fromMs, toMs }: Span, stepMs: number, zone: string): number[] {
  const wall = toWall(fromMs, zone)
  const first = Math.floor((wall - MONDAY_MS) / stepMs) * stepMs + MONDAY_MS
  const walls = Array.from({ length: Math.ceil((toMs - fromMs) / stepMs) + 3 }, (_, i) => first + i * stepMs)
  // Short steps follow elapsed time, so that a repeated hour has its ticks twice. Longer ones follow the clock.
  return walls.map((each) => (stepMs <= HOUR_MS ? each - wall + fromMs : fromWall(each, zone)))
}

function monthStarts({ fromMs, toMs }: Span, neededMs: number, zone: string): number[] {
  const needed = neededMs / (30 * DAY_MS)
  const step = [1, 2, 3, 6].find((months) => months >= needed) ?? 12 * Math.ceil(needed / 12)
  const date = new Date(`${formatWall(fromMs, zone).slice(0, 4)}-01-01`)
  const times: number[] = []
  for (; date.getTime() <= toMs + DAY_MS; date.setUTCMonth(date.getUTCMonth() + step)) {
    times.push(fromWall(date.getTime(), zone))
  }
  return times
}

/** A tick at midnight shows the date instead of the time, and a tick for January shows the year. */
function labelOf(wall: string, stepMs: number | undefined): string {
  const month = MONTHS[Number(wall.slice(5, 7)) - 1]!
  if (stepMs === undefined) return month === 'Jan' ? wall.slice(0, 4) : month
  if (stepMs >= DAY_MS || wall.endsWith('T00:00:00.000')) return `${month} ${Number(wall.slice(8, 10))}`
  return wall.slice(11, stepMs < 1000 ? 22 : stepMs < 60_000 ? 19 : 16)
}
