import { expect, test } from 'vitest'
import { type GrowingFile, Writeback } from '../../../../src/kv/engine/rocksdb/writeback.ts'
import { World } from '../../../simulation/simulator/world.ts'

const MIB = 1024 * 1024
const NO_JOB = 2 ** 64

/** Creates a fake directory whose files the test can grow. */
function setup() {
  const world = new World({ seed: 1 })
  const sizes = new Map<string, number>([['1.sst', MIB]])
  const synced: string[] = []
  const open = new Set<string>()
  const tried: string[] = []
  const jobs = { oldestOutput: 2 }
  const broken = new Set<string>()
  const openFile = async (path: string): Promise<GrowingFile> => {
    const name = path.replace(/^db.0*/, '')
    tried.push(name)
    if (!sizes.has(name)) throw new Error('ENOENT')
    open.add(name)
    return {
      stat: async () => ({ size: sizes.get(name) ?? 0, nlink: sizes.has(name) ? 1 : 0 }),
      datasync: async () => {
        if (broken.has(name)) throw new Error('EIO')
        synced.push(`${name} ${sizes.get(name)! / MIB}`)
      },
      close: async () => void open.delete(name),
    }
  }
  const writeback = new Writeback({ folder: 'db', clock: world.clock, oldestOutput: () => jobs.oldestOutput, openFile })
  return { world, sizes, synced, open, broken, tried, jobs, writeback }
}

test('growing files are synced incrementally until they are complete', async () => {
  const { world, sizes, synced, open, jobs, writeback } = setup()
  writeback.wrote(3 * MIB)
  await world.run(1_000)
  writeback.wrote(MIB)
  await world.run(60)
  for (const size of [2, 5, 5, 9]) {
    sizes.set('2.sst', size * MIB)
    await world.run(50)
  }
  expect(synced).toEqual(['2.sst 2', '2.sst 5', '2.sst 9'])
  expect([...open]).toEqual(['2.sst'])
  jobs.oldestOutput = NO_JOB
  await world.run(2_000)
  expect([...open]).toEqual([])
  const { length } = synced
  sizes.set('3.sst', MIB)
  jobs.oldestOutput = 3
  await world.run(5_000)
  expect(synced).toHaveLength(length) // Nothing is polled while nothing is written.
  writeback.wrote(4 * MIB)
  await world.run(100)
  expect(synced.at(-1)).toBe('3.sst 1')
  await writeback.stop()
  expect([...open]).toEqual([])
})

test('a file that cannot be synced is closed', async () => {
  const { world, sizes, open, writeback, broken } = setup()
  writeback.wrote(4 * MIB)
  await world.run(60)
  sizes.set('2.sst', MIB)
  broken.add('2.sst')
  await world.run(50)
  expect([...open]).toEqual([])
  await writeback.stop()
})

test('a file that is deleted meanwhile is closed, and nothing runs after stop', async () => {
  const { world, sizes, synced, open, writeback } = setup()
  writeback.wrote(4 * MIB)
  await world.run(60)
  sizes.set('2.sst', MIB)
  await world.run(50)
  sizes.delete('2.sst')
  await world.run(50)
  expect([...open]).toEqual([])
  await writeback.stop()
  sizes.set('4.sst', MIB)
  writeback.wrote(8 * MIB)
  await world.run(1_000)
  expect(synced).toEqual(['2.sst 1'])
})

test('new files are found across gaps in their numbers, with work that does not depend on the number of files', async () => {
  const attempts = async (stored: number) => {
    const { world, sizes, synced, tried, jobs, writeback } = setup()
    for (let number = 1; number <= stored; number++) sizes.set(`${number}.sst`, MIB)
    jobs.oldestOutput = stored + 1
    for (const number of [stored + 3, stored + 15]) sizes.set(`${number}.sst`, MIB)
    writeback.wrote(4 * MIB)
    await world.run(500)
    await writeback.stop()
    expect(synced).toEqual([`${stored + 3}.sst 1`, `${stored + 15}.sst 1`])
    return tried.length
  }
  expect(await attempts(20_000)).toBe(await attempts(10))
})
