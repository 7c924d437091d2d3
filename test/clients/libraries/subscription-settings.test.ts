/** The tenant settings `overlappingSubscriptions` and `orderedGroups`, as clients on two nodes see them. */
import { connect as connectMqtt, type IClientOptions, type IPublishPacket, type MqttClient } from 'mqtt'
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest'
import type { Result } from '../../../src/api-client/client.ts'
import type { QoS } from '../../../src/domain/message.ts'
import { runCli } from '../../modules/cli/run-cli.ts'
import { startBroker, type TestBroker } from '../../support/broker.ts'
import { repeatIfAllowed } from '../../support/repeat.ts'
import { until } from '../../support/wait.ts'

const PERSISTENT = { clean: false, properties: { sessionExpiryInterval: 600 } }
const KINDS = { clean: {}, persistent: PERSISTENT }
/** n1 stores everything, and n2 only serves clients, as a worker does. */
let n1: TestBroker
let n2: TestBroker
let serial = 0

beforeAll(async () => {
  n1 = await startBroker({ set: ['node.name=n1'] })
  const seed = n1.listeners.find(({ name }) => name === 'cluster')!.address
  n2 = await startBroker({ set: ['node.name=n2', 'node.roles=mqtt,api', `cluster.seeds=${seed}`] })
  for (const node of [n1, n2]) await until('the node is ready', async () => (await fetch(`${node.api}/readyz`)).ok)
})

afterAll(async () => {
  await n2.stop()
  await n1.stop()
})

function put(settings: object): Promise<Response> {
  const init = { method: 'PUT', headers: { 'content-type': 'application/json' }, body: JSON.stringify({ settings }) }
  return fetch(`${n1.api}/api/v1/tenants/default/settings`, init)
}

/** Changes settings, and waits until both nodes have them. */
async function set(settings: Record<string, unknown>): Promise<void> {
  expect((await repeatIfAllowed(() => put(settings))).ok).toBe(true)
  for (const node of [n1, n2]) {
    await until(async () => {
      const list = (await (
        await fetch(`${node.api}/api/v1/tenants/default/settings`)
      ).json()) as Result<'GET /settings'>
      expect(Object.fromEntries(list.settings.map(({ name, value }) => [name, value]))).toMatchObject(settings)
    })
  }
}

interface Client {
  id: string
  mqtt: MqttClient
  got: IPublishPacket[]
}

async function connect(node: TestBroker, options: IClientOptions = {}): Promise<Client> {
  const id = options.clientId ?? `client-${++serial}`
  const url = `mqtt://127.0.0.1:${node.port}`
  const mqtt = connectMqtt(url, { protocolVersion: 5, reconnectPeriod: 0, clientId: id, ...options })
  const got: IPublishPacket[] = []
  mqtt.on('packetreceive', (packet) => packet.cmd === 'publish' && got.push(packet))
  onTestFinished(() => mqtt.endAsync(true))
  await new Promise((resolve, reject) => mqtt.once('connect', resolve).once('error', reject))
  return { id, mqtt, got }
}

function subscribe({ mqtt }: Client, filter: string, qos: QoS, id = 0, options: object = {}): Promise<unknown> {
  return mqtt.subscribeAsync(filter, { qos, ...options, ...(id > 0 && { properties: { subscriptionIdentifier: id } }) })
}

/** Returns the copies of a payload, each as its identifiers and its QoS. */
function copies({ got }: Client, payload: string): string[] {
  return got
    .filter((packet) => packet.payload.toString() === payload)
    .map(({ qos, retain, properties }) => {
      const ids = [properties?.subscriptionIdentifier ?? []].flat().sort((a, b) => a - b)
      return `ids ${ids.join()} qos ${qos}${retain ? ' retained' : ''}`
    })
    .sort()
}

/** Publishes a message, and waits for a later one, behind which no copy of the first can arrive. */
async function publishAll(from: Client, to: Client, topic: string, payload: string, qos: QoS, retain = false) {
  await from.mqtt.publishAsync(topic, payload, { qos, retain })
  await from.mqtt.publishAsync(topic, `after ${payload}`, { qos })
  await until(() => {
    const first = copies(to, payload)
    expect(copies(to, `after ${payload}`).length, first.join('; ')).toBeGreaterThanOrEqual(Math.max(1, first.length))
  })
}

