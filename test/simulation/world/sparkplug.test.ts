/** The order of an edge node's messages across topics, and its certificates while nodes fail. */
import { expect, test } from 'vitest'
import type { TenantId } from '../../../src/domain/ids.ts'
import { fewerInCi } from '../../suite/long.ts'
import type { Machine } from './node.ts'
import { connected, PERSISTENT_SESSION, type ScriptedClient, TENANT } from './scripted-client.ts'
import { STORING_MS } from './setup.ts'
import { BrokerWorld } from './world.ts'

const NBIRTH = 'spBv1.0/plant/NBIRTH/edge'
const LIFE = ['NBIRTH/edge', 'NDATA/edge', 'DBIRTH/edge/pump', 'DDATA/edge/pump', 'DDATA/edge/pump', 'DDEATH/edge/pump']

async function awareCluster(seed: number): Promise<BrokerWorld> {
  const it = new BrokerWorld({ seed, nodes: 3 })
  for (const machine of it.machines) it.start(machine)
  await it.untilReady()
  await it.world.run(20_000)
  for (const { node } of it.machines) node!.configure({ [TENANT]: { sparkplugAware: true } })
  await it.world.run(STORING_MS)
  return it
}

function send(edge: ScriptedClient, topic: string, payload: string): void {
  edge.send({ cmd: 'publish', topic, payload, qos: 0, retain: false, dup: false })
}

async function certificate(it: BrokerWorld, { node }: Machine): Promise<string> {
  const stored = node!.dataPlane.parts.retain.get(TENANT as TenantId, `$sparkplug/certificates/${NBIRTH}`)
  return Buffer.from((await it.world.resolve(stored))?.payload ?? []).toString()
}

// Without persistent consumers, data takes the shortcut. With them, it passes the whole publish stage.
test.each(
  fewerInCi(
    [
      ['clean', 0],
      ['persistent', 1],
      ['clean', 1],
      ['persistent', 0],
    ] as const,
    2,
  ),
)('%s consumers get births, data and deaths in order, with a will of QoS %i', async (kind, qos) => {
  const it = await awareCluster(1 + qos)
  const { world, machines } = it
  const session = kind === 'persistent' ? PERSISTENT_SESSION : {}
  const hosts: ScriptedClient[] = []
  for (const machine of machines)
    hosts.push(await connected(it, machine, { id: `host-${machine.name}`, filters: ['spBv1.0/#'], ...session }))
  const sent: string[] = []
  // The edge node reconnects to the same node and to others. Its old connection breaks, or is taken over.
  for (const [life, at] of [0, 0, 0, 1, 2, 0, 1, 1, 2].entries()) {
    const will = { topic: 'spBv1.0/plant/NDEATH/edge', payload: Buffer.from(`${life} NDEATH`), qos }
    const edge = await connected(it, machines[at]!, { id: 'edge', will, protocolVersion: 4 })
    for (const [seq, suffix] of [...LIFE, ...LIFE].entries()) {
      sent.push(`${life} ${seq} ${suffix}`)
      send(edge, `spBv1.0/plant/${suffix}`, sent.at(-1)!)
    }
    sent.push(String(will.payload))
    // A packet that only a server may send ends the connection right behind the data, with the will.
    if (life % 2 === 0) edge.send({ cmd: 'pingresp' })
    await world.runUntil(() => hosts.some(({ got }) => got.includes(sent.at(-2)!)))
  }
  await world.run(5_000)
  for (const { got } of hosts) expect(got).toEqual(sent)
  expect(await certificate(it, machines[0]!)).toBe(`8 ${LIFE.length} NBIRTH/edge`)
})

test.each([0, 1, 2])('a QoS 0 birth is stored although node %i has just died', async (dead) => {
  const it = await awareCluster(3)
  const survivor = it.machines[(dead + 1) % 3]!
  const edge = await connected(it, survivor, { id: 'edge' })
  it.kill(it.machines[dead]!)
  for (const payload of ['first', 'second', 'latest']) {
    send(edge, NBIRTH, payload)
    await it.world.run(100)
  }
  await it.world.run(30_000)
  expect(await certificate(it, survivor)).toBe('latest')
})
