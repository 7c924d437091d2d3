import { expect, test } from 'vitest'
import { BrokerError } from '../../../../src/base/errors.ts'
import { silentLogger } from '../../../../src/base/logging.ts'
import { refusesGrowth } from '../../../../src/kv/client/transport.ts'
import type { EnginePressure, EngineStats } from '../../../../src/kv/engine/engine.ts'
import { checkDiskPressure, FreeSpaceMonitor, PRESSURE_LIMITS } from '../../../../src/kv/store/health/admission.ts'
import type { StoreOptions } from '../../../../src/kv/store/options.ts'
import { World } from '../../../simulation/simulator/world.ts'

const GIB = 1024 ** 3
const quiet: EnginePressure = { level0Files: 0, stalled: false, oldestWriteMs: 0 }
const before = new BrokerError('OVERLOADED', 'x')

function stats(freeBytes: number, diskBytes: number, pressure: Partial<EnginePressure> = {}): EngineStats {
  return { freeBytes, diskBytes, batches: 0, syncs: 0, pressure: { ...quiet, ...pressure } }
}

test.each([
  ['plenty of free space', stats(50 * GIB, 100 * GIB), null, null],
  ['less than 1 GiB free', stats(0.9 * GIB, 10 * GIB), null, 'nearly full'],
  ['less than 5 % of a large disk free', stats(4.9 * GIB, 100 * GIB), null, 'nearly full'],
  ['a small disk that is empty', stats(0.7 * GIB, 0.8 * GIB), null, null],
  ['less than a quarter of a small disk free', stats(0.19 * GIB, 0.8 * GIB), null, 'nearly full'],
  ['just above the limit, and accepting before', stats(5.1 * GIB, 100 * GIB), null, null],
  ['just above the limit after being full: still rejected', stats(5.1 * GIB, 100 * GIB), before, 'nearly full'],
  ['10 % above the limit after being full', stats(5.6 * GIB, 100 * GIB), before, null],
  ['the largest compaction fits', { ...stats(50 * GIB, 100 * GIB), compactionBytes: 47 * GIB }, null, null],
  ['it would leave too little', { ...stats(50 * GIB, 100 * GIB), compactionBytes: 48 * GIB }, null, 'nearly full'],
  ['many files wait for compaction', stats(50 * GIB, 100 * GIB, { level0Files: 19 }), null, 'behind'],
  ['RocksDB slows writes down', stats(50 * GIB, 100 * GIB, { stalled: true }), null, 'behind'],
  ['a write hangs, which only delays others', stats(50 * GIB, 100 * GIB, { oldestWriteMs: 6_000 }), null, null],
] as const)('%s', (_name, given, held, wanted) => {
  const judged = checkDiskPressure(given, held, PRESSURE_LIMITS)
  if (wanted === null) expect(judged).toBeNull()
  else {
    expect(judged?.message).toContain(wanted)
    expect(judged?.code).toBe('OVERLOADED')
    // A compaction backlog makes clients retry; the other conditions fail their commands immediately.
    expect(refusesGrowth(judged!)).toBe(wanted !== 'behind')
  }
})

test('the store stops growing before its files reach the open file limit', () => {
  const limits = { ...PRESSURE_LIMITS, filesMax: () => 700 }
  expect(checkDiskPressure(stats(50 * GIB, 100 * GIB, { files: 700 }), null, limits)).toBeNull()
  const refusal = checkDiskPressure(stats(50 * GIB, 100 * GIB, { files: 701 }), null, limits)!
  expect(refusal.message).toContain('open file limit')
  expect(refusesGrowth(refusal)).toBe(true)
})

test('near the limit, the engine reclaims space before it is short, and a full disk is noticed sooner', async () => {
  const world = new World({ seed: 1 })
  let freeBytes = 13 * GIB
  let reclaims = 0
  const engine = { stats: () => stats(freeBytes, 100 * GIB), reclaim: () => void reclaims++ } as StoreOptions['engine']
  const watch = new FreeSpaceMonitor({ engine, log: silentLogger, clock: world.clock })
  await world.run(2_000)
  expect(reclaims).toBe(0)
  freeBytes = 12 * GIB
  await world.run(150)
  expect(reclaims).toBeGreaterThan(0)
  expect(watch.refusal).toBeNull()
  freeBytes = 4 * GIB
  await world.run(100)
  expect(watch.refusal?.message).toContain('nearly full')
  watch.stop()
})

test('the space that a flush of the log needs counts as used when the engine decides to reclaim', async () => {
  const world = new World({ seed: 1 })
  let reclaims = 0
  const withLog = () => ({ ...stats(13 * GIB, 100 * GIB), logBytes: GIB })
  const engine = { stats: withLog, reclaim: () => void reclaims++ } as unknown as StoreOptions['engine']
  const watch = new FreeSpaceMonitor({ engine, log: silentLogger, clock: world.clock })
  await world.run(150)
  expect([reclaims > 0, watch.refusal]).toEqual([true, null])
  watch.stop()
})

test('a slow disk is logged once a minute, and a stalled one is reported but rejects nothing', async () => {
  const world = new World({ seed: 1 })
  const logged: string[] = []
  const record = (_: object, message: string) => void logged.push(message)
  let oldestWriteMs = 1_500
  const engine = { stats: () => stats(50 * GIB, 100 * GIB, { oldestWriteMs }) } as StoreOptions['engine']
  const log = { ...silentLogger, warn: record, info: record }
  const watch = new FreeSpaceMonitor({ engine, log, clock: world.clock })
  await world.run(50_000)
  expect(logged).toEqual([expect.stringContaining('Slow disk')])
  await world.run(20_000)
  expect(logged).toHaveLength(2)
  oldestWriteMs = 6_000
  await world.run(2_000)
  expect([watch.stall?.message, watch.refusal]).toEqual([expect.stringContaining('stalled'), null])
  oldestWriteMs = 0
  await world.run(5_000)
  expect(watch.stall).not.toBeNull()
  await world.run(3_000)
  expect([watch.stall, logged.length]).toEqual([null, 2])
  watch.stop()
})