describe.each(['clean', 'persistent'] as const)('overlapping subscriptions of a %s session', (kind) => {
  test('get one copy by default', async () => {
    await set({ overlappingSubscriptions: 'single' })
    const [client, publisher] = [await connect(n2, KINDS[kind]), await connect(n1)]
    await subscribe(client, `${client.id}/#`, 0, 1)
    await subscribe(client, `${client.id}/lamp`, 1, 2)
    await publishAll(publisher, client, `${client.id}/lamp`, 'on', 1)
    expect(copies(client, 'on')).toEqual(['ids 1,2 qos 1'])

    await set({ overlappingSubscriptions: 'copy-each' })
    await until(async () => {
      const payload = `try ${++serial}`
      await publishAll(publisher, client, `${client.id}/lamp`, payload, 1)
      expect(copies(client, payload)).toEqual(['ids 1 qos 0', 'ids 2 qos 1'])
    })
  })

  test.each(['n1', 'n2'])('get one copy per identifier on %s, each with its own QoS and options', async (name) => {
    await set({ overlappingSubscriptions: 'copy-each' })
    const client = await connect(name === 'n1' ? n1 : n2, KINDS[kind])
    const publisher = await connect(n1, PERSISTENT)
    const { id } = client
    // Retain Handling 2 keeps the retained messages below from also arriving as such.
    await subscribe(client, `${id}/#`, 0, 1, { rh: 2 })
    await subscribe(client, `${id}/a/#`, 0, 2, { rh: 2 })
    await subscribe(client, `${id}/a/+`, 1, 2, { rh: 2 })
    await subscribe(client, `${id}/a/b`, 2, 3, { rh: 2, rap: true })
    await subscribe(client, `${id}/+/b`, 2, 0, { rh: 2, nl: true })
    for (const qos of [0, 1, 2] as const) {
      await publishAll(publisher, client, `${id}/a/b`, `m${qos}`, qos, true)
      const expected = [`ids  qos ${qos}`, 'ids 1 qos 0', `ids 2 qos ${Math.min(qos, 1)}`, `ids 3 qos ${qos} retained`]
      await until(() => expect(copies(client, `m${qos}`)).toEqual(expected))
    }
    await publishAll(client, client, `${id}/a/b`, 'own', 1)
    await until(() => expect(copies(client, 'own')).toEqual(['ids 1 qos 0', 'ids 2 qos 1', 'ids 3 qos 1']))
  })

  test('get a retained message once each', async () => {
    await set({ overlappingSubscriptions: 'copy-each' })
    const client = await connect(n2, KINDS[kind])
    await client.mqtt.publishAsync(`${client.id}/lamp`, 'on', { qos: 1, retain: true })
    await Promise.all([subscribe(client, `${client.id}/#`, 1, 1), subscribe(client, `${client.id}/lamp`, 1, 2)])
    await until(() => expect(copies(client, 'on')).toEqual(['ids 1 qos 1 retained', 'ids 2 qos 1 retained']))
  })

  test('get at most 32 copies, which carry every identifier', async () => {
    await set({ overlappingSubscriptions: 'copy-each' })
    const client = await connect(n1, KINDS[kind])
    const ids = Array.from({ length: 40 }, (_, i) => i + 1)
    const filterOf = (id: number) => [0, 1, 2, 3, 4, 5].map((bit) => ((id >> bit) & 1 ? '+' : 'x')).join('/')
    await Promise.all(ids.map((id) => subscribe(client, `${client.id}/${filterOf(id)}`, 1, id)))
    await publishAll(client, client, `${client.id}/${filterOf(0)}`, 'm', 1)
    const expected = [...ids.slice(0, 31), ids.slice(31).join()].map((each) => `ids ${each} qos 1`)
    expect(copies(client, 'm')).toEqual(expected.sort())
  })
})

test('copies wait in the queue of an offline session, and are resent with their own packet ids', async () => {
  await set({ overlappingSubscriptions: 'copy-each', queueQos0: true })
  const options = { ...PERSISTENT, clientId: 'away' }
  const first = await connect(n1, options)
  for (const [i, filter] of ['away/#', 'away/+', 'away/lamp'].entries()) await subscribe(first, filter, i as QoS, i + 1)
  await first.mqtt.endAsync()
  const publisher = await connect(n2, PERSISTENT)
  await publisher.mqtt.publishAsync('away/lamp', 'on', { qos: 2 })

  const silent = await connect(n2, { ...options, customHandleAcks: () => {} })
  // The client stops reading at the first message that it does not acknowledge.
  await until('a QoS 1 or 2 message arrives', () => silent.got.some(({ qos }) => qos > 0))
  await silent.mqtt.endAsync(true)
  const last = await connect(n1, options)
  const resent = () => last.got.filter(({ qos }) => qos > 0)
  await until('both messages are resent', () => resent().length === 2)
  expect(copies({ ...last, got: resent() }, 'on')).toEqual(['ids 2 qos 1', 'ids 3 qos 2'])
  expect(resent()[0]).toMatchObject({ dup: true, messageId: silent.got.find(({ qos }) => qos > 0)!.messageId })
  expect(resent()[1]!.messageId).not.toBe(resent()[0]!.messageId)

  // A QoS 0 copy is stored by a command of its own, which must not count as a repeat of the publish.
  await last.mqtt.endAsync()
  await publisher.mqtt.publishAsync('away/lamp', 'off', { qos: 2 })
  const back = await connect(n1, options)
  await until(() => expect(copies(back, 'off')).toEqual(['ids 1 qos 0', 'ids 2 qos 1', 'ids 3 qos 2']))
})

