import { expect, test } from 'vitest'
import { BUGS } from './bugs.ts'
import { oneOf, planOf } from './plan.ts'
import { converge, progress, watched } from './run.ts'
import { StoreWorld } from './store-world.ts'
import { Violation } from './violation.ts'

/** The number of outages, each during writes. The full test uses ROUNDS=50. */
const ROUNDS = Number(process.env.ROUNDS ?? 6)
const TEST_MS_MAX = 600_000 + 10_000 * ROUNDS

/** Which stores lose power. An arbitrary prefix of their unsynced batches survives. */
type Outage = 'one store' | 'all stores'

/** Runs the outages. Returns the number of batches that were in flight during them. */
async function outages(outage: Outage, rounds: number): Promise<number> {
  const plan = planOf(1, { stores: 3, voters: 3, clients: 3, meanMs: {}, lossPercent: 0, duplicatePercent: 0 })
  const it = new StoreWorld({ ...plan, splits: ['d'], delayMsMax: 5, electionTicks: null, clientDatagrams: false })
  const { world, cluster, clients, stores } = it
  let underWay = 0
  await watched(it, async () => {
    await progress(it)
    for (let round = 0; round < rounds; round++) {
      await world.run(200 + world.random.float() * 800)
      const dark = outage === 'all stores' ? stores : [oneOf(world.random, stores)]
      await world.runUntil(() => dark.some((store) => cluster.engine(store).undurable > 0), 10_000)
      for (const store of dark) {
        underWay += cluster.engine(store).undurable
        cluster.crash(store)
      }
      await world.run(world.random.float() * 700)
      for (const store of dark) cluster.start(store)
      await progress(it)
    }
    clients.stop()
    await converge(it)
  })
  return underWay
}

test.each(['one store', 'all stores'] as const)(
  'no acknowledged write is lost when %s lose power',
  async (outage) => {
    expect(await outages(outage, ROUNDS)).toBeGreaterThan(0)
  },
  TEST_MS_MAX,
)

test(
  'without syncs, an outage of all stores is caught losing data',
  async () => {
    const undo = BUGS['batches are not synced']!.plant()
    try {
      await expect(outages('all stores', 6)).rejects.toThrow(Violation)
    } finally {
      undo()
    }
  },
  TEST_MS_MAX,
)
