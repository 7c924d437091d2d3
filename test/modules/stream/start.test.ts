import { expect, test } from 'vitest'
import { toCluster } from '../../../src/base/time/civil-time.ts'
import {
  fixedTimeOf,
  parseCivilTime,
  parseStreamFilter,
  parseStreamOffset,
  parseStreamStart,
} from '../../../src/stream/start.ts'

const NOW_MS = Date.parse('2026-12-10T12:00:00Z')
const clock = { now: () => NOW_MS }

test.each([
  ['$stream/t', { name: 't', start: null, filter: null }],
  ['$stream/t@-1h/a/+/b@c', { name: 't', start: '-1h', filter: 'a/+/b@c' }],
  ['$stream/t/a@b', { name: 't', start: null, filter: 'a@b' }],
  ['$stream/t@/', { name: 't', start: '', filter: '' }],
  ['$stream/t@-1h;prefix/a;b', { name: 't', start: '-1h', options: ['prefix'], filter: 'a;b' }],
  ['$stream/t;prefix;x', { name: 't', start: null, options: ['prefix', 'x'], filter: null }],
  ['$stream/t@;prefix/#', { name: 't', start: null, options: ['prefix'], filter: '#' }],
  ['$streams/t', null],
])('splits %s', (text, parts) => {
  expect(parseStreamFilter(text)).toEqual(parts && { options: [], ...parts })
})

test.each([
  ['-15m', '2026-12-10T11:45:00.000Z'],
  ['-1h30m', '2026-12-10T10:30:00.000Z'],
  ['-99999d', '1970-01-01T00:00:00.000Z'],
  [' -15m ', '2026-12-10T11:45:00.000Z'],
  ['1796112000', '2026-12-01T08:00:00.000Z'],
  ['1796112000.25', '2026-12-01T08:00:00.250Z'],
  ['1796112000250', '2026-12-01T08:00:00.250Z'],
  ['2026-12-01', '2026-12-01T00:00:00.000Z'],
  ['2026-12-01T08:30', '2026-12-01T08:30:00.000Z'],
  ['2026-12-01T08:30:15.123456Z', '2026-12-01T08:30:15.123Z'],
  ['2026-12-01T08:30:00-05:00', '2026-12-01T13:30:00.000Z'],
  ['2026-12-01 08:30+0530', '2026-12-01T03:00:00.000Z'],
])('%s is %s', (text, time) => {
  expect(parseStreamStart(text, clock)).toEqual({ timeMs: Date.parse(time) })
})

test.each(['', 'now', '-15', '-15x', '2026-02-30', '2026-12-01T25:00', '2026-12', '1.7e15', 'NaN', 'undefined1'])(
  'refuses the start "%s"',
  (text) => {
    expect(() => parseStreamStart(text, clock)).toThrow(`Invalid start "${text}": use earliest, latest, a duration`)
  },
)

test('does not guess whether M means minutes or months', () => {
  expect(() => parseCivilTime('-1M', clock, 'from')).toThrow('Invalid from "-1M": 1M is ambiguous')
})

test.each([
  ['15m', 'write -15m'],
  ['+1h', 'counts back from now'],
  ['42', 'not an offset or a date'],
  ['2026', 'not an offset or a date'],
  ['20261201', 'not an offset or a date'],
  ['202612010800', 'not an offset or a date'],
  ['20261201080000', 'not an offset or a date'],
  ['2026120108', 'more than a year ahead'],
  ['17961120002500001', '10, 13, 16 or 19 digits'],
])('explains what is wrong with "%s"', (text, advice) => {
  for (const parse of [parseStreamStart, parseCivilTime]) {
    expect(() => parse(text, clock)).toThrow(advice)
  }
})

test.each([
  [`${NOW_MS / 1_000}`, { timeMs: NOW_MS }],
  [`${NOW_MS}`, { timeMs: NOW_MS }],
  [`${NOW_MS}000`, { timeMs: NOW_MS, micros: 0 }],
  [`${NOW_MS}007`, { timeMs: NOW_MS, micros: 7 }],
  [`${NOW_MS}007.0`, { timeMs: NOW_MS, micros: 7 }],
  [`${NOW_MS}007999`, { timeMs: NOW_MS, micros: 7 }],
  [`${NOW_MS / 1_000}.000007`, { timeMs: NOW_MS, micros: 7 }],
  ['1000', { timeMs: 1, micros: 0 }],
  ['0', 'earliest'],
  ['1', 'earliest'],
  ['Earliest', 'earliest'],
])('the stream-offset %s', (text, start) => {
  expect(parseStreamOffset(text, clock)).toEqual(start)
})

test('only a date or Unix time is a fixed time', () => {
  const starts = ['earliest', '-1h', 'x', '2026-12-10T12:00Z', `${NOW_MS}`]
  expect(starts.map((start) => fixedTimeOf(start, clock))).toEqual([null, null, null, NOW_MS, NOW_MS])
})

test('times and durations are civil, and one inside an outage means its end', () => {
  const [outageMs, hourMs] = [NOW_MS - 60_000, 3_600_000]
  const timeline = [
    { fromMs: 0, civilMs: 0, rate: 1_000, rank: 0 },
    { fromMs: outageMs, civilMs: outageMs + hourMs, rate: 1_000, rank: 1 },
  ]
  const shifted = { ...clock, civil: { timeline, settling: null } }
  expect(toCluster(shifted, parseCivilTime('2026-12-01', shifted))).toBe(Date.parse('2026-12-01'))
  expect(toCluster(shifted, parseCivilTime('2026-12-10T12:30', shifted))).toBe(outageMs)
  expect(toCluster(shifted, parseCivilTime('-1s', shifted))).toBe(NOW_MS - 1_000)
  expect(toCluster(shifted, parseCivilTime('-2h', shifted))).toBe(NOW_MS - hourMs)
  expect(parseStreamOffset(`${NOW_MS + hourMs}007`, shifted)).toEqual({ timeMs: NOW_MS, micros: 7 })
})
