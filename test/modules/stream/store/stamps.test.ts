import { expect, test } from 'vitest'
import { seededRandom } from '../../../../src/base/time/clock.ts'
import type { Stream } from '../../../../src/stream/contract.ts'
import { mutate } from '../../../../src/stream/ranges.ts'
import { Locator } from '../../../../src/stream/read/locator.ts'
import { partitionName } from '../../../../src/stream/store/schema.ts'
import { seeds } from '../../../simulation/simulator/seeds.ts'
import { messageOf, STREAM, StoreHarness } from './harness.ts'

async function setUp(definition: Partial<Stream>) {
  const harness = new StoreHarness()
  const stream = { ...STREAM, ...definition }
  await harness.store.configure(stream)
  const append = (topics: readonly string[], partition = 0) =>
    Promise.all(topics.map((topic) => harness.append(messageOf(topic, 'x'.repeat(100)), null, partition, stream)))
  const stamps = async (read = {}, partition = 0) =>
    (await harness.readAll({ ...read, stamps: true }, partition, stream)).map(({ stamp }) => stamp!)
  return { harness, stream, append, stamps }
}

test.each(seeds(4, 2))(
  'seed %i: every read gives the same rising stamps, and each locates its record',
  async (seed) => {
    const random = seededRandom(seed)
    // With 64 partitions, a millisecond has 14 slots. The smaller limit makes bursts cross segments.
    const retentionBytes = 64 * (seed % 2 === 0 ? 2 ** 18 : 2 ** 30)
    const { harness, stream, append, stamps } = await setUp({ partitions: 64, retentionBytes })
    const expected: { topic: string; stamp: number }[] = []
    let slot = 0
    while (expected.length < 800) {
      const count = 1 + random.below(random.below(8) === 0 ? 200 : 8)
      const topics = Array.from({ length: count }, () => `t/${random.below(30)}`)
      harness.nowMs += [0, 1, 1, 3, 20, 1_500][random.below(6)]!
      await append(topics, 5)
      for (const topic of topics) {
        slot = Math.max(slot + 1, harness.nowMs * 14)
        expected.push({ topic, stamp: Math.floor(slot / 14) * 1_000 + (slot % 14) * 64 + 5 })
      }
    }
    const all = expected.map(({ stamp }) => stamp)
    expect(await stamps({}, 5)).toEqual(all)
    expect(await stamps({ messagesMax: 3 }, 5)).toEqual(all)
    const ofTopic = expected.filter(({ topic }) => topic === 't/7').map(({ stamp }) => stamp)
    expect(await stamps({ filter: 't/7' }, 5)).toEqual(ofTopic)

    const locator = new Locator(harness.store)
    const locate = async (stamp: number) =>
      (await locator.locate(stream, { timeMs: Math.floor(stamp / 1_000), micros: stamp % 1_000 })).offsets[5]
    const offsets = [0, all.length - 1, ...Array.from({ length: 60 }, () => random.below(all.length))]
    expect(await Promise.all(offsets.map((offset) => locate(all[offset]!)))).toEqual(offsets)
    expect(await Promise.all(offsets.map((offset) => locate(all[offset]! + 1)))).toEqual(
      offsets.map((each) => each + 1),
    )
  },
)

test('a purge of other milliseconds and a jump of the offsets move no stamp', async () => {
  const { harness, stream, append, stamps } = await setUp({})
  const first = harness.nowMs * 1_000
  await append(['gone', 'gone'])
  harness.nowMs++
  await append(['a', 'gone', 'a'])
  await mutate(harness.ranges, { type: 'recovered', name: partitionName(stream, 0) })
  harness.nowMs++
  await append(['a'])
  await harness.store.purge(stream, { filter: 'gone', fromMs: null, toMs: null }, null)
  expect(await stamps()).toEqual([first + 1_000, first + 1_002, first + 2_000])
})

test('the work for a page stays bounded above the rate at which stamps are unique', async () => {
  const { harness, append, stamps } = await setUp({ partitions: 64, retentionBytes: 2 ** 40 })
  for (let ms = 0; ms < 1_200; ms++, harness.nowMs++) await append(new Array<string>(15).fill('a'))
  harness.work.max = 0
  expect(await stamps({ start: 17_990 })).toHaveLength(10)
  expect(harness.work.max).toBeLessThan(600)
})
