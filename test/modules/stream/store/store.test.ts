import { describe, expect, test, vi } from 'vitest'
import { LagMeter } from '../../../../src/features/stream/lag.ts'
import type { StreamRecord } from '../../../../src/stream/contract.ts'
import { queryStream } from '../../../../src/stream/query.ts'
import { offsetsBetween } from '../../../../src/stream/span.ts'
import { headKey, OFFSET_MAX, partitionName, segmentKey } from '../../../../src/stream/store/schema.ts'
import { EVERYTHING, messageOf, STREAM, StoreHarness } from './harness.ts'

const NAME = partitionName(STREAM, 0)
const ALL_TIMES = { fromMs: null, toMs: null }
const offsetsOf = (records: StreamRecord[]) => records.map(({ offset }) => offset)
const times = <Item>(length: number, make: (at: number) => Item) => Array.from({ length }, (_, at) => make(at))

async function configured(changes: Partial<typeof STREAM> = {}): Promise<StoreHarness> {
  const it = new StoreHarness()
  await it.store.configure({ ...STREAM, ...changes })
  return it
}

describe('bounded work', () => {
  test('with 3,000 segments, no command or query costs more than 2,000 storage operations', async () => {
    const it = await configured({ retentionMs: 2 ** 40 })
    const startMs = it.nowMs
    for (let day = 0; day < 3_000; day++, it.nowMs += 86_400_000) await it.append(messageOf(`a/${day}`))
    expect(it.head()!.closed).toBe(2_999)
    it.work.max = 0
    expect(await it.store.seek(STREAM, 0, startMs + 1_234 * 86_400_000)).toBe(1_234)
    expect(it.work.max).toBeLessThan(40)
    expect(offsetsOf(await it.readAll({ filter: 'a/7', reverse: true }))).toEqual([7])
    expect(await it.readAll()).toHaveLength(3_000)
    await it.store.configure({ ...STREAM, version: 2 })
    // The shorter retention hides the old records before they are deleted.
    expect(await it.readAll()).toEqual([])
    await it.expire()
    expect(it.work.max).toBeLessThan(2_000)
    expect(it.rows()).toHaveLength(1)
  })

  test.each(['devices/4/state', 'devices/4/#', 'devices/4/+'])(
    '%s costs in proportion to its messages',
    async (filter) => {
      const it = await configured()
      for (let entry = 0; entry < 1_000; entry++) {
        await Promise.all(times(10, (at) => it.append(messageOf(`devices/${(entry * 10 + at) % 2_000}/state`))))
      }
      for (const reverse of [false, true]) {
        it.work.total = 0
        expect(await it.readAll({ filter, reverse })).toHaveLength(5)
        expect(it.work.total).toBeLessThan(25)
      }
    },
  )

  test('a page of one topic among many loads fewer than 100 blocks, and a query still fills its page', async () => {
    const it = await configured()
    for (let at = 0; at < 14_000; at++) await it.append(messageOf(`a/${at % 4}`))
    const { records, done } = await it.store.read(STREAM, 0, { ...EVERYTHING, filter: 'a/0' })
    expect([records.length, done]).toEqual([97, false])
    const query = { filter: 'a/0', ...ALL_TIMES, reverse: false, limit: 5_000, cursor: null }
    expect(offsetsOf((await queryStream(it.store, STREAM, query)).records)).toEqual(times(3_500, (at) => 4 * at))
  })

  test('a page from the index loads no large block beyond its budget', async () => {
    const it = await configured()
    for (let at = 0; at < 20; at++) await it.append(messageOf('camera', 'x'.repeat(220_000)))
    const get = vi.spyOn(it.engine, 'get')
    for (const reverse of [false, true]) {
      get.mockClear()
      const { records } = await it.store.read(STREAM, 0, { ...EVERYTHING, filter: 'camera', reverse })
      expect(records).toHaveLength(5)
      expect(get.mock.results.filter(({ value }) => value?.length > 220_000)).toHaveLength(5)
    }
  })

  test.each([
    ['take turns', (at: number) => at % 100],
    ['differ in rate', (at: number) => (at % 10 === 9 ? Math.floor(at / 10) % 100 : 0)],
  ])('a read scans 100 topics that %s, and returns to the index in a later segment', async (_, topicAt) => {
    const it = await configured()
    for (let at = 0; at < 3_000; at++) await it.append(messageOf(`a/${topicAt(at)}`))
    for (let at = 0; at < 6_000; at++) {
      if (at % 2_000 === 0) it.nowMs += STREAM.retentionMs / 16
      await it.append(messageOf(at % 1_000 === 999 ? 'a/0' : 'b'))
    }
    const get = vi.spyOn(it.engine, 'get')
    it.work.total = 0
    expect(offsetsOf(await it.readAll({ filter: 'a/+', end: 3_000 }))).toEqual(times(3_000, (at) => at))
    expect(get.mock.calls.length).toBeLessThan(10)
    const denseWork = it.work.total
    it.work.total = 0
    expect(await it.readAll({ filter: 'a/+' })).toHaveLength(3_006)
    expect(it.work.total).toBeLessThan(denseWork + 1_500)
  })

  test('topics with more index entries than one query reads are merged in order', async () => {
    const it = await configured()
    for (let at = 0; at < 2_400; at++) await it.append(messageOf(at % 7 === 0 ? 'a/rare' : `${'ab'[at % 2]}/busy`))
    const expected = times(2_400, (at) => at).filter((at) => at % 7 === 0 || at % 2 === 0)
    for (const filter of ['a/#', 'a/+']) {
      expect(offsetsOf(await it.readAll({ filter }))).toEqual(expected)
      expect(offsetsOf(await it.readAll({ filter, reverse: true }))).toEqual(expected.toReversed())
    }
    expect(await it.readAll({ filter: '+/rare', reverse: true })).toHaveLength(343)
  })
})

