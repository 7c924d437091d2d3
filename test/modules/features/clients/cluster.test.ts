import mqtt, { type IClientOptions, type MqttClient } from 'mqtt'
import { afterAll, beforeAll, expect, test } from 'vitest'
import type { SessionEnd } from '../../../../src/features/clients/sessions.ts'
import type { SubscriptionList } from '../../../../src/features/clients/subscriptions.ts'
import type { SessionInfo, SessionList } from '../../../../src/features/clients/views.ts'
import { startBroker, type TestBroker } from '../../../support/broker.ts'
import { until } from '../../../support/wait.ts'

/** Two nodes in one process. API requests go to the first, and clients connect to both. */
const nodes: TestBroker[] = []
const clients: MqttClient[] = []

beforeAll(async () => {
  nodes.push(await startBroker({ set: ['node.name=n1'] }))
  const seed = nodes[0]!.listeners.find(({ name }) => name === 'cluster')!.address
  nodes.push(await startBroker({ set: ['node.name=n2', `cluster.seeds=${seed}`] }))
  await until(async () => {
    const ready = await Promise.all(nodes.map(({ api }) => fetch(`${api}/readyz`)))
    const { members } = (await ask('GET', '/members')) as { members: unknown[] }
    return members.length === 2 && ready.every(({ ok }) => ok)
  })
})

afterAll(async () => {
  await Promise.all(clients.map((client) => client.endAsync(true)))
  for (const node of nodes.toReversed()) await node.stop()
})

async function ask(method: string, path: string, body?: object): Promise<unknown> {
  const headers = body === undefined ? {} : { 'content-type': 'application/json' }
  const init = { method, headers, ...(body === undefined ? {} : { body: JSON.stringify(body) }) }
  const response = await fetch(`${nodes[0]!.api}/api/v1${path}`, init)
  const answer: unknown = await response.json()
  return response.ok ? answer : response.status
}

const sessions = (method: string, path = '', body?: object) => ask(method, `/tenants/default/sessions${path}`, body)

/** Lists sessions. Only a page that names a silent node, and so says that it is incomplete, is requested again. */
function listed(query: string): Promise<SessionList> {
  return until('every node responds', async () => {
    const page = (await sessions('GET', query)) as SessionList
    return page.silent.length === 0 && page
  })
}

/** Waits until the end of a connection is committed to its session, which happens after the socket has closed. */
async function untilOffline(clientId: string): Promise<void> {
  await until(async () => expect(await sessions('GET', `/${clientId}`)).toMatchObject({ state: 'offline' }))
}

async function connect(node: number, clientId: string, options: IClientOptions = {}): Promise<MqttClient> {
  const { port } = nodes[node]!
  const client = await mqtt.connectAsync({ port, clientId, protocolVersion: 5, reconnectPeriod: 0, ...options })
  client.on('error', () => {})
  clients.push(client)
  return client
}

const stored = { clean: false, properties: { sessionExpiryInterval: 600 } }

/** Resolves with a client's next message, as topic and payload. */
function next(client: MqttClient): Promise<string> {
  return new Promise((resolve) => client.once('message', (topic, payload) => resolve(`${topic} ${payload}`)))
}

test('lists online and offline sessions of all nodes, with paging and filters', async () => {
  await connect(0, 'a')
  const away = await connect(0, 'b', stored)
  await away.subscribeAsync('t/#', { qos: 1 })
  await away.endAsync()
  await untilOffline('b')
  await connect(1, 'c', stored)
  await connect(1, 'd')
  const pages: SessionInfo[] = []
  let after = ''
  for (;;) {
    const page = await listed(`?limit=1&after=${after}`)
    pages.push(...page.sessions)
    if (page.next === null) break
    after = page.next
  }
  expect(pages.map(({ client, state, node, persistent }) => [client, state, node, persistent])).toEqual([
    ['a', 'online', 'n1', false],
    ['b', 'offline', null, true],
    ['c', 'online', 'n2', true],
    ['d', 'online', 'n2', false],
  ])
  const named = async (query: string) => (await listed(query)).sessions.map(({ client }) => client)
  expect(await named('?state=offline')).toEqual(['b'])
  expect(await named('?state=online')).toEqual(['a', 'c', 'd'])
  expect(await named('?node=n2')).toEqual(['c', 'd'])
  expect(await named('?prefix=b')).toEqual(['b'])
  expect(await sessions('GET', '/b')).toMatchObject({
    client: 'b',
    subscriptions: 1,
    queuedMessages: 0,
    protocol: '5.0',
  })
  expect(await sessions('GET', '/nobody')).toBe(404)
  expect(await sessions('GET', '?limit=0')).toBe(400)
})

