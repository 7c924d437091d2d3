import { expect, test } from 'vitest'
import { writeShares } from '../../bench/cluster/write-shares.ts'
import { seeds } from '../sim/seeds.ts'
import { PERSISTENT_SESSION, ScriptedClient } from './scripted-client.ts'
import { led, setRule, until, votersOf } from './spread-cluster.ts'
import { BrokerWorld } from './world.ts'

const PAIRS = 100
const PREFIX = 'factory-7/line-3/'.repeat(5)

for (const seed of seeds(1)) {
  const name = `inbox writes spread over added nodes, and the ranges merge when they are cold, seed=${seed}`
  test(name, { timeout: 120_000 }, async () => {
    const it = new BrokerWorld({ seed, nodes: 6 })
    const { world, machines } = it
    for (const machine of machines.slice(0, 3)) it.start(machine)
    await it.untilReady()
    await until(it, () => led(it).every((range) => votersOf(range).length === 3))
    it.hasUserData = true
    // A light load in two bursts per second keeps the test short. The timing rules keep their defaults.
    await setRule(it, 'spreadLoad', '50')
    const pairs = await world.resolve(Promise.all(Array.from({ length: PAIRS }, (_, i) => connectPair(it, i))))
    const ranges = () => led(it).filter(({ service }) => service === 'inbox').length
    const isFinished = () => it.up.every(({ node }) => node!.ranges.balanceController.progress().finished)
    let count = 0
    const publish = async (seconds: number, perBurst: number) => {
      for (let tick = 0; tick < seconds * 10; tick++) {
        for (let i = 0; tick % 5 === 0 && i < perBurst; i++) {
          const { topic, publisher, sent } = pairs[count++ % PAIRS]!
          sent.push(String(count))
          void publisher.publish(topic, String(count), { messageId: sent.length })
        }
        await world.run(100)
        // No balancer may mistake a joint configuration for a surplus voter.
        expect(led(it).filter((range) => votersOf(range).length < 3)).toEqual([])
      }
    }

    await publish(5, 50)
    expect(ranges()).toBe(1)
    for (const machine of machines) it.start(machine)
    await publish(10, 50)
    expect(isFinished()).toBe(false)
    for (let seconds = 10; seconds < 80 && !isFinished(); seconds += 2) await publish(2, 50)
    expect(isFinished()).toBe(true)
    const before = commandsOf(it)
    await publish(5, 50)
    const shares = writeShares(before, commandsOf(it))
    expect(ranges()).toBe(2)
    expect(Math.max(...shares.map((share) => share.led))).toBeLessThanOrEqual(0.65)
    expect(Math.max(...shares.map((share) => share.applied))).toBeLessThanOrEqual(0.65)

    await setRule(it, 'coolDownMs', '2000')
    await setRule(it, 'mergeCoolDownMs', '3000')
    await until(it, () => ranges() === 1 && isFinished(), 180_000)
    await publish(1, PAIRS / 2)
    await world.run(2_000)
    for (const { publisher, subscriber, sent } of pairs) {
      expect([publisher.closed, subscriber.closed]).toEqual([false, false])
      expect(subscriber.got).toEqual(sent)
    }
  })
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
