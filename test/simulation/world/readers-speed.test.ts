/** Retained messages, stream readers and connectors are limited by their consumer, whatever the nodes' distance. */
import { beforeAll, describe, expect, test } from 'vitest'
import { silentLogger } from '../../../src/base/logging.ts'
import type { Connector, ConnectorDriver, OutboundMessage } from '../../../src/connectors/contract.ts'
import { InboxConnectorQueues } from '../../../src/connectors/queue/queues.ts'
import { startRunner } from '../../../src/connectors/runner/index.ts'
import type { TenantId } from '../../../src/domain/ids.ts'
import { ApiPublisher } from '../../../src/features/messages/publisher.ts'
import { connectorOf, messageOf } from '../../modules/connectors/runner/rig.ts'
import { ConsumerTrial, type Habits } from './consumer-trial.ts'
import type { Machine } from './node.ts'
import { connected, TENANT } from './scripted-client.ts'

const tenant = TENANT as TenantId
const COUNT = 4_000
/** Consumers that can take 2,000 messages a second. */
const MESSAGE_MS = 0.5
const WINDOWS = [
  { window: 1, workMs: 0.3 },
  { window: 20, workMs: MESSAGE_MS },
]
const BRIDGE = { type: 'mqtt', url: 'mqtt://127.0.0.1' }

let trial: ConsumerTrial
let clients = 0

function followerOf(service: 'retain' | 'stream'): Machine {
  return trial.it.up.find((machine) => machine !== trial.leader && machine.node!.ranges.led(service).length === 0)!
}

function consume(habits: Habits): ReturnType<ConsumerTrial['connect']> {
  trial.done.clear()
  return trial.connect(`c${clients++}`, habits)
}

/** Publishes the payloads from 0 on, each as the retained message of a topic of its own. Only the last one is small. */
async function retain(root: string, count: number, bytes = 100): Promise<void> {
  const client = await connected(trial.it, trial.leader, { id: `c${clients++}` })
  const publish = (i: number) =>
    client.publish(topicOf(root, i), String(i).padEnd(i < count - 1 ? bytes : 0), { retain: true })
  for (let i = 0; i < count; i += 100)
    await trial.it.world.resolve(Promise.all(Array.from({ length: 100 }, (_, k) => publish(i + k))))
}

function topicOf(root: string, i: number): string {
  return `${root}/${String(i).padStart(5, '0')}`
}

/** After the windows have grown, the second half must take no longer than the consumer needs. */
async function expectOwnSpeed(): Promise<void> {
  const ownMs = (COUNT / 2) * MESSAGE_MS
  expect.soft(await trial.msUntil(COUNT / 2)).toBeLessThan(ownMs + 1_500)
  expect(await trial.msUntil(COUNT)).toBeLessThan(1.05 * ownMs)
}

function queuesOn({ node }: Machine): InboxConnectorQueues {
  const { dataPlane, settings, clock, events } = node!
  const publisher = new ApiPublisher({ ...dataPlane.parts, settings, clock, packetBytesMax: 1_024 })
  return new InboxConnectorQueues({ ...dataPlane.parts, publisher, events, clock, random: trial.it.world.random })
}

async function createConnector(options: object): Promise<Connector> {
  const connector = { ...connectorOf(options), id: `id${clients++}` }
  await trial.it.world.resolve(queuesOn(trial.leader).ensure(connector))
  return connector
}

/** Runs a connector whose external system takes one batch at a time. Returns a function that stops it. */
function runConnector(connector: Connector, messagesMax: number, sent: OutboundMessage[] = []): () => Promise<void> {
  const { world } = trial.it
  const machine = followerOf('retain')
  const send = async (batch: readonly OutboundMessage[]) => {
    await new Promise<void>((resolve) => void world.clock.after(batch.length * MESSAGE_MS, resolve))
    sent.push(...batch)
    for (const { message } of batch) trial.done.add(Number(Buffer.from(message.payload).toString()))
    return batch.map(() => null)
  }
  const limits = { messagesMax, bytesMax: 1 << 20, batchesMax: 1 }
  const driver: ConnectorDriver = { open: async () => ({ limits, send, close() {} }), async test() {} }
  const parts = { queues: queuesOn(machine), clusterId: 'c', clock: machine.node!.clock, random: world.random }
  trial.done.clear()
  const runner = startRunner({ loadDriver: async () => driver, logger: silentLogger, ...parts }, connector, 0)
  return () => world.resolve(runner.stop())
}

