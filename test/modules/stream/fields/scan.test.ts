/** The scan and the aggregator, over the real store. */
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { BrokerError } from '../../../../src/base/errors.ts'
import type { TimeSource } from '../../../../src/base/time/civil-time.ts'
import { UTC } from '../../../../src/base/time/time-zone.ts'
import { FULL_RATE } from '../../../../src/base/time/timeline.ts'
import { partitionOf } from '../../../../src/domain/connector-inbox.ts'
import { topicMatches } from '../../../../src/domain/topic.ts'
import type { Stream } from '../../../../src/stream/contract.ts'
import { Accumulators } from '../../../../src/stream/fields/accumulators.ts'
import { FieldReader } from '../../../../src/stream/fields/field-reader.ts'
import { parseFields } from '../../../../src/stream/fields/names.ts'
import { RecordMerge, type RecordSelection } from '../../../../src/stream/fields/record-merge.ts'
import type { FieldRow, IntervalRow } from '../../../../src/stream/fields/rows.ts'
import { FieldScan, STEP_BYTES } from '../../../../src/stream/fields/scan.ts'
import { queryStream } from '../../../../src/stream/query.ts'
import { partitionName, segmentKey } from '../../../../src/stream/store/schema.ts'
import { fewerInCi } from '../../../suite/long.ts'
import { messageOf, STREAM, StoreHarness } from '../store/harness.ts'

const HOUR_MS = 3_600_000
const START_MS = Date.parse('2026-01-01T00:00Z')

interface Options extends Partial<RecordSelection> {
  everyMs?: number | null
  bytesMax?: number
  clock?: TimeSource
}

async function setUp(more: Partial<Stream> = {}) {
  const harness = new StoreHarness()
  const stream = { ...STREAM, retentionMs: 1_000 * HOUR_MS, ...more }
  harness.nowMs = START_MS
  await harness.store.configure(stream)
  const append = (topic: string, payload = '{"v":1}') =>
    harness.append(messageOf(topic, payload), null, partitionOf(topic, stream.partitions), stream)
  const fill = (count: number, topicOf: (at: number) => string, payload?: string) =>
    Promise.all(Array.from({ length: count }, (_, at) => append(topicOf(at), payload)))
  const open = async ({ everyMs = HOUR_MS, bytesMax = Infinity, clock = { now: () => 0 }, ...rest }: Options = {}) => {
    const selection = { filters: [null], fromMs: null, toMs: null, reverse: false, ...rest }
    const merge = await RecordMerge.open(harness.store, stream, selection, harness.nowMs)
    const fields = parseFields('v')
    const reader = new FieldReader(fields, 'acme', () => ({}))
    const options = { fields, every: everyMs, limit: Infinity, zone: UTC }
    return new FieldScan(merge, reader, clock, options, (bytes) => bytes <= bytesMax)
  }
  return { harness, stream, append, fill, open }
}

async function drain(scan: FieldScan, between: (rows: FieldRow[]) => unknown = () => {}): Promise<IntervalRow[]> {
  const all: FieldRow[] = []
  for (let rows = await scan.step(); rows !== null; rows = await scan.step()) {
    all.push(...rows)
    await between(rows)
  }
  return all as IntervalRow[]
}

interface Sample {
  timeMs: number
  topic: string
  v: unknown
}

function reference(samples: readonly Sample[]): IntervalRow[] {
  const groups = new Map<string, unknown[]>()
  for (const { timeMs, topic, v } of samples) {
    const key = `${new Date(timeMs - (timeMs % HOUR_MS)).toISOString()} ${topic}`
    groups.set(key, [...(groups.get(key) ?? []), v])
  }
  return [...groups.keys()].sort().map((key) => {
    const [time, topic] = key.split(' ') as [string, string]
    const values = groups.get(key)!
    const numbers = values.filter((v) => typeof v === 'number')
    const count = numbers.length
    const missing = values.filter((v) => v === null || v === undefined).length
    const exact = numbers.reduce((sum, v) => sum + v, 0) / count
    const mean = Number(exact.toFixed(15 - String(Math.max(0, ...numbers.map(Math.abs))).length))
    const found = { min: Math.min(...numbers), mean, max: Math.max(...numbers), last: numbers.at(-1)! }
    const statistics = count > 0 ? found : { min: null, mean: null, max: null, last: null }
    const fields = [{ count, ...statistics, missing, invalid: values.length - count - missing }]
    return { time, topic, messages: values.length, fields }
  })
}

