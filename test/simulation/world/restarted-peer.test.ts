import { expect, test } from 'vitest'
import { connected } from './scripted-client.ts'
import { BrokerWorld } from './world.ts'

test('messages for a restarted node survive until the link to it has reconnected', async () => {
  const it = new BrokerWorld({ seed: 1, nodes: 3 })
  const { world, wires, machines } = it
  for (const machine of machines) it.start(machine)
  await it.untilReady()
  await world.run(5_000)
  const [from, to] = machines.filter(({ node }) => node!.ranges.led('dist').length === 0)
  const publisher = await connected(it, from!, { id: 'p' })
  const before = await connected(it, to!, { id: 's', filters: ['t'] })
  await world.resolve(publisher.publish('t', 'before'))
  await world.runUntil(() => before.got.length === 1, 1_000)

  // Gossip reports the restart, but the publisher's node cannot reach the new process's RPC port yet.
  wires.silence(from!.rpcAddress, to!.rpcAddress)
  it.crash(to!)
  it.start(to!)
  await world.run(3_000)
  const after = await connected(it, to!, { id: 's', filters: ['t'] })
  const published = publisher.publish('t', 'after')
  await world.run(1_000)
  wires.restore(from!.rpcAddress, to!.rpcAddress)
  expect((await world.resolve(published)).code).toBe(0)
  await world.run(20_000)
  expect(after.got).toEqual(['after'])
})