test('a read reports records that expire between the query of the head and that of the segment', async () => {
  const it = await configured()
  await it.append(messageOf('a'))
  it.split(segmentKey(NAME, 1))
  it.beforeQuery = async ({ type }) => {
    if (type !== 'readSegment') return
    it.nowMs += STREAM.retentionMs
    await it.expire()
  }
  expect(await it.store.read(STREAM, 0, EVERYTHING)).toMatchObject({ records: [], firstOffset: 1, done: true })
})

test('a purge erases the payload and the topic, and keeps what is appended after its first step', async () => {
  const it = await configured()
  for (let at = 0; at < 20; at++, it.nowMs += 100_000) {
    await Promise.all([it.append(messageOf('private', 'secret'.repeat(50_000))), it.append(messageOf('public', 'x'))])
  }
  const purge = { filter: 'private', ...ALL_TIMES }
  let step = await it.store.purge(STREAM, purge, null)
  expect(step.next).not.toBeNull()
  const holdsPrivate = () => it.rows().some(({ key, value }) => /private|secret/.test(`${key}${value}`))
  await it.append(messageOf('private'))
  while (step.next !== null) step = await it.store.purge(STREAM, purge, step.next)
  expect(offsetsOf(await it.readAll({ filter: 'private' }))).toEqual([40])
  expect(await it.store.purge(STREAM, purge, null)).toEqual({ purged: 1, next: null })
  expect([holdsPrivate(), it.head()!.messages, it.damage()]).toEqual([false, 20, []])
  await expect(it.store.purge(STREAM, purge, '1-2.3-4')).rejects.toThrow('not from a purge of this stream')
})

test('a restore keeps offsets and times, can be repeated, and sets the next offset', async () => {
  const it = await configured()
  const records = [5, 6, 9].map((offset) => {
    return { partition: 0, offset, timeMs: it.nowMs - 100 + offset, message: messageOf('a', `${offset}`) }
  })
  expect(await it.store.restore(STREAM, 0, records.slice(0, 2))).toBe(2)
  expect(await it.store.restore(STREAM, 0, records, 20)).toBe(1)
  await it.append(messageOf('a'))
  expect(await it.readAll()).toMatchObject([...records, { offset: 20 }])
  expect(await it.store.status(STREAM)).toMatchObject([{ firstOffset: 5, nextOffset: 21, messages: 4 }])
  await expect(it.store.restore(STREAM, 0, [{ ...records[0]!, offset: -1 }])).rejects.toThrow('Invalid offset -1')
  expect(it.damage()).toEqual([])
})

