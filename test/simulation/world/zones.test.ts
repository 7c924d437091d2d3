import { expect, test } from 'vitest'
import { seeds } from '../simulator/seeds.ts'
import type { Machine } from './node.ts'
import { settle, settledCluster } from './settled-cluster.ts'
import { led, setRule, until, votersOf } from './spread-cluster.ts'
import { BrokerWorld } from './world.ts'

const toleranceOf = ({ node }: Machine) => node!.ranges.readiness.tolerance()
/** Neighbours share a zone, so that the first three nodes are not spread by chance. */
const zoneOf = ({ index }: Machine, perZone: number) => `zone-${Math.floor(index / perZone)}`
const allRanges = (it: BrokerWorld) => [...led(it), ...it.up.flatMap(({ node }) => node!.ranges.led('cluster'))]

/** Waits until every node reports that a zone may fail, and checks that against the leaders' own replica sets. */
async function untilSpread(it: BrokerWorld): Promise<void> {
  const isDone = (machine: Machine) =>
    toleranceOf(machine).zones?.failures === 1 && machine.node!.ranges.balanceController.progress().finished
  await until(it, () => it.up.every(isDone) && allRanges(it).length === 4, 120_000)
  const spreads = allRanges(it).map((range) => {
    const zones = it.machines.filter(({ hostId }) => votersOf(range).includes(hostId)).map(({ zone }) => zone)
    return [range.id, [...new Set(zones)].map((zone) => zones.filter((each) => each === zone).length).sort()]
  })
  expect(Object.fromEntries(spreads)).toEqual({
    'cluster-1': [1, 1, 1],
    'dist-1': [1, 1, 1],
    'inbox-1': [1, 1, 1],
    'retain-1': [1, 1, 1],
  })
}

async function zonedCluster(seed: number): Promise<BrokerWorld> {
  const it = new BrokerWorld({ seed, nodes: 6 })
  for (const machine of it.machines) machine.zone = zoneOf(machine, 2)
  await untilSpread(await settle(it))
  return it
}

test.each(seeds(1))('six nodes in three zones survive the loss of each zone, seed %i', async (seed) => {
  const it = await zonedCluster(seed)
  for (const zone of ['zone-0', 'zone-1', 'zone-2']) {
    const lost = it.machines.filter((machine) => machine.zone === zone)
    for (const machine of lost) it.crash(machine, { powerLoss: true })
    await until(it, () => it.up.every((machine) => toleranceOf(machine).zones!.failures === 0))
    await until(it, () => allRanges(it).length === 4 && it.up.every(({ node }) => node!.dataPlane.health().ready))
    await setRule(it, 'coolDownMs', '500')
    for (const machine of it.up)
      expect(toleranceOf(machine)).toMatchObject({ rangesWithoutQuorum: 0, zones: { count: 3 } })
    for (const machine of lost) it.start(machine)
    await untilSpread(it)
  }
})

test.each(seeds(1))(
  'replicas that were rebuilt in two zones spread again when the third returns, seed %i',
  async (seed) => {
    const it = await zonedCluster(seed)
    await setRule(it, 'replaceDeadAfterMs', '10000')
    const lost = it.machines.slice(0, 2)
    for (const machine of lost) it.kill(machine)
    await until(it, () => it.up.every((machine) => toleranceOf(machine).nodeFailures === 0))
    await until(it, () => it.up.every((machine) => toleranceOf(machine).nodeFailures === 1))
    expect(toleranceOf(it.up[0]!).zones!.failures).toBe(0)
    for (const machine of lost) it.start(machine)
    await untilSpread(it)
  },
)

test.each(seeds(1).flatMap((seed) => [6, 9].map((nodes) => [nodes, seed])))(
  '%i running nodes gain zones in a rolling restart, seed %i',
  async (nodes, seed) => {
    const it = await settledCluster(seed!, nodes!)
    expect(toleranceOf(it.machines[0]!).zones).toBeUndefined()
    for (const machine of it.machines) {
      await it.stop(machine)
      machine.zone = zoneOf(machine, nodes! / 3)
      it.start(machine)
      await it.untilReady()
      await until(it, () => it.up.every((each) => toleranceOf(each).nodeFailures === 1))
      if (machine.index === 0) expect(toleranceOf(machine).zones).toMatchObject({ count: 1, failures: 0 })
    }
    await untilSpread(it)
  },
)
