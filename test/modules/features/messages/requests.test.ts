/** Requests to real mqtt.js devices, through three nodes in this process. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { connect, connectAsync, type IClientOptions, type IPublishPacket, type MqttClient } from 'mqtt'
import { afterAll, afterEach, beforeAll, expect, onTestFinished, test, vi } from 'vitest'
import { run } from '../../../../src/cli/index.ts'
import { RangeNode } from '../../../../src/runtime/range-node.ts'
import { fewerInCi } from '../../../suite/long.ts'
import { startBroker, type TestBroker } from '../../../support/broker.ts'
import { repeatIfAllowed } from '../../../support/repeat.ts'
import { until } from '../../../support/wait.ts'

const TOKENS = {
  admin: 'admin-token-0123456789abcdef',
  read: 'read-token-0123456789abcdef',
  own: 'own-token-0123456789abcdef',
}
const SETTINGS = [
  `api.token=${TOKENS.admin}`,
  ...[`api.tokens.read.token=${TOKENS.read}`, 'api.tokens.read.role=read'],
  ...[`api.tokens.own.token=${TOKENS.own}`, 'api.tokens.own.role=publish', 'api.tokens.own.tenant=default'],
]
const BINARY = Buffer.from([0, 0xff, 0xfe, 10])

/** n1 has all roles, n2 stores nothing and has the devices, and `gateway` has only the API. */
let n1: TestBroker
let n2: TestBroker
let gateway: TestBroker

beforeAll(async () => {
  n1 = await startBroker({ set: [...SETTINGS, 'node.name=n1'] })
  const joining = [...SETTINGS, `cluster.seeds=${n1.listeners.find(({ name }) => name === 'cluster')!.address}`]
  n2 = await startBroker({ set: [...joining, 'node.name=n2', 'node.roles=mqtt,api'] })
  gateway = await startBroker({ set: [...joining, 'node.name=gateway', 'node.roles=api'] })
  for (const node of [n1, n2, gateway]) {
    await until('the node is ready', async () => (await fetch(`${node.api}/readyz`)).ok)
    await until(async () => {
      const { body } = await http(node, 'GET /services')
      expect(JSON.stringify(body).match(/"service":"mqtt"/g)).toHaveLength(2)
    })
  }
})
afterEach(() => vi.restoreAllMocks())
afterAll(async () => {
  for (const node of [gateway, n2, n1]) await node?.stop()
})

interface CallOptions {
  token?: string
  signal?: AbortSignal
}

async function http(node: TestBroker, route: string, body?: object, { token, signal }: CallOptions = {}) {
  const [method, path] = route.split(' ') as [string, string]
  const headers = { authorization: `Bearer ${token ?? TOKENS.admin}`, 'content-type': 'application/json' }
  const init = { method, headers, body: body === undefined ? null : JSON.stringify(body), signal: signal ?? null }
  const response = await fetch(`${node.api}/api/v1${path}`, init)
  return { status: response.status, body: (await response.json()) as Record<string, unknown> }
}

function request(node: TestBroker, body: object, options?: CallOptions) {
  return http(node, 'POST /tenants/default/request', { timeoutSeconds: 120, ...body }, options)
}

/** Sends short requests until one has published its command in time, which a busy machine can prevent. */
function unanswered(node: TestBroker, body: object) {
  return repeatIfAllowed(() => request(node, { timeoutSeconds: 0.2, ...body }))
}

async function hasSubscriber(topic: string): Promise<boolean> {
  return (await http(n1, 'POST /tenants/default/publish', { topic, qos: 1 })).body.reasonCode === 0
}

/** Connects a device to n2. Returns its client, and the commands that it has received. */
async function device(topic: string, options: IClientOptions = {}) {
  const client = await connectAsync(`mqtt://127.0.0.1:${n2.port}`, {
    protocolVersion: 5,
    reconnectPeriod: 0,
    ...options,
  })
  onTestFinished(() => client.endAsync(true))
  const commands: IPublishPacket[] = []
  client.on('message', (_topic, _payload, packet) => void commands.push(packet))
  await client.subscribeAsync(topic, { qos: 1 })
  const received = (count: number) => until('the commands arrive', () => commands.length >= count)
  return { client, commands, received }
}

function echo(client: MqttClient, { payload, properties }: IPublishPacket): void {
  client.publish(properties!.responseTopic!, payload, {
    qos: 1,
    properties: { correlationData: properties!.correlationData! },
  })
}

async function echoingDevice(topic: string) {
  const connected = await device(topic)
  connected.client.on('message', (_topic, _payload, packet) => echo(connected.client, packet))
  return connected
}

