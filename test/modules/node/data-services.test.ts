/** Calls Dist, Inbox and Retain with a plain gRPC client, on three full nodes and one with only the `api` role. */
import { Client, type ClientReadableStream, credentials, Metadata, status } from '@grpc/grpc-js'
import { loadSync, type MethodDefinition, type ServiceDefinition } from '@grpc/proto-loader'
import mqtt, { type IClientOptions, type MqttClient } from 'mqtt'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import type { ListRoutesResponse, MatchResponse, WatchRoutesResponse } from '../../../src/rpc/generated/dist.ts'
import type { ListSubscriptionsResponse, PeekMessagesResponse } from '../../../src/rpc/generated/inbox.ts'
import { startBroker, type TestBroker } from '../../support/broker.ts'
import { until } from '../../support/wait.ts'

const TOKENS = { admin: 'admin-1b9d6bcd0bb5', read: 'read-9b1deb4d3b7d0', publish: 'publish-6ec0bd7f11c0' }
const ACME_TOKEN = 'acme-2c5ea4c0406711'
const SETTINGS = [
  ...Object.entries(TOKENS).flatMap(([role, token]) => [
    `api.tokens.${role}.token=${token}`,
    `api.tokens.${role}.role=${role}`,
  ]),
  `api.tokens.acme.token=${ACME_TOKEN}`,
  'api.tokens.acme.role=admin',
  'api.tokens.acme.tenant=acme',
  'tenants.acme.maximumQos=1',
  'tenants.acme.retainTopicsMax=1',
]
const PROTOS = loadSync(
  ['dist', 'inbox', 'retain'].map((name) => `flockmq/${name}/v1/${name}.proto`),
  { includeDirs: ['proto'], longs: Number, enums: String, defaults: true },
)
const PERSISTENT = { clean: false, properties: { sessionExpiryInterval: 600 } }

const nodes: TestBroker[] = []
const channels: Client[] = []
const clients: MqttClient[] = []
const addressOf = ({ listeners }: TestBroker, listener: string) =>
  listeners.find(({ name }) => name === listener)!.address

beforeAll(async () => {
  nodes.push(await startBroker({ set: [...SETTINGS, 'node.name=n1'] }))
  const joining = [...SETTINGS, `cluster.seeds=${addressOf(nodes[0]!, 'cluster')}`]
  const others = [['node.name=n2'], ['node.name=n3'], ['node.name=api', 'node.roles=api']]
  nodes.push(...(await Promise.all(others.map((own) => startBroker({ set: [...joining, ...own] })))))
  channels.push(...nodes.map((node) => new Client(addressOf(node, 'rpc'), credentials.createInsecure())))
  await until(async () => {
    const { ranges } = (await http('GET', '/ranges')) as { ranges: { replicas: { kind: string }[] }[] }
    const voters = ranges.map(({ replicas }) => replicas.filter(({ kind }) => kind === 'voter').length)
    expect(voters.length).toBeGreaterThanOrEqual(4)
    expect(new Set(voters)).toEqual(new Set([3]))
    for (const { api } of nodes) expect((await fetch(`${api}/readyz`)).status).toBe(200)
  })
})

afterAll(async () => {
  for (const channel of channels) channel.close()
  await Promise.all(clients.map((client) => client.endAsync(true)))
  await Promise.all(nodes.map((node) => node.stop()))
})

function methodOf(name: string): MethodDefinition<object, object> {
  const [service, method] = name.split('.') as [string, string]
  return (PROTOS[`flockmq.${service.toLowerCase()}.v1.${service}`] as ServiceDefinition)[method]!
}

function metadataOf(token: string): Metadata {
  return Metadata.fromHttp2Headers({ authorization: `Bearer ${token}` })
}

/** Calls a method, such as `Dist.Match`, for the default tenant unless the request names another. */
function call<Response = object>(name: string, request: object, { node = 1, token = TOKENS.admin } = {}) {
  const { path, requestSerialize, responseDeserialize } = methodOf(name)
  return new Promise<Response>((resolve, reject) => {
    const full = { tenant: 'default', ...request }
    channels[node]!.makeUnaryRequest(
      path,
      requestSerialize,
      responseDeserialize,
      full,
      metadataOf(token),
      (error, response) => (error ? reject(error) : resolve(response as Response)),
    )
  })
}

function codeOf(pending: Promise<unknown>): Promise<status> {
  return pending.then(
    () => status.OK,
    ({ code }: { code: status }) => code,
  )
}

