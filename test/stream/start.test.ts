import { expect, test } from 'vitest'
import { parseStreamFilter, parseStreamOffset, parseStreamStart, parseStreamTime } from '../../src/stream/start.ts'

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
  ['2026-12-01', '2026-12-01T00:00:00.000Z'],
  ['2026-12-01T08:30', '2026-12-01T08:30:00.000Z'],
  ['2026-12-01T08:30:15.123456Z', '2026-12-01T08:30:15.123Z'],
  ['2026-12-01T08:30:00-05:00', '2026-12-01T13:30:00.000Z'],
  ['2026-12-01 08:30+0530', '2026-12-01T03:00:00.000Z'],
])('%s is %s', (text, time) => {
  expect(parseStreamStart(text, clock)).toEqual({ timeMs: Date.parse(time) })
})

test.each(['', 'now', '15m', '-15', '-15x', '2026-02-30', '2026-12-01T25:00', '2026-12', '1700000000'])(
  'refuses the start "%s"',
  (text) => {
    expect(() => parseStreamStart(text, clock)).toThrow(`Invalid start "${text}": use earliest, latest, a duration`)
  },
)

test('does not guess whether M means minutes or months', () => {
  expect(() => parseStreamTime('-1M', clock, 'from')).toThrow('Invalid from "-1M": 1M is ambiguous')
})

test('stream-offset is in microseconds', () => {
  expect(parseStreamOffset(`${NOW_MS}000`, clock)).toEqual({ timeMs: NOW_MS })
  expect(parseStreamOffset('earliest', clock)).toBe('earliest')
})

test('a wall time is converted with the offset that cluster time had then, and a duration is not converted', () => {
  const toWallMs = (timeMs: number) => timeMs + (timeMs <= NOW_MS - 86_400_000 ? 5_000 : 3_600_000)
  const shifted = { ...clock, toWallMs }
  expect(parseStreamTime('2026-12-10T12:30', shifted)).toBe(NOW_MS - 1_800_000)
  expect(parseStreamTime('2026-12-01', shifted)).toBe(Date.parse('2026-12-01') - 5_000)
  expect(parseStreamTime('-1s', shifted)).toBe(NOW_MS - 1_000)
})
