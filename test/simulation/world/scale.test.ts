import { expect, test } from 'vitest'
import { fewerInCi } from '../../suite/long.ts'
import { seeds } from '../simulator/seeds.ts'
import { formatScale, SCALE_DEFAULTS, type ScaleOptions, simulateScale } from './scale.ts'

type Work = readonly [frames: number, entries: number, syncs: number]

interface Bounds extends Partial<ScaleOptions> {
  nodes: number
  /** The most RPC frames that an idle node sends in a second. */
  idleFrames: number
  /** The most work for each persistent message, and for each arrival. */
  message: Work
  arrival: Work
  rangesMax: number
  /** The fewest messages per second, so that no bound is met by carrying less. */
  carries: number
}

/** Each bound is about a third above the count of seed 1. `npm run sim -- scale` prints the counts. */
const BOUNDS: readonly Bounds[] = [
  { nodes: 3, idleFrames: 29, message: [1.4, 0.046, 0.14], arrival: [14, 0.8, 2.0], rangesMax: 1, carries: 45 },
  {
    nodes: 6,
    idleFrames: 38,
    message: [3.2, 0.09, 0.28],
    arrival: [32, 0.7, 2.1],
    rangesMax: 3,
    carries: 100,
    devices: 200,
  },
  {
    nodes: 12,
    idleFrames: 55,
    message: [14, 0.58, 1.75],
    arrival: [82, 0.76, 3.1],
    rangesMax: 3,
    carries: 75,
    rate: 80,
  },
  {
    nodes: 32,
    idleFrames: 105,
    message: [90, 1.2, 3.6],
    arrival: [320, 0.7, 4.8],
    rangesMax: 1,
    carries: 38,
    rate: 40,
    windowSeconds: 10,
  },
]

for (const seed of seeds(1)) {
  const name = `$nodes nodes come to rest, and their work is bounded, seed=${seed}`
  test.each(fewerInCi(BOUNDS, 2))(name, { timeout: 900_000 }, async (bounds) => {
    const { idleFrames, message, arrival, rangesMax, carries, ...given } = bounds
    const timeline: string[] = []
    const result = await simulateScale({ ...SCALE_DEFAULTS, seconds: 90, ...given, seed }, (line) =>
      timeline.push(line),
    )
    const missed = [...result.faults, ...result.lateActions]
    const atMost = (what: string, count: number, bound: number) => {
      if (!(count <= bound)) missed.push(`${what}: ${count.toPrecision(3)} is above ${bound}`)
    }
    atMost('frames per idle node and second', result.idle.frames, idleFrames)
    atMost('inbox ranges', result.inboxRanges, rangesMax)
    for (const [i, count] of (['frames', 'entries', 'syncs'] as const).entries()) {
      atMost(`${count} per message`, result.message[count], message[i]!)
      atMost(`${count} per arrival`, result.arrival[count], arrival[i]!)
    }
    const report = [...timeline, formatScale(result), ''].join('\n')
    expect(missed, report).toEqual([])
    expect(result.messagesPerSecond, report).toBeGreaterThanOrEqual(carries)
    // Guard against a run that passes because no node was busy.
    expect(Math.max(...result.cpuPercents), report).toBeGreaterThan(40)
  })
}
