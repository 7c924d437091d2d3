import { expect, test, vi } from 'vitest'
import { writeShares } from '../../../bench/cluster/write-shares.ts'
import { seeds } from '../simulator/seeds.ts'
import { slowedBy } from './budget.ts'
import type { Machine } from './node.ts'
import { PERSISTENT_SESSION, ScriptedClient } from './scripted-client.ts'
import { led, setRule, until, votersOf } from './spread-cluster.ts'
import { BrokerWorld } from './world.ts'

const PAIRS = 100
/** 1,000 messages per second and their acknowledgements make the service busy. */
const MESSAGES_PER_TICK = 100
/** They saturate its leader if each stands for this many real ones. */
const SLOWDOWN = 7
const PREFIX = 'factory-7/line-3/'.repeat(5)

for (const seed of seeds(1)) {
  const name = `a range that is short of CPU is split over two copysets, which merge when they are cold, seed=${seed}`
  test(name, async () => {
    const it = new BrokerWorld({ seed, nodes: 6, costs: slowedBy(0) })
    const { world, machines } = it
    for (const machine of machines.slice(0, 3)) it.start(machine)
    await it.untilReady()
    await until(it, () => led(it).every((range) => votersOf(range).length === 3))
    const pairs = await world.resolve(Promise.all(Array.from({ length: PAIRS }, (_, i) => connectPair(it, i))))
    const ranges = () => led(it).filter(({ service }) => service === 'inbox').length
    const isFinished = () => it.up.every(({ node }) => node!.ranges.balanceController.progress().finished)
    let count = 0
    const publish = async (seconds: number) => {
      for (let tick = 0; tick < seconds * 10; tick++) {
        for (let i = 0; i < MESSAGES_PER_TICK; i++) {
          const { topic, publisher, sent } = pairs[count++ % PAIRS]!
          sent.push(String(count))
          void publisher.publish(topic, String(count), { messageId: sent.length })
        }
        await world.run(100)
        // No balancer may mistake a joint configuration for a surplus voter.
        expect(led(it).filter((range) => votersOf(range).length < 3)).toEqual([])
      }
    }

    for (const machine of machines) it.start(machine)
    await it.untilReady()

    const slowDown = (factor: number) => {
      for (const { budget } of machines) budget!.costs.slowdown = factor
    }
    slowDown(SLOWDOWN)
    const voters = () => new Set(led(it).flatMap((range) => (range.service === 'inbox' ? votersOf(range) : [])))
    for (let seconds = 0; seconds < 35 && voters().size < 6; seconds++) await publish(1)
    expect([ranges(), voters().size]).toEqual([2, 6])
    const before = commandsOf(it)
    await publish(3)
    const shares = writeShares(before, commandsOf(it))
    expect(Math.max(...shares.map((share) => share.applied))).toBeLessThanOrEqual(0.65)

    slowDown(0)
    await setRule(it, 'coolDownMs', '2000')
    await setRule(it, 'mergeCoolDownMs', '3000')
    await until(it, () => ranges() === 1 && isFinished(), 180_000)
    await publish(1)
    await world.run(2_000)
    for (const { publisher, subscriber, sent } of pairs) {
      expect([publisher.closed, subscriber.closed]).toEqual([false, false])
      expect(subscriber.got).toEqual(sent)
    }
  })
}

test('every node learns of a storm of connections, and of its end', async () => {
  const it = await threeNodes()
  const seesStorm = ({ node }: Machine) =>
    node!.ranges.balanceController.clusterState(null).stores.some(({ storm }) => storm)
  expect(it.up.some(seesStorm)).toBe(false)
  const clients = Array.from({ length: 150 }, (_, i) => new ScriptedClient(it, it.up[0]!).connect(`device${i}`))
  await it.world.resolve(Promise.all(clients))
  await until(it, () => it.up.every(seesStorm), 3_000)
  await until(it, () => !it.up.some(seesStorm), 10_000)
})

test('an idle node rarely visits its ranges', async () => {
  const it = await threeNodes()
  await it.world.run(120_000)
  const visits = it.up.flatMap(({ node }) => [
    vi.spyOn(node!.ranges.store, 'ranges'),
    vi.spyOn(node!.ranges.storeReports, 'ranges'),
  ])
  await it.world.run(30_000)
  for (const visit of visits) expect(visit.mock.calls.length).toBeLessThanOrEqual(5)
})

async function threeNodes(): Promise<BrokerWorld> {
  const it = new BrokerWorld({ seed: 1, nodes: 3 })
  for (const machine of it.machines) it.start(machine)
  await it.untilReady()
  return it
}

async function connectPair(it: BrokerWorld, i: number) {
  const topic = `pairs/${i}`
  const publisher = new ScriptedClient(it, it.up[i % 3]!)
  const subscriber = new ScriptedClient(it, it.up[(i + 1) % 3]!)
  await publisher.connect(`${PREFIX}p${i}`)
  await subscriber.connect(`${PREFIX}s${i}`, PERSISTENT_SESSION)
  await subscriber.subscribe(topic)
  return { topic, publisher, subscriber, sent: [] as string[] }
}

/** Returns the commands that each node's `inbox` replicas have accepted, by node name and range id. */
function commandsOf({ up }: BrokerWorld): Map<string, Map<string, number>> {
  return new Map(
    up.map(({ name, node }) => {
      const inbox = node!.ranges.store.ranges().filter(({ descriptor }) => descriptor.service === 'inbox')
      return [name, new Map(inbox.map(({ descriptor, taken }) => [descriptor.id, taken.commands]))]
    }),
  )
}
