import { expect, test } from 'vitest'
import { splitTolerance } from '../../../src/kv/balance/index.ts'
import { fewerInCi } from '../../suite/long.ts'
import { balancerAdminOf, setRule, until, votersOf } from './spread-cluster.ts'
import { BrokerWorld } from './world.ts'

/** Waits until all four ranges have the same `count` voters, all of them running, and returns their ids. */
async function untilTogether(it: BrokerWorld, count: number, msMax: number): Promise<string[]> {
  const led = () =>
    it.up.flatMap(({ node }) => node!.ranges.store.ranges().filter(({ leads, joint }) => leads && !joint))
  const voters = () => led().map(({ descriptor }) => votersOf(descriptor))
  const isWhole = (ids: string[]) =>
    ids.length === count && ids.every((id) => it.up.some(({ hostId }) => hostId === id))
  const isReported = () => {
    const { ranges } = it.up.at(-1)!.node!
    return splitTolerance(ranges.balanceController.clusterState(null), ranges.rules()).tolerates === 'any-split'
  }
  await until(
    it,
    () => voters().filter(isWhole).length === 4 && new Set(voters().map(String)).size === 1 && isReported(),
    msMax,
  )
  return voters()[0]!
}

test.each(fewerInCi([6, 7, 12]))(
  '%i nodes that start together keep one copyset through a replacement and `voters 5`',
  async (nodes) => {
    const it = new BrokerWorld({ seed: nodes, nodes })
    for (const machine of it.machines) it.start(machine)
    await it.untilReady()
    // Each limit is below `coolDownMs`, so no range has had to correct its first choice.
    const [, lost] = await untilTogether(it, 3, 20_000)
    await setRule(it, 'replaceDeadAfterMs', '1000')
    it.crash(it.machines.find(({ hostId }) => hostId === lost)!)
    await untilTogether(it, 3, 25_000)
    await setRule(it, 'voters', '5')
    await untilTogether(it, 5, 20_000)
    const rules = balancerAdminOf(it.up[0]!.node!)
      .rules()
      .filter(({ name }) => name.endsWith('.voters'))
    expect(rules.map(({ value, otherwise }) => [value, otherwise])).toEqual(Array(4).fill(['5', '5']))
  },
)
