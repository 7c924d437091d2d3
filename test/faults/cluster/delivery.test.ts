import { connect as dial, type IClientOptions, type MqttClient } from 'mqtt'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { DEADLINE_STEP_MS } from '../../../src/rpc/peers/deadlines.ts'
import { Fleet } from '../../support/fleet.ts'
import { HeldTimers } from '../../support/held-timers.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { until } from '../../support/wait.ts'

interface Client {
  mqtt: MqttClient
  got: string[]
}

const PERSISTENT: IClientOptions = { clean: false, properties: { sessionExpiryInterval: 600 } }
const START_MS_MAX = 180_000

/** The timer that ends RPC calls, including the wait of 500 ms for a node to confirm a forwarded message. */
const callDeadlines = new HeldTimers('#tick', DEADLINE_STEP_MS)
const fleet = new Fleet({ env: callDeadlines.env })
const clients: MqttClient[] = []
let a: NodeProcess
let b: NodeProcess
let c: NodeProcess

beforeAll(async () => {
  ;[a, b, c] = (await fleet.star(3)) as [NodeProcess, NodeProcess, NodeProcess]
  await fleet.waitUntilFormed()
  await fleet.replicated(3)
  await fleet.gatesOpen()
}, START_MS_MAX)

afterAll(async () => {
  for (const client of clients) client.end(true)
  await fleet.end()
  callDeadlines.remove()
})

async function connect(node: NodeProcess, clientId: string, options: IClientOptions = {}): Promise<Client> {
  const mqtt = dial(`mqtt://${node.listener('tcp')}`, { clientId, protocolVersion: 5, reconnectPeriod: 0, ...options })
  const got: string[] = []
  clients.push(mqtt)
  mqtt.on('message', (_topic, payload) => got.push(String(payload)))
  await new Promise((resolve, reject) => mqtt.once('connect', resolve).on('error', reject))
  // With Nagle's algorithm a QoS 0 message would wait for the TCP acknowledgement of the packet before it.
  ;(mqtt.stream as unknown as { setNoDelay(on: boolean): void }).setNoDelay(true)
  return { mqtt, got }
}

function numbers(count: number): string[] {
  return Array.from({ length: count }, (_, n) => String(n))
}

test('QoS 0 never overtakes an acknowledged message, for persistent and clean subscribers on every node', async () => {
  const subscribers: Client[] = []
  for (const node of [a, b, c]) {
    subscribers.push(await connect(node, `kept-${node.name}`, PERSISTENT), await connect(node, `clean-${node.name}`))
  }
  for (const { mqtt } of subscribers) await mqtt.subscribeAsync('order', { qos: 1 })
  const publishers = [await connect(a, 'order-a'), await connect(b, 'order-b')]
  const arrived = (count: number) => until(() => subscribers.every(({ got }) => got.length === count))
  await callDeadlines.during(async () => {
    // A node that has missed that deadline earlier is awaited again once it has confirmed a message.
    for (const [i, { mqtt }] of [...publishers, ...publishers].entries()) {
      await mqtt.publishAsync('order', 'probe', { qos: 1 })
      await arrived(i + 1)
    }
    for (let round = 0; round < 60; round++) {
      await publishers[round % 2]!.mqtt.publishAsync('order', `first ${round}`, { qos: 1 })
      await publishers[(round >> 1) % 2]!.mqtt.publishAsync('order', `second ${round}`, { qos: 0 })
    }
  })
  await arrived(4 + 120)
  for (const { got } of subscribers) {
    const isOvertaken = (round: string) => got.indexOf(`second ${round}`) < got.indexOf(`first ${round}`)
    expect(numbers(60).filter(isOvertaken)).toEqual([])
  }
})

test('the connected members of a shared group receive all messages while its persistent member is offline', async () => {
  const members = [await connect(a, 'worker-a'), await connect(b, 'worker-b')]
  const offline = await connect(a, 'worker-kept', PERSISTENT)
  for (const { mqtt } of [...members, offline]) await mqtt.subscribeAsync('$share/workers/jobs', { qos: 1 })
  await offline.mqtt.endAsync()
  const publisher = await connect(c, 'job-publisher')
  for (const payload of numbers(60)) await publisher.mqtt.publishAsync('jobs', payload, { qos: 1 })
  const received = () => members.flatMap(({ got }) => got)
  await until('all jobs', async () => received().length >= 60)
  expect(received().sort()).toEqual(numbers(60).sort())
  expect(Math.min(...members.map(({ got }) => got.length))).toBeGreaterThan(0)
})