test('a restored record that fails is not skipped when the restore is repeated', async () => {
  const it = await configured()
  const records = times(3, (offset) => ({ partition: 0, offset, timeMs: it.nowMs, message: messageOf('a') }))
  const { mutate } = it.ranges
  it.ranges.mutate = (key, command) =>
    command.type === 'restore' && command.offset === 1 ? Promise.reject(new Error('overloaded')) : mutate(key, command)
  await expect(it.store.restore(STREAM, 0, records, 9)).rejects.toThrow('overloaded')
  it.ranges.mutate = mutate
  expect(await it.store.restore(STREAM, 0, records, 9)).toBe(2)
  expect(offsetsOf(await it.readAll())).toEqual([0, 1, 2])
})

test('an older definition changes nothing, and a deleted stream is not revived', async () => {
  const it = await configured({ version: 2 })
  await it.store.configure({ ...STREAM, retentionMs: 1 })
  expect(it.head()!.retentionMs).toBe(STREAM.retentionMs)
  await it.store.remove(STREAM)
  await it.store.configure({ ...STREAM, version: 3 })
  expect(await it.append(messageOf('a'))).toBe('absent')
  await expect(it.store.status(STREAM)).rejects.toMatchObject({ code: 'NOT_FOUND' })
})

test('the numbers of 65,536 publishers outlast their generation, and a floor covers all below it', async () => {
  const it = await configured()
  const send = (publisher: string, number: number, floor = 0) => it.append(messageOf('a'), { publisher, number, floor })
  await Promise.all(times(65_536, (at) => send(`d${at}`, 5)))
  it.nowMs += 86_400_000
  expect(await send('d0', 9, 7)).toBe('recorded')
  expect(it.head()!.generation).toBe(1)
  const outcomes = await Promise.all([send('d0', 6), send('d0', 8), send('d0', 8), send('d0', 9), send('d777', 5)])
  expect(outcomes).toEqual(['repeated', 'recorded', 'repeated', 'repeated', 'repeated'])
})

test.each([
  ['block', 0, /names a block that is missing/],
  ['index entry', 1, /lacks a block of the topic "a"/],
])('the verifier reports a missing %s', async (_, at, reason) => {
  const it = await configured()
  await it.append(messageOf('a'))
  const { key } = it.rows()[at]!
  expect(key).not.toEqual(headKey(NAME))
  await it.engine.write({ writes: [{ family: 'stream', write: { type: 'delete', key } }], sync: false })
  expect(it.damage()).toEqual([expect.stringMatching(reason), expect.stringMatching(/Segment 0 .* should have 1 /)])
})

test('the verifier does not read a block again for each of its index entries', async () => {
  const it = await configured()
  await Promise.all(times(50, (at) => it.append(messageOf(`topic/${at}`))))
  const get = vi.spyOn(it.engine, 'get')
  expect(it.damage()).toEqual([])
  expect(get.mock.results.map(({ value }) => value.length)).toEqual(times(50, () => 0))
})

