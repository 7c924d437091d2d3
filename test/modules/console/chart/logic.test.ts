import * as fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { parseTimeZone } from '../../../../src/base/time/time-zone.ts'
import { parseRange } from '../../../../src/console/screens/stream/range.ts'
import {
  defaultFields,
  findFields,
  readerOf,
  splitFields,
} from '../../../../src/console/screens/topics/chart/fields.ts'
import { chooseInterval, timeTicks } from '../../../../src/console/screens/topics/chart/intervals.ts'
import { formatMean, formatValue, valueTicks } from '../../../../src/console/screens/topics/chart/lanes.ts'
import {
  defaultRange,
  parseChoice,
  topicsQuery,
  unzoomQuery,
  zoomQuery,
} from '../../../../src/console/screens/topics/chart/link.ts'
import { splitAtGaps } from '../../../../src/console/screens/topics/chart/series.ts'
import { differingLevel, proposeStream, shortNames } from '../../../../src/console/screens/topics/chart/siblings.ts'
import { aggregate, type Snapshot, tailStart, withTail } from '../../../../src/console/screens/topics/chart/snapshot.ts'
import { formatZoned, fromWall, parseZoned } from '../../../../src/console/time-zone.ts'
import { parseFields } from '../../../../src/stream/fields/names.ts'

const HOUR_MS = 3_600_000
const DAY_MS = 24 * HOUR_MS

describe('time zones', () => {
  test.each([
    ['2026-07-01T12:00', 'Europe/Berlin', '2026-07-01T10:00Z'],
    ['2026-07-01', 'Asia/Kolkata', '2026-06-30T18:30Z'],
    ['2026-03-29T02:30', 'Europe/Berlin', '2026-03-29T01:00Z'],
    ['2026-10-25T02:30', 'Europe/Berlin', '2026-10-25T00:30Z'],
    ['2026-10-25T02:30+01:00', 'Asia/Tokyo', '2026-10-25T01:30Z'],
    ['2026-11-01T03:00', 'America/St_Johns', '2026-11-01T06:30Z'],
  ])('%s in %s is %s', (text, zone, utc) => expect(parseZoned(text, zone)).toBe(Date.parse(utc)))

  test.each([
    ['Europe/Berlin', '2026-03-29'],
    ['Europe/Berlin', '2026-10-25'],
    ['America/Santiago', '2026-09-06'],
    ['Australia/Lord_Howe', '2026-10-04'],
    ['Pacific/Apia', '2011-12-30'],
  ])('the console reads the times in %s around %s as the node does', (zone, day) => {
    const walls = Array.from({ length: 4 * 48 }, (_, at) => Date.parse(day) - DAY_MS / 2 + (at * HOUR_MS) / 4)
    expect(walls.map((wall) => fromWall(wall, zone))).toEqual(walls.map((wall) => parseTimeZone(zone).instantOf(wall)))
  })

  test.each(['', 'soon 1', '2026-02-30', '2026-13-01', '2026-01-01T25:00'])('"%s" is no time', (text) =>
    expect(parseZoned(text, 'UTC')).toBeNull(),
  )

  test('only a repeated time shows its offset', () => {
    const shown = [0, 1, 2].map((hour) => formatZoned(Date.UTC(2026, 9, 25, hour, 30), 'Europe/Berlin', 'minute'))
    expect(shown).toEqual(['2026-10-25 02:30 +02:00', '2026-10-25 02:30 +01:00', '2026-10-25 03:30'])
  })
})

describe('intervals and ticks', () => {
  test.each([
    [7 * DAY_MS, 700, '30m'],
    [7 * DAY_MS, 340, '1h'],
    [60_000, 700, '200ms'],
    [3000 * DAY_MS, 340, '7d'],
  ])('%d ms in %d pixels: %s', (ms, width, every) => expect(chooseInterval(ms, width).every).toBe(every))

  const ticks = (from: string, to: string, zone: string) =>
    timeTicks({ fromMs: Date.parse(from), toMs: Date.parse(to) }, 400, zone)
  test.each([
    ['2026-10-24T22:00Z', '2026-10-25T02:00Z', 'Europe/Berlin', 'Oct 25,01:00,02:00,02:00,03:00'],
    ['2026-03-28T23:00Z', '2026-03-29T03:00Z', 'Europe/Berlin', 'Mar 29,01:00,03:00,04:00,05:00'],
    ['2026-01-01T00:00Z', '2026-01-01T04:00Z', 'Asia/Kolkata', '06:00,07:00,08:00,09:00'],
    ['2025-10-15T00:00Z', '2026-02-15T00:00Z', 'UTC', 'Nov,Dec,2026,Feb'],
  ])('%s to %s in %s', (from, to, zone, labels) =>
    expect(
      ticks(from, to, zone)
        .map(({ label }) => label)
        .join(),
    ).toBe(labels),
  )

  test('ticks of days stay at midnight across a day of 25 hours', () => {
    const times = ticks('2026-10-23T12:00Z', '2026-10-27T12:00Z', 'Europe/Berlin').map(({ ms }) => ms)
    expect(times.slice(1).map((ms, i) => (ms - times[i]!) / HOUR_MS)).toEqual([24, 25, 24])
  })

  test('a value axis encloses any finite values with a few rising ticks', async () => {
    const value = fc.double({ noNaN: true, noDefaultInfinity: true })
    const encloses = (a: number, b: number) => {
      const [min, max] = [Math.min(a, b), Math.max(a, b)]
      const values = valueTicks(min, max, 5)
      // Ticks are rounded to 15 digits.
      const slack = Math.max(Math.abs(min), Math.abs(max)) * 1e-14
      expect(values.length).toBeLessThan(10)
      expect(values.every((each, i) => i === 0 || each > values[i - 1]!)).toBe(true)
      expect(values[0]! - slack).toBeLessThanOrEqual(min)
      expect(values.at(-1)! + slack).toBeGreaterThanOrEqual(max)
    }
    await fc.assert(fc.property(value, value, encloses))
    await fc.assert(fc.property(value, (each) => encloses(each, each)))
    expect(valueTicks(15.5, 38.5, 5)).toEqual([15, 20, 25, 30, 35, 40])
    expect([101_300.25, 0.1 + 0.2, 1e21, null].map((each) => formatValue(each))).toEqual([
      '101,300.25',
      '0.30000000000000004',
      '1e+21',
      '–',
    ])
  })
})

