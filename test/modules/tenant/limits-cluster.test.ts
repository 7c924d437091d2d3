/** The limits of users, roles and groups, and the drop policy `refuse`, on two nodes with real clients. */

import { type IClientOptions, type MqttClient, connect as open } from 'mqtt'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { hashPasswordForMosquitto } from '../../../src/auth/password.ts'
import { startBroker, type TestBroker } from '../../support/broker.ts'
import { ALLOW_ALL } from '../../support/roles.ts'
import { until } from '../../support/wait.ts'

const REFUSING = { queueMessagesMax: 5, queueDropPolicy: 'refuse' }
const DURABLE = { clientId: 'consumer', clean: false, protocolVersion: 4 } as const
const passwordHash = await hashPasswordForMosquitto('secret', 1)
const nodes: TestBroker[] = []
const clients: MqttClient[] = []
let tenants = 0

beforeAll(async () => {
  const common = ['plugins.auth=builtin', 'node.stopSecondsMax=1']
  nodes.push(await startBroker({ set: [...common, 'node.name=n1'] }))
  const seed = nodes[0]!.listeners.find(({ name }) => name === 'cluster')!.address
  nodes.push(await startBroker({ set: [...common, `cluster.seeds=${seed}`, 'node.roles=mqtt,api', 'node.name=n2'] }))
  for (const { api } of nodes) await until('the node is ready', async () => (await fetch(`${api}/readyz`)).ok)
})

afterAll(async () => {
  await Promise.all(clients.map((client) => client.endAsync(true)))
  await Promise.all(nodes.map((node) => node.stop()))
})

const numbers = (count: number) => Array.from({ length: count }, (_, i) => String(i))

/** Creates a tenant with the user `u`. */
async function tenantWith(settings: object, limits: object = {}) {
  const name = `t${++tenants}`
  const api = async (method: string, path: string, body?: object | string, node = 0) => {
    const headers = { 'content-type': typeof body === 'string' ? 'application/octet-stream' : 'application/json' }
    const content = body && { headers, body: typeof body === 'string' ? body : JSON.stringify(body) }
    const response = await fetch(`${nodes[node]!.api}/api/v1/tenants/${name}/${path}`, { method, ...content })
    const text = await response.text()
    if (!response.ok) throw new Error(text)
    return path.startsWith('user-export') || text === '' ? text : JSON.parse(text)
  }
  const connect = async (options: IClientOptions = {}, node = 0) => {
    const login = { username: `${name}/u`, password: 'secret', protocolVersion: 5, reconnectPeriod: 0 } as const
    const client = Object.assign(open(`mqtt://127.0.0.1:${nodes[node]!.port}`, { ...login, ...options }), {
      got: [] as string[],
    })
    clients.push(client)
    client.on('message', (_, payload) => client.got.push(String(payload)))
    await new Promise((resolve, reject) => client.once('connect', resolve).on('error', reject))
    return client
  }
  const subscribeOffline = async (filter = 't') => {
    const client = await connect(DURABLE)
    await client.subscribeAsync(filter, { qos: 2 })
    await client.endAsync()
  }
  if (Object.keys(settings).length > 0) await api('PUT', 'settings', { settings })
  await api('PUT', 'roles/default', ALLOW_ALL)
  await api('POST', 'users', { name: 'u', passwordHash, limits })
  await until(() => api('GET', 'users/u', undefined, 1))
  return { api, connect, subscribeOffline }
}

/** Publishes until the broker refuses, and returns the acknowledged payloads. */
async function fill(publisher: MqttClient, padding = 0): Promise<string[]> {
  const acknowledged: string[] = []
  const publishAll = async () => {
    for (const payload of numbers(5_000).map((each) => each.padEnd(padding))) {
      await publisher.publishAsync('t', payload, { qos: 1 })
      acknowledged.push(payload)
    }
  }
  await expect(publishAll()).rejects.toMatchObject({ code: 0x97 })
  return acknowledged
}

