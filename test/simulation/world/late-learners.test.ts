import { expect, test } from 'vitest'
import { settledCluster, votersFor } from './settled-cluster.ts'
import { led } from './spread-cluster.ts'

test('after a restart of all nodes, one that starts late keeps its copy of the routes', async () => {
  const it = await settledCluster(1, 4)
  const voters = votersFor(it, 'dist')
  const late = it.machines.find((machine) => !voters.includes(machine))!
  const copies = () =>
    led(it)
      .flatMap(({ service, replicas }) =>
        replicas.filter(({ store }) => store === late.hostId).map(({ replica }) => `${service} ${replica}`),
      )
      .sort()
  const before = copies()
  expect(before).toHaveLength(1)
  for (const machine of it.machines) it.kill(machine)
  for (const machine of voters) it.start(machine)
  await it.world.run(20_000)
  expect(voters[0]!.node!.gossip.member(late.hostId)).toBeNull()
  expect(copies()).toEqual(before)
  it.start(late)
  await it.untilReady()
  expect(copies()).toEqual(before)
})
