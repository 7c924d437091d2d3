import * as fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import {
  asCivil,
  fromCivilMicros,
  MICROS_PER_MS_MIN,
  toCivil,
  toCivilMicros,
  toCluster,
} from '../../../../src/base/time/civil-time.ts'
import {
  constantTimeline,
  SEGMENTS_MAX,
  type Timeline,
  timelineFromJson,
  timelineToJson,
} from '../../../../src/base/time/timeline.ts'
import { resumeClock } from '../../../../src/cluster/time/clock-checkpoint.ts'
import { agreedOffset, steer, type WallReading } from '../../../../src/cluster/time/timeline-steering.ts'
import { META_LIMITS } from '../../../../src/kv/meta/limits.ts'
import { encodeTimelineRecord } from '../../../../src/runtime/timeline-keeper.ts'

const MINUTE_MS = 60_000
const HOUR_MS = 3_600_000
const YEAR_MS = 365 * 24 * HOUR_MS
const T = 1_800_000_000_000

const clockOf = (timeline: Timeline) => ({ now: () => T, civil: { timeline, settling: null } })
const offsetAt = (timeline: Timeline, timeMs: number) => toCivil(clockOf(timeline), timeMs) - timeMs

function read(timeline: Timeline, atMs: number, offsetMs: number, more: Partial<WallReading> = {}): Timeline {
  const usual = { isOutage: false, behindForMs: 0, foundedMs: T - YEAR_MS, rank: 2 }
  return steer(timeline, { ...usual, fromMs: T + atMs, offsetMs, ...more })
}

const PLAIN = constantTimeline(0)
const AFTER_OUTAGE = read(PLAIN, 0, 12 * HOUR_MS, { isOutage: true })

test('a civil time inside a gap means the end of the gap', () => {
  const clock = clockOf(AFTER_OUTAGE)
  expect([T - 1, T].map((timeMs) => toCivil(clock, timeMs) - T)).toEqual([-1, 12 * HOUR_MS])
  const given = [-1, 0, 6 * HOUR_MS, 12 * HOUR_MS, 12 * HOUR_MS + 1]
  expect(given.map((ms) => toCluster(clock, asCivil(T + ms)) - T)).toEqual([-1, 0, 0, 0, 1])
  expect(fromCivilMicros(clock, (T + HOUR_MS) * 1_000 + 7)).toEqual({ timeMs: T, micros: 0 })
})

describe('wall clocks that are behind civil time', () => {
  test.each([-400, -HOUR_MS, -YEAR_MS, 1_000 - T])('are ignored at first, with an offset of %i ms', (offsetMs) => {
    expect(read(PLAIN, 0, offsetMs)).toBe(PLAIN)
    expect(read(AFTER_OUTAGE, MINUTE_MS, offsetMs, { isOutage: true, rank: 4 })).toBe(AFTER_OUTAGE)
  })

  test('are ignored permanently if they have never been set', () => {
    expect(read(PLAIN, 0, 1_000 - T, { behindForMs: YEAR_MS })).toBe(PLAIN)
  })

  test('are met by a slew, which changes no earlier time', () => {
    const timeline = read(PLAIN, 0, -5_000, { behindForMs: 10_000 })
    const offsets = [-1, 0, 10_000, 50_000, HOUR_MS].map((ms) => offsetAt(timeline, T + ms))
    expect(offsets).toEqual([0, 0, -1_000, -5_000, -5_000])
    expect(read(timeline, 1_000, -5_000, { behindForMs: 11_000 })).toBe(timeline)
  })

  test('are met immediately after a reboot that was shorter than the time that it skipped', () => {
    const timeline = read(PLAIN, 0, -7_000, { isOutage: true })
    expect([-7_000, 0, 1].map((ms) => offsetAt(timeline, T + ms))).toEqual([0, -7_000, -7_000])
  })

  test('withdraw a recent step into the future', () => {
    expect(read(read(AFTER_OUTAGE, HOUR_MS, YEAR_MS), 2 * HOUR_MS, 12 * HOUR_MS + 3)).toEqual(AFTER_OUTAGE)
    expect(read(read(PLAIN, 0, YEAR_MS, { isOutage: true }), MINUTE_MS, 12 * HOUR_MS)).toEqual(AFTER_OUTAGE)
    expect(read(AFTER_OUTAGE, MINUTE_MS, 11 * HOUR_MS)).toBe(AFTER_OUTAGE)
  })

  test('overrule the date of the founding once they have lasted longer than it did', () => {
    const corrected = (behindForMs: number) =>
      read(PLAIN, HOUR_MS / 2 + behindForMs, -9 * HOUR_MS, { foundedMs: T, behindForMs })
    expect(corrected(29 * MINUTE_MS)).toBe(PLAIN)
    expect(corrected(31 * MINUTE_MS)).toEqual(constantTimeline(-9 * HOUR_MS))
  })
})