describe.each([1, 40])('with nodes %i ms apart', (apartMs) => {
  const batches = apartMs === 1 ? [1] : [1, 20, 1_000]
  const backlogs = new Map<number, Connector>()
  /** The time for 30 round trips. A reader that waits for one at each window needs hundreds. */
  const bulkMs = 30 * (2 * apartMs + 10)
  /** Near nodes could delay only the smallest window. */
  const windows = apartMs === 1 ? WINDOWS.slice(0, 1) : WINDOWS

  beforeAll(async () => {
    trial = await ConsumerTrial.start(apartMs)
    const stream = { name: 's', filters: ['r/#'], retentionMs: 3_600_000, retentionBytes: 1 << 28, partitions: 1 }
    await trial.it.world.resolve(trial.leader.node!.dataPlane.parts.streams.catalog.create({ tenant, ...stream }))
    for (const size of batches) backlogs.set(size, await createConnector({ out: [{ filter: 'r/#' }] }))
    await retain('r', COUNT, 1_000)
  })

  describe.each([
    ['retained messages for a clean session', 'retain', { filter: 'r/#', clean: true }],
    ['retained messages for a persistent session', 'retain', { filter: 'r/#' }],
    ['stream records', 'stream', { filter: '$stream/s@earliest' }],
  ] as const)('%s', (_, service, subscription) => {
    const read = (habits: Habits) => consume({ machine: followerOf(service), ...subscription, ...habits })

    test.each(windows)('arrive at the speed of a consumer with a window of $window', async (habits) => {
      const consumer = await read(habits)
      await expectOwnSpeed()
      expect(consumer.done).toEqual(Array.from({ length: COUNT }, (_, i) => i))
    })

    if (apartMs === 1) return

    test('are skipped in bulk if they are too large', async () => {
      const consumer = await read({ window: 1, packetBytesMax: 200 })
      expect(await trial.msUntil(1)).toBeLessThan(bulkMs)
      expect(consumer.done).toEqual([COUNT - 1])
    })

    test('continue after an omitted PUBACK', async () => {
      const consumer = await read({ window: 20, omits: (payload) => payload === 0 })
      expect(await trial.msUntil(COUNT - 1)).toBeLessThan(bulkMs)
      expect(consumer.client.closed).toBe(false)
    })

    test('reach a consumer that acknowledges 2,000 at a time', async () => {
      await read({ batch: 2_000 })
      expect(await trial.msUntil(COUNT)).toBeLessThan(10_000)
    })
  })

  test('the retained messages of many filters are read together, and arrive in order', async () => {
    const consumer = await consume({ machine: followerOf('retain'), clean: true, window: 1 })
    const subscriptions = Array.from({ length: 100 }, (_, i) => ({ topic: topicOf('r', i), qos: 1 as const }))
    consumer.client.send({ cmd: 'subscribe', messageId: 9, subscriptions })
    expect(await trial.msUntil(100)).toBeLessThan(bulkMs)
    expect(consumer.done).toEqual([...subscriptions.keys()])
  })

  test.each(batches)('a connector that sends %i at a time drains at the speed of its target', async (size) => {
    const stop = runConnector(backlogs.get(size)!, size)
    await expectOwnSpeed()
    await stop()
  })

  if (apartMs === 1) return

  test('a connector skips expired messages in bulk', async () => {
    const connector = await createConnector({ out: [{ filter: 'data' }] })
    await trial.publish(2_000, 4_000, { properties: { messageExpiryInterval: 1 } })
    await trial.publish(1)
    await trial.wait(2_000)
    const stop = runConnector(connector, 1)
    expect(await trial.msUntil(1)).toBeLessThan(bulkMs)
    expect([...trial.done]).toEqual([trial.published - 1])
    await stop()
  })

  test('inbound messages share their commits', async () => {
    await consume({ filter: 'inbound', window: 20 })
    const queues = queuesOn(trial.follower)
    const stored = Array.from({ length: 1_000 }, (_, i) =>
      queues.publish(backlogs.get(1)!, messageOf('inbound', `${i}`)),
    )
    expect(await trial.msUntil(1_000)).toBeLessThan(bulkMs)
    await trial.it.world.resolve(Promise.all(stored))
  })

  test('a bridge resends retained messages at the speed of its target', async () => {
    const stop = runConnector(await createConnector({ ...BRIDGE, out: [{ filter: 'r/#', resendRetained: true }] }), 8)
    await expectOwnSpeed()
    await stop()
  })

  test('a bridge resends no retained message from memory after a newer one', async () => {
    await retain('changing', 1_000)
    const connector = await createConnector({ ...BRIDGE, out: [{ filter: 'changing/#', resendRetained: true }] })
    const publisher = await connected(trial.it, trial.leader, { id: 'changer' })
    const sent: OutboundMessage[] = []
    const stop = runConnector(connector, 8, sent)
    await trial.msUntil(600)
    void publisher.publish(topicOf('changing', 998), '-1', { retain: true })
    await trial.wait(2_000)
    expect([sent.length, trial.done.has(-1), trial.done.has(998)]).toEqual([1_000, true, false])
    await stop()
  })
})

describe('with a queue of 100 messages', () => {
  beforeAll(async () => {
    trial = await ConsumerTrial.start(1, { queueMessagesMax: 100 })
    await retain('r', 500)
  })

  test('retained messages do not displace each other', async () => {
    const consumer = await consume({ filter: 'r/#', window: 1, workMs: 5 })
    await trial.msUntil(500)
    expect(consumer.done).toHaveLength(500)
  })

  test('retained messages continue after the queue has dropped all that waited, and return after a reconnect', async () => {
    const consumer = await trial.connect('overflowing', { window: 1 })
    consumer.pausedUntilMs = trial.it.world.elapsedMs + 2_000
    trial.published = 1_000
    await trial.publish(70)
    await trial.it.world.resolve(consumer.client.subscribe('r/#'))
    await trial.publish(300, 1_000)
    await trial.wait(4_000)
    expect([consumer.done.includes(0), consumer.done.includes(499)]).toEqual([false, true])
    const resumed = await trial.connect('overflowing', { window: 1 })
    await trial.wait(2_000)
    expect(resumed.done).toContain(0)
  })
})
