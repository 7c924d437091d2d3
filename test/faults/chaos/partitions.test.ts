import { beforeAll, expect, test } from 'vitest'
import { builtMain } from '../../support/build.ts'
import { Network } from '../../support/network.ts'
import type { DirectedLink, Round } from './plan.ts'
import { chaos } from './run.ts'

const RUN_MS_MAX = 400_000
const reason = Network.unavailableReason()

const both = (a: number, b: number): DirectedLink[] => [
  { from: a, to: b },
  { from: b, to: a },
]
const cut = (ways: DirectedLink[]): Round => [{ atMs: 1_500, forMs: 7_000, deed: { kind: 'cut', ways } }]

const PARTITIONS: Record<string, Round> = {
  'one node from the others': cut([...both(2, 0), ...both(2, 1)]),
  'one link of three': cut(both(1, 2)),
  'a node that can send but not receive': cut([
    { from: 1, to: 0 },
    { from: 2, to: 0 },
  ]),
}

beforeAll(async () => {
  if (reason === null) await builtMain()
})

test.skipIf(reason !== null)(
  `the cluster recovers from partitions under load: ${Object.keys(PARTITIONS).join('; ')}${reason === null ? '' : ` (skipped: ${reason})`}`,
  { timeout: RUN_MS_MAX },
  async () => {
    const plan = Object.values(PARTITIONS)
    const options = { seed: 1, ms: RUN_MS_MAX, roundMs: 2_000, rate: 60, nodes: 3, network: true, set: [], plan }
    const { findings, rounds, counts } = await chaos({ ...options, without: [] }, () => {})
    expect(findings).toEqual([])
    expect(rounds).toHaveLength(plan.length)
    expect(counts.acknowledged).toBeGreaterThan(50)
  },
)
