import { expect, test, vi } from 'vitest'
import { SizeEstimator } from '../../../../src/kv/controller/size-estimator.ts'
import { MemoryEngine } from '../../../../src/kv/engine/memory/engine.ts'
import { ScanTimeout } from '../../../../src/kv/engine/scan.ts'
import type { RangeDescriptor } from '../../../../src/kv/range/coprocessor.ts'
import { World } from '../../../simulation/simulator/world.ts'
import { ManualClock } from '../../plugin/helpers.ts'

const KEYS = 3_000
const key = (i: number) => Buffer.from(String(i).padStart(6, '0'))

async function setup(valueBytes: number, alignSplitKey = (_service: string, at: Uint8Array): Uint8Array | null => at) {
  const world = new World({ seed: 1 })
  const engine = new MemoryEngine()
  const value = new Uint8Array(valueBytes)
  const writes = Array.from({ length: KEYS }, (_, i) => ({
    family: 'inbox' as const,
    write: { type: 'put', key: key(i), value } as const,
  }))
  await engine.write({ writes, sync: false })
  const descriptor = (start?: Uint8Array, end?: Uint8Array, version = 1): RangeDescriptor => ({
    id: 'r1',
    service: 'inbox',
    epoch: { version, confVersion: 1 },
    start,
    end,
    replicas: [],
  })
  return { world, engine, sizes: new SizeEstimator(engine, world.clock, alignSplitKey), descriptor }
}

test('a range in a small family gets the size of the family without a scan', async () => {
  const { sizes, descriptor, engine } = await setup(10)
  expect(sizes.of(descriptor(), 1)).toEqual({ bytes: engine.bytes('inbox'), middle: null })
})

test('a large range is scanned in slices, which finds its middle key', async () => {
  const { world, sizes, descriptor } = await setup(40_000)
  expect(sizes.of(descriptor(), 1)).toEqual({ bytes: 0, middle: null })
  await world.runUntil(() => sizes.of(descriptor(), 1).bytes > 0, 60_000)
  const { bytes, middle } = sizes.of(descriptor(), 1)
  expect(bytes).toBe(KEYS * 40_006)
  expect(Number(Buffer.from(middle!).toString())).toBeGreaterThan(KEYS * 0.45)
  expect(Number(Buffer.from(middle!).toString())).toBeLessThan(KEYS * 0.55)
})

test('each range is measured separately, and again after a split', async () => {
  const { world, sizes, descriptor } = await setup(40_000)
  const part = descriptor(key(1_000), key(2_000))
  sizes.of(part, 1)
  await world.runUntil(() => sizes.of(part, 1).bytes > 0, 60_000)
  expect(sizes.of(part, 1).bytes).toBe(1_000 * 40_006)
  const cut = descriptor(key(1_000), key(1_500), 2)
  expect(sizes.of(cut, 1).bytes).toBe(0)
  await world.runUntil(() => sizes.of(cut, 1).bytes > 0, 60_000)
  expect(sizes.of(cut, 1).bytes).toBe(500 * 40_006)
})

test('the upper bound of a range is the size of its family until the range has been scanned', async () => {
  const { world, sizes, descriptor, engine } = await setup(40_000)
  const part = descriptor(key(1_000), key(2_000))
  expect(sizes.upperBoundOf(part, 1).bytes).toBe(engine.bytes('inbox'))
  await world.runUntil(() => sizes.of(part, 1).bytes > 0, 60_000)
  expect(sizes.upperBoundOf(part, 1).bytes).toBe(1_000 * 40_006)
})

test('the middle key is a valid split key', async () => {
  const thousands = (_service: string, at: Uint8Array) => Buffer.from(`${Buffer.from(at).toString('utf8', 0, 3)}000`)
  const { world, sizes, descriptor } = await setup(40_000, thousands)
  sizes.of(descriptor(), 1)
  await world.runUntil(() => sizes.of(descriptor(), 1).bytes > 0, 60_000)
  expect(Buffer.from(sizes.of(descriptor(), 1).middle!).toString()).toBe('001000')
})

