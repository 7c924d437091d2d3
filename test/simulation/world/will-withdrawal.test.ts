import { expect, test } from 'vitest'
import { connected, PERSISTENT_SESSION } from './scripted-client.ts'
import { BrokerWorld } from './world.ts'

const WILL = { topic: 'w', payload: Buffer.from('will'), qos: 1, retain: false } as const

async function clientWithWill(fields: object) {
  const it = new BrokerWorld({ seed: 1, nodes: 3 })
  for (const machine of it.machines) it.start(machine)
  await it.untilReady()
  await it.world.run(10_000)
  const leader = it.machines.find(({ node }) => node!.ranges.led('inbox').length > 0)!
  const other = it.machines.find((machine) => machine !== leader)!
  const watcher = await connected(it, other, { id: 'watcher', filters: ['w'], ...PERSISTENT_SESSION })
  const client = await connected(it, leader, { id: 'c', will: WILL, ...fields })
  return { it, leader, watcher, client }
}

test.each([
  ['a clean session', {}],
  ['a persistent session', PERSISTENT_SESSION],
  ['MQTT 3.1.1', { protocolVersion: 4 }],
])(
  'once the broker has closed after a DISCONNECT, the will stays withdrawn though the node dies: %s',
  async (_, fields) => {
    const { it, leader, watcher, client } = await clientWithWill(fields)
    // The withdrawal cannot be committed for a second.
    it.isolate(leader)
    it.world.clock.after(1_000, () => leader.node !== null && it.heal())
    client.send({ cmd: 'disconnect' })
    await it.world.runUntil(() => client.closed, 10_000)
    it.crash(leader, { powerLoss: true })
    it.heal()
    await it.world.run(30_000)
    expect([watcher.closed, watcher.got]).toEqual([false, []])
  },
)

test('a node without a quorum closes the connection within 5 s of a DISCONNECT, and the will is published', async () => {
  const { it, leader, watcher, client } = await clientWithWill({})
  it.isolate(leader)
  client.send({ cmd: 'disconnect' })
  await it.world.runUntil(() => client.closed, 5_000)
  await it.world.run(30_000)
  expect(watcher.got).toEqual(['will'])
})

test('a DISCONNECT that has arrived but is unread when the session is taken over withdraws the will', async () => {
  const { it, leader, watcher, client } = await clientWithWill({})
  // The node does not know that the input waits, as when it handles another socket first.
  client.line.transport.pause()
  client.send({ cmd: 'disconnect' })
  await it.world.run(100)
  await connected(it, leader, { id: 'c' })
  await it.world.run(2_000)
  expect(watcher.got).toEqual([])
})
