/** Dedup marks count against a stream's retention and its tenant's quota, and expire with their records. */
import { expect, test } from 'vitest'
import type { Stream } from '../../../../src/stream/contract.ts'
import { mutate } from '../../../../src/stream/ranges.ts'
import { retentionDueMs } from '../../../../src/stream/store/retention.ts'
import {
  HEAD_PART,
  headPartKey,
  markBytesOf,
  partitionName,
  storedBytesOf,
} from '../../../../src/stream/store/schema.ts'
import { messageOf, STREAM, StoreHarness } from './harness.ts'

const HOUR_MS = 3_600_000
const name = partitionName(STREAM, 0)

async function setUp(more: Partial<Stream>, countsMarks = true) {
  const it = new StoreHarness()
  const { mutate } = it.ranges
  // Late 0.2.0 created a head without counting its marks.
  if (!countsMarks)
    it.ranges.mutate = async (key, command) => (command.type === 'countMarks' ? (null as never) : mutate(key, command))
  await it.store.configure({ ...STREAM, ...more })
  it.ranges.mutate = mutate
  const append = (publisher: string, number = 1) => {
    it.nowMs++
    return it.append({ ...messageOf('t'), publisher }, { publisher, number })
  }
  const prefix = Buffer.from(headPartKey(name, HEAD_PART.marks))
  const markBytes = () =>
    it
      .rows()
      .filter(({ key }) => key.subarray(0, prefix.length).equals(prefix))
      .reduce((sum, { key, value }) => sum + key.length + value.length, 0)
  const wait = async (ms: number) => {
    it.nowMs += ms
    await it.expire()
  }
  return { it, append, markBytes, wait }
}

test('the marks of many publishers stay within the size limit, and every stored record keeps its mark', async () => {
  const retentionBytes = 512 * 1024
  const { it, append, markBytes } = await setUp({ retentionBytes })
  for (let i = 0; i < 3_000; i++) {
    await append(String(i).padEnd(1_000))
    if (i % 100 > 0) continue
    expect(markBytesOf(it.head()!)).toBe(markBytes())
    expect(storedBytesOf(it.head()!)).toBeLessThanOrEqual(1.5 * retentionBytes)
  }
  const records = await it.readAll()
  expect(records.length).toBeGreaterThan(200)
  for (const { message } of records) expect(await append(message.publisher)).toBe('repeated')
  expect(it.damage()).toEqual([])
})

test('marks outlive a short retention by an hour, and are then deleted', async () => {
  const { it, append, markBytes, wait } = await setUp({ retentionMs: 1_000 })
  for (const number of [1, 2, 3]) await append('a', number)
  expect(markBytesOf(it.head()!)).toBe(markBytes())
  await wait(HOUR_MS - 10)
  expect([it.head()!.messages, await append('a'), retentionDueMs(it.head()!) < Infinity]).toEqual([0, 'repeated', true])
  await wait(HOUR_MS)
  await wait(HOUR_MS)
  expect([markBytes(), storedBytesOf(it.head()!), retentionDueMs(it.head()!) < Infinity]).toEqual([0, 0, false])
})

test('marks last as long as their records under a long retention', async () => {
  const { append, wait } = await setUp({ retentionMs: 100 * HOUR_MS })
  await append('a')
  for (let hours = 0; hours < 99; hours++) await wait(HOUR_MS)
  expect(await append('a')).toBe('repeated')
})

test('marks of an earlier release are left alone until they are counted, and then expire', async () => {
  const { it, append, markBytes, wait } = await setUp({ retentionMs: 1_000 }, false)
  await append('a')
  const before = markBytes()
  for (let hours = 0; hours < 3; hours++) await wait(HOUR_MS)
  expect([markBytes(), it.head()!.marks, retentionDueMs(it.head()!) < Infinity]).toEqual([before, undefined, true])
  await mutate(it.ranges, { type: 'countMarks', name })
  expect(storedBytesOf(it.head()!)).toBeGreaterThanOrEqual(before)
  await wait(HOUR_MS)
  expect([markBytes(), storedBytesOf(it.head()!)]).toEqual([0, 0])
})