/** Opens a route watch, and records its changes as `+filter` or `-filter`, and the end of the snapshot as `|`. */
function watch(node: number): { stream: ClientReadableStream<object>; seen: string[]; ended: Promise<status> } {
  const { path, requestSerialize, responseDeserialize } = methodOf('Dist.WatchRoutes')
  const stream = channels[node]!.makeServerStreamRequest(
    path,
    requestSerialize,
    responseDeserialize,
    { tenant: 'default' },
    metadataOf(TOKENS.read),
  )
  const seen: string[] = []
  stream.on('data', ({ changes, snapshotComplete }: WatchRoutesResponse) => {
    seen.push(...changes.map(({ route, removed }) => `${removed ? '-' : '+'}${route.filter}`))
    if (snapshotComplete) seen.push('|')
  })
  return {
    stream,
    seen,
    ended: new Promise((resolve) => stream.on('error', (error) => resolve((error as Error & { code: status }).code))),
  }
}

/** Sends a request to the HTTP API of the node that has no other role. Resolves with the status if it fails. */
async function http(method: string, path: string, body?: object): Promise<unknown> {
  const headers = { authorization: `Bearer ${TOKENS.admin}`, ...(body && { 'content-type': 'application/json' }) }
  const response = await fetch(`${nodes[3]!.api}/api/v1${path}`, {
    method,
    headers,
    ...(body && { body: JSON.stringify(body) }),
  })
  const result: unknown = await response.json()
  return response.ok ? result : response.status
}

async function connect(node: number, clientId: string, options: IClientOptions = {}): Promise<MqttClient> {
  const client = await mqtt.connectAsync({
    port: nodes[node]!.port,
    clientId,
    protocolVersion: 5,
    reconnectPeriod: 0,
    ...options,
  })
  client.on('error', () => {})
  clients.push(client)
  return client
}

async function storeSession(clientId: string, filters: string[]): Promise<void> {
  const client = await connect(0, clientId, PERSISTENT)
  await client.subscribeAsync(filters, { qos: 1 })
  await client.endAsync()
  await until(async () => expect(await call('Inbox.GetSession', { clientId })).toHaveProperty('disconnectedAtMs'))
}

/** Calls `Dist.Match` until the route table of node 1, which follows the leader's with a delay, has these receivers. */
function matched(topic: string, receivers: object): Promise<MatchResponse> {
  return until(async () => {
    const match = await call<MatchResponse>('Dist.Match', { topic })
    expect(match).toMatchObject(receivers)
    return match
  })
}

describe('Dist', () => {
  test('matches a topic and lists routes, and a node without a route table explains the topic', async () => {
    await storeSession('stored', ['d/+', '$share/g/d/#'])
    await (await connect(0, 'live')).subscribeAsync('d/1')
    const match = await matched('d/1', {
      more: 0,
      nodes: [{ filters: ['d/1'] }],
      sessions: [{ clientId: 'stored', subscriptions: [{ filter: 'd/+', qos: 1 }] }],
      groups: [{ group: 'g', filter: 'd/#', ordered: false }],
    })
    const first = await call<ListRoutesResponse>('Dist.ListRoutes', { limit: 2 })
    expect(first.routes).toMatchObject([
      { filter: 'd/#', group: { group: 'g' } },
      { filter: 'd/+', session: { clientId: 'stored', qos: 1 } },
    ])
    expect(await call('Dist.ListRoutes', { after: first.next })).toEqual({
      routes: [expect.objectContaining({ filter: 'd/1', node: { nodeId: match.nodes[0]!.nodeId } })],
    })
    const explained = () => http('GET', '/tenants/default/explain?topic=d/1')
    await until(async () =>
      expect(await explained()).toMatchObject({
        receivers: [
          { kind: 'clients', node: 'n1', clients: ['live'] },
          { kind: 'session', client: 'stored', queuedMessages: 0 },
          { kind: 'group', group: 'g', queuedMessages: 0 },
        ],
      }),
    )
  })

  test('a watch sends the snapshot and then the changes made on another node', async () => {
    const client = await connect(0, 'watched')
    await client.subscribeAsync('w/old')
    // A route that the node applies after the watch has opened appears both in the snapshot and as a change.
    await matched('w/old', { nodes: [{ filters: ['w/old'] }] })
    const { stream, seen, ended } = watch(1)
    await until(() => expect(seen).toContain('|'))
    await client.subscribeAsync('w/new')
    await client.unsubscribeAsync('w/old')
    await until(() => expect(seen.slice(-4)).toEqual(['+w/old', '|', '+w/new', '-w/old']))
    stream.cancel()
    expect(await ended).toBe(status.CANCELLED)
  })
})