test('every node returns the binary reply of a device that responds immediately', async () => {
  const { commands } = await echoingDevice('echo')
  const payloadBase64 = BINARY.toString('base64')
  for (const node of [n1, n2, gateway]) {
    expect(await request(node, { topic: 'echo', payloadBase64 })).toMatchObject({
      status: 200,
      body: { topic: expect.stringMatching(/^flockmq\/replies\/\w+$/), payloadBase64, bytes: 4 },
    })
  }
  for (const { qos, retain, properties } of commands) {
    expect([qos, retain, properties!.messageExpiryInterval! <= 120]).toEqual([1, false, true])
    await until(async () => expect(await hasSubscriber(properties!.responseTopic!)).toBe(false))
  }
})

test('requests that share a Response Topic get their own replies, and block no other call', async () => {
  const { client, commands, received } = await device('many')
  // There are more than the running requests of a tenant, and than the gRPC streams to a node.
  const payloads = Array.from({ length: 70 }, (_, i) => String(i))
  const own = { token: TOKENS.own }
  const replies = payloads.map((payload) => request(gateway, { topic: 'many', payload, responseTopic: 'back' }, own))
  await received(payloads.length)
  expect((await http(gateway, 'GET /tenants/default/sessions', undefined, own)).status).toBe(200)
  await client.publishAsync('back', 'uncorrelated', { qos: 1 })
  await client.publishAsync('back', 'foreign', { qos: 1, properties: { correlationData: Buffer.from('x') } })
  for (const command of commands.toReversed()) echo(client, command)
  expect((await Promise.all(replies)).map(({ body }) => body.payload)).toEqual(payloads)
})

test('requests to an MQTT 3 device take turns across nodes, and its retained state is no reply', async () => {
  const { client } = await device('plug/set', { protocolVersion: 4 })
  await client.publishAsync('plug/state', 'stale', { qos: 1, retain: true })
  client.on('message', (_topic, payload) => client.publish('plug/state', payload, { qos: 1, retain: true }))
  const payloads = [...'abcdef']
  const replies = payloads.map((payload, i) =>
    request([n1, n2, gateway][i % 3]!, { topic: 'plug/set', payload, replyTopic: 'plug/state' }),
  )
  expect((await Promise.all(replies)).map(({ body }) => body.payload)).toEqual(payloads)
})

test('a timeout names the topic, and whether the command had a subscriber', async () => {
  await device('mute')
  expect(await unanswered(gateway, { topic: 'mute', replyTopic: 'mute/reply' })).toMatchObject({
    status: 504,
    body: { code: 'NO_REPLY', detail: expect.stringMatching(/^No reply on "mute\/reply" within 0.2 s: check that/) },
  })
  expect((await unanswered(n1, { topic: 'nobody' })).body.detail).toMatch(/no subscription matches .* "nobody"$/)
})

const ALL_GATES = ([4, 5] as const).flatMap((version) =>
  ['', '$share/g/'].flatMap((share) =>
    ['dead', 'closed'].flatMap((link) => ([1, 2] as const).map((qos) => ({ version, qos, share, link }))),
  ),
)
const GATES = fewerInCi(ALL_GATES, 2)

test.concurrent.for(GATES)('a command is withdrawn when its request times out: %j', async (gate, context) => {
  const { version, qos, share, link } = gate
  const topic = `gate-${GATES.indexOf(gate)}`
  const open = ({ port }: TestBroker): MqttClient => {
    const session = { clientId: topic, clean: false, properties: { sessionExpiryInterval: 600 } }
    const client = connect(`mqtt://127.0.0.1:${port}`, { protocolVersion: version, reconnectPeriod: 0, ...session })
    context.onTestFinished(() => client.endAsync(true))
    return client
  }
  const before = open(n2)
  await before.subscribeAsync(share + topic, { qos })
  let lost = ''
  if (link === 'closed') await before.endAsync()
  else {
    before.stream.unpipe()
    before.stream.on('data', (bytes) => (lost += bytes)).resume()
  }
  await until('a command is in flight or queued', async () => {
    const { body } = await unanswered(gateway, { topic, qos, payload: 'withdrawn' })
    return body.code === 'NO_REPLY' && (link === 'closed' || lost.includes('withdrawn'))
  })
  await Promise.all([
    unanswered(gateway, { topic, qos, payload: 'kept', expirySeconds: 600 }),
    unanswered(gateway, { topic, qos, payload: 'withdrawn' }),
  ])
  const received = new Set<string>()
  open(n1).on('message', (_topic, payload) => received.add(String(payload)))
  await http(n1, 'POST /tenants/default/publish', { topic, qos, payload: 'last' })
  await until('the other messages arrive', () => received.has('kept') && received.has('last'))
  expect([...received].sort()).toEqual(['kept', 'last'])
})

