import { expect, test } from 'vitest'
import { seeds } from '../simulator/seeds.ts'
import type { Machine } from './node.ts'
import { led, SERVICES, setRule, spreadCluster, until, votersOf } from './spread-cluster.ts'
import { Traffic } from './traffic.ts'
import type { BrokerWorld } from './world.ts'

type Four = [Machine, Machine, Machine, Machine]

/** A few round trips. A publish takes up to 60 ms normally, and over 100 ms if it meets an election. */
const NO_PAUSE_MS = 150
const DEAD_MS = 20_000

const votes = (it: BrokerWorld, { hostId }: Machine) => led(it).filter((range) => votersOf(range).includes(hostId))
const leads = ({ node }: Machine) => node!.ranges.store.ranges().filter((range) => range.leads)
const isAtRest = ({ up }: BrokerWorld) => up[0]!.node!.ranges.balanceController.progress().finished

async function expectNoPause(traffic: Traffic): Promise<void> {
  const { refusals, waitMsMax, accepted, got } = await traffic.end()
  expect(refusals).toEqual([])
  expect(waitMsMax).toBeLessThan(NO_PAUSE_MS)
  expect(got).toEqual(accepted)
}

test.each(seeds(3, 1))(
  'a stopping node transfers leadership first, so clients of other nodes see no pause, seed %i',
  async (seed) => {
    const it = await spreadCluster(seed)
    const [from, to, stops] = [0, 1, 2].map((i) => it.machines[(seed + i) % 3]) as Four
    const traffic = await Traffic.start(it, from, to)
    await it.world.run(500)
    expect(stops.node!.ranges.led('inbox')).toHaveLength(1)
    await it.stop(stops)
    await it.world.run(3_000)
    expect(led(it)).toHaveLength(9)
    await expectNoPause(traffic)
  },
)

test.each(seeds(2, 1))(
  'a joining node takes its share of pre-split services, which return without their keys, and clients see no pause, seed %i',
  async (seed) => {
    const it = await spreadCluster(seed, 1)
    const [from, to, , late] = it.machines as Four
    const traffic = await Traffic.start(it, from, to)
    it.start(late)
    // In total there are 27 voters and 10 leaders, including the leader of the meta range.
    await until(it, () => votes(it, late).length >= 6 && leads(late).length >= 2 && isAtRest(it))
    expect(late.node!.ready).toBe(true)
    expect(new Set(votes(it, late).map(({ service }) => service))).toEqual(new Set(SERVICES))
    expect(led(it).map((range) => votersOf(range).length)).toEqual(Array(9).fill(3))
    for (const service of SERVICES) await setRule(it, `services.${service}.preSplit`, '')
    await until(it, () => votes(it, late).length === 0 && isAtRest(it))
    await expectNoPause(traffic)
    expect(led(it).map(votersOf)).toEqual(Array(9).fill(['n1', 'n2', 'n3']))
  },
)

test.each(seeds(2, 1))('a node is replaced after a long outage, and no sooner, seed %i', async (seed) => {
  const it = await spreadCluster(seed, 1)
  const [first, second, lost, late] = it.machines as Four
  it.start(late)
  await until(it, () => votes(it, late).length >= 6 && isAtRest(it))
  await setRule(it, 'replaceDeadAfterMs', String(DEAD_MS))
  const held = votes(it, lost).length
  it.crash(lost)
  await it.world.run(DEAD_MS)
  expect(votes(it, lost)).toHaveLength(held)

  const traffic = await Traffic.start(it, first, late)
  const holds = () => led(it).some(({ replicas }) => replicas.some(({ store }) => store === lost.hostId))
  await until(it, () => led(it).length === 9 && !holds(), DEAD_MS)
  await expectNoPause(traffic)
  expect(led(it).map(votersOf)).toEqual(Array(9).fill(['n1', 'n2', 'n4']))

  // Before the replacement, this crash would have cost the ranges on both nodes their quorum.
  it.crash(second)
  await it.world.run(5_000)
  const after = await Traffic.start(it, late, first)
  await it.world.run(500)
  expect((await after.end()).refusals).toEqual([])
})