describe('after the loss of a range', () => {
  async function withThreeSegments(): Promise<StoreHarness> {
    const it = await configured()
    for (let at = 0; at < 3; at++, it.nowMs += STREAM.retentionMs / 8) await it.append(messageOf('a'))
    return it
  }
  const lose = (it: StoreHarness, start: Uint8Array, end: Uint8Array) =>
    it.engine.write({ writes: [{ family: 'stream', write: { type: 'deleteRange', start, end } }], sync: false })

  test.each([[[]], [[1, 2]]])('a lost segment is reported as a gap, with splits at %j', async (cuts) => {
    const it = await withThreeSegments()
    for (const number of cuts) it.split(segmentKey(NAME, number))
    await lose(it, segmentKey(NAME, 1), segmentKey(NAME, 2))
    expect(await it.store.read(STREAM, 0, EVERYTHING)).toMatchObject({ next: 1, firstOffset: 0, done: false })
    expect(await it.store.read(STREAM, 0, { ...EVERYTHING, start: 1 })).toMatchObject({ firstOffset: 2 })
    expect(offsetsOf(await it.readAll())).toEqual([0, 2])
    expect(offsetsOf(await it.readAll({ reverse: true }))).toEqual([2, 0])
  })

  test('a repaired head continues above the old offsets, and drops the old segments', async () => {
    const it = await withThreeSegments()
    it.split(segmentKey(NAME, 2))
    await lose(it, segmentKey(NAME, 2), Buffer.of(0xff))
    expect(await it.append(messageOf('a'))).toBe('absent')
    await it.store.repair(STREAM)
    await it.append(messageOf('new'))
    await it.store.repair(STREAM)
    const { records, firstOffset } = await it.store.read(STREAM, 0, { ...EVERYTHING, start: 3 })
    expect(records).toMatchObject([{ offset: firstOffset, message: { topic: 'new' } }])
    expect(it.damage()).toEqual([])
    it.nowMs += 2 * STREAM.retentionMs
    await it.expire()
    expect(it.rows()).toHaveLength(1)
  })

  test('a repaired head does not reuse the old segments in its range, whose purge totals it never counted', async () => {
    const it = await withThreeSegments()
    await Promise.all(times(5, () => it.append(messageOf('private'))))
    const purge = () => it.store.purge(STREAM, { filter: null, ...ALL_TIMES }, null)
    await purge()
    await lose(it, Buffer.from(`${NAME}z`), Buffer.of(0xff))
    await it.store.repair(STREAM)
    await it.append(messageOf('new'))
    expect(it.damage()).toEqual([])
    expect(await purge()).toEqual({ purged: 1, next: null })
    expect(it.head()).toMatchObject({ messages: 0, bytes: 0 })
  })

  test.each([[[]], [[2]]])('deleting a stream without a head frees its segments, with splits at %j', async (cuts) => {
    const it = await withThreeSegments()
    for (const number of cuts) it.split(segmentKey(NAME, number))
    await lose(it, segmentKey(NAME, 2), Buffer.of(0xff))
    await it.store.remove(STREAM)
    await it.expire()
    expect(it.rows()).toHaveLength(1)
  })

  test('jumps are not counted, also after a backup and restore, and their list is bounded', async () => {
    const it = await withThreeSegments()
    const recover = async () => {
      await it.ranges.mutate(headKey(NAME), { type: 'recovered', name: '' })
      await it.append(messageOf('a'))
    }
    await recover()
    await recover()
    const restored = await configured()
    await restored.store.restore(STREAM, 0, await it.readAll())
    for (const { store } of [it, restored]) {
      const { nextOffset, jumps } = await store.read(STREAM, 0, EVERYTHING)
      expect(offsetsBetween(1, nextOffset, jumps)).toBe(4)
      const lag = new LagMeter(store, STREAM, await store.status(STREAM))
      expect(await lag.measure({ id: STREAM.id, offsets: [2] }, null)).toMatchObject({ messages: 3 })
    }
    for (let count = 0; count < 10; count++) await recover()
    expect([it.head()!.jumps!.length, (await it.readAll()).length, it.damage()]).toEqual([8, 15, []])
  })
})

test('a restore refuses a next offset that leaves none for new records', async () => {
  const it = await configured()
  await expect(it.store.restore(STREAM, 0, [], OFFSET_MAX)).rejects.toThrow('Invalid next offset')
})

test.each([0, 2])('a restore that a recovery interrupted after %i records can be repeated', async (count) => {
  const it = await configured()
  const records = times(4, (offset) => ({ partition: 0, offset, timeMs: it.nowMs, message: messageOf('a') }))
  await it.store.restore(STREAM, 0, records.slice(0, count))
  await it.ranges.mutate(headKey(NAME), { type: 'recovered', name: '' })
  expect(await it.store.restore(STREAM, 0, records, 4)).toBe(4 - count)
  expect([offsetsOf(await it.readAll()), it.damage()]).toEqual([[0, 1, 2, 3], []])
})