test('the text of a value identifies it', async () => {
  const identifies = (value: number) => Number(formatValue(value).replaceAll(',', '')) === value
  await fc.assert(fc.property(fc.double({ noNaN: true, noDefaultInfinity: true }), identifies))
  expect([52.5200081, 1_798_000_000_000_001].map(formatValue)).toEqual(['52.5200081', '1,798,000,000,000,001'])
})

test.each([
  [18, 21.123456, 25, '21.12'],
  [52.5200081, 52.520008312345, 52.5200089, '52.52000831'],
  [0, 0.99999123, 1, '0.9999912'],
])('between %d and its maximum, the mean %d keeps enough digits', (min, mean, max, text) =>
  expect(formatMean({ min, mean, max })).toBe(text),
)

describe('gaps', () => {
  test.each([
    ['a device that is slower than the interval', [0, 10, 20, 31, 40], 1, [5]],
    ['one lost message', [0, 10, 20, 40, 50, 60], 1, [6]],
    ['an outage of a slow device', [0, 10, 20, 70, 80, 90], 1, [3, 3]],
    ['jitter around the length of the interval', [0, 1, 2, 4, 5, 6], 1, [6]],
    ['one empty interval of a fast device', [0, 1, 2, 4, 5, 6], 30, [3, 3]],
    ['an isolated point', [0, 1, 2, 3, 50, 100, 101, 102], 1, [4, 1, 3]],
    ['a device that slows down', [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 69, 129, 189, 249, 309, 369], 1, [16]],
    ['bursts', [0, 10, 20, 30], 5, [4]],
    ['a day of 25 hours', [0, 1, 2.04, 3.04], 30, [4]],
    ['no point', [], 1, []],
  ])('%s', (_, times, count, lengths) => {
    const runs = splitAtGaps(
      times.map((time) => ({ timeMs: time * 1000, count })),
      1000,
    )
    expect(runs.map(({ length }) => length)).toEqual(lengths)
  })
})

test('a snapshot that follows its tail equals one query, although messages become readable late', async () => {
  const message = fc.record({ atMs: fc.nat(900_000), lateMs: fc.nat(29_000), value: fc.nat(99) })
  const pauses = fc.array(fc.integer({ min: 1, max: 120_000 }), { maxLength: 15 })
  const follows = fc.property(
    fc.array(message, { maxLength: 60, size: 'max' }),
    pauses,
    fc.constantFrom(1000, 60_000, 600_000),
    fc.constantFrom(null, 200_000),
    (messages, steps, ms, lengthMs) => {
      const query = (fromMs: number, toMs: number) => {
        const readable = messages.filter(({ atMs, lateMs }) => atMs >= fromMs && atMs + lateMs < toMs)
        const stored = readable.map(({ atMs, value }) => ({
          time: new Date(atMs).toISOString(),
          topic: 't',
          payload: `${value}`,
        }))
        return { fromMs, toMs, rows: aggregate(stored, ['payload'], ms) }
      }
      const interval = { ms, every: '', label: '' }
      let shown: Snapshot = {
        ...query(12_345, 212_345),
        countedFromMs: 12_345,
        topics: ['t'],
        fields: ['payload'],
        interval,
        steps: false,
      }
      for (const stepMs of steps) {
        const nowMs = shown.toMs + stepMs
        const startMs = tailStart(shown, shown.toMs)
        expect(shown.toMs - startMs).toBeLessThan(30_000 + 2 * ms)
        shown = withTail(shown, query(startMs, nowMs), lengthMs)
        expect(shown.rows).toEqual(query(shown.countedFromMs, nowMs).rows)
        expect(shown.fromMs).toBe(lengthMs === null ? 12_345 : nowMs - lengthMs)
        expect(shown.fromMs - shown.countedFromMs).toBeLessThan(ms)
      }
    },
  )
  await fc.assert(follows)
})