test('a scan of many small keys speeds up when its family grows', async () => {
  const { world, sizes, descriptor, engine } = await setup(40_000)
  const put = (from: number, length: number, value: Uint8Array) => {
    const write = (i: number) => ({ family: 'inbox', write: { type: 'put', key: key(from + i), value } }) as const
    return engine.write({ writes: Array.from({ length }, (_, i) => write(i)), sync: false })
  }
  await put(KEYS, 50_000, new Uint8Array(0))
  sizes.of(descriptor(), 1)
  await world.run(10_000)
  expect(sizes.of(descriptor(), 1).bytes).toBe(0)
  await put(100_000, 2_000, new Uint8Array(40_000))
  await world.run(4_000)
  expect(sizes.of(descriptor(), 1).bytes).toBe(5_000 * 40_006 + 50_000 * 6)
})

test('a range is scanned again only after it has applied entries', async () => {
  const { world, sizes, descriptor, engine } = await setup(40_000)
  await world.runUntil(() => sizes.of(descriptor(), 1).bytes > 0, 60_000)
  await engine.write({ writes: [{ family: 'inbox', write: { type: 'delete', key: key(0) } }], sync: false })
  const bytesAfterScan = async (index: number) => {
    await world.run(11 * 60_000)
    sizes.of(descriptor(), index)
    await world.run(60_000)
    return sizes.of(descriptor(), index).bytes
  }
  expect(await bytesAfterScan(1)).toBe(KEYS * 40_006)
  expect(await bytesAfterScan(2)).toBe((KEYS - 1) * 40_006)
})

test('a range that cannot split is scanned less often the larger it is, until its family shrinks', async () => {
  const { world, sizes, descriptor, engine } = await setup(40_000, () => null)
  const cursor = vi.spyOn(engine, 'cursor')
  let index = 0
  const scansIn = async (minutes: number) => {
    cursor.mockClear()
    for (let minute = 0; minute < minutes; minute++) {
      sizes.of(descriptor(), ++index, (KEYS * 40_006) / 10)
      await world.run(60_000)
    }
    return cursor.mock.calls.filter(([, bounds]) => bounds?.start === undefined).length
  }
  expect(await scansIn(95)).toBe(1)
  expect(await scansIn(95)).toBe(1)
  await scansIn(15)
  vi.spyOn(engine, 'bytes').mockReturnValue((KEYS * 40_006) / 3)
  expect(await scansIn(40)).toBe(1)
})

test('a range far above the split size is divided with two scans of its keys, not one for each halving', async () => {
  const { world, sizes, descriptor, engine } = await setup(40_000)
  const cursor = vi.spyOn(engine, 'cursor')
  const splitBytes = 5_000_000
  let ranges = [descriptor()]
  let ids = 1
  for (let second = 0; second < 120; second++) {
    await world.run(1_000)
    ranges = ranges.flatMap((range) => {
      const { bytes, middle } = sizes.of(range, 1, splitBytes)
      if (bytes <= splitBytes || middle === null) return [range]
      const epoch = { ...range.epoch, version: range.epoch.version + 1 }
      return [
        { ...range, epoch, end: middle },
        { ...range, epoch, id: `r${++ids}`, start: middle },
      ]
    })
  }
  const measured = ranges.map((range) => sizes.of(range, 1, splitBytes).bytes)
  expect(measured.reduce((sum, bytes) => sum + bytes)).toBe(KEYS * 40_006)
  expect(Math.max(...measured)).toBeLessThanOrEqual(splitBytes)
  // Each final range takes one slice, and so do 512 keys of the first scan.
  expect(cursor.mock.calls.length).toBeLessThanOrEqual(ranges.length + Math.ceil(KEYS / 512))
})

