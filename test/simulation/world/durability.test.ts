import { beforeAll, expect, test } from 'vitest'
import type { TenantId } from '../../../src/domain/ids.ts'
import { encodePacket, type Packet } from '../../../src/mqtt/codec/index.ts'
import { connectOf, subscriptionOf } from '../../modules/mqtt/session/values.ts'
import type { Machine } from './node.ts'
import { BrokerWorld } from './world.ts'

const it = new BrokerWorld({ seed: 11, nodes: 3 })
const { world, machines } = it
const DURABILITIES = ['quorum-sync', 'quorum-mem', 'none'] as const
const CONNACK = 2
const PUBACK = 4
const SUBACK = 9

/** Connects a client and records the types of the packets that it receives. */
function connect(machine: Machine, tenant: string, clientId: string) {
  const heard: number[] = []
  const leaving = (bytes: Buffer) => () => void heard.push(bytes[0]! >> 4)
  const line = it.dial(machine, { leaving, closed: () => {} })!
  const send = (packet: Packet) => line.send(encodePacket(packet, 5))
  const properties = { sessionExpiryInterval: 600 }
  send(connectOf({ clientId, username: `${tenant}/u`, properties }))
  return { line, send, heard, has: (kind: number) => heard.includes(kind) }
}

const isFollowed = ({ node }: Machine) =>
  node!.ranges.store
    .ranges()
    .filter(({ descriptor }) => descriptor.replicas.filter(({ role }) => role === 'voter').length === 3).length >= 4

beforeAll(async () => {
  it.start(machines[0]!)
  await it.untilReady()
  for (const machine of machines.slice(1)) it.start(machine)
  await world.runUntil(() => machines.every((machine) => machine.node!.ready && isFollowed(machine)), 120_000)
  for (const durability of DURABILITIES) {
    for (const { node } of machines) node!.settings.set(durability as TenantId, { durability })
    // An offline session, so that its messages are stored.
    const away = connect(machines[0]!, durability, 'away')
    await world.runUntil(() => away.has(CONNACK))
    away.send({ type: 'subscribe', packetId: 1, subscriptions: [subscriptionOf('#', { qos: 1 })], properties: {} })
    await world.runUntil(() => away.has(SUBACK))
    away.line.cut()
  }
})

/**
 * Returns the tenants whose publishers, on any node, are acknowledged within 300 ms of the fault, and those
 * acknowledged eventually.
 */
async function answered(injectFault: () => void, heal: () => void): Promise<[soon: string[], all: string[]]> {
  const publishers = DURABILITIES.flatMap((tenant) =>
    machines.map((machine) => ({ tenant, ...connect(machine, tenant, `to-${machine.name}`) })),
  )
  const who = () => [...new Set(publishers.filter(({ has }) => has(PUBACK)).map(({ tenant }) => tenant))]
  await world.runUntil(() => publishers.every(({ has }) => has(CONNACK)))
  injectFault()
  const message = { topic: 't', payload: Buffer.from('x'), qos: 1, retain: true, dup: false, packetId: 1 } as const
  for (const { send } of publishers) send({ type: 'publish', ...message, properties: {} })
  await world.run(300)
  const soon = who()
  heal()
  await world.runUntil(() => publishers.every(({ has }) => has(PUBACK)))
  for (const { line } of publishers) line.cut()
  return [soon, who()]
}

test('while disks hang, publishes that only need to be in the memory of a majority are acknowledged', async () => {
  const disks = machines.map(({ process, disk }) => process.disk(disk))
  const hang = () => disks.forEach((disk) => void disk.hang())
  const resume = () => disks.forEach((disk) => void disk.resume())
  expect(await answered(hang, resume)).toEqual([['quorum-mem', 'none'], [...DURABILITIES]])
})

test('while all nodes are cut off from each other, no publish is acknowledged', async () => {
  const cut = () => {
    for (const from of machines) for (const to of machines) if (from !== to) it.cut(from, to)
  }
  expect(await answered(cut, () => it.heal())).toEqual([['none'], [...DURABILITIES]])
})