test('each copy counts towards queueFanoutBytesMax', async () => {
  await set({ overlappingSubscriptions: 'copy-each', queueFanoutBytesMax: 100 })
  const client = await connect(n1, PERSISTENT)
  await subscribe(client, 'limited/#', 1, 1)
  await subscribe(client, 'limited/+', 1, 2)
  await client.mqtt.publishAsync('limited/a', 'x'.repeat(50), { qos: 1 })
  await expect(client.mqtt.publishAsync('limited/a', 'x'.repeat(51), { qos: 1 })).rejects.toMatchObject({ code: 0x97 })
  await set({ queueFanoutBytesMax: 0 })
})

describe('orderedGroups', () => {
  const EACH = 12

  /** Publishes a numbered series from each client. Returns how many members received each one's series. */
  async function spread(publishers: Client[], members: Client[], topic: string, qos: QoS): Promise<number[]> {
    for (const member of members) member.got.length = 0
    const series = Array.from({ length: EACH }, (_, i) => i)
    await Promise.all(
      publishers.flatMap(({ id, mqtt }) => series.map((i) => mqtt.publishAsync(topic, `${id} ${i}`, { qos }))),
    )
    await until(() => expect(members.flatMap(({ got }) => got)).toHaveLength(publishers.length * EACH))
    return publishers.map(({ id }) => {
      const parts = members
        .map(({ got }) => got.map(({ payload }) => payload.toString()).filter((text) => text.startsWith(`${id} `)))
        .filter((part) => part.length > 0)
      if (parts.length === 1) expect(parts[0]).toEqual(series.map((i) => `${id} ${i}`))
      return parts.length
    })
  }

  test.each([
    ['clean', [{}, {}, {}, {}]],
    ['persistent', [PERSISTENT, PERSISTENT, PERSISTENT, PERSISTENT]],
    ['mixed', [PERSISTENT, {}, {}, PERSISTENT]],
  ])('orders a group of %s members on two nodes while it is listed, without a reconnect', async (group, kinds) => {
    await set({ orderedGroups: ['other'] })
    const members = await Promise.all(kinds.map((kind, i) => connect(i % 2 === 0 ? n1 : n2, kind)))
    for (const member of members) await subscribe(member, `$share/${group}/${group}/#`, 2)
    const publishers = await Promise.all([n1, n2, n1, n2, n1, n2].map((node) => connect(node)))
    const widest = async (qos: QoS) => Math.max(...(await spread(publishers, members, `${group}/job`, qos)))
    expect(await widest(1)).toBeGreaterThan(1)

    // A new queue would move the keys once more, when the clean members join it.
    await set({ orderedGroups: ['other', group], queueOrderedGroups: false })
    await until('the window is 1', async () => (await widest(1)) === 1)
    const receivers = () => members.map(({ got }) => got.map(({ payload }) => payload.toString()).sort())
    const atQos1 = receivers()
    for (const qos of [0, 2] as const) {
      expect(await widest(qos)).toBe(1)
      expect(receivers()).toEqual(atQos1)
    }

    await set({ orderedGroups: [] })
    await until('the window grows', async () => (await widest(1)) > 1)
  })

  test('is set and shown by the command line, and takes only names', async () => {
    const cli = (...words: string[]) => runCli(['settings', ...words, '--api', n1.api])
    expect((await cli('set', 'other', 'orderedGroups=jobs,mail')).stdout).toMatch(
      /^orderedGroups +jobs,mail +set +\[\]$/m,
    )
    expect((await cli('set', 'other', 'orderedGroups=[]')).stdout).toMatch(/^orderedGroups +\[\] /m)
    expect((await cli('other', '--changed')).stdout).not.toContain('orderedGroups')
    expect((await cli('set', 'other', 'orderedGroups=$share/jobs')).stderr).toContain('such as jobs for $share/jobs/#')
    expect((await put({ orderedGroups: Array.from({ length: 101 }, (_, i) => `g${i}`) })).status).toBe(400)
  })
})
