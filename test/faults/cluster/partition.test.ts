import type { Packet } from 'mqtt-packet'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { builtMain } from '../../support/build.ts'
import { Fleet } from '../../support/fleet.ts'
import { Network } from '../../support/network.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { until } from '../../support/wait.ts'
import { dialTcp } from '../durability/peer.ts'
import { untilReal } from '../durability/process-node.ts'
import { TestClient } from '../durability/test-client.ts'

const TOKEN = 'hush'
const TRANSIENT = { clean: true, properties: { sessionExpiryInterval: 0 } }
const SUCCESS = 0
/** Implementation specific error: try again later. */
const NOT_NOW = 0x83
const SERVER_UNAVAILABLE = 0x88
const SERVER_BUSY = 0x89

const reason = Network.unavailableReason()
let fleet: Fleet
let network: Network

beforeAll(async () => {
  if (reason !== null) return
  await builtMain()
  network = Network.open(3)
  const set = [`api.token=${TOKEN}`, 'cluster.secret=s', 'plugins.authNone.beyondLoopback=true']
  fleet = new Fleet({ network, token: TOKEN, set })
  await fleet.star(3)
  await fleet.waitUntilFormed()
  await fleet.replicated(3)
})

afterAll(async () => {
  await fleet?.end()
  network?.end()
})

async function client(
  node: number,
  clientId: string,
  fields: Parameters<TestClient['connect']>[1] = {},
): Promise<TestClient> {
  const rawClient = new TestClient(
    dialTcp(() => fleet.nodes[node]!.mqttPort, network.address(node)),
    untilReal,
  )
  const { reasonCode } = await rawClient.connect(clientId, fields)
  expect(reasonCode).toBe(0)
  return rawClient
}

let packetId = 0

/** Sends a packet, and returns the response's reason code and the latency in ms. */
async function timedRequest(
  rawClient: TestClient,
  packet: Packet,
  answer: 'puback' | 'suback' | 'disconnect',
): Promise<[number, number]> {
  const beganMs = performance.now()
  rawClient.send(packet)
  const got = (await rawClient.expect(answer)) as { reasonCode?: number; granted?: (number | object)[] }
  const code = got.granted === undefined ? (got.reasonCode ?? 0) : Number(got.granted[0])
  return [code, performance.now() - beganMs]
}

function publish(rawClient: TestClient, topic: string, payload = 'x'): Promise<[number, number]> {
  const messageId = (++packetId % 60_000) + 1
  return timedRequest(
    rawClient,
    { cmd: 'publish', topic, payload, qos: 1, retain: false, dup: false, messageId },
    'puback',
  )
}

const whole = async () => {
  await fleet.waitUntilFormed()
  await until('all are ready', async () => (await Promise.all(fleet.nodes.map(isReady))).every(Boolean))
}

async function isReady(node: NodeProcess): Promise<boolean> {
  const answer = await fetch(`${node.api}/readyz`)
  await answer.arrayBuffer()
  return answer.ok
}

test.skipIf(reason !== null)(
  `a partitioned node refuses what it cannot guarantee while the others continue, then heals${reason === null ? '' : ` (skipped: ${reason})`}`,
  async () => {
    const session = await client(0, 'session')
    await session.subscribe('kept/#', 1)
    const local = await client(2, 'local', TRANSIENT)
    await local.subscribe('here', 1)
    const [majority, minority] = [await client(1, 'majority', TRANSIENT), await client(2, 'minority', TRANSIENT)]
    const wanderer = await client(2, 'wanderer')
    const subscriber = await client(2, 'subscriber', TRANSIENT)

    for (const other of [0, 1]) {
      network.cut(2, other)
      network.cut(other, 2)
    }
    const cutMs = performance.now()
    await until('the majority keeps serving', async () => (await publish(majority, 'kept/first'))[0] === SUCCESS)
    const goesOnMs = performance.now() - cutMs

    // Local QoS 0 delivery needs no other node, so it still works.
    minority.send({ cmd: 'publish', topic: 'here', payload: 'now', qos: 0, retain: false, dup: false })
    await local.expect('publish')
    const [publishCode, publishMs] = await publish(minority, 'kept/second')
    const subscriptions = [{ topic: 'new', qos: 1 as const }]
    const subscribe = { cmd: 'subscribe', messageId: 9, subscriptions } as const
    const [subscribeCode, subscribeMs] = await timedRequest(subscriber, subscribe, 'disconnect')
    const late = new TestClient(
      dialTcp(() => fleet.nodes[2]!.mqttPort, network.address(2)),
      untilReal,
    )
    const lateMs = performance.now()
    const { reasonCode: connectCode } = await late.connect('late')
    const connectMs = performance.now() - lateMs
    expect([publishCode, subscribeCode, connectCode]).toEqual([NOT_NOW, SERVER_BUSY, SERVER_UNAVAILABLE])
    await until('it reports that it is not ready', async () => !(await isReady(fleet.nodes[2]!)))
    // The client resumes its session on the majority side.
    const again = await client(0, 'wanderer')

    for (const from of [0, 1, 2]) for (const to of [0, 1, 2]) if (from !== to) network.mend(from, to)
    const healMs = performance.now()
    await whole()
    const wholeMs = performance.now() - healMs
    expect(await untilReal(() => wanderer.closed)).toBe(true)
    expect(again.closed).toBe(false)
    await until('it accepts again', async () => (await publish(minority, 'kept/third'))[0] === SUCCESS)
    expect((await timedRequest(minority, { ...subscribe, messageId: 10 }, 'suback'))[0]).toBe(1)
    const topics = () => session.received.flatMap((packet) => (packet.cmd === 'publish' ? [packet.topic] : []))
    await untilReal(() => topics().includes('kept/third'))
    // Retried messages may be duplicated, but one that the minority refused never arrives.
    expect([...new Set(topics())]).toEqual(['kept/first', 'kept/third'])
    // Only print the timings, which vary on a busy machine. test/simulation/world/bounds.test.ts checks them in simulated time.
    const rows = { goesOnMs, publishMs, subscribeMs, connectMs, wholeMs }
    const summary = Object.entries(rows).map(([name, ms]) => `${name} ${Math.round(ms)}`)
    process.stdout.write(`${summary.join(', ')}\n`)
  },
)
