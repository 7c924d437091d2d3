import { connectAsync, type IClientOptions, type MqttClient } from 'mqtt'
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest'
import type { SearchResult } from '../../../../src/features/clients/search.ts'
import type { HistoryPage } from '../../../../src/features/events/history.ts'
import { startBroker, type TestBroker } from '../../../support/broker.ts'
import { until } from '../../../support/wait.ts'

const ADMIN = 'search-test-admin-token'
const PERSISTENT = { clean: false, properties: { sessionExpiryInterval: 600 } }

const nodes: TestBroker[] = []
const clients: MqttClient[] = []

function request(path: string, token = ADMIN, init: RequestInit = {}): Promise<Response> {
  const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json' }
  return fetch(`${nodes[0]!.api}/api/v1${path}`, { headers, ...init })
}

const get = async <Result>(path: string, token = ADMIN) => (await (await request(path, token)).json()) as Result
/** Only a page that names a silent node, and so says that it is incomplete, is requested again. */
const fromAllNodes = <Page extends { silent: unknown[] }>(path: string): Promise<Page> =>
  until('every node responds', async () => {
    const page = await get<Page>(path)
    return page.silent.length === 0 && page
  })
const search = (query: string) => fromAllNodes<SearchResult>(`/tenants/default/clients?${query}`)
const found = async (query: string) => (await search(query)).sessions.map(({ client }) => client)

async function connect(node: number, clientId: string, options: IClientOptions = {}): Promise<MqttClient> {
  const url = `mqtt://127.0.0.1:${nodes[node]!.port}`
  const client = await connectAsync(url, { clientId, protocolVersion: 5, reconnectPeriod: 0, ...options })
  client.on('error', () => {})
  clients.push(client)
  return client
}

async function createToken(role: string): Promise<string> {
  const body = JSON.stringify({ name: role, role })
  const response = await request('/tenants/default/tokens', ADMIN, { method: 'POST', body })
  const { token } = (await response.json()) as { token: string }
  await until(async () => expect((await request('/whoami', token)).status).toBe(200))
  return token
}

beforeAll(async () => {
  const set = [`api.token=${ADMIN}`, 'tenants.default.queueMessagesMax=3']
  nodes.push(await startBroker({ set: ['node.name=n1', ...set] }))
  const seed = nodes[0]!.listeners.find(({ name }) => name === 'cluster')!.address
  nodes.push(await startBroker({ set: ['node.name=n2', `cluster.seeds=${seed}`, ...set] }))
  await until(
    'both nodes are members',
    async () => (await get<{ members: unknown[] }>('/members')).members.length === 2,
  )
  await until('the node is ready', async () => (await fetch(`${nodes[1]!.api}/readyz`)).ok)
  for (const name of ['few', 'full', 'none']) {
    const client = await connect(name === 'full' ? 1 : 0, `Pump-${name}`, PERSISTENT)
    await client.subscribeAsync(name, { qos: 1 })
    await client.endAsync()
  }
  await connect(0, 'pump-old', { protocolVersion: 4 })
  await connect(1, 'pump-live', PERSISTENT)
  const sender = await connect(1, 'sender')
  for (const topic of ['few', 'few', 'full', 'full', 'full', 'full', 'full']) {
    await sender.publishAsync(topic, 'secret', { qos: 1, properties: { userProperties: { key: 'secret' } } })
  }
})

afterAll(async () => {
  await Promise.all(clients.map((client) => client.endAsync(true)))
  for (const node of nodes.toReversed()) await node.stop()
})