describe('Inbox', () => {
  test('peeks at a queue without changing it', async () => {
    await storeSession('queue', ['q'])
    const publisher = await connect(2, 'publisher')
    for (const text of ['one', 'two', 'three']) {
      await publisher.publishAsync('q', text, { qos: 2, properties: { contentType: 'text/plain' } })
    }
    const page = await call<PeekMessagesResponse>('Inbox.PeekMessages', { clientId: 'queue', limit: 2 })
    const rest = await call<PeekMessagesResponse>('Inbox.PeekMessages', { clientId: 'queue', after: page.next })
    const payloads = [page, rest].map(({ messages }) => messages.map(({ stored }) => String(stored!.message.payload)))
    expect(payloads).toEqual([['one', 'two'], ['three']])
    expect(rest.next).toBeUndefined()
    expect(rest.messages[0]!.stored!.message).toMatchObject({
      topic: 'q',
      qos: 1,
      contentType: 'text/plain',
      clientId: 'publisher',
    })
    expect(await call('Inbox.ListSessions', { prefix: 'qu' })).toMatchObject({
      sessions: [{ clientId: 'queue', protocol: 5, subscriptions: 1, queuedMessages: 3 }],
    })
  })

  test('changes the subscriptions of an offline session, and refuses those of an online one', async () => {
    await storeSession('edited', ['e/1'])
    const of = { clientId: 'edited' }
    expect(await call('Inbox.Subscribe', { ...of, subscription: { filter: 'e/2', qos: 2 } })).toEqual({ reasonCode: 2 })
    expect(await http('POST', '/tenants/default/sessions/edited/subscriptions', { filter: 'e/3' })).toMatchObject({
      qos: 0,
    })
    expect(await call('Inbox.Unsubscribe', { ...of, filter: 'e/1' })).toEqual({ existed: true })
    const page = await call<ListSubscriptionsResponse>('Inbox.ListSubscriptions', { ...of, limit: 1 })
    expect(page).toMatchObject({ subscriptions: [{ filter: 'e/2', qos: 2 }], next: 'e/2' })
    await matched('e/3', { sessions: [of] })
    await connect(2, 'edited', PERSISTENT)
    expect(await codeOf(call('Inbox.Subscribe', { ...of, subscription: { filter: 'e/4' } }))).toBe(status.ABORTED)
  })

  test('deleting a session disconnects its client, and expiry deletes only idle sessions', async () => {
    const client = await connect(2, 'deleted', PERSISTENT)
    expect(await call('Inbox.DeleteSession', { clientId: 'deleted' })).toEqual({ removed: true })
    await until(() => expect(client.connected).toBe(false))
    expect(await codeOf(call('Inbox.GetSession', { clientId: 'deleted' }))).toBe(status.NOT_FOUND)
    await storeSession('zz-idle', ['i'])
    expect(await call('Inbox.ExpireSessions', { idleSeconds: 600 })).toEqual({ expired: 0 })
    expect(await call('Inbox.ExpireSessions', { idleSeconds: 0, after: 'zz' })).toEqual({ expired: 1 })
    expect(await http('GET', '/tenants/default/sessions/zz-idle')).toBe(404)
  })
})

describe('Retain', () => {
  test('sets, reads and clears messages, in agreement with the HTTP API', async () => {
    const userProperties = ['a', 'b', 'a'].map((name, i) => ({ name, value: String(i) }))
    const message = { topic: 'r/1', payload: Buffer.of(0xff), qos: 1, userProperties }
    expect(await call('Retain.Set', { message })).toEqual({ result: 'SET_RESULT_STORED' })
    expect(await call('Retain.Get', { topic: 'r/1' }, { node: 2 })).toMatchObject({ message, payloadBytes: 1 })
    expect(await http('GET', '/tenants/default/retained/message?topic=r/1')).toMatchObject({
      payloadBase64: '/w==',
      userProperties: { a: ['0', '2'], b: '1' },
    })
    expect(await http('PUT', '/tenants/default/retained/message', { topic: 'r/2', payload: 'x' })).toEqual({
      result: 'stored',
    })
    expect(await call('Retain.Match', { filter: 'r/+' })).toMatchObject({
      messages: [{ message }, { message: { topic: 'r/2', payload: Buffer.from('x') } }],
    })
    expect(await call('Retain.List', { filter: 'r/1' }, { token: TOKENS.read })).toMatchObject({
      messages: [{ payloadBytes: 1, message: { payload: Buffer.alloc(0), userProperties: [] } }],
    })
    expect(await call('Retain.Clear', { topic: 'r/1' })).toEqual({ cleared: 1 })
    expect(await call('Retain.ClearMatching', { filter: 'r/#' })).toEqual({ cleared: 1 })
    expect(await codeOf(call('Retain.Get', { topic: 'r/2' }))).toBe(status.NOT_FOUND)
    expect(await http('GET', '/tenants/default/retained/message?topic=r/%23')).toBe(404)
  })

  test("applies the tenant's settings and quotas", async () => {
    const set = (topic: string, qos: number) =>
      codeOf(
        call('Retain.Set', { tenant: 'acme', message: { topic, qos, payload: Buffer.of(1) } }, { token: ACME_TOKEN }),
      )
    expect(await set('a', 2)).toBe(status.INVALID_ARGUMENT)
    expect(await set('a', 1)).toBe(status.OK)
    expect(await set('b', 1)).toBe(status.RESOURCE_EXHAUSTED)
    expect(await http('PUT', '/tenants/acme/retained/message', { topic: 'b', payload: 'x' })).toBe(429)
  })
})

