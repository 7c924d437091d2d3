import { expect, onTestFinished, test, vi } from 'vitest'
import { BrokerError } from '../../../../src/base/errors.ts'
import { useThresholds } from '../../../simulation/reference/thresholds.ts'
import { type Client, Harness } from './harness.ts'

function publishesAt(client: Client) {
  return client.arrived().filter((packet) => packet.type === 'publish')
}

/** Acknowledges the received messages and returns their payloads. */
function take(client: Client): string[] {
  for (const { packetId } of publishesAt(client)) client.ack('puback', packetId)
  return client.payloads()
}

test('when a member leaves, its unacknowledged messages go to another member, except started QoS 2 exchanges', async () => {
  const harness = await new Harness().start()
  const leaves = await harness.subscriber('$share/g/t', 2, { properties: { receiveMaximum: 3 } })
  const publisher = await harness.connect()
  const qosOf = { begun: 2, acknowledged: 1, sent: 1, waiting: 1, 'waiting too': 2 } as const
  for (const [text, qos] of Object.entries(qosOf)) publisher.publish('t', text, { qos })
  await harness.settle()
  const [, acknowledged] = leaves.arrived().filter((packet) => packet.type === 'publish')
  expect(leaves.payloads()).toEqual(['begun', 'acknowledged', 'sent'])
  const stays = await harness.subscriber('$share/g/t', 2)
  leaves.ack('puback', acknowledged!.packetId)
  await harness.settle()
  expect(leaves.payloads()).toEqual(['waiting'])
  leaves.transport.close()
  await harness.settle()
  expect(stays.payloads()).toEqual(['sent', 'waiting', 'waiting too'])
})

test('a redelivered message keeps its remaining expiry interval', async () => {
  const harness = await new Harness().start()
  const leaves = await harness.subscriber('$share/g/t', 1)
  const publisher = await harness.connect()
  for (const messageExpiryInterval of [10, 3]) {
    publisher.publish('t', 'expires', { qos: 1, properties: { messageExpiryInterval } })
  }
  await harness.run(4_000)
  const stays = await harness.subscriber('$share/g/t', 1)
  leaves.transport.close()
  expect(await stays.expect('publish')).toMatchObject({ properties: { messageExpiryInterval: 6 } })
  await harness.settle()
  expect(stays.payloads()).toEqual([])
})

test('a failed redelivery is retried', async () => {
  const harness = await new Harness().start()
  const leaves = await harness.subscriber('$share/g/t', 1)
  const stays = await harness.subscriber('$share/g/t', 1)
  const publisher = await harness.connect()
  for (const text of ['one', 'two']) publisher.publish('t', text, { qos: 1 })
  await harness.settle()
  const [kept] = stays.payloads()
  vi.spyOn(harness.dist, 'hasMatchLease').mockReturnValueOnce(false)
  const refusal = new BrokerError('NO_QUORUM', 'The routes are not known')
  vi.spyOn(harness.dist, 'awaitMatchLease').mockImplementationOnce((_tenant, _bytes, done) => done(refusal))
  leaves.transport.close()
  await harness.settle()
  expect(stays.payloads()).toEqual([])
  await harness.run(1_000)
  expect([kept, ...stays.payloads()].sort()).toEqual(['one', 'two'])
})

test('while memory is short, QoS 0 messages avoid a member whose output has reached its share', async () => {
  onTestFinished(useThresholds({ memoryShortBytes: 3_000 }))
  const harness = await new Harness().start()
  const members = [await harness.subscriber('$share/g/t'), await harness.subscriber('$share/g/t')]
  const publisher = await harness.connect()
  members[0]!.transport.stuck = true
  for (let i = 0; i < 40; i++) {
    publisher.publish('t', 'x'.repeat(500))
    await harness.settle()
  }
  members[0]!.transport.drain()
  await harness.settle()
  expect(members.flatMap((member) => member.payloads()).length).toBe(40)
})

test('a member of an ordered group that stops acknowledging is suspended until it acknowledges again', async () => {
  const harness = await new Harness({ settings: { groupSilenceSecondsMax: 3 } }).start()
  const properties = { receiveMaximum: 2 }
  const members = [
    await harness.subscriber('$oshare/g/t/+', 1, { properties }),
    await harness.subscriber('$oshare/g/t/+', 1, { properties }),
  ]
  const publisher = await harness.connect()
  const send = async (...texts: string[]) => {
    for (const text of texts) publisher.publish('t/1', text, { qos: 1 })
    await harness.settle()
  }
  await send('1', '2', '3')
  const [stuck, quick] = publishesAt(members[0]!).length > 0 ? members : members.toReversed()
  const [first] = publishesAt(stuck!)
  expect(stuck!.payloads()).toEqual(['1', '2'])
  await harness.run(2_000)
  expect(take(quick!)).toEqual([])
  await harness.run(3_000)
  expect(take(quick!)).toEqual(['1', '2', '3'])
  await send('4')
  expect(take(quick!)).toEqual(['4'])
  stuck!.ack('puback', first!.packetId)
  await harness.run(2_000)
  await send('5')
  expect([stuck!.payloads(), take(quick!)]).toEqual([['5'], []])
})

test('the only member of an ordered group keeps its messages until another member joins', async () => {
  const harness = await new Harness({ settings: { groupSilenceSecondsMax: 3 } }).start()
  const slow = await harness.subscriber('$oshare/g/t', 1)
  const publisher = await harness.connect()
  publisher.publish('t', '1', { qos: 1 })
  await harness.run(10_000)
  expect(slow.payloads()).toEqual(['1'])
  const other = await harness.subscriber('$oshare/g/t', 1)
  await harness.run(2_000)
  expect([slow.payloads(), other.payloads()]).toEqual([[], ['1']])
})