test.each([
  ['', ['Pump-few', 'Pump-full', 'Pump-none', 'pump-live', 'pump-old', 'sender']],
  ['search=P-F', ['Pump-few', 'Pump-full']],
  ['search=pump&state=online', ['pump-live', 'pump-old']],
  ['search=pump&state=offline', ['Pump-few', 'Pump-full', 'Pump-none']],
  ['search=127.0&node=n2', ['pump-live', 'sender']],
  ['protocol=3.1.1', ['pump-old']],
  ['persistent=false', ['pump-old', 'sender']],
  ['user=nobody', []],
  ['client=pump-live', ['pump-live']],
  ['client=pump', []],
  ['sort=backlog', ['Pump-full', 'Pump-few']],
  ['sort=backlog&limit=1', ['Pump-full']],
  ['sort=backlog&search=few', ['Pump-few']],
  ['sort=backlog&state=online', []],
  ['sort=drops&search=few', []],
])('finds the sessions for "%s"', async (query, expected) => {
  // The sessions that went offline in the setup are detached in the background.
  await until(async () => expect(await found(query)).toEqual(expected))
})

test('pages through a search without repeating or skipping a session', async () => {
  const all: string[] = []
  for (let after: string | null = ''; after !== null;) {
    const page: SearchResult = await search(`search=pump&limit=2&after=${after}`)
    all.push(...page.sessions.map(({ client }) => client))
    after = page.next
  }
  expect(all).toEqual(['Pump-few', 'Pump-full', 'Pump-none', 'pump-live', 'pump-old'])
})

test('counts the overflow of an offline queue as drops', async () => {
  const expected = [{ client: 'Pump-full', dropped: 2, queuedMessages: 3 }]
  await until(async () => expect((await search('sort=drops')).sessions).toMatchObject(expected))
})

test('ranks by traffic', async () => {
  const timer = setInterval(() => clients.at(-1)!.publish('unheard', 'x'), 20)
  onTestFinished(() => clearInterval(timer))
  // A sample lasts one second, so a stall can leave it without traffic.
  await until(async () => {
    const { sessions } = await search('sort=rate')
    expect(sessions[0]).toMatchObject({ client: 'sender', node: 'n2' })
    expect(sessions[0]!.bytesPerSecond).toBeGreaterThan(0)
  })
})

test.each([
  ['clients?sort=backlog&after=a', 400],
  ['clients?state=offline&node=n1', 400],
  ['clients?node=n9', 404],
  ['sessions/Pump-few/messages?after=x', 400],
  ['sessions/sender/messages', 404],
  ['events?after=x', 400],
])('rejects %s with %i', async (path, status) => {
  expect((await request(`/tenants/default/${path}`)).status).toBe(status)
})

test('shows queued payloads only to the role publish, and events only of the token’s tenant', async () => {
  const [reader, publisher] = await Promise.all([createToken('read'), createToken('publish')])
  const path = '/tenants/default/sessions/Pump-few/messages'
  const listed = await get<{ messages: unknown[] }>(path, reader)
  expect(listed.messages).toMatchObject([{ message: { topic: 'few', bytes: 6 } }, { message: { topic: 'few' } }])
  expect(JSON.stringify(listed)).not.toContain('secret')
  expect((await request(`${path}?payload=true`, reader)).status).toBe(403)
  const first = await get<{ next: string }>(`${path}?payload=true&limit=1`, publisher)
  expect(first).toMatchObject({ messages: [{ message: { payload: 'secret', userProperties: { key: 'secret' } } }] })
  expect(await get(`${path}?after=${first.next}`)).toEqual({ messages: [listed.messages[1]], next: null })
  expect((await request('/events', reader)).status).toBe(403)
  expect(await get('/tenants/other/events')).toMatchObject({ events: [] })
})

test('pages through the events of all nodes, newest first', async () => {
  const all: string[] = []
  for (let after: string | null = ''; after !== null;) {
    const page: HistoryPage = await fromAllNodes<HistoryPage>(`/events?type=client.disconnected&limit=1&after=${after}`)
    all.push(...page.events.map(({ clientId, node, detail }) => `${clientId} ${node} ${detail.reason}`))
    after = page.next
  }
  expect(all).toEqual(['Pump-none n1 by-client', 'Pump-full n2 by-client', 'Pump-few n1 by-client'])
})
