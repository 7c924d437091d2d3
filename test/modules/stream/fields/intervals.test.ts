import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { parseTimeZone } from '../../../../src/base/time/time-zone.ts'
import { intervalAt, parseEvery } from '../../../../src/stream/fields/intervals.ts'
import { fixedTimeOf } from '../../../../src/stream/start.ts'

const HOUR_MS = 3_600_000

/** Lists consecutive intervals as `START HOURS`. */
function walk(name: string, every: string, from: string, count: number): string[] {
  const zone = parseTimeZone(name)
  let atMs = Date.parse(from)
  return Array.from({ length: count }, () => {
    const { startMs, endMs } = intervalAt(atMs, parseEvery(every), zone)
    atMs = endMs
    return `${zone.format(startMs).slice(5).replace(':00.000', '')} ${(endMs - startMs) / HOUR_MS}`
  })
}

test.each([
  ['Europe/Berlin', '1d', '2026-03-29T12:00Z', ['03-29T00:00+01:00 23', '03-30T00:00+02:00 24']],
  ['Europe/Berlin', '24h', '2026-10-25T12:00Z', ['10-25T00:00+02:00 25', '10-26T00:00+01:00 24']],
  ['Europe/Berlin', '1h', '2026-03-29T00:30Z', ['03-29T01:00+01:00 1', '03-29T03:00+02:00 1']],
  ['Europe/Berlin', '1h', '2026-10-25T00:30Z', ['10-25T02:00+02:00 1', '10-25T02:00+01:00 1']],
  ['Europe/Berlin', '2h', '2026-03-29T00:30Z', ['03-29T00:00+01:00 2', '03-29T03:00+02:00 1']],
  ['Europe/Berlin', '6h', '2026-03-29T02:00Z', ['03-29T00:00+01:00 5', '03-29T06:00+02:00 6']],
  ['Europe/Berlin', '6h', '2026-10-25T02:00Z', ['10-25T00:00+02:00 7', '10-25T06:00+01:00 6']],
  ['Europe/Berlin', '1w', '2026-10-25T12:00Z', ['10-19T00:00+02:00 169', '10-26T00:00+01:00 168']],
  ['Europe/Berlin', '1mo', '2026-09-30T22:00Z', ['10-01T00:00+02:00 745', '11-01T00:00+01:00 720']],
  ['Asia/Tokyo', '1 month', '2028-02-29T14:59Z', ['02-01T00:00+09:00 696']],
  ['Europe/Berlin', '3mo', '2026-12-31T12:00Z', ['10-01T00:00+02:00 2209', '01-01T00:00+01:00 2159']],
  ['America/Lima', '1y', '2028-01-01T04:00Z', ['01-01T00:00-05:00 8760', '01-01T00:00-05:00 8784']],
  // Santiago skips a midnight, Havana repeats one, St. John's went back across one, and Apia skipped a day.
  ['America/Santiago', '1d', '2026-09-05T12:00Z', ['09-05T00:00-04:00 24', '09-06T01:00-03:00 23']],
  ['America/Havana', '1d', '2026-11-01T05:30Z', ['11-01T00:00-04:00 25', '11-02T00:00-05:00 24']],
  ['America/St_Johns', '1d', '2010-11-07T02:45Z', ['11-07T00:00-02:30 25']],
  ['Pacific/Apia', '1d', '2011-12-29T20:00Z', ['12-29T00:00-10:00 24', '12-31T00:00+14:00 24']],
  ['Asia/Kolkata', '1h', '2026-01-01T00:00Z', ['01-01T05:00+05:30 1']],
  ['Asia/Kathmandu', '30m', '2026-01-01T00:00Z', ['01-01T05:30+05:45 0.5']],
  ['Australia/Lord_Howe', '1h', '2026-04-04T14:10Z', ['04-05T01:00+11:00 1.5', '04-05T02:00+10:30 1']],
  ['Australia/Lord_Howe', '1h', '2026-10-03T15:00Z', ['10-04T01:00+10:30 1', '10-04T02:30+11:00 0.5']],
  ['Australia/Lord_Howe', '1d', '2026-10-04T00:00Z', ['10-04T00:00+10:30 23.5']],
  ['UTC', '5h', '2026-01-01T21:00Z', ['01-01T20:00Z 4', '01-02T00:00Z 5']],
  ['-0330', '1d', '2026-01-01T00:00Z', ['12-31T00:00-03:30 24']],
])('%s, every %s, from %s', (zone, every, from, expected) => {
  expect(walk(zone, every, from, expected.length)).toEqual(expected)
})