test('any partitions, selection and memory give the rows of a naive computation', async () => {
  const entry = fc.record({
    afterMs: fc.constantFrom(0, 0, 0, 1, 60_000, HOUR_MS / 4, HOUR_MS),
    topic: fc.tuple(fc.constantFrom('a', 'b', 'é'), fc.nat(12)).map((levels) => levels.join('/')),
    v: fc.oneof(fc.integer(), fc.nat(3), fc.constantFrom(null, undefined, '5', true, [1])),
  })
  const query = fc.record({
    partitions: fc.constantFrom(1, 3, 16),
    filters: fc.constantFrom<(string | null)[]>([null], ['a/#'], ['+/1'], ['b/0', 'a/1', 'a/2']),
    fromMs: fc.constantFrom(null, START_MS + HOUR_MS / 2),
    toMs: fc.constantFrom(null, START_MS + 5.5 * HOUR_MS),
    bytesMax: fc.constantFrom(1, 400, 1_000, Infinity),
  })
  const entries = fc.array(entry, { maxLength: 120, size: 'max' })
  await fc.assert(
    fc.property(entries, query, async (given, { partitions, ...options }) => {
      const { harness, append, open } = await setUp({ partitions })
      const samples: Sample[] = []
      for (const { afterMs, topic, v } of given) {
        harness.nowMs += afterMs
        await append(topic, JSON.stringify({ v }))
        const { filters, fromMs, toMs } = options
        const isInSpan = harness.nowMs >= (fromMs ?? 0) && harness.nowMs < (toMs ?? Infinity)
        if (isInSpan && filters.some((filter) => topicMatches(filter ?? '#', topic)))
          samples.push({ timeMs: harness.nowMs, topic, v })
      }
      const scan = await open(options)
      expect(await drain(scan, () => append('a/1'))).toEqual(reference(samples))
      expect(scan.totals.messages).toBe(samples.length)
      expect(scan.progress().messages).toBe(samples.length)
    }),
    { numRuns: 40 },
  )
})

test.each([
  [[1e308, 1e308, 1e308], 1e308],
  [[1, Number.MAX_VALUE, Number.MAX_VALUE, -Number.MAX_VALUE, -Number.MAX_VALUE], 0.2],
  [[1e100, 3, -1e100], 1],
  [[0.1, 0.1, 0.1], 0.1],
  [[52.1, 52.3], 52.2],
  [[-20.1, 20.2], 0.05],
  [[0.1, 0.2, -0.3], 0],
  [[0.30000000000000004], 0.30000000000000004],
  [[1_798_000_000_000_001, 1_798_000_000_000_005], 1_798_000_000_000_003],
  [[5e-324, 5e-324], 5e-324],
  [[-5e-324, 0, 0, 0], 0],
])('the mean of %j is %d', (values, mean) => {
  const accumulators = new Accumulators(1)
  accumulators.reset(0)
  for (const value of values) accumulators.add(0, [value])
  expect(accumulators.statistics(0)[0]!.mean).toBe(mean)
})

test.each([
  ['rising', (at: number) => at],
  ['falling', (at: number) => 2_999 - at],
  ['mixed', (at: number) => (at * 7) % 3_000],
])('with %s topics, every pass fills the memory, and progress rises throughout', async (_, order) => {
  const { fill, open } = await setUp({ partitions: 2 })
  await fill(6_000, (at) => `t/${1_000 + order(at % 3_000)}`)
  const scan = await open({ bytesMax: 160_000 })
  const fractions: number[] = []
  const rows = await drain(scan, () => fractions.push(scan.progress().fraction))
  expect(rows.map(({ topic, messages }) => `${topic} ${messages}`)).toEqual(
    Array.from({ length: 3_000 }, (_, at) => `t/${1_000 + at} 2`),
  )
  expect(scan.totals.passes).toBe(3)
  expect(fractions).toEqual(fractions.toSorted((a, b) => a - b))
  expect(fractions[fractions.length >> 1]).toBeGreaterThan(0.35)
  expect(fractions[fractions.length >> 1]).toBeLessThan(0.8)
  expect(fractions.at(-1)).toBeCloseTo(1)
})

