import { expect, test } from 'vitest'
import { type PassResult, type PassWork, Reclaimer } from '../../../../src/kv/engine/rocksdb/reclaimer.ts'
import { World } from '../../../simulation/simulator/world.ts'

const MIB = 1024 * 1024

function setUp(result: PassResult | null = { scanMs: 10, outcome: 'unneeded' }) {
  const world = new World({ seed: 1 })
  const inbox = { bytes: 100 * MIB, level0Files: 0 }
  const files = { families: { inbox }, logBytes: 0, compactionBytes: 0 }
  const passes: (string | null)[] = []
  const works: PassWork[] = []
  const hold = { promise: Promise.resolve() }
  const shared = { bytes: 0, running: false, collect: () => void passes.push('shared') }
  const runPass = async (work: PassWork) => {
    passes.push(work.family)
    works.push(work)
    await hold.promise
    return result
  }
  const erasures = { release: async () => {}, isDue: () => false, run: async () => {} }
  const reclaimer = new Reclaimer({ clock: world.clock, tuning: {}, files: () => files, shared, erasures, runPass })
  const run = async (seconds: number, eachSecond = () => {}) => {
    for (let second = 0; second < seconds; second++) {
      eachSecond()
      await world.run(1_000)
    }
  }
  return { reclaimer, inbox, files, shared, passes, works, hold, run, write: () => reclaimer.onWritten('inbox') }
}

test('nothing runs before the first write, and an unchanged family is checked again only on a full disk', async () => {
  const { reclaimer, passes, run, write } = setUp()
  await run(60)
  expect(passes).toEqual([])
  write()
  await run(600)
  expect(passes).toEqual(['inbox'])
  await run(30, () => reclaimer.hurry())
  expect(passes).toHaveLength(3)
})

test('on a roomy disk, nothing runs for a small family, for the log alone, or while RocksDB is flushing', async () => {
  const { inbox, files, passes, run, write } = setUp()
  files.logBytes = 200 * MIB
  await run(120, () => {
    inbox.bytes += MIB
    write()
  })
  inbox.bytes = 40 * MIB
  await run(120, write)
  expect(passes).toEqual([])
})

test.each([
  ['scans take a hundredth of the time', { scanMs: 2_000, outcome: 'unneeded' }, false, 3],
  ['a family is padded once a minute', { scanMs: 10, outcome: 'compacted' }, false, 10],
  ['a full disk is scanned more often', { scanMs: 2_500, outcome: 'unneeded' }, true, 60],
  ['a full disk rests for a minute after a stalled scan', { scanMs: 3_600_000, outcome: 'unneeded' }, true, 10],
  ['a full disk retries a failure every 20 s', { scanMs: 10, outcome: 'failed' }, true, 30],
  ['a full disk retries an exception every 20 s', null, true, 30],
] as const)('in ten minutes of writes, %s', async (_name, result, urgent, count) => {
  const { reclaimer, passes, run, write } = setUp(result)
  await run(600, () => {
    write()
    if (urgent) reclaimer.hurry()
  })
  expect(passes).toHaveLength(count)
})

test('a full disk has its log trimmed and its shared values collected, until the reclaimer stops', async () => {
  const { reclaimer, inbox, files, shared, passes, run } = setUp()
  inbox.bytes = 0
  files.logBytes = 200 * MIB
  shared.bytes = 50 * MIB
  await run(1, () => reclaimer.hurry())
  expect(passes).toEqual(['shared', null])
  await reclaimer.stop()
  await run(10, () => reclaimer.hurry())
  expect(passes).toHaveLength(2)
})

test('a family whose scans time out is checked once a minute, even if it is small and changing', async () => {
  const { reclaimer, inbox, passes, run } = setUp({ scanMs: 3_600_000, outcome: 'unneeded' })
  inbox.bytes = MIB
  await run(150, () => {
    inbox.bytes++
    reclaimer.onSlowScan('inbox', { rows: 2, msMax: 200 })
  })
  expect(passes).toEqual(['inbox', 'inbox', 'inbox'])
})

/** Returns a reclaimer that rests for half an hour after its scan of a backlog of 8,000 MiB. */
async function afterLongScan() {
  const parts = setUp({ scanMs: 60_000, outcome: 'unneeded' })
  const { reclaimer, inbox, works, run, write } = parts
  inbox.bytes = 8_000 * MIB
  const report = async (...mebibytes: number[]) => {
    for (const each of mebibytes) {
      reclaimer.onLiveBytes('inbox', each * MIB)
      await run(10, write)
    }
    return works.map(({ hasShrunk }) => hasShrunk)
  }
  return { ...parts, report }
}

test('the rest after a long scan ends once an eighth of the messages is deleted and the drain is over', async () => {
  const { report } = await afterLongScan()
  expect(await report(8_000, 7_100, 7_100, 8_000)).toEqual([false])
  expect(await report(6_000, 4_000, 2_000)).toEqual([false])
  expect(await report(2_000)).toEqual([false, true])
  expect(await report(2_000, 2_000, 1_900, 1_900)).toEqual([false, true])
})

test('on a full disk, a deletion stops the running scan, and the next pass does not wait for the drain', async () => {
  const { reclaimer, works, hold, run } = await afterLongScan()
  const scan = Promise.withResolvers<void>()
  hold.promise = scan.promise
  reclaimer.onLiveBytes('inbox', 8_000 * MIB)
  await run(5, () => reclaimer.hurry())
  expect(works.map(({ stopScan }) => stopScan[0])).toEqual([0])
  reclaimer.onLiveBytes('inbox', 6_000 * MIB)
  await run(2, () => reclaimer.hurry())
  expect(works.map(({ stopScan }) => stopScan[0])).toEqual([1])
  scan.resolve()
  await run(2, () => reclaimer.hurry())
  expect(works.map(({ hasShrunk, stopScan }) => [hasShrunk, stopScan[0]])).toEqual([
    [false, 0],
    [true, 0],
  ])
})
