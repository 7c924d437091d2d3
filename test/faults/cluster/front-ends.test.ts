import { connectAsync, type MqttClient } from 'mqtt'
import { expect, test } from 'vitest'
import { using } from '../../support/fleet.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { until } from '../../support/wait.ts'

interface Client {
  mqtt: MqttClient
  /** The received messages, as `topic payload`. */
  got: string[]
  /** The reason code of the node's DISCONNECT, or null if it sent none. */
  disconnected(): number | null
}

async function connect(node: NodeProcess, clientId: string): Promise<Client> {
  const options = { clientId, protocolVersion: 5, reconnectPeriod: 0 } as const
  const mqtt = await connectAsync(`mqtt://${node.listener('tcp')}`, options, false)
  const got: string[] = []
  let reason: number | null = null
  mqtt.on('message', (topic, payload) => got.push(`${topic} ${payload}`))
  mqtt.on('disconnect', (packet) => {
    reason = packet.reasonCode ?? 0
  })
  return { mqtt, got, disconnected: () => reason }
}

test('a node advertises its RPC address from its first announcement', async () => {
  await using(async (fleet) => {
    const [first] = await fleet.star(1)
    const second = fleet.add(['--seed', first!.address])
    const addresses = new Set([(await first!.sees(second))?.rpc])
    const addressChanged = until(
      'the new address is gossiped',
      async () => addresses.add((await first!.sees(second))?.rpc).size > 1,
    )
    await Promise.all([addressChanged, second.start()])
    expect([...addresses]).toEqual([undefined, second.listener('rpc')])
  })
})

test('three nodes behave as one broker for their clients', async () => {
  await using(async (fleet) => {
    const nodes = (await fleet.star(3)) as [NodeProcess, NodeProcess, NodeProcess]
    // QoS 0 messages for a node that gossip has not announced yet are dropped.
    await fleet.waitUntilFormed()
    await fleet.replicated(3)
    const clients = await Promise.all(nodes.map((node, i) => connect(node, `c${i}`)))
    for (const { mqtt } of clients) await mqtt.subscribeAsync('all/#', { qos: 2 })
    await Promise.all(clients.slice(1).map(({ mqtt }) => mqtt.subscribeAsync('$share/g/job/+', { qos: 1 })))
    for (let n = 0; n < 50; n++) {
      const qos = (n % 3) as 0 | 1 | 2
      await Promise.all(clients.map(({ mqtt }, i) => mqtt.publishAsync(`all/${i}/${qos}`, String(n), { qos })))
    }
    const expected = (i: number, qos: number) =>
      Array.from({ length: 50 }, (_, n) => n)
        .filter((n) => n % 3 === qos)
        .map((n) => `all/${i}/${qos} ${n}`)
    // Ignore probe messages that arrive late.
    const own = ({ got }: Client) => got.filter((each) => !each.startsWith('all/probe')).length
    await until('everything', async () => clients.every((client) => own(client) >= 150))
    for (const { got } of clients) {
      for (const i of [0, 1, 2]) {
        for (const qos of [0, 1, 2]) {
          // Each message arrives once, in order per publisher and topic.
          expect(got.filter((each) => each.startsWith(`all/${i}/${qos} `))).toEqual(expected(i, qos))
        }
      }
      got.length = 0
    }

    for (let n = 0; n < 20; n++) await clients[0]!.mqtt.publishAsync(`job/${n}`, 'x', { qos: 1 })
    await until('all jobs', async () => clients[1]!.got.length + clients[2]!.got.length >= 20)
    const jobs = [...clients[1]!.got, ...clients[2]!.got]
    expect(new Set(jobs).size).toBe(20)
    expect(jobs.length).toBe(20)

    const again = await connect(nodes[2], 'c0')
    await until('the older connection gets DISCONNECT', async () => clients[0]!.disconnected() === 0x8e)
    await until('and closed', async () => !clients[0]!.mqtt.connected)
    expect(again.mqtt.connected).toBe(true)
    await Promise.all([again, clients[1]!, clients[2]!].map(({ mqtt }) => mqtt.endAsync()))
  })
})
