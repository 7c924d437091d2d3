/** A group's message that exceeds the Maximum Packet Size of some members, on three simulated nodes. */
import type { QoS } from 'mqtt-packet'
import { beforeAll, describe, expect, test } from 'vitest'
import type { TenantId } from '../../../src/domain/ids.ts'
import { DeadLetterAdmin, groupSource } from '../../../src/features/dead-letters/admin.ts'
import { ConsumerTrial } from './consumer-trial.ts'
import { connected, type ScriptedClient, TENANT } from './scripted-client.ts'

let trial: ConsumerTrial
let groups = 0
const publishers: ScriptedClient[] = []

beforeAll(async () => {
  trial = await ConsumerTrial.start()
  for (let i = 0; i < 6; i++) publishers.push(await connected(trial.it, trial.it.up[i % 3]!, { id: `device${i}` }))
})

describe.each([
  ['$share', 'with a queue'],
  ['$oshare', 'with a queue'],
  ['$share', 'without a queue'],
  ['$oshare', 'without a queue'],
])('%s %s', (prefix, kind) => {
  test.each<QoS>([0, 1, 2])('gives it to a member that accepts it, or counts the drop, at QoS %i', async (qos) => {
    const { it } = trial
    const topic = `j${10 + groups++}`
    // The fixed header, the topic, the packet id, the subscription identifier and the payload.
    const packetBytes = 2 + 5 + (qos > 0 ? 2 : 0) + 3 + 100
    const members: ScriptedClient[] = []
    for (const [i, maximumPacketSize] of [packetBytes, packetBytes - 1, packetBytes - 1].entries()) {
      const properties = { maximumPacketSize, sessionExpiryInterval: kind === 'with a queue' && i < 2 ? 60 : 0 }
      const member = await connected(it, it.up[i >> 1]!, { id: `${topic}-${i}`, properties })
      const subscriptions = [{ topic: `${prefix}/g/${topic}`, qos }]
      member.send({ cmd: 'subscribe', messageId: 1, subscriptions, properties: { subscriptionIdentifier: 7 } })
      members.push(member)
    }
    await trial.wait(200)
    const drops: string[] = []
    it.onEvent = (_, event) => {
      if (event.type === 'message.dropped') drops.push(event.detail.reason)
    }
    for (const payload of [100, 101, 100].map((bytes) => 'x'.repeat(bytes))) {
      for (const publisher of publishers) {
        if (qos === 0) publisher.send({ cmd: 'publish', topic, payload, qos, retain: false, dup: false })
        else void publisher.publish(topic, payload, { qos })
      }
    }
    await trial.wait(300)
    expect(members.map(({ got }) => got.length)).toEqual([12, 0, 0])
    expect(drops).toEqual(Array(6).fill('too-large'))
  })
})

test('large and small jobs of an ordered group keep their order', async () => {
  const habits = { filter: '$oshare/g/data', window: 5, workMs: 10 }
  const small = await trial.connect('small', { ...habits, packetBytesMax: 200 })
  await trial.connect('large', habits)
  for (const bytes of [0, 300, 0, 300, 0]) await trial.publish(bytes === 0 ? 30 : 7, 4_000, { bytes })
  await trial.msUntil()
  expect([trial.done.size, trial.disorder()]).toEqual([104, []])
  expect(small.done.length).toBeGreaterThan(0)
})

test.each(['none', 'publisher'])(
  'a declared group with the key %s keeps a job that fits no member',
  async (orderKey) => {
    const { world } = trial.it
    const { parts } = trial.leader.node!.dataPlane
    const group = { tenant: TENANT as TenantId, group: orderKey, filter: orderKey, ordered: false }
    await world.resolve(parts.groups.create(group.tenant, orderKey, { filter: orderKey, orderKey }))
    const member = await connected(trial.it, trial.follower, { id: orderKey, properties: { maximumPacketSize: 100 } })
    await world.resolve(member.subscribe(`$share/${orderKey}/${orderKey}`))
    for (const payload of ['x'.repeat(100), 'small']) await world.resolve(publishers[0]!.publish(orderKey, payload))
    await trial.wait(300)
    const admin = new DeadLetterAdmin(parts.inbox.deadLetters, world.clock)
    const { deadLetters } = await world.resolve(admin.list(groupSource(group), { after: 0, limit: 10 }, false))
    expect([member.got, deadLetters]).toMatchObject([['small'], []])
    const large = await connected(trial.it, trial.follower, { id: `${orderKey}-large` })
    await world.resolve(large.subscribe(`$share/${orderKey}/${orderKey}`))
    await trial.wait(300)
    expect(large.got).toEqual(['x'.repeat(100)])
  },
)