test.each([
  ['Dist.Match', { topic: 'a/#' }, 'topic'],
  ['Dist.Match', { tenant: '', topic: 'a' }, 'tenant'],
  ['Dist.ListRoutes', { limit: 1_001 }, 'limit'],
  ['Dist.ListRoutes', { after: 'garbage' }, 'page token'],
  ['Inbox.GetSession', {}, 'client_id'],
  ['Inbox.ListSessions', { tenant: 'a\0b' }, 'tenant'],
  ['Inbox.DeleteSession', { clientId: '\x01sg/d/#' }, 'client_id'],
  ['Inbox.PeekMessages', { clientId: 'a', after: 2 ** 52 }, 'after'],
  ['Inbox.ExpireSessions', {}, 'idle_seconds'],
  ['Inbox.Subscribe', { clientId: 'a' }, 'filter'],
  ['Inbox.Subscribe', { clientId: 'a', subscription: { filter: 'a', qos: 3 } }, 'qos'],
  ['Inbox.GetGroupQueue', { group: 'a/b', filter: 'c' }, 'group'],
  ['Retain.Get', { topic: '+' }, 'topic'],
  ['Retain.Match', { filter: 'a#' }, 'filter'],
  ['Retain.Set', {}, 'topic'],
  ['Retain.Set', { message: { topic: 'a', qos: 3 } }, 'qos'],
  ['Retain.Expire', {}, 'older_than_seconds'],
])('%s rejects %j', async (name, request, cause) => {
  await expect(call(name, request)).rejects.toMatchObject({
    code: status.INVALID_ARGUMENT,
    details: expect.stringContaining(cause),
  })
})

test.each([
  [
    'read',
    [
      'Dist.Match',
      'Dist.ListRoutes',
      'Inbox.GetSession',
      'Inbox.ListSessions',
      'Inbox.ListSubscriptions',
      'Inbox.GetGroupQueue',
      'Retain.List',
    ],
  ],
  [
    'publish',
    [
      'Inbox.PeekMessages',
      'Retain.Get',
      'Retain.Match',
      'Retain.Set',
      'Retain.Clear',
      'Retain.ClearMatching',
      'Retain.Expire',
    ],
  ],
  ['operate', ['Inbox.ExpireSessions', 'Inbox.DeleteSession', 'Inbox.Subscribe', 'Inbox.Unsubscribe']],
])('the methods that need the role %s refuse lower roles and the tokens of other tenants', async (role, names) => {
  for (const name of names) {
    const isDenied = async (token: string) => (await codeOf(call(name, {}, { token }))) === status.PERMISSION_DENIED
    const denied = await Promise.all([TOKENS.read, TOKENS.publish, TOKENS.admin, ACME_TOKEN].map(isDenied))
    expect(denied, name).toEqual([role !== 'read', role === 'operate', false, true])
  }
})

test('a node with only the api role does not serve the services, and its API fails over when a node stops', async () => {
  expect(await codeOf(call('Retain.List', { filter: '#' }, { node: 3 }))).toBe(status.UNIMPLEMENTED)
  const { seen, ended } = watch(2)
  await until(() => expect(seen).toContain('|'))
  let isStopped = false
  const stopped = nodes[2]!.stop().then(() => {
    isStopped = true
  })
  const paths = ['explain?topic=none', 'sessions?state=offline', 'retained']
  for (let roundsAfter = 0; roundsAfter < 10; roundsAfter += Number(isStopped)) {
    const results = await Promise.all(paths.map((path) => http('GET', `/tenants/default/${path}`)))
    expect(results).toMatchObject([{ receivers: [] }, { next: null }, { messages: [] }])
  }
  await stopped
  nodes.splice(2, 1)
  expect(await ended).toBe(status.UNAVAILABLE)
})
