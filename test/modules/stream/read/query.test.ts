import { expect, test } from 'vitest'
import { topicMatches } from '../../../../src/domain/topic.ts'
import type { Stream, StreamRecord } from '../../../../src/stream/contract.ts'
import { queryStream, type StreamQuery } from '../../../../src/stream/query.ts'
import { seeds } from '../../../simulation/simulator/seeds.ts'
import { World } from '../../../simulation/simulator/world.ts'
import { ModelStore } from './model-store.ts'

const ALL: StreamQuery = { filter: null, fromMs: null, toMs: null, reverse: false, limit: 100, cursor: null }

function setUp(seed = 1) {
  const world = new World({ seed })
  const store = new ModelStore(world)
  const page = (stream: Stream, query: Partial<StreamQuery>) =>
    world.resolve(queryStream(store, stream, { ...ALL, ...query }))
  const pages = async (stream: Stream, query: Partial<StreamQuery>, between = () => {}) => {
    const found: StreamRecord[][] = []
    let cursor: string | null = null
    do {
      const { records, next } = await page(stream, { ...query, cursor })
      found.push(records)
      cursor = next
      between()
    } while (cursor !== null)
    return found
  }
  return { random: world.random, store, page, pages }
}

const timesOf = (records: StreamRecord[]) => records.map(({ timeMs }) => timeMs)

test.each(seeds(12, 4))('seed %i: the pages hold each selected record once, in time order', async (seed) => {
  const { random, store, pages } = setUp(seed)
  const stream = store.create('s', [1, 3, 64][seed % 3]!)
  const topic = () => `d/${random.below(20)}/${random.below(3)}`
  const all = Array.from({ length: 1_000 }, (_, at) => store.append(stream, topic(), undefined, at))
  const filter = [null, 'd/+/1', 'd/3/0', 'd/7/#'][seed % 4]!
  const [fromMs, toMs] = [random.below(2) ? null : random.below(400), random.below(2) ? null : 600 + random.below(900)]
  const query = { filter, fromMs, toMs, reverse: random.below(2) === 0, limit: 5 + random.below(100) }
  const found = await pages(stream, query, () => store.append(stream, 'd/3/0', undefined, 1_000))
  const expected = all.filter(
    ({ timeMs, message }) =>
      topicMatches(filter ?? '#', message.topic) && timeMs >= (fromMs ?? 0) && timeMs < (toMs ?? 1_000),
  )
  expect(timesOf(found.flat())).toEqual(timesOf(query.reverse ? expected.reverse() : expected))
  expect(Math.max(...found.map((each) => each.length))).toBeLessThanOrEqual(query.limit)
})

test('an exact topic reads one partition, and a scan without matches stops after bounded work', async () => {
  const { store, page, pages } = setUp()
  const wide = store.create('wide', 64)
  store.append(wide, 'a')
  expect((await page(wide, { filter: 'a' })).records).toHaveLength(1)
  expect(store.reads).toBe(1)
  const long = store.create('long', 1)
  for (let i = 0; i < 100_000; i++) store.append(long, 'a')
  store.append(long, 'b')
  expect((await pages(long, { filter: 'b' })).map((each) => each.length)).toEqual([0, 1])
})

test('large records in many partitions come in small pages', async () => {
  const { store, pages } = setUp()
  const stream = store.create('s', 64)
  const payload = new Uint8Array(1024 * 1024)
  const all = Array.from({ length: 100 }, (_, at) => store.append(stream, `t/${at}`, payload, at))
  const found = await pages(stream, {})
  expect(timesOf(found.flat())).toEqual(timesOf(all))
  expect(Math.max(...found.map((each) => each.length))).toBe(4)
})

test('bad input is refused with its cause', async () => {
  const { store, page } = setUp()
  const stream = store.create('s', 2)
  for (let i = 0; i < 5; i++) store.append(stream, `t/${i}`)
  const cursor = (await page(stream, { limit: 1 })).next!
  const cases: [Partial<StreamQuery>, string][] = [
    [{ cursor: '' }, 'malformed'],
    [{ cursor: 'not a cursor' }, 'malformed'],
    [{ cursor: cursor.slice(0, -2) }, 'damaged'],
    [{ cursor, reverse: true }, 'another filter or order'],
    [{ cursor, filter: 't/#' }, 'another filter or order'],
    [{ filter: 'a/#/b' }, 'topic filter'],
    [{ filter: '$share/g/a' }, 'not shared'],
    [{ limit: 0 }, 'limit'],
    [{ fromMs: Number.NaN }, 'valid times'],
    [{ fromMs: 2, toMs: 1 }, 'after its end'],
  ]
  for (const [query, cause] of cases) await expect(page(stream, query)).rejects.toThrow(cause)
  await expect(page(store.create('s', 2), { cursor })).rejects.toThrow('another stream')
})