test('a limit comes from the user, or else from its first role that has it', async () => {
  const { api } = await tenantWith({}, { connectionsMax: 3 })
  expect(await api('PUT', 'roles/default', { limits: { queueMessagesMax: 9 } })).toMatchObject(ALLOW_ALL)
  expect((await api('GET', 'users/u')).effectiveLimits).toEqual({ connectionsMax: 3, queueMessagesMax: 9 })
  await api('PUT', 'roles/a', { limits: { queueMessagesMax: 1, connectionsMax: 1 } })
  await api('PUT', 'roles/a', { rules: [] })
  await api('PUT', 'roles/b', { limits: REFUSING })
  await api('PUT', 'users/u', { roles: ['a', 'b'] })
  expect((await api('GET', 'users/u')).effectiveLimits).toEqual({ ...REFUSING, connectionsMax: 3, queueMessagesMax: 1 })
  await expect(api('PUT', 'users/u', { limits: { queueMax: 1 } })).rejects.toThrow('queueMax')
})

test("a user's sendWindow is the window of its MQTT 3.1.1 client", async () => {
  const { connect } = await tenantWith({}, { sendWindow: 40 })
  const consumer = await connect(DURABLE)
  await consumer.subscribeAsync('t', { qos: 1 })
  consumer.stream.write = () => true
  const publisher = await connect()
  await Promise.all(numbers(50).map((payload) => publisher.publishAsync('t', payload, { qos: 1 })))
  // QoS 0 overtakes only the messages that wait for an acknowledgement.
  await publisher.publishAsync('t', 'last')
  await until('the QoS 0 message arrives', () => consumer.got.includes('last'))
  expect(consumer.got).toEqual([...numbers(40), 'last'])
})

test.each(['csv', 'jsonl'])('limits survive an export as %s', async (format) => {
  const limits = { ...REFUSING, queueBytesMax: 1024 ** 3 }
  const { api } = await tenantWith({}, limits)
  const file = await api('GET', `user-export?format=${format}`)
  expect(await api('PUT', 'users/u', { limits: null })).not.toHaveProperty('limits')
  await api('POST', 'user-import?onConflict=update', file)
  expect((await api('GET', 'users/u')).limits).toEqual(limits)
})

test('connectionsMax holds for concurrent logins on two nodes, and allows a takeover', async () => {
  const { connect } = await tenantWith({}, { connectionsMax: 3 })
  const attempts = await Promise.allSettled(numbers(12).map((clientId, i) => connect({ clientId }, i % 2)))
  const admitted = attempts.flatMap((each) => (each.status === 'fulfilled' ? each.value : []))
  expect(admitted).toHaveLength(3)
  const clientId = admitted[0]!.options.clientId!
  await connect({ clientId }, 1 - (Number(clientId) % 2))
  await expect(connect()).rejects.toMatchObject({ code: 0x97 })
  await admitted[1]!.endAsync()
  // The node of that client may not have seen its DISCONNECT yet.
  await until('the quota admits a client again', () =>
    connect().catch((error) => (error.code === 0x97 ? null : Promise.reject(error))),
  )
})

test("a user's limits do not lift the tenant's quotas", async () => {
  const { connect } = await tenantWith({ connectionsMax: 1 }, { connectionsMax: 5 })
  await connect()
  await expect(connect()).rejects.toMatchObject({ code: 0x97 })
})

test("a role's new limits reach a connected client and its queue", async () => {
  const { api, connect } = await tenantWith({ publishRatePolicy: 'disconnect' })
  const consumer = await connect({ clientId: 'c', clean: false, properties: { sessionExpiryInterval: 600 } })
  await consumer.subscribeAsync('t', { qos: 1 })
  await api('PUT', 'roles/default', { limits: { ...REFUSING, publishesPerSecondMax: 1 } })
  await until('the consumer is disconnected', () => !consumer.publish('other', '').publish('other', '').connected)
  await api('PUT', 'users/u', { limits: { publishesPerSecondMax: 0 } })
  expect(await fill(await connect())).toHaveLength(5)
})

test('an offline session follows its role and its user, and stops refusing when the user is deleted', async () => {
  const { api, connect, subscribeOffline } = await tenantWith({}, { queueDropPolicy: 'refuse' })
  await api('POST', 'users', { name: 'p', passwordHash })
  await api('PUT', 'roles/default', { limits: { queueMessagesMax: 3 } })
  await subscribeOffline()
  const publisher = await connect({ username: `t${tenants}/p` })
  const accepted = () => until(() => publisher.publishAsync('t', 'x', { qos: 1 }))
  expect(await fill(publisher)).toHaveLength(3)
  await api('PUT', 'roles/default', { limits: { queueMessagesMax: 6 } })
  await accepted()
  expect(await fill(publisher)).toHaveLength(2)
  await api('PUT', 'users/u', { limits: { ...REFUSING, queueMessagesMax: 10 } })
  await accepted()
  expect(await fill(publisher)).toHaveLength(3)
  await api('DELETE', 'users/u')
  await accepted()
  expect(await api('GET', 'sessions/consumer')).toMatchObject({ queuedMessages: 11 })
})