test('a client on another node is subscribed through the API, and gets retained and live messages', async () => {
  const client = await connect(1, 'online')
  const publisher = await connect(0, 'publisher')
  await publisher.publishAsync('news/1', 'old', { qos: 1, retain: true })
  const first = next(client)
  const granted = await sessions('POST', '/online/subscriptions', { filter: 'news/+', qos: 1 })
  expect(granted).toEqual({ filter: 'news/+', qos: 1, noLocal: false, retainAsPublished: false, subscriptionId: 0 })
  expect(await first).toBe('news/1 old')
  const second = next(client)
  await publisher.publishAsync('news/2', 'new', { qos: 1 })
  expect(await second).toBe('news/2 new')
  expect(await sessions('GET', '/online/subscriptions')).toEqual({ subscriptions: [granted], next: null })
  expect(await sessions('DELETE', '/online/subscriptions?filter=news%2F%2B')).toEqual({ filter: 'news/+' })
  expect(await sessions('DELETE', '/online/subscriptions?filter=news%2F%2B')).toBe(404)
  expect(await sessions('POST', '/online/subscriptions', { filter: 'a#' })).toBe(400)
})

test('an offline client is subscribed, and gets the messages when it connects to another node', async () => {
  await (await connect(0, 'away', stored)).endAsync()
  await untilOffline('away')
  const publisher = await connect(1, 'publisher-2')
  expect(await sessions('POST', '/away/subscriptions', { filter: 'for/away', qos: 1 })).toMatchObject({ qos: 1 })
  expect(await sessions('POST', '/away/subscriptions', { filter: 'not/away', qos: 1 })).toMatchObject({ qos: 1 })
  expect(await sessions('DELETE', '/away/subscriptions?filter=not%2Faway')).toEqual({ filter: 'not/away' })
  const list = (await sessions('GET', '/away/subscriptions')) as SubscriptionList
  expect(list.subscriptions.map(({ filter }) => filter)).toEqual(['for/away'])
  await publisher.publishAsync('not/away', 'no', { qos: 1 })
  await publisher.publishAsync('for/away', 'yes', { qos: 1 })
  expect(await sessions('GET', '/away')).toMatchObject({ state: 'offline', queuedMessages: 1 })
  const { port } = nodes[1]!
  const back = mqtt.connect({ port, clientId: 'away', protocolVersion: 5, reconnectPeriod: 0, ...stored })
  clients.push(back)
  expect(await next(back)).toBe('for/away yes')
})

test('a kicked client gets the reason and Server Reference, and its session stays until it is removed', async () => {
  const client = await connect(1, 'kicked', stored)
  const told = new Promise((resolve) => client.once('disconnect', resolve))
  const end = (await sessions('DELETE', '/kicked?reference=n9%3A1883')) as SessionEnd
  expect(end).toEqual({ client: 'kicked', disconnected: true, removed: false })
  expect(await told).toMatchObject({ reasonCode: 0x9c, properties: { serverReference: 'n9:1883' } })
  await untilOffline('kicked')
  expect(await sessions('DELETE', '/kicked')).toBe(409)
  expect(await sessions('DELETE', '/kicked?remove=true')).toMatchObject({ disconnected: false, removed: true })
  expect(await sessions('DELETE', '/kicked?remove=true')).toBe(404)
})

test('persistent sessions that have been offline long enough are expired', async () => {
  await (await connect(0, 'idle', stored)).endAsync()
  expect(await sessions('POST', '/expire', { idleSeconds: 600 })).toEqual({ expired: 0, next: null })
  // The node notices the disconnect slightly after the client does.
  await until(async () => {
    await sessions('POST', '/expire', { idleSeconds: 0 })
    return (await sessions('GET', '/idle')) === 404
  })
  expect(await sessions('GET', '/online')).toMatchObject({ state: 'online' })
})
