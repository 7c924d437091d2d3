import { expect, test } from 'vitest'
import type { TenantId } from '../../../src/domain/ids.ts'
import { encodePacket, PACKET } from '../../../src/mqtt/codec/index.ts'
import { connectOf, subscriptionOf } from '../../modules/mqtt/session/values.ts'
import type { FakeSocket } from './fake-socket.ts'
import { BrokerWorld } from './world.ts'

/** Set SUBSCRIBERS=100000 on machines that cannot open enough sockets for `bench -- cluster subscriptions`. */
const SUBSCRIBERS = Number(process.env.SUBSCRIBERS ?? 1_000)
const AT_ONCE = 1_000

test(`${SUBSCRIBERS} subscribers of one filter on three nodes are three routes, and each gets a message once`, async () => {
  const it = new BrokerWorld({ seed: 7, nodes: 3 })
  const { world, machines } = it
  for (const machine of machines) {
    it.start(machine)
    await it.untilReady()
  }
  let subscribed = 0
  const got = new Uint8Array(SUBSCRIBERS)
  const subscriptions = [subscriptionOf('one')]
  let line!: FakeSocket
  for (let i = 0; i < SUBSCRIBERS; i++) {
    const leaving = (bytes: Buffer) => () => {
      if (bytes[0]! >> 4 === PACKET.SUBACK) subscribed++
      if (bytes[0]! >> 4 === PACKET.PUBLISH) got[i]!++
      if (bytes[0]! >> 4 !== PACKET.CONNACK) return
      own.send(encodePacket({ type: 'subscribe', packetId: 1, subscriptions, properties: {} }, 5))
    }
    const own = (line = it.dial(machines[i % 3]!, { leaving, closed: () => {} })!)
    own.send(encodePacket(connectOf({ clientId: `c${i}`, username: 'many/u' }), 5))
    if (i - subscribed >= AT_ONCE) await world.runUntil(() => subscribed > i)
  }
  await world.runUntil(() => subscribed === SUBSCRIBERS)
  const message = { topic: 'one', payload: Buffer.from('x'), qos: 1, retain: false, dup: false, packetId: 1 } as const
  line.send(encodePacket({ type: 'publish', ...message, properties: {} }, 5))
  await world.run(2_000)
  expect(new Set(got)).toEqual(new Set([1]))
  for (const { node } of machines) {
    const { nodes, inboxes } = node!.dataPlane.parts.router.topics.match('many' as TenantId, 'one')
    expect([nodes.flatMap(({ filters }) => filters), inboxes]).toEqual([['one', 'one', 'one'], []])
  }
})