test.each([
  ['Europe/Berlin', '2026-03-29T01:00Z'],
  ['Europe/Berlin', '2026-10-25T01:00Z'],
  ['America/Santiago', '2026-09-06T04:00Z'],
  ['America/Santiago', '2026-04-05T03:00Z'],
  ['America/Havana', '2026-11-01T05:00Z'],
  ['America/St_Johns', '2010-11-07T02:31Z'],
  ['Australia/Lord_Howe', '2026-04-04T15:00Z'],
  ['Antarctica/Troll', '2026-10-25T01:00Z'],
  ['Pacific/Apia', '2011-12-30T10:00Z'],
])('intervals tile the time around the change in %s at %s', async (name, change) => {
  const zone = parseTimeZone(name)
  const changeMs = Date.parse(change)
  expect(zone.offsetAt(changeMs - 1)).not.toBe(zone.offsetAt(changeMs))
  const every = fc
    .constantFrom('10ms', '7s', '7m', '20m', '1h', '90m', '2h', '5h', '23h', '1d', '3d', '1mo', '1y')
    .map(parseEvery)
  const minute = fc.oneof(fc.integer({ min: -150, max: 150 }), fc.integer({ min: -3_000, max: 3_000 }))
  await fc.assert(
    fc.property(every, minute, fc.constantFrom(-1, 0), (everyMs, minutes, ms) => {
      const atMs = changeMs + minutes * 60_000 + ms
      const interval = intervalAt(atMs, everyMs, zone)
      expect(interval.startMs <= atMs && atMs < interval.endMs).toBe(true)
      expect(intervalAt(interval.startMs, everyMs, zone)).toEqual(interval)
      expect(intervalAt(interval.endMs - 1, everyMs, zone)).toEqual(interval)
      expect(intervalAt(interval.endMs, everyMs, zone).startMs).toBe(interval.endMs)
      expect(Date.parse(zone.format(atMs))).toBe(atMs)
    }),
    { numRuns: 300 },
  )
})

test.each([
  ['2026-07-01', '2026-06-30T22:00Z'],
  ['2026-03-29T02:30', '2026-03-29T01:00Z'],
  ['2026-10-25 02:30', '2026-10-25T00:30Z'],
  ['2026-07-01T08:00Z', '2026-07-01T08:00Z'],
  ['2026-07-01T08:00-01:00', '2026-07-01T09:00Z'],
])('in Berlin, the time %s is %s', (text, utc) => {
  expect(fixedTimeOf(text, { now: () => 2e12 }, parseTimeZone('Europe/Berlin'))).toBe(Date.parse(utc))
})

test.each(['', 'Berlin', 'BST', '+25:00', '2026-01-01T00:00[Europe/Berlin]', '__proto__'])('%j is no zone', (name) => {
  expect(() => parseTimeZone(name)).toThrow(/^Invalid time zone .*such as Europe\/Berlin/)
})

test('1m is a minute', () => {
  expect(['1m', '1h30m', '10ms', '366d'].map(parseEvery)).toEqual([60_000, 5_400_000, 10, 366 * 24 * HOUR_MS])
})

test.each([
  ['1M', '1mo for a month'],
  ['5mo', 'whole years'],
  ['0mo', 'whole years'],
  ['1.5y', 'whole years'],
  ['11y', 'up to 10y'],
  ['60', 'with a unit'],
  ['-1h', 'with a unit'],
  ['1.000s', 'ambiguous'],
  ['0s', 'from 10ms to 366d'],
  ['367d', 'from 10ms to 366d'],
  ['10.5ms', 'whole number of milliseconds'],
  ['36h', 'whole number of days'],
])('the interval %s is refused', (text, advice) => {
  expect(() => parseEvery(text)).toThrow(advice)
})