describe('fields', () => {
  test('nested numbers and bare numbers are found', () => {
    const found = findFields('{"ts":1,"a":{"b":[2]},"time":3,"x y":4,"s":"5","big":1e999}')
    expect([...found]).toEqual(['ts', 'a.b[0]', 'payload.time', 'payload["x y"]', 's'])
    expect(defaultFields([...found.keys()])).toEqual(['a.b[0]', 'payload["x y"]'])
    expect([...findFields(' -2.5\n')]).toEqual(['payload'])
  })

  test('the node and the browser read a discovered name as the same path', async () => {
    const special = fc.constantFrom(
      'topic',
      'payload',
      'userProperty',
      'qos',
      '__proto__',
      '',
      'a,b',
      'a"],b',
      "it's",
      'a\\',
      '0',
    )
    const agrees = fc.property(fc.array(fc.oneof(special, fc.string()), { minLength: 1, maxLength: 3 }), (path) => {
      const payload = path.reduceRight((inner, key) => `{${JSON.stringify(key)}:${inner}}`, '7')
      const [name] = findFields(payload).keys()
      if (path.some((key) => key.includes('"') && key.includes("'"))) return void expect(name).toBeUndefined()
      expect(parseFields(`${name},other`)[0]).toEqual({ name, source: 'payload', path })
      expect(splitFields(`${name},other`)).toEqual([name, 'other'])
      const reader = readerOf([name!])
      reader.load(payload)
      expect(reader.value(0)).toBe(7)
    })
    await fc.assert(agrees, { numRuns: 500 })
  })

  test('a live value that is missing or no number is counted, and is never zero', () => {
    const messages = ['{"v":4}', '{"v":"hot"}', '{"v":null}', '{}', '{"v":2}'].map((payload) => ({
      time: '2026-01-01T00:00:00Z',
      topic: 't',
      payload,
    }))
    expect(aggregate(messages, ['v'], 1000)[0]!.fields).toEqual([
      { count: 2, min: 2, mean: 3, max: 4, last: 2, missing: 2, invalid: 1 },
    ])
  })
})

describe('links', () => {
  test('topics with commas survive a link', () => {
    const topics = ['a/b', 'a/c,d', 'a/ ']
    expect(parseChoice({ compare: topicsQuery(topics).compare! }, 'a/b').topics).toEqual(topics)
  })

  test('invalid parts are named, and replaced by defaults', () => {
    const range = parseRange({ range: 'constructor', tz: 'Mars/Base' }, '1h')
    expect([range.bounds.from, ...range.ignored]).toEqual([
      '-1h',
      '“Mars/Base” is not a time zone.',
      '“constructor” is not a time range.',
    ])
    const choice = parseChoice({ fields: 'a,b,c,d,e', compare: '1,2,3,4,5,6,x/+' }, 't')
    expect([choice.fields.length, choice.topics.length, choice.ignored.length]).toEqual([4, 6, 3])
  })

  test.each([{ range: '7d' }, { range: 'custom', from: '1970-01-01T00:00:00.000Z' }])(
    'two zooms are reset to %o',
    (start) => {
      const zoom = (query: Record<string, string>, fromMs: number) =>
        zoomQuery(query, parseRange(query, '1h'), { fromMs, toMs: 90_000 }, 80_000) as Record<string, string>
      const twice = zoom(zoom(start, 20_000), 89_000)
      expect([twice.from, twice.to].map((time) => Date.parse(time!))).toEqual([79_000, 80_000])
      expect(unzoomQuery(twice)).toMatchObject({ ...start, unzoomed: null })
    },
  )

  test.each([
    [1000, 0, '5m'],
    [9 * DAY_MS, 0, '24h'],
    [9 * DAY_MS, 2 * DAY_MS, '7d'],
    [90 * DAY_MS, 40 * DAY_MS, 'all'],
  ])('a stream of %d ms with a topic silent for %d ms opens at %s', (age, silence, range) =>
    expect(defaultRange(age, silence)).toBe(range),
  )
})

test('siblings differ in any one level, and are named by their difference', () => {
  expect(['x/b/c', 'a/x/c', 'a/b/x', 'a/x/x', 'a/b', 'a/b/c'].map((each) => differingLevel('a/b/c', each))).toEqual([
    0, 1, 2, -1, -1, -1,
  ])
  expect(shortNames(['s/berlin/hall/state', 's/lyon/hall/state'])).toEqual(['berlin', 'lyon'])
  expect(shortNames(['a/b', 'a/b/c', 'a/'])).toEqual(['b', 'b/c', 'a/'])
  expect(['site/a/b', 'temp', '/a', '$SYS/a'].map((each) => proposeStream(each).filter)).toEqual([
    'site/#',
    'temp',
    '/a',
    '$SYS/a',
  ])
})
