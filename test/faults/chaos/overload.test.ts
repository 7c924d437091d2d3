import { beforeAll, expect, test } from 'vitest'
import { builtMain } from '../../support/build.ts'
import { skipsSlowDisk } from '../../support/slow-disk.ts'
import type { Round } from './plan.ts'
import { chaos } from './run.ts'

const RUN_MS_MAX = 400_000
const DEVICES = 400
const slowDisks = !skipsSlowDisk()

/** All disks stall just after a storm has begun. A node is then killed while only its own disk is slow. */
const ROUND: Round = [
  { atMs: 1_000, forMs: 500, deed: { kind: 'storm', devices: DEVICES } },
  { atMs: 1_500, forMs: 4_000, deed: { kind: 'slow-disk', disks: [0, 1, 2], delayMs: 4_000 } },
  { atMs: 5_500, forMs: 2_500, deed: { kind: 'slow-disk', disks: [1], delayMs: 1_000 } },
  { atMs: 7_500, forMs: 1_000, deed: { kind: 'kill', nodes: [1] } },
]

beforeAll(async () => {
  await builtMain()
})

test('a storm on slow disks is served, and no message or will is lost', { timeout: RUN_MS_MAX }, async () => {
  const options = { seed: 1, ms: 1, roundMs: 9_000, rate: 60, nodes: 3, network: false, set: [] }
  const { findings, counts } = await chaos({ ...options, without: [], slowDisks, plan: [ROUND] }, () => {})
  expect(findings).toEqual([])
  expect(counts.stormArrivals).toBe(DEVICES)
  expect(counts.wills).toBeGreaterThanOrEqual(DEVICES)
  expect(counts.acknowledged).toBeGreaterThan(20)
  if (slowDisks) expect(counts.delayedSyncs).toBeGreaterThanOrEqual(3)
})