test('a range whose writes outrun its scan gets a middle key, and other ranges are still measured', async () => {
  const { world, sizes, descriptor, engine } = await setup(40_000)
  const [cold, head] = [{ ...descriptor(undefined, key(100)), id: 'r2' }, descriptor(key(100))]
  const splitBytes = 50_000_000
  // The family's size stays the same, as when a retention deletes as much as is written.
  vi.spyOn(engine, 'bytes').mockReturnValue(KEYS * 40_006)
  const cursor = vi.spyOn(engine, 'cursor')
  const value = new Uint8Array(0)
  for (let from = KEYS; from < KEYS + 150_000; from += 3_000) {
    const write = (i: number) => ({ family: 'inbox', write: { type: 'put', key: key(from + i), value } }) as const
    await engine.write({ writes: Array.from({ length: 3_000 }, (_, i) => write(i)), sync: false })
    for (const range of [head, cold]) sizes.of(range, from, splitBytes)
    await world.run(100)
  }
  const starts = cursor.mock.calls.map(([, bounds]) => Number(String(Buffer.from(bounds?.start ?? []).subarray(0, 6))))
  const scannedTo = Math.max(...starts)
  expect(scannedTo).toBeLessThan(100_000)
  const { bytes, middle } = sizes.of(head, 1, splitBytes)
  expect(bytes).toBeGreaterThan(splitBytes)
  expect(Number(Buffer.from(middle!).toString())).toBeGreaterThan(KEYS * 0.45)
  expect(Number(Buffer.from(middle!).toString())).toBeLessThan(KEYS * 0.6)
  expect(sizes.of(cold, 1, splitBytes).bytes).toBe(100 * 40_006)
})

test('a range that is written is measured again as soon as its family has grown by 256 MiB', async () => {
  const { world, sizes, descriptor, engine } = await setup(40_000)
  await world.runUntil(() => sizes.of(descriptor(), 1).bytes > 0, 60_000)
  const value = new Uint8Array(2 ** 20)
  const write = (i: number) => ({ family: 'inbox', write: { type: 'put', key: key(KEYS + i), value } }) as const
  await engine.write({ writes: Array.from({ length: 256 }, (_, i) => write(i)), sync: false })
  await world.run(1_000)
  sizes.of(descriptor(), 2)
  await world.run(5_000)
  expect(sizes.of(descriptor(), 2).bytes).toBe(KEYS * 40_006 + 256 * (2 ** 20 + 6))
})

test('a scan continues soon after a step that stalled for an hour', async () => {
  const { engine, descriptor } = await setup(40_000)
  const clock = new ManualClock()
  const sizes = new SizeEstimator(engine, clock, (_service, at) => at)
  const cursor = engine.cursor.bind(engine)
  vi.spyOn(engine, 'cursor').mockImplementationOnce((...args) => {
    clock.nowMs += 3_600_000
    return cursor(...args)
  })
  sizes.of(descriptor(), 1)
  clock.advance(3_600_000 + 4_000)
  expect(sizes.of(descriptor(), 1).bytes).toBe(KEYS * 40_006)
})

test('a scan that times out rests, and then counts each row once', async () => {
  const { world, engine, sizes, descriptor } = await setup(40_000)
  const open = engine.cursor.bind(engine)
  const timeouts: number[] = []
  vi.spyOn(engine, 'cursor').mockImplementation((family, bounds) => {
    const cursor = open(family, bounds)
    const next = cursor.next.bind(cursor)
    cursor.next = () => {
      const moved = next()
      if (!moved || timeouts.length === 2 || !key(700).equals(cursor.key)) return moved
      timeouts.push(world.clock.monotonic())
      throw new ScanTimeout()
    }
    return cursor
  })
  await world.runUntil(() => sizes.of(descriptor(), 1).bytes > 0, 60_000)
  expect(timeouts[1]! - timeouts[0]!).toBeGreaterThanOrEqual(10_000)
  expect(sizes.of(descriptor(), 1).bytes).toBe(KEYS * 40_006)
})
