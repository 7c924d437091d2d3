import { expect, test } from 'vitest'
import { rowsOf } from '../../../../src/kv/engine/scan.ts'
import { SimulatedCluster } from '../../../simulation/simulator/cluster.ts'
import { World } from '../../../simulation/simulator/world.ts'
import { bytes, Toy, type ToyCommand, ToyObserver, text } from '../toy.ts'

const STORES = ['s1', 's2', 's3']

class ErasingToy extends Toy {
  erases(command: ToyCommand): boolean {
    return command.type === 'append' && command.word === 'erase'
  }
}

async function setUp() {
  const world = new World({ seed: 1, network: { lossPercent: 0, delayMsMin: 0.2, delayMsMax: 2 } })
  /** The stores that have asked their engine to erase deleted log entries. */
  const marked = new Set<string>()
  const cluster = new SimulatedCluster({
    world,
    stores: STORES,
    coprocessor: () => new ErasingToy(),
    makeObserver: () => new ToyObserver(),
    starting: (store, engine) => {
      const write = Object.getPrototypeOf(engine).write.bind(engine) as typeof engine.write
      engine.write = (batch) => {
        if (batch.writes.some((each) => each.family === 'raft' && each.write.erases !== undefined)) marked.add(store)
        return write(batch)
      }
      return engine
    },
  })
  const client = cluster.client()
  const append = async (word: string) => {
    void client.mutate(bytes('ka'), { type: 'append', key: 'a', word })
    await world.run(3_000)
  }
  const hasSecret = (store: string) =>
    Array.from(rowsOf(cluster.engine(store).cursor('raft', {})), ({ value }) => text(value))
      .join()
      .includes('secret')
  await world.run(5_000)
  await append('secret')
  const leader = STORES.find((store) => cluster.store(store).ranges()[0]!.leads)!
  const followers = STORES.filter((store) => store !== leader)
  return { world, cluster, append, marked, leader, followers, holders: () => cluster.up.filter(hasSecret).sort() }
}

test('a short log stays until an entry erases, and then goes on every replica', async () => {
  const { world, append, marked, holders } = await setUp()
  await world.run(120_000)
  expect(holders()).toEqual(STORES)
  expect(marked.size).toBe(0)
  await append('erase')
  expect(holders()).toEqual([])
  expect([...marked].sort()).toEqual(STORES)
})

test('a replica that is down delays that by at most a minute, also across restarts, and then catches up', async () => {
  const { world, cluster, append, marked, leader, followers, holders } = await setUp()
  const [down, other] = followers as [string, string]
  cluster.crash(down)
  await append('erase')
  await append('later')
  expect(holders()).toEqual([leader, other].sort())
  for (const store of [leader, other]) {
    cluster.crash(store)
    cluster.start(store)
  }
  await world.run(60_000)
  expect(holders()).toEqual([])
  expect([...marked].sort()).toEqual([leader, other].sort())

  // The replica now needs a snapshot, which must not hold up the next erasure while it is down.
  await append('secret')
  await append('erase')
  await world.run(60_000)
  expect(holders()).toEqual([])

  cluster.start(down)
  await world.run(30_000)
  expect(holders()).toEqual([])
  expect(cluster.engine(down).get('inbox', bytes('ka'))).toEqual(cluster.engine(leader).get('inbox', bytes('ka')))
})
