import { expect, test } from 'vitest'
import { GARBAGE_BYTES } from '../../../src/base/io/buffer-collector.ts'
import { nominalHeapBytes } from '../../../src/base/io/heap-limits.ts'
import { loadConfig } from '../../../src/config/index.ts'
import { type MemoryPlan, planMemory } from '../../../src/config/memory-plan.ts'
import { COLUMN_NAMES, openOptions } from '../../../src/kv/engine/rocksdb/tuning.ts'
import { heapFlags } from '../../../src/node/launch-settings.ts'

const MIB = 1024 * 1024
/** Measured: an idle node, 500 TLS connections, and a hash with its thread. */
const [IDLE, CLIENTS, HASH] = [75 * MIB, 30 * MIB, 42 * MIB]

function planOf(mebibytes: number, cores = 64): MemoryPlan {
  return planMemory({ memoryBytes: mebibytes * MIB, cores })
}

/** The memory of a node whose caches and write buffers are all full at the same time. */
function fullBytes(plan: MemoryPlan): number {
  const { columns } = openOptions(plan)
  const rocksdb = COLUMN_NAMES.map((name) => {
    const { cacheSize, memtableMemoryBudget } = columns![name]!
    return cacheSize! + (memtableMemoryBudget === undefined ? 128 * MIB : 1.5 * memtableMemoryBudget)
  })
  return [
    ...[IDLE, CLIENTS, plan.passwordHashesMax * HASH],
    ...[3 * plan.semiSpaceBytes, GARBAGE_BYTES, ...rocksdb],
    ...[plan.readCacheBytes, plan.matchCacheBytes, plan.readBytesMax, plan.pendingBytesMax, plan.deferredBytesMax],
  ].reduce((sum, bytes) => sum + bytes)
}

test.each([256, 320, 384, 479, 480, 512, 640, 768, 959, 960, 1024, 2048, 65_536])(
  'the parts fit in %i MiB, with any number of cores',
  (mebibytes) => {
    for (const cores of [1, 2, 64]) {
      const plan = planOf(mebibytes, cores)
      expect(fullBytes(plan) / MIB).toBeLessThan(mebibytes)
      expect(plan.processBytesMax / MIB).toBeLessThan(mebibytes)
    }
  },
)

test('the smallest node accepts clients while all its parts are full, and more cores do not enlarge it', () => {
  expect(fullBytes(planOf(256))).toBeLessThan(planOf(256).processBytesMax)
  expect(planOf(256, 64)).toEqual(planOf(256, 1))
  expect(planOf(64)).toEqual(planOf(256))
})

test.each([
  [1024, 2, 2],
  [4096, 8, 8],
  [65_536, 63, 64],
])('%i MiB give every part its full size', (mebibytes, passwordHashesMax, workers) => {
  expect(planOf(mebibytes)).toEqual({
    semiSpaceBytes: 32 * MIB,
    initialHeapBytes: 256 * MIB,
    isTight: false,
    isSmall: false,
    cacheBytes: 64 * MIB,
    memtableBytes: 52 * MIB,
    processBytesMax: 0.75 * mebibytes * MIB,
    heldBytesMax: 0.25 * mebibytes * MIB,
    passwordHashesMax,
    workers,
    readCacheBytes: 32 * MIB,
    matchCacheBytes: 128 * MIB,
    readBytesMax: 96 * MIB,
    pendingBytesMax: 32 * MIB,
    deferredBytesMax: 16 * MIB,
    shares: { heap: 1, buffers: 1 },
  })
})

test.each([
  [64, 256],
  [128, 256],
  [256, 512],
  [480, 960],
])('a heap of %i MiB on a large host has the caches of %i MiB, and the buffers of that host', (heap, mebibytes) => {
  const { readCacheBytes, matchCacheBytes, readBytesMax, pendingBytesMax, deferredBytesMax, shares } = planOf(mebibytes)
  expect(planMemory({ memoryBytes: 24_576 * MIB, cores: 64, heapBytes: heap * MIB })).toEqual({
    ...planOf(24_576),
    readCacheBytes,
    matchCacheBytes,
    readBytesMax,
    pendingBytesMax,
    deferredBytesMax,
    shares: { heap: shares.heap, buffers: 1 },
  })
})

test.each([
  [256, '', '--max-semi-space-size=2 --heap-growing-percent=10 --expose-gc'],
  [512, '', '--max-semi-space-size=4'],
  [1024, '', '--max-semi-space-size=32 --initial-heap-size=256'],
  [1024, '--max_semi_space_size=64', '--initial-heap-size=256'],
])('%i MiB and NODE_OPTIONS="%s" give the flags %s', (mebibytes, nodeOptions, flags) => {
  expect(heapFlags(planOf(mebibytes), nodeOptions).join(' ')).toBe(flags)
})

test.each([256, 512, 1024])('the heap flags for %i MiB do not change the limits of parsed files', (mebibytes) => {
  const plan = planOf(mebibytes)
  expect(nominalHeapBytes(256 * MIB + 3 * plan.semiSpaceBytes, heapFlags(plan))).toBe(352 * MIB)
})

test('a setting overrides the plan, even if it repeats the default of a large host', () => {
  const machine = { hostName: 'n1', memoryBytes: 256 * MIB, cores: 64 }
  const settings = ['store.cacheBytes=64MiB', 'mqtt.limits.heldBytesMax=100MiB']
  expect(loadConfig({ file: null, settings, environment: {}, machine }).config).toMatchObject({
    store: { cacheBytes: 64 * MIB, memtableBytes: 20 * MIB },
    mqtt: { limits: { heldBytesMax: 100 * MIB, passwordHashesMax: 1 } },
  })
})