test('long topics count against the memory by their bytes', async () => {
  const { fill, open } = await setUp()
  const topicOf = (at: number) => `${'x'.repeat(65_000)}${at % 10}`
  await fill(20, topicOf)
  const scan = await open({ bytesMax: 300_000 })
  const rows = await drain(scan, (step) => expect(step.length).toBeLessThanOrEqual(3))
  expect(rows.map(({ topic, messages }) => `${topic.at(-1)} ${messages}`).join()).toBe(
    '0 2,1 2,2 2,3 2,4 2,5 2,6 2,7 2,8 2,9 2',
  )
  expect(scan.totals.passes).toBe(5)
})

test.each(fewerInCi([false, true]))(
  'large records in many partitions take one step each (reverse: %s)',
  async (reverse) => {
    const { harness, append, open } = await setUp({ partitions: 32 })
    const padding = ' '.repeat(4 * STEP_BYTES)
    for (let v = 0; v < 48; v++, harness.nowMs++) await append(`t/${v}`, `{"v":${v}}${padding}`)
    const scan = await open({ everyMs: null, reverse })
    const rows = await drain(scan, (step) => expect(step.length).toBeLessThanOrEqual(1))
    expect(rows).toMatchObject(Array.from({ length: 48 }, (_, at) => ({ values: [reverse ? 47 - at : at] })))
  },
)

test('progress follows the offsets when a filter matches nothing', async () => {
  const { fill, open } = await setUp()
  await fill(400, (at) => `t/${at}`, 'x'.repeat(20_000))
  const scan = await open({ filters: ['+/none'] })
  const fractions: number[] = []
  expect(await drain(scan, () => fractions.push(scan.progress().fraction))).toEqual([])
  expect(fractions.length).toBeGreaterThan(4)
  for (const [at, fraction] of fractions.entries()) expect(fraction).toBeCloseTo((at + 1) / fractions.length, 0.6)
})

test('after a night without power, intervals follow civil time, and the night has no rows', async () => {
  const { harness, append, open } = await setUp()
  const segment = { rate: FULL_RATE, rank: 0 }
  const timeline = [
    { ...segment, fromMs: 0, civilMs: 0 },
    { ...segment, fromMs: START_MS + 600_000, civilMs: START_MS + 9 * HOUR_MS - 60_000 },
  ]
  for (const afterMs of [0, 599_999, 600_000, 659_999, 660_000]) {
    harness.nowMs = START_MS + afterMs
    await append('t')
  }
  const rows = await drain(await open({ clock: { now: () => 0, civil: { timeline, settling: null } } as TimeSource }))
  expect(rows.map(({ time, messages }) => `${time.slice(11, 16)} ${messages}`)).toEqual([
    '00:00 2',
    '08:00 2',
    '09:00 1',
  ])
})

test('a purge between passes leaves each other topic complete, and repeats none', async () => {
  const { harness, stream, fill, open } = await setUp()
  await fill(3_000, (at) => `t/${at % 10}`)
  const scan = await open({ bytesMax: 500 })
  const purge = () => harness.store.purge(stream, { filter: 't/7', fromMs: null, toMs: null }, null)
  const rows = await drain(scan, (step) => step.length > 0 && purge())
  expect(rows.map(({ topic, messages }) => `${topic} ${messages}`)).toEqual(
    [0, 1, 2, 3, 4, 5, 6, 8, 9].map((at) => `t/${at} 300`),
  )
})