test.each([
  [[0, 0, YEAR_MS], 0],
  [[0, 0, -YEAR_MS], 0],
  [[0, YEAR_MS], 0],
  [[0, -YEAR_MS], 0],
  [[HOUR_MS, HOUR_MS, YEAR_MS], HOUR_MS],
  [[HOUR_MS, -YEAR_MS], HOUR_MS],
  [[HOUR_MS, YEAR_MS, -YEAR_MS], HOUR_MS],
  [[-HOUR_MS, -HOUR_MS, YEAR_MS], -HOUR_MS],
])('wall clocks with the offsets %j agree on %i', (offsetsMs, agreedMs) => {
  expect(agreedOffset(offsetsMs, 0)).toBe(agreedMs)
})

test('whatever the wall clocks show, the conversion keeps order and can be inverted', async () => {
  const anyReading = fc.record({
    afterMs: fc.oneof(fc.integer({ min: 1, max: 20_000 }), fc.constant(HOUR_MS)),
    offsetMs: fc.oneof(fc.integer({ min: -20_000, max: 20_000 }), fc.integer({ min: -YEAR_MS, max: YEAR_MS })),
    isOutage: fc.boolean(),
    behindForMs: fc.constantFrom(0, MINUTE_MS, YEAR_MS),
    rank: fc.constantFrom(2, 4),
  })
  const property = fc.property(fc.array(anyReading, { maxLength: 12 }), (readings) => {
    let [timeline, atMs] = [PLAIN, 0]
    for (const { afterMs, offsetMs, ...more } of readings) timeline = read(timeline, (atMs += afterMs), offsetMs, more)
    expect(timelineFromJson(timelineToJson(timeline))).toEqual(timeline)
    const clock = clockOf(timeline)
    for (const timeMs of timeline.slice(1).flatMap(({ fromMs }) => [fromMs - 2, fromMs - 1, fromMs, fromMs + 7])) {
      const civil = toCivil(clock, timeMs)
      expect(toCivil(clock, timeMs + 1)).toBeGreaterThanOrEqual(civil)
      const first = toCluster(clock, civil)
      expect([toCivil(clock, first), toCivil(clock, first - 1) < civil]).toEqual([civil, true])
      if (timeline.findLast(({ fromMs }) => fromMs <= timeMs)!.rate === 0) continue
      const micros = MICROS_PER_MS_MIN - 1
      expect(fromCivilMicros(clock, toCivilMicros(clock, timeMs) + micros)).toEqual({ timeMs, micros })
    }
  })
  await fc.assert(property, { numRuns: 500 })
})

test('the longest timeline fits into a metadata record', () => {
  let timeline = PLAIN
  for (let at = 1; at <= SEGMENTS_MAX + 5; at++) timeline = read(timeline, at, at * HOUR_MS, { rank: 1_000_000 })
  expect(timeline).toHaveLength(SEGMENTS_MAX)
  expect(encodeTimelineRecord({ rank: 2, timeline }).length).toBeLessThan(META_LIMITS.valueBytesMax)
})

test.each([
  ['an outage', [0], 12, [0, 12]],
  ['two outages', [0, 12], 20, [0, 12, 20]],
  ['a boot with an old date', [0, -9_000], 12, [0, 0, 12]],
  ['a boot with a future date', [0, 9_000], 12, [0, 0, 12]],
])('the checkpoint of a release without a timeline gives one after %s', (_name, earlierHours, hours, expected) => {
  const offsets = earlierHours.map((each, at) => ({ untilMs: T + at * MINUTE_MS, offsetMs: each * HOUR_MS }))
  const machine = { bootId: 'a', uptimeMs: 1_000, wallMs: T + (1 + hours) * HOUR_MS }
  const { timeline } = resumeClock({ rank: 4, timeMs: T + HOUR_MS, offsets, ...machine }, machine)!
  expect(expected.map((_, at) => offsetAt(timeline!, T + at * MINUTE_MS) / HOUR_MS)).toEqual(expected)
})
