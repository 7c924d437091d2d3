import { once } from 'node:events'
import { Client, credentials, Metadata, type ServiceError, status } from '@grpc/grpc-js'
import { loadSync, type ServiceDefinition } from '@grpc/proto-loader'
import mqtt, { type IClientOptions, type IPublishPacket, type MqttClient } from 'mqtt'
import { afterAll, beforeAll, expect, test } from 'vitest'
import type { TracePage } from '../../../../src/features/diagnostics/traces.ts'
import { startBroker, type TestBroker } from '../../../support/broker.ts'
import { repeatIfAllowed } from '../../../support/repeat.ts'
import { until } from '../../../support/wait.ts'

const TOKENS = {
  admin: 'admin-token-0123456789abcdef',
  read: 'read-token-0123456789abcdef',
  publish: 'publish-token-0123456789abcdef',
  acme: 'acme-token-0123456789abcdef',
}
const SETTINGS = [
  `api.token=${TOKENS.admin}`,
  ...(['read', 'publish'] as const).flatMap((role) => [
    `api.tokens.${role}.token=${TOKENS[role]}`,
    `api.tokens.${role}.role=${role}`,
  ]),
  `api.tokens.acme.token=${TOKENS.acme}`,
  'api.tokens.acme.role=operate',
  'api.tokens.acme.tenant=acme',
  'tenants.limited.retainEnabled=false',
]
const METHODS = loadSync('flockmq/mqtt/v1/mqtt.proto', { includeDirs: ['proto'], longs: Number, defaults: true })[
  'flockmq.mqtt.v1.Mqtt'
] as ServiceDefinition
const tenant = 'default'

/** n1 has all roles and gets the gRPC calls. n2 is a separate process that stores nothing. `gateway` has only the API. */
let n1: TestBroker
let n2: TestBroker
let gateway: TestBroker
let channel: Client
const clients: MqttClient[] = []

