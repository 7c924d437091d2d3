import { generate, type Packet } from 'mqtt-packet'
import { expect, test } from 'vitest'
import { fewerInCi } from '../../suite/long.ts'
import type { Machine } from './node.ts'
import { BrokerWorld } from './world.ts'

const PUBLISH = 0x30
const KEPT = { sessionExpiryInterval: 3_600 }

/** A client that waits for the response to each packet, and records the one-character payloads that it receives. */
async function connect(it: BrokerWorld, machine: Machine, clientId: string, properties = {}) {
  const answers: Buffer[] = []
  const payloads: string[] = []
  const take = (bytes: Buffer) => {
    for (let rest = bytes; rest.length > 0; rest = rest.subarray(2 + rest[1]!)) {
      const packet = rest.subarray(0, 2 + rest[1]!)
      if ((packet[0]! & 0xf0) === PUBLISH) payloads.push(String(packet.subarray(-1)))
      else answers.push(packet)
    }
  }
  const line = it.dial(machine, { leaving: (bytes) => () => take(bytes), closed: () => {} })!
  const ask = async (packet: Packet) => {
    line.send(generate(packet, { protocolVersion: 5 }))
    await it.world.runUntil(() => answers.length > 0, 30_000)
    return answers.shift()!
  }
  await ask({ cmd: 'connect', protocolVersion: 5, clientId, username: 'acme/u', properties })
  /** Resolves with the reason code. */
  const publish = async (payload: string) =>
    (await ask({ cmd: 'publish', topic: 't', qos: 1, messageId: 1, dup: false, retain: false, payload }))[4] ?? 0
  return { ask, publish, payloads }
}

test.each(fewerInCi([1, 2, 3]))(
  'a publish that an isolated node refused is not stored after the partition heals, seed %i',
  async (seed) => {
    const it = new BrokerWorld({ seed, nodes: 3 })
    const { world, machines } = it
    for (const machine of machines) it.start(machine)
    await it.untilReady()
    await world.run(20_000)
    const leader = machines.find(({ node }) => node!.ranges.led('inbox').length > 0)!
    const unheard = machines.find((machine) => machine !== leader)!
    const subscriber = await connect(it, leader, 's', KEPT)
    await subscriber.ask({ cmd: 'subscribe', messageId: 1, subscriptions: [{ topic: 't', qos: 1 }] })
    const before = await connect(it, unheard, 'p')
    expect(await before.publish('1')).toBe(0)

    for (const other of machines) if (other !== unheard) it.cut(unheard, other)
    expect(await before.publish('2')).toBeGreaterThanOrEqual(0x80)
    const after = await connect(it, leader, 'p')
    expect(await after.publish('3')).toBe(0)
    it.heal()
    await world.run(20_000)
    expect(subscriber.payloads).toEqual(['1', '3'])
  },
)