test("a clean group member's command does not pass to another member after the timeout", async () => {
  const { client } = await device('$share/g/door')
  let lost = ''
  client.stream.unpipe()
  client.stream.on('data', (bytes) => (lost += bytes)).resume()
  await until('a command is in flight', async () => {
    await unanswered(n1, { topic: 'door', payload: 'withdrawn' })
    return lost.includes('withdrawn')
  })
  await http(n1, 'POST /tenants/default/publish', { topic: 'door', qos: 1, payload: 'ordinary' })
  const other = await device('$share/g/door')
  client.stream.destroy()
  await other.received(1)
  expect(String(other.commands[0]!.payload)).toBe('ordinary')
})

test('a caller that leaves frees its subscription on the other node', async () => {
  const { commands, received } = await device('left')
  const caller = new AbortController()
  const pending = request(gateway, { topic: 'left', timeoutSeconds: 300 }, { signal: caller.signal })
  await received(1)
  const topic = commands[0]!.properties!.responseTopic!
  caller.abort()
  await expect(pending).rejects.toThrow()
  // A plain publish would count as the reply, and end the request that way.
  const probe = { topic, qos: 1, correlationData: 'probe' }
  await until(async () => expect((await http(n1, 'POST /tenants/default/publish', probe)).body.reasonCode).toBe(16))
})

test('a request ends when its token is deleted', async () => {
  const { received } = await device('revoked')
  const created = await http(n1, 'POST /tokens', { name: 'brief', role: 'publish' })
  const pending = request(n1, { topic: 'revoked' }, { token: created.body.token as string })
  await received(1)
  await http(n1, 'DELETE /tokens/brief')
  expect((await pending).status).toBe(401)
})

test('a request needs the role publish, and stays within its tenant', async () => {
  expect((await request(n1, { topic: 'a' }, { token: TOKENS.read })).status).toBe(403)
  expect((await http(n1, 'POST /tenants/other/request', { topic: 'a' }, { token: TOKENS.own })).status).toBe(403)
  const { client, received } = await device('fenced')
  const pending = request(n1, { topic: 'fenced', replyTopic: 'fenced/reply' })
  await received(1)
  await http(n1, 'POST /tenants/other/publish', { topic: 'fenced/reply', payload: 'foreign', qos: 1 })
  client.publish('fenced/reply', 'own', { qos: 1 })
  expect((await pending).body.payload).toBe('own')
})

test.each([
  [{ replyTopic: 'a/#' }, 'contains + or #'],
  [{ replyTopic: 'a' }, 'another topic than the command'],
  [{ replyTopic: 'b', responseTopic: 'c' }, 'cannot be combined'],
  [{ timeoutSeconds: 301 }, 'timeoutSeconds'],
  [{ retain: true }, 'retain'],
  [{ topic: 'a/+' }, 'Cannot publish to "a/+"'],
])('refuses %j', async (fields, detail) => {
  expect(await request(gateway, { topic: 'a', ...fields })).toMatchObject({
    status: 400,
    body: { detail: expect.stringContaining(detail) },
  })
})

test('a slow node forwards its requests, publishes and retained messages', async () => {
  await echoingDevice('forwarded')
  // Only n1 leads ranges, so n2 is evicted, and its own router refuses all three.
  vi.spyOn(RangeNode.prototype, 'isEvicted').mockImplementation(function (this: RangeNode) {
    return this.led('inbox').length === 0
  })
  const message = { topic: 'state', payload: 'x', qos: 1 }
  expect((await request(n2, { topic: 'forwarded', payload: 'x' })).body.payload).toBe('x')
  expect((await http(n2, 'POST /tenants/default/publish', { ...message, retain: true })).status).toBe(200)
  expect((await http(n2, 'PUT /tenants/default/retained/message', message)).status).toBe(200)
})

test('flockmq request prints the exact reply, and exits with 4 if there is none', async () => {
  await echoingDevice('cli')
  const directory = mkdtempSync(join(tmpdir(), 'flockmq-request-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  const [token, file] = [join(directory, 'token'), join(directory, 'payload')]
  writeFileSync(token, TOKENS.own)
  writeFileSync(file, BINARY)
  const stdout = vi.spyOn(process.stdout, 'write').mockReturnValue(true)
  const stderr = vi.spyOn(process.stderr, 'write').mockReturnValue(true)
  const cli = (...args: string[]) => run(['request', '--api', n1.api, '--token-file', token, ...args])
  expect(await cli('-t', 'cli', '-f', file, '-W', '2m')).toBe(0)
  expect(stdout.mock.calls).toEqual([[BINARY]])
  await until(async () => expect(await cli('-t', 'nobody', '-e', '-W', '0.2')).toBe(4))
  expect(String(stderr.mock.lastCall![0])).toContain('No reply on "flockmq/replies/')
  expect(await cli('-t', 'cli')).toBe(2)
})
