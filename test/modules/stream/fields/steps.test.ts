/** Queries with steps, over the real store. */
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { UTC } from '../../../../src/base/time/time-zone.ts'
import { aggregateSteps } from '../../../../src/console/screens/topics/chart/snapshot.ts'
import { partitionOf } from '../../../../src/domain/connector-inbox.ts'
import { FieldReader } from '../../../../src/stream/fields/field-reader.ts'
import { HeldScan, type HeldScanOptions } from '../../../../src/stream/fields/held-scan.ts'
import { HeldValue } from '../../../../src/stream/fields/held-value.ts'
import { parseFields } from '../../../../src/stream/fields/names.ts'
import { RecordMerge } from '../../../../src/stream/fields/record-merge.ts'
import type { IntervalRow } from '../../../../src/stream/fields/rows.ts'
import { messageOf, STREAM, StoreHarness } from '../store/harness.ts'

const START_MS = Date.parse('2026-01-01T00:00Z')
const TOPICS = ['a', 'b', 'c']
const at = (second: number) => START_MS + 1000 * second
const iso = (second: number) => new Date(at(second)).toISOString()

interface Sample {
  second: number
  topic: string
  v: number | 'error' | undefined
}

async function query(samples: Sample[], given: Partial<HeldScanOptions>, bytesMax = Infinity): Promise<IntervalRow[]> {
  const harness = new StoreHarness()
  const stream = { ...STREAM, partitions: 2 }
  harness.nowMs = START_MS
  await harness.store.configure(stream)
  for (const { second, topic, v } of samples) {
    harness.nowMs = at(second)
    await harness.append(messageOf(topic, JSON.stringify({ v })), null, partitionOf(topic, 2), stream)
  }
  const fields = parseFields('v')
  const options = { fields, every: 10_000, zone: UTC, fromMs: null, toMs: at(95), filters: [null], ...given }
  const open = (part: object) =>
    RecordMerge.open(harness.store, stream, { ...options, reverse: false, ...part }, START_MS)
  const openEarlier = (filter: string | null) =>
    open({ filters: [filter], fromMs: null, toMs: options.fromMs, reverse: true })
  const reader = new FieldReader(fields, 'acme', () => ({}))
  const scan = new HeldScan(
    await open({}),
    reader,
    { now: () => 0 },
    { ...options, openEarlier },
    (bytes) => bytes <= bytesMax,
  )
  const all: IntervalRow[] = []
  for (let rows = await scan.step(); rows !== null; rows = await scan.step()) all.push(...(rows as IntervalRow[]))
  return all
}

/** Looks up each topic's value in every second. */
function reference(samples: Sample[], from: number): object[] {
  return Array.from({ length: 10 }, (_, i) => 10 * i).flatMap((start) =>
    TOPICS.flatMap((topic) => {
      const own = samples.filter((each) => each.topic === topic)
      const seconds = Array.from({ length: 10 }, (_, i) => start + i).filter((each) => each >= from && each < 95)
      const held = seconds
        .map((now) => own.findLast(({ second, v }) => second <= now && v !== undefined)?.v)
        .filter((v) => typeof v === 'number')
      const sent = own.filter(({ second }) => seconds.includes(second)).map(({ v }) => v)
      if (sent.length + held.length === 0) return []
      const numbers = [...held, ...sent.filter((v) => typeof v === 'number')]
      const last = numbers.at(-1) ?? null
      const mean = held.length === 0 ? last : expect.closeTo(held.reduce((a, b) => a + b) / held.length, 9)
      const [min, max] = last === null ? [null, null] : [Math.min(...numbers), Math.max(...numbers)]
      const fields = [{ count: numbers.length - held.length, min, mean, max, last, heldMs: 1000 * held.length }]
      return { time: iso(start), topic, messages: sent.length, fields }
    }),
  )
}

test('the node and the browser give the rows of a naive computation, from any start', async () => {
  const v = fc.oneof(fc.nat(9), fc.nat(2000), fc.constantFrom('error' as const, undefined))
  const sample = fc.record({ second: fc.nat(100), topic: fc.constantFrom(...TOPICS), v })
  const agrees = fc.property(
    fc.array(sample, { maxLength: 30, size: 'max' }),
    fc.option(fc.nat(95)),
    fc.boolean(),
    async (given, from, isExact) => {
      const samples = given.toSorted((a, b) => a.second - b.second)
      const rows = await query(samples, { fromMs: from === null ? null : at(from), filters: isExact ? TOPICS : [null] })
      expect(rows).toMatchObject(reference(samples, from ?? 0))
      const live = samples
        .filter(({ topic }) => topic === 'a')
        .map((each) => ({ time: iso(each.second), topic: 'a', payload: JSON.stringify(each) }))
      expect(aggregateSteps(live, ['v'], 10_000, { fromMs: at(from ?? 0), toMs: at(95) })).toEqual(
        rows.filter(({ topic }) => topic === 'a').map(({ time, ...row }) => ({ ...row, timeMs: Date.parse(time) })),
      )
    },
  )
  await fc.assert(agrees, { numRuns: 60 })
})

test('many topics stay in order across steps, and too many topics or intervals are refused', async () => {
  const samples = Array.from({ length: 900 }, (_, i) => ({ second: 0, topic: `t${(i * 7) % 900}`, v: 1 }))
  const topics = samples.map(({ topic }) => topic).sort()
  expect((await query(samples, { fromMs: at(80) })).map(({ topic }) => topic)).toEqual([...topics, ...topics])
  await expect(query(samples.slice(0, 9), {}, 2000)).rejects.toThrow('use a narrower filter')
  await expect(query(samples.slice(0, 1), { every: 10, toMs: at(10_001) })).rejects.toThrow('use a longer interval')
})

test.each([
  [52.1, 52.3, 52.2],
  [2 ** 1023, 2 ** 1022, 1.5 * 2 ** 1022],
])('%d and %d for a year each have the mean %d', (first, second, mean) => {
  const value = new HeldValue()
  value.add(0, first)
  value.add(31_536e6, second)
  expect(value.take(2 * 31_536e6, 2).mean).toBe(mean)
})