test('a query fails if the retention overtakes it, unless the records were about to expire', async () => {
  const { harness, stream, fill, open } = await setUp({ retentionMs: HOUR_MS })
  await fill(3_000, () => 't')
  const [early, reverse] = [await open(), await open({ everyMs: null, reverse: true })]
  harness.nowMs += stream.retentionMs - 1_000
  await fill(5, () => 'new')
  const late = await open()
  harness.nowMs += stream.retentionMs / 2
  await harness.expire()
  await expect(drain(early)).rejects.toMatchObject({ code: 'CONFLICT', message: expect.stringContaining('incomplete') })
  expect(await drain(reverse)).toHaveLength(1_024)
  expect(await drain(late)).toMatchObject([{ topic: 'new', messages: 5 }, { topic: 't' }])
  const after = await open()
  expect(await drain(after)).toMatchObject([{ topic: 'new', messages: 5 }])
  expect([reverse, late, after].map(({ gaps }) => [...gaps])).toEqual([['expired'], ['expired'], []])
})

test('records that are too old but not yet deleted are a gap only for a query that began in time', async () => {
  const { harness, stream, fill, open } = await setUp({ retentionMs: HOUR_MS })
  await fill(3_000, () => 't')
  harness.nowMs += HOUR_MS - 1_000
  await fill(5, () => 'new')
  const query = { filter: null, fromMs: null, toMs: null, reverse: false, limit: 10 }
  const pageAfter = (cursor: string | null) => queryStream(harness.store, stream, { ...query, cursor })
  const [before, { next }] = [await open(), await pageAfter(null)]
  harness.nowMs += HOUR_MS / 2
  const scans = [before, await open(), await open({ everyMs: null, reverse: true })]
  for (const scan of scans) await drain(scan)
  expect(scans.map(({ gaps }) => [...gaps])).toEqual([['expired'], [], []])
  expect([(await pageAfter(next)).gap, (await pageAfter(null)).gap]).toEqual([true, undefined])
})

test('at the size limit, the oldest messages may expire during a query, but not the others', async () => {
  const { harness, fill, open } = await setUp({ retentionBytes: 2 ** 20 })
  const write = async (batches: number, topic: string) => {
    for (let batch = 0; batch < batches; batch++) await fill(200, () => topic)
    await harness.expire()
  }
  await write(300, 'old')
  const { messages: held, firstOffset } = harness.head()!
  expect(firstOffset).toBeGreaterThan(0)
  const [fast, slow] = [await open(), await open()]
  while (harness.head()!.firstOffset === firstOffset) await write(1, 'new')
  const deleted = harness.head()!.firstOffset - firstOffset
  expect(await drain(fast)).toMatchObject([{ topic: 'old', messages: 1_024 + held - deleted }])
  expect([...fast.gaps]).toEqual(['expired'])
  await write(Math.ceil(held / 400), 'new')
  await expect(drain(slow)).rejects.toMatchObject({ code: 'CONFLICT' })
})

test.each([
  [0, []],
  [1, ['lost']],
])('a query skips the lost segment %i, and reports the gaps %j', async (lost, gaps) => {
  const { harness, stream, fill, open } = await setUp()
  for (let at = 0; at < 3; at++, harness.nowMs += 25 * HOUR_MS) await fill(10, () => `t/${at}`)
  const [start, end] = [lost, lost + 1].map((number) => segmentKey(partitionName(stream, 0), number))
  const write = { type: 'deleteRange', start: start!, end: end! } as const
  await harness.engine.write({ writes: [{ family: 'stream', write }], sync: false })
  const scan = await open()
  expect(await drain(scan)).toMatchObject([1 - lost, 2].map((at) => ({ topic: `t/${at}`, messages: 10 })))
  expect([...scan.gaps]).toEqual(gaps)
})

test('a query fails, without a partial row, if its stream is deleted or loses its leader', async () => {
  const { harness, stream, fill, open } = await setUp()
  await fill(3_000, () => 't')
  const [first, second] = [await open(), await open()]
  const expectNoRows = (rows: FieldRow[]) => expect(rows).toEqual([])
  harness.beforeQuery = () => Promise.reject(new BrokerError('NO_QUORUM', 'No quorum'))
  await expect(drain(first, expectNoRows)).rejects.toMatchObject({ code: 'NO_QUORUM' })
  harness.beforeQuery = () => {}
  await harness.store.remove(stream)
  await expect(drain(second, expectNoRows)).rejects.toMatchObject({ code: 'NOT_FOUND' })
})