beforeAll(async () => {
  n1 = await startBroker({ set: [...SETTINGS, 'node.name=n1'] })
  const addressOf = (name: string) => n1.listeners.find((listener) => listener.name === name)!.address
  const joining = [...SETTINGS, `cluster.seeds=${addressOf('cluster')}`]
  ;[n2, gateway] = await Promise.all([
    // Only n2 limits the tenant `probe`, so the response to a publish tells which node handled it.
    startBroker({
      set: [...joining, 'node.name=n2', 'node.roles=mqtt,api', 'tenants.probe.maximumQos=0'],
      process: true,
    }),
    startBroker({ set: [...joining, 'node.name=gateway', 'node.roles=api'] }),
  ])
  channel = new Client(addressOf('rpc').replace(/^\w+:\/\//, ''), credentials.createInsecure())
  for (const node of [n1, n2, gateway]) {
    await until('the node is ready', async () => (await fetch(`${node.api}/readyz`)).ok)
  }
  await until(async () => expect(await publishers()).toEqual(['n1', 'n2']))
})

afterAll(async () => {
  channel.close()
  await Promise.all(clients.map((client) => client.endAsync(true)))
  for (const node of [gateway, n2, n1]) await node.stop()
})

function callOnce(name: string, request: object, token = TOKENS.admin) {
  const { path, requestSerialize, responseDeserialize } = METHODS[name]!
  const metadata = new Metadata()
  if (token !== '') metadata.set('authorization', `Bearer ${token}`)
  return new Promise<Record<string, unknown>>((resolve, reject) => {
    channel.makeUnaryRequest(path, requestSerialize, responseDeserialize, request, metadata, (error, response) =>
      error === null ? resolve(response as Record<string, unknown>) : reject(error),
    )
  })
}

/** Repeats only a listing that names a silent node, which says that it is incomplete. */
function call(...args: Parameters<typeof callOnce>): Promise<Record<string, unknown>> {
  const attempt = async () => {
    const response = await callOnce(...args)
    return Array.isArray(response.silent) && response.silent.length > 0 ? null : response
  }
  return until('every node responds', attempt)
}

/** Returns `OK`, or the status and message of the failure. */
function outcome(...args: Parameters<typeof call>): Promise<string> {
  return call(...args).then(
    () => 'OK',
    ({ code, details }: ServiceError) => `${status[code]}: ${details}`,
  )
}

function http(node: TestBroker, method: string, path: string, body?: object): Promise<Response> {
  const headers = { authorization: `Bearer ${TOKENS.admin}`, ...(body && { 'content-type': 'application/json' }) }
  return fetch(`${node.api}/api/v1${path}`, { method, headers, ...(body && { body: JSON.stringify(body) }) })
}

/** Publishes 30 times through the gateway. Returns the nodes that handled the messages, and any other response. */
async function publishers(): Promise<string[]> {
  const publish = async () => {
    const response = await http(gateway, 'POST', '/tenants/probe/publish', { topic: 'a', qos: 1 })
    const text = await response.text()
    return response.ok ? 'n1' : text.includes('maximum QoS is 0') ? 'n2' : text
  }
  return [...new Set(await Promise.all(Array.from({ length: 30 }, publish)))].sort()
}

async function connect({ port }: TestBroker, clientId: string, options: IClientOptions = {}): Promise<MqttClient> {
  const url = `mqtt://127.0.0.1:${port}`
  const client = await mqtt.connectAsync(url, { clientId, protocolVersion: 5, reconnectPeriod: 0, ...options })
  client.on('error', () => {})
  clients.push(client)
  return client
}

function nextMessage(client: MqttClient): Promise<IPublishPacket> {
  return new Promise((resolve) => client.once('message', (_topic, _payload, packet) => resolve(packet)))
}

test('one node gets, lists and disconnects the clients of all nodes', async () => {
  const beforeMs = Date.now()
  const [, remote] = await Promise.all([connect(n1, 'c-1'), connect(n2, 'c-2', { keepalive: 17 }), connect(n1, 'c-3')])
  const found = await call('GetClient', { tenant, clientId: 'c-2' })
  expect(found).toMatchObject({ clientId: 'c-2', node: 'n2', protocol: 5, keepAliveSeconds: 17, persistent: false })
  // The margin is for a node that derives the time from its monotonic clock.
  expect(found.connectedAtMs).toBeGreaterThan(beforeMs - 10_000)
  expect(found.connectedAtMs).toBeLessThan(Date.now() + 10_000)

  const page = { tenant, prefix: 'c-', limit: 2 }
  expect(await call('ListClients', page)).toMatchObject({
    clients: [
      { clientId: 'c-1', node: 'n1' },
      { clientId: 'c-2', node: 'n2' },
    ],
    next: 'c-2',
    silent: [],
  })
  expect(await call('ListClients', { ...page, after: 'c-2' })).toEqual({
    clients: [expect.objectContaining({ clientId: 'c-3' })],
    silent: [],
  })

  const disconnected = new Promise((resolve) => remote.once('disconnect', resolve))
  await call('DisconnectClient', { tenant, clientId: 'c-2', redirect: { reference: 'other:1883', permanent: true } })
  expect(await disconnected).toMatchObject({ reasonCode: 0x9d, properties: { serverReference: 'other:1883' } })
  for (const method of ['GetClient', 'DisconnectClient']) {
    expect(await outcome(method, { tenant, clientId: 'c-2' })).toBe('NOT_FOUND: Client "c-2" is not connected')
  }
})

test('subscribes a client of another node, publishes to it and unsubscribes it', async () => {
  const client = await connect(n2, 'reader')
  const of = { tenant, clientId: 'reader' }
  const subscription = { filter: 'a/#', qos: 1, noLocal: true, retainAsPublished: false, subscriptionId: 7 }
  expect(await call('Subscribe', { ...of, subscription })).toEqual(subscription)
  expect(await call('ListSubscriptions', of)).toEqual({ subscriptions: [subscription] })

  const received = nextMessage(client)
  const payload = Buffer.from([0, 255])
  const message = { topic: 'a/1', qos: 1, payload, contentType: 'x/y', userProperties: [{ name: 'k', value: 'v' }] }
  expect(await call('Publish', { tenant, message })).toMatchObject({ reasonCode: 0 })
  expect(await received).toMatchObject({
    topic: 'a/1',
    payload,
    properties: { contentType: 'x/y', subscriptionIdentifier: 7, userProperties: { k: 'v' } },
  })

  await call('Unsubscribe', { ...of, filter: 'a/#' })
  expect(await outcome('Unsubscribe', { ...of, filter: 'a/#' })).toMatch(/^NOT_FOUND.*has not subscribed/)
  // Reason code 0 must not be mistaken for an absent field, which means that the client is not on the node.
  expect(await call('Subscribe', { ...of, subscription: { filter: 'z' } })).toMatchObject({ filter: 'z', qos: 0 })
  await until(async () => expect(await call('Publish', { tenant, message })).toMatchObject({ reasonCode: 16 }))
})

test("a trace returns another node's events with all their fields", async () => {
  const traces = '/tenants/default/traces'
  const { id } = (await (await http(gateway, 'POST', traces, { client: 'traced' })).json()) as { id: string }
  const read = (after: string) =>
    until(async () => {
      const page = (await (await http(gateway, 'GET', `${traces}/${id}?after=${after}`)).json()) as TracePage
      expect(page.silent).toEqual([])
      return page
    })
  // A read starts the trace on a node that has missed its creation.
  await read('')
  await (await connect(n2, 'traced')).subscribeAsync('t')
  await call('Publish', { tenant, message: { topic: 't' } })
  const delivered = async () => (await read('')).events.find(({ type }) => type === 'deliver.sent')
  await until(async () =>
    expect(await delivered()).toMatchObject({ node: 'n2', detail: { topic: 't', qos: 0, retained: false } }),
  )
  expect((await read((await read('')).next!)).events).toEqual([])
  expect(await (await http(gateway, 'DELETE', `${traces}/${id}`)).json()).toEqual({ id, silent: [] })
})

test('subscribes an offline session', async () => {
  const options = { clean: false, properties: { sessionExpiryInterval: 600 } }
  await (await connect(n2, 'sleeper', options)).endAsync()
  await until(async () => expect(await outcome('GetClient', { tenant, clientId: 'sleeper' })).toMatch(/^NOT_FOUND/))
  await call('Subscribe', { tenant, clientId: 'sleeper', subscription: { filter: 'later', qos: 1 } })
  await call('Publish', { tenant, message: { topic: 'later', qos: 1, payload: Buffer.from('queued') } })
  const client = mqtt.connect(`mqtt://127.0.0.1:${n1.port}`, {
    clientId: 'sleeper',
    protocolVersion: 5,
    reconnectPeriod: 0,
    ...options,
  })
  clients.push(client)
  expect(String((await nextMessage(client)).payload)).toBe('queued')
})

test("a publish obeys the tenant's settings, and a rejected message does not stop its batch", async () => {
  const retained = { topic: 'a', retain: true }
  expect(await outcome('Publish', { tenant: 'limited', message: retained })).toMatch(/^INVALID_ARGUMENT.*retainEnabled/)
  expect(await call('PublishBatch', { tenant: 'limited', messages: [retained, { topic: 'a' }] })).toMatchObject({
    outcomes: [{ reasonCode: 0x9a, code: 'INVALID_ARGUMENT' }, { reasonCode: 16 }],
  })
})

test.each<[string, object, string]>([
  ['GetClient', { tenant: '', clientId: 'a' }, 'not a valid tenant name'],
  ['GetClient', { clientId: '' }, '"client_id"'],
  ['ListSubscriptions', { clientId: 'a\0b' }, '"client_id"'],
  ['ListClients', { limit: 1_001 }, '"limit"'],
  ['ListClients', { prefix: 'x'.repeat(65_536) }, '"prefix"'],
  ['DisconnectClient', { clientId: 'a', redirect: { permanent: true } }, '"redirect.reference"'],
  ['Subscribe', { clientId: 'a' }, '"subscription.filter"'],
  ['Subscribe', { clientId: 'a', subscription: { filter: 'a', qos: 3 } }, '"subscription.qos"'],
  ['Subscribe', { clientId: 'a', subscription: { filter: 'a' }, retainHandling: 3 }, '"retain_handling"'],
  ['Unsubscribe', { clientId: 'a', filter: 'a/#/b' }, '"filter"'],
  ['Publish', {}, 'topic name invalid'],
  ['Publish', { message: { topic: 'a/+' } }, 'topic name invalid'],
  ['Publish', { message: { topic: 'a', qos: 3 } }, '"qos"'],
  ['Publish', { message: { topic: 'a', expirySeconds: 0xffff_ffff } }, '"expiry_seconds"'],
  ['Publish', { message: { topic: 'a', contentType: 'a\0' } }, 'U+0000'],
  ['PublishBatch', { messages: [] }, '"messages"'],
  ['PublishBatch', { messages: Array.from({ length: 1_001 }, () => ({ topic: 'a' })) }, '"messages"'],
])('%s rejects invalid request %#', async (method, request, cause) => {
  const text = await outcome(method, { tenant, ...request })
  expect(text).toMatch(/^INVALID_ARGUMENT/)
  expect(text).toContain(cause)
})

test.each<[keyof typeof TOKENS | 'no', string, string, string]>([
  ['no', 'ListClients', tenant, 'UNAUTHENTICATED'],
  ['read', 'ListClients', tenant, 'OK'],
  ['read', 'Publish', tenant, 'PERMISSION_DENIED'],
  ['read', 'PublishBatch', tenant, 'PERMISSION_DENIED'],
  ['publish', 'Publish', tenant, 'OK'],
  ['publish', 'DisconnectClient', tenant, 'PERMISSION_DENIED'],
  ['publish', 'Subscribe', tenant, 'PERMISSION_DENIED'],
  ['publish', 'Unsubscribe', tenant, 'PERMISSION_DENIED'],
  ['acme', 'DisconnectClient', 'acme', 'NOT_FOUND'],
  ['acme', 'GetClient', tenant, 'PERMISSION_DENIED'],
  ['acme', 'Publish', tenant, 'PERMISSION_DENIED'],
  ['acme', 'ListLocalTenants', 'acme', 'PERMISSION_DENIED'],
  ['admin', 'ListLocalClients', tenant, 'PERMISSION_DENIED'],
])('%s token, %s for tenant %s: %s', async (token, method, name, expected) => {
  const request = { tenant: name, clientId: 'nobody', message: { topic: 'b' } }
  expect((await outcome(method, request, token === 'no' ? '' : TOKENS[token])).split(':')[0]).toBe(expected)
})

test('a node without the mqtt role skips a draining instance until the drain ends', async () => {
  // A stalled n2 misses the deadline of 3 s. Both requests are safe to repeat.
  const drain = async (method: string) => (await repeatIfAllowed(() => http(n1, method, '/drain/n2'))).status
  expect(await drain('POST')).toBe(200)
  await until(async () => expect(await publishers()).toEqual(['n1']))
  expect(await drain('DELETE')).toBe(200)
  await until(async () => expect(await publishers()).toEqual(['n1', 'n2']))
})

test('when an instance crashes, publishes fail over and listings name it', async () => {
  const { stream } = await connect(n2, 'witness')
  process.kill(n2.pid, 'SIGKILL')
  await once(stream, 'close').catch(() => {})
  // A publish that was already sent to the crashed node is not repeated. A read first makes the gateway notice the crash.
  // The listings are polled because they also name n1 if it is stalled.
  const listed = async () => (await http(gateway, 'GET', '/tenants/default/sessions?state=online')).json()
  await until(async () => expect(await listed()).toMatchObject({ silent: [{ node: 'n2' }] }))
  expect(await publishers()).toEqual(['n1'])
  await until(async () => expect(await callOnce('ListClients', { tenant })).toMatchObject({ silent: [{ node: 'n2' }] }))
  await expect(callOnce('GetClient', { tenant, clientId: 'witness' })).rejects.toMatchObject({
    code: status.UNAVAILABLE,
    details: expect.stringContaining('no response from n2'),
  })
})
