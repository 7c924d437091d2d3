/** The Kafka connector in a running FlockMQ, against three real Kafka brokers whose leaders move and fail. */
import { Admin } from '@platformatic/kafka'
import { alterPartitionReassignmentsV0 } from '@platformatic/kafka/apis'
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest'
import { systemClock } from '../../../../src/base/time/clock.ts'
import { KafkaClient } from '../../../../src/connectors/kafka/client.ts'
import { startBroker } from '../../../../src/index.ts'
import { kcat, readRecords } from '../../../support/kafka/kcat.ts'
import { KafkaServer, skipsKafka } from '../../../support/kafka/server.ts'
import { until } from '../../../support/wait.ts'
import { kafkaConnector } from './fixtures.ts'

const DEVICES = 30

let servers: KafkaServer[] = []
let address: string
let admin: Admin
let client: KafkaClient

/** Returns the node id of each partition's leader, or 0 if it has none. */
async function leadersOf(topic: string): Promise<number[]> {
  const [metadata] = await client.topics([topic], false)
  return metadata!.leaders.map((at) => 1 + servers.findIndex((server) => server.address === `${at?.host}:${at?.port}`))
}

/** Creates a topic whose partitions have one replica each, on the given nodes. */
async function createTopic(topic: string, nodes: number[]): Promise<void> {
  const assignments = nodes.map((node, partition) => ({ partition, brokers: [node] }))
  await until(() => admin.createTopics({ topics: [topic], partitions: -1, replicas: -1, assignments }))
  await until(async () => expect(await leadersOf(topic)).toEqual(nodes))
}

async function move(name: string, nodes: number[]): Promise<void> {
  const partitions = nodes.map((node, partitionIndex) => ({ partitionIndex, replicas: [node] }))
  // The library misreads the response of version 1, which it would negotiate.
  const connection = await client.library.connections.get(client.brokers[0]!)
  await alterPartitionReassignmentsV0.api.async(connection, 30_000, true, [{ name, partitions }])
  await until(async () => expect(await leadersOf(name)).toEqual(nodes))
}

/** Starts FlockMQ with a connector that writes `up/TOPIC/#` to the Kafka topic, and one that reads it back. */
async function roundTrip(topic: string) {
  const common = { type: 'kafka' as const, brokers: [address], retry: { delayMsMin: 50, delayMsMax: 200 } }
  const broker = await startBroker({
    store: { engine: 'memory' },
    log: { level: 'error' },
    connectors: {
      up: { ...common, createTopics: false, out: [{ filter: 'up/#', topic: '{topic[1]}' }] },
      down: { ...common, groupId: topic, in: [{ topic, mqttTopic: 'down/{partition}' }] },
    },
  })
  onTestFinished(() => broker.stop())
  const sent: string[] = []
  const received: string[] = []
  await broker.subscribe('down/#', ({ payload }) => received.push(payload.toString()))
  return {
    sent,
    received,
    async publishFromEachDevice(): Promise<void> {
      const published = Array.from({ length: DEVICES }, (_, device) => {
        sent.push(`${device}:${sent.length}`)
        return broker.publish(`up/${topic}/${device}`, sent.at(-1)!, { qos: 1 })
      })
      await Promise.all(published)
    },
    status: async (name: string) =>
      (await fetch(`${broker.addresses.api}/api/v1/tenants/default/connectors/${name}`)).json(),
  }
}

/** Sorts by device, and keeps the order of each device's messages. */
const byDevice = (payloads: readonly string[]): string[] =>
  payloads.toSorted((a, b) => Number.parseInt(a, 10) - Number.parseInt(b, 10))
const stored = async (topic: string): Promise<string[]> =>
  byDevice((await readRecords(address, topic)).map(({ payload }) => payload!))

describe.skipIf(skipsKafka())('the Kafka connector with three brokers', () => {
  beforeAll(async () => {
    servers = await KafkaServer.startCluster(3, { 'broker.session.timeout.ms': 6000 })
    address = servers[0]!.address
    admin = new Admin({ clientId: 'test', bootstrapBrokers: [address], retries: 20, retryDelay: 100 })
    const { definition } = kafkaConnector({ brokers: [address], in: [{ topic: 'any' }] })
    const settings = { definition, clientId: 'test', tls: undefined, clock: systemClock }
    client = await KafkaClient.connect(settings, new AbortController().signal)
    // Keep the consumer groups on the broker that is never stopped.
    await createTopic('__consumer_offsets', [1])
  })

  afterAll(async () => {
    client?.close()
    await admin?.close()
    await Promise.all(servers.map((server) => server.close()))
  })

  test('leaders move under load: each message crosses in order, without a reconnect', async () => {
    await createTopic('moving', [1, 2, 3, 1, 2, 3])
    const { sent, received, publishFromEachDevice, status } = await roundTrip('moving')
    const caughtUp = () => until(() => expect(received.length).toBeGreaterThanOrEqual(sent.length))
    await publishFromEachDevice()
    await caughtUp()
    const before = await Promise.all(['up', 'down'].map(status))

    // The first move leaves each broker one partition, so that its responses have both errors and successes.
    await move('moving', [2, 3, 1, 1, 2, 3])
    await publishFromEachDevice()
    await caughtUp()
    let isMoving = true
    const moved = move('moving', [3, 1, 2, 2, 3, 1]).finally(() => (isMoving = false))
    while (isMoving) await publishFromEachDevice().then(() => leadersOf('moving'))
    await moved
    await publishFromEachDevice()
    await caughtUp()

    // Kafka may store a batch and lose the leadership before it responds, so the second move can repeat records.
    const inKafka = await stored('moving')
    expect([...new Set(inKafka)]).toEqual(byDevice(sent))
    await until(async () => expect(await byDevice(received)).toEqual(inKafka))
    const after = await Promise.all(['up', 'down'].map(status))
    expect(after).toMatchObject(before.map(({ retries }) => ({ state: 'connected', deadLetters: 0, retries })))
  })

  test('a broker dies: the other partitions get each record once, and are still read', async () => {
    await createTopic('outage', [1, 2, 3])
    const { sent, received, publishFromEachDevice, status } = await roundTrip('outage')
    await publishFromEachDevice()
    await until(() => expect(received.length).toBe(DEVICES))
    // A record can be read before its write is acknowledged, and would then be written again after the kill.
    await until(async () => expect(await status('up')).toMatchObject({ backlog: { messages: 0 } }))

    await servers[2]!.kill()
    await publishFromEachDevice()
    await until(async () =>
      expect(await JSON.stringify(await status('up'))).toContain('Partition 2 of Kafka topic outage'),
    )
    await kcat(address, ['-P', '-t', 'outage', '-p', '0'], `${DEVICES}:direct\n`)
    await until(() => expect(received).toContain(`${DEVICES}:direct`))
    expect((await status('up')).retries).toBeGreaterThan(2)

    await servers[2]!.restart()
    const expected = byDevice([...sent, `${DEVICES}:direct`])
    await until(async () => expect(await byDevice([...new Set(received)])).toEqual(expected))
    expect(await stored('outage')).toEqual(expected)
    expect(await status('up')).toMatchObject({ deadLetters: 0 })
  })
})
