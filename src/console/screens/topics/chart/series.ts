/** Turns a snapshot into lines, and decides where a line has a gap. */
import { combine, NO_VALUES, type Snapshot, type Statistics } from './snapshot.ts'

export interface Point extends Statistics {
  timeMs: number
}

/** One field of one topic. */
export interface Series {
  topic: string
  field: string
  /** The index of the field, which has a lane of its own. */
  lane: number
  /** The index of the colour and marker. They identify the topic, or the field if there is only one topic. */
  style: number
  /** The runs of intervals that a line connects. Each interval has a number. */
  runs: Point[][]
  total: Statistics
}

/** The device's period at a point is estimated from this many neighbouring points, because it can change. */
const NEIGHBOURS = 9
/** A pause of more than this many periods is a gap. One lost message is not. */
const PERIODS_MAX = 2.5

export function seriesOf({ topics, fields, rows, interval, steps }: Snapshot): Series[] {
  return fields.flatMap((field, lane) =>
    topics.map((topic, at) => {
      const all = rows.filter((row) => row.topic === topic).map((row) => ({ ...row.fields[lane]!, timeMs: row.timeMs }))
      const points = all.filter(({ mean }) => mean !== null)
      const runs = steps ? splitAtEmpty(points, interval.ms) : splitAtGaps(points, interval.ms)
      const total = all.reduce<Statistics>(combine, NO_VALUES)
      return { topic, field, lane, style: topics.length > 1 ? at : lane, runs, total }
    }),
  )
}

/** With steps, an interval is empty only while the value is unknown. A change of the clock can lengthen one by half. */
function splitAtEmpty(points: Point[], intervalMs: number): Point[][] {
  return splitAfter(points, (i) => points[i + 1]!.timeMs - points[i]!.timeMs > 1.5 * intervalMs)
}

/** An empty interval is a gap only if the device would normally have sent something in it. */
export function splitAtGaps<Each extends Pick<Point, 'timeMs' | 'count'>>(
  points: Each[],
  intervalMs: number,
): Each[][] {
  // Rounding counts a day of 23 or 25 hours as one interval.
  const steps = points
    .slice(1)
    .map(({ timeMs }, i) => Math.max(1, Math.round((timeMs - points[i]!.timeMs) / intervalMs)))
  const counts = points.map(({ count }) => count)
  const isGapAfter = (i: number) => {
    if (steps[i] === 1) return false
    const period = medianAround(steps, i)
    const fillsEveryInterval = period === 1 && medianAround(counts, i) > PERIODS_MAX
    return fillsEveryInterval || steps[i]! > PERIODS_MAX * period
  }
  return splitAfter(points, isGapAfter)
}

function splitAfter<Each>(points: Each[], isGapAfter: (index: number) => boolean): Each[][] {
  const runs: Each[][] = []
  for (const [i, point] of points.entries()) {
    if (i === 0 || isGapAfter(i - 1)) runs.push([])
    runs.at(-1)!.push(point)
  }
  return runs
}

function medianAround(values: readonly number[], at: number): number {
  const start = Math.max(0, Math.min(at - (NEIGHBOURS >> 1), values.length - NEIGHBOURS))
  const sorted = values.slice(start, start + NEIGHBOURS).sort((a, b) => a - b)
  return sorted[(sorted.length - 1) >> 1]!
}

/** Returns the point of a series that is nearest to a time, unless that time is in a gap by more than `slackMs`. */
export function pointNear({ runs }: Series, timeMs: number, slackMs: number): Point | undefined {
  const near = runs.filter((run) => run[0]!.timeMs - slackMs <= timeMs && timeMs <= run.at(-1)!.timeMs + slackMs).flat()
  const distance = (point: Point) => Math.abs(point.timeMs - timeMs)
  return near.length === 0 ? undefined : near.reduce((best, each) => (distance(each) < distance(best) ? each : best))
}
