import { describe, expect, test } from 'vitest'
import { type FailureOptions, failures, idle, move } from '../../../../bench/cluster/ranges/workloads.ts'

/** Failures to inject per kind; the full test uses 50. By default, one failure of one kind. */
const ROUNDS = Number(process.env.ROUNDS ?? 1)
const ALL = process.env.ROUNDS !== undefined
/** Size of the moved range in MiB; the full test uses 1,024. */
const MOVE_MIB = Number(process.env.MOVE_MIB ?? 2)
/** Timing targets are checked only with `MEASURE=1`, because a busy machine can starve a process for seconds. */
const MEASURE = process.env.MEASURE === '1'
const TEST_MS = 240_000 + 30_000 * ROUNDS + 1_000 * MOVE_MIB

const silent = () => {}

describe('three stores in separate processes', () => {
  const run = (failure: FailureOptions['failure']) =>
    failures({ stores: 3, ranges: 4, rounds: ROUNDS, rate: 500, failure }, silent)

  const goals = [
    ['kill', 1_500],
    ['stop', 5_000],
    ['cut', 5_000],
  ] as const
  test.each(goals.slice(0, ALL ? goals.length : 1))(
    'survive a "%s" of the leader without losing or duplicating a write',
    async (failure, goalMs) => {
      const { recoveriesMs, acknowledged, lost, doubled, unknown } = await run(failure)
      expect({ lost, doubled, unknown }).toEqual({ lost: 0, doubled: 0, unknown: 0 })
      expect(acknowledged).toBeGreaterThan(100)
      expect(recoveriesMs.length).toBe(ROUNDS)
      if (MEASURE) expect(Math.max(...recoveriesMs)).toBeLessThan(goalMs)
    },
    TEST_MS,
  )

  test(
    'a range moves to a new store under writes, and nothing is lost',
    async () => {
      const options = { stores: 3, ranges: 1, bytes: MOVE_MIB * 1_048_576, rate: 500, beforeMs: 200 }
      const { metrics } = await move({ ...options, nodeOptions: ['--max-old-space-size=256'] }, silent)
      expect(metrics).toMatchObject({ lost: 0, doubled: 0, unknown: 0, failed: 0 })
      expect(metrics.acknowledged).toBeGreaterThan(100)
      if (MEASURE) expect(metrics.p99Ms).toBeLessThan(100)
    },
    TEST_MS,
  )

  test.runIf(MEASURE)('a thousand idle ranges use less than 5 percent of a core', async () => {
    const { percentOfACore } = await idle({ stores: 3, ranges: 1_000, settleMs: 30_000, ms: 20_000 }, silent)
    expect(Number(percentOfACore)).toBeLessThan(5)
  })
})
