import { afterEach, expect, test, vi } from 'vitest'
import { NodeHolder, NodeLeader, Takeovers } from '../../src/kv/lease/index.ts'
import { seeds } from '../sim/seeds.ts'
import { LONG, type Plan } from './plan.ts'
import { type Counts, run } from './run.ts'

/** Nodes are cut off for long, and clients do little, so that they stay where they are until the broker ends it. */
const STAYING: Partial<Plan> = {
  nodes: 3,
  durationMs: 50_000,
  patience: 12,
  actMs: 4_000,
  meanMs: { 'symmetric partition': 9_000 },
}
const TEST_MS_MAX = 400_000

afterEach(() => vi.restoreAllMocks())

test.each(seeds(1))(
  'sessions have one owner and wills fire once where nodes are away for long, seed %i',
  async (seed) => {
    const fences = vi.spyOn(NodeLeader.prototype, 'fenced')
    await run(seed, LONG)
    expect(fences).toHaveBeenCalled()
  },
  TEST_MS_MAX,
)

/** What the first seed that finds it says; the one that found it last comes first. */
async function found(plan: Partial<Plan>, last: number): Promise<string | null> {
  for (const seed of [last, ...seeds(10)]) {
    const outcome: Counts | Error = await run(seed, plan).then(
      ({ counts }) => counts,
      (error: Error) => error,
    )
    if (outcome instanceof Error) return outcome.message
  }
  return null
}

test(
  'a node that acts after its lease is caught',
  async () => {
    vi.spyOn(NodeHolder.prototype, 'holds').mockReturnValue(true)
    vi.spyOn(NodeHolder.prototype, 'endsMs').mockReturnValue(Number.POSITIVE_INFINITY)
    vi.spyOn(NodeHolder.prototype, 'activeUntilMs').mockReturnValue(Number.POSITIVE_INFINITY)
    const { tick } = NodeHolder.prototype
    vi.spyOn(NodeHolder.prototype, 'tick').mockImplementation(function (this: NodeHolder, nowMs) {
      return { ...tick.call(this, nowMs), close: [] }
    })
    expect(await found(STAYING, 20)).toMatch(/^M[46]: .* though /)
  },
  TEST_MS_MAX,
)

test(
  'a leader that fences nodes whose leases run is caught: wills fire while their connections act',
  async () => {
    // Without early fencing and suspension, as in the previous release. Suspension alone would hide most of this bug.
    vi.spyOn(Takeovers.prototype, 'takeDue').mockReturnValue([])
    vi.spyOn(NodeHolder.prototype, 'activeUntilMs').mockReturnValue(Number.POSITIVE_INFINITY)
    const { toFence } = NodeLeader.prototype
    vi.spyOn(NodeLeader.prototype, 'toFence').mockImplementation(function (this: NodeLeader, nowMs) {
      return toFence.call(this, nowMs + 8_500)
    })
    expect(await found(LONG, 4)).toMatch(/^M[46]: .* though /)
  },
  TEST_MS_MAX,
)