test('a group whose members are offline gets new limits', async () => {
  const { api, connect, subscribeOffline } = await tenantWith({}, { queueMessagesMax: 1 })
  await subscribeOffline('$share/g/t')
  const { settings } = await api('PUT', 'settings', { settings: REFUSING })
  expect(settings).toContainEqual(expect.objectContaining({ name: 'groupQueueMessagesMax', value: 5, source: 'set' }))
  expect(await fill(await connect())).toHaveLength(5)
})

test.concurrent.each(['quorum-sync', 'quorum-mem', 'none'])(
  'with %s, a full queue keeps all that was acknowledged',
  async (durability) => {
    const { connect, subscribeOffline } = await tenantWith({ durability }, REFUSING)
    await subscribeOffline()
    const watcher = await connect()
    const publisher = await connect({ will: { topic: 't', payload: Buffer.from('will'), qos: 1 } }, 1)
    const acknowledged = await fill(publisher)
    await watcher.subscribeAsync('t')
    await publisher.publishAsync('$delayed/1/t', 'delayed', { qos: 1 })
    publisher.stream.destroy()
    await until('both wills arrive', () => watcher.got.includes('will') && watcher.got.includes('delayed'))
    const { got } = await connect(DURABLE)
    await until(() => expect(got.toSorted()).toEqual([...acknowledged, 'delayed', 'will'].sort()))
  },
)

test.concurrent("a delayed message waits while the tenant's storage quota is used up", async () => {
  const { connect, subscribeOffline } = await tenantWith({
    persistentSessionBytesMax: 5_000,
    queueDropPolicy: 'refuse',
  })
  await subscribeOffline()
  const publisher = await connect()
  await fill(publisher, 1_000)
  await publisher.subscribeAsync('t')
  const delayed = 'delayed'.padEnd(2_000)
  await publisher.publishAsync('$delayed/1/t', delayed, { qos: 1 })
  await until('the delayed message arrives', () => publisher.got.includes(delayed))
  const { got } = await connect(DURABLE)
  await until(() => expect(got).toContain(delayed))
})

test.concurrent('a small queue gets all retained messages', async () => {
  const { connect } = await tenantWith({}, REFUSING)
  const client = await connect(DURABLE)
  await Promise.all(numbers(30).map((each) => client.publishAsync(`r/${each}`, each, { qos: 1, retain: true })))
  await client.subscribeAsync('r/#', { qos: 1 })
  await until(() => expect(client.got).toHaveLength(30))
})

test.concurrent.each([1, 2] as const)(
  'an MQTT 3.1.1 client drains the queue that refuses it, in order, at QoS %i',
  async (qos) => {
    const { connect } = await tenantWith({}, REFUSING)
    const watcher = await connect()
    const client = await connect({ ...DURABLE, reconnectPeriod: 10 }, 1)
    await Promise.all([client, watcher].map((each) => each.subscribeAsync('t', { qos })))
    await Promise.all(numbers(14).map((each) => client.publishAsync('t', each, { qos })))
    for (const { got } of [client, watcher]) {
      await until(() => expect(got).toEqual(numbers(14)))
    }
  },
)

test.concurrent('a clean session ends when its queue overflows', async () => {
  const { connect } = await tenantWith({}, { ...REFUSING, queueBytesMax: '64KiB' })
  const stuck = await connect({ properties: { receiveMaximum: 1 }, customHandleAcks: () => {} })
  await stuck.subscribeAsync('t', { qos: 1 })
  const publisher = await connect()
  for (const each of numbers(5)) await publisher.publishAsync('t', each.padEnd(30_000), { qos: 1 })
  stuck.stream.unpipe().resume() // mqtt.js stops reading while a message is unacknowledged, and would miss the close.
  await until(() => expect(stuck.connected).toBe(false))
})
