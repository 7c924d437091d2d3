import { existsSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { connectAsync } from 'mqtt'
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest'
import { DEFAULT_TENANT } from '../../../../src/domain/ids.ts'
import {
  type AuthPlugin,
  type Broker,
  type BrokerConfig,
  type ReceivedMessage,
  startBroker,
} from '../../../../src/index.ts'
import { until } from '../../../support/wait.ts'

async function started(config?: BrokerConfig): Promise<Broker> {
  const broker = await startBroker(config)
  onTestFinished(() => broker.stop())
  return broker
}

async function collect(broker: Broker, filter: string, tenant = 'default'): Promise<ReceivedMessage[]> {
  const messages: ReceivedMessage[] = []
  await broker.subscribe(filter, (message) => messages.push(message), { tenant })
  return messages
}

const payloads = (messages: ReceivedMessage[]) => messages.map(({ payload }) => payload.toString())

describe('one broker with the defaults', () => {
  let broker: Broker
  beforeAll(async () => {
    broker = await startBroker()
  })
  afterAll(() => broker.stop())

  test('exchanges messages and their properties with an MQTT client', async () => {
    const client = await connectAsync(broker.url, { protocolVersion: 5 })
    onTestFinished(() => client.endAsync(true))
    const received = await collect(broker, 'up/+')
    const properties = {
      contentType: 'text/plain',
      responseTopic: 'reply',
      correlationData: Buffer.from([0, 255]),
      userProperties: { one: 'a', two: ['b', 'c'] },
    }
    await client.publishAsync('up/1', 'hello', { qos: 1, properties })
    const expected = { topic: 'up/1', payload: Buffer.from('hello'), qos: 1, retain: false, ...properties }
    await until(() => expect(received).toEqual([expected]))

    await client.subscribeAsync('down', { qos: 2 })
    const packet = new Promise((resolve) => client.once('message', (_topic, _payload, packet) => resolve(packet)))
    await broker.publish('down', Uint8Array.of(1, 2), { qos: 2, ...properties })
    expect(await packet).toMatchObject({ payload: Buffer.from([1, 2]), qos: 2, properties })
  })

  test('delivers retained messages first, keeps tenants apart, and unsubscribes', async () => {
    await broker.publish('kept/a', 'retained', { qos: 1, retain: true })
    const [all, other] = [await collect(broker, 'kept/#'), await collect(broker, 'kept/#', 'acme')]
    const early: ReceivedMessage[] = []
    const unsubscribe = await broker.subscribe('kept/#', (message) => early.push(message))
    expect(early).toMatchObject([{ topic: 'kept/a', retain: true }])
    unsubscribe()
    unsubscribe()
    await broker.publish('kept/b', 'for acme', { qos: 1, tenant: 'acme' })
    await broker.publish('kept/b', 'live', { qos: 1 })
    await until(() => expect(payloads(all)).toEqual(['retained', 'live']))
    expect(payloads(other)).toEqual(['for acme'])
    expect(payloads(early)).toEqual(['retained'])
  })

  test('a handler that throws or rejects affects no other subscriber', async () => {
    const failing = [vi.fn(() => JSON.parse('{')), vi.fn(() => Promise.reject(new Error('planted')))]
    for (const handler of failing) await broker.subscribe('failing', handler)
    const received = await collect(broker, 'failing')
    await broker.publish('failing', 'x', { qos: 1 })
    await until(() => expect(payloads(received)).toEqual(['x']))
    for (const handler of failing) expect(handler).toHaveBeenCalledOnce()
  })

  test.each<[string, unknown[], string]>([
    ['publish', ['a/#', 'x'], 'must not be empty, contain + or #'],
    ['publish', [1, 'x'], 'the topic must be a string'],
    ['publish', ['a', { a: 1 }], 'the payload must be a string or a Uint8Array'],
    ['publish', ['a', 'x', { qos: 3 }], '"qos" must be 0, 1 or 2'],
    ['publish', ['a', 'x', { retained: true }], 'unknown option "retained"'],
    ['publish', ['a', 'x', { tenant: 'a/b' }], '"tenant" must be a valid tenant name'],
    ['publish', ['a', 'x', null], 'the options must be an object'],
    ['subscribe', ['a/#/b', () => {}], 'is not a valid topic filter'],
    ['subscribe', ['$share/g/a', () => {}], 'needs an MQTT client'],
    ['subscribe', ['a'], 'the handler must be a function'],
  ])('%s rejects %j', async (method, args, message) => {
    await expect(Reflect.apply(Reflect.get(broker, method), broker, args)).rejects.toMatchObject({
      code: 'INVALID_ARGUMENT',
      message: expect.stringContaining(message),
    })
  })

  test('a second broker is separate, and one with a seed joins', async () => {
    const separate = await started({ mqtt: { listeners: { tcp: { enabled: false }, ws: {} } } })
    const joined = await started({ cluster: { seeds: [broker.addresses.cluster!] } })
    await (await connectAsync(separate.url)).endAsync()
    expect(separate.url).toMatch(/^ws:\/\/127\.0\.0\.1:\d+\/mqtt$/)
    const received = await collect(joined, 'shared')
    await separate.publish('shared', 'separate', { qos: 1 })
    await broker.publish('shared', 'clustered', { qos: 1 })
    await until(() => expect(payloads(received)).toEqual(['clustered']))
  })
})

test('plugins are objects or factories, and a value is never expanded', async () => {
  const permissions = { all: true, publish: () => true, subscribe: () => true, receive: () => true }
  const auth: AuthPlugin = {
    name: 'only-alice',
    generation: 0,
    authenticate: ({ username }) =>
      username === 'alice'
        ? { result: 'accepted', identity: { tenant: DEFAULT_TENANT, user: username, attributes: {}, permissions } }
        : { result: 'refused', reasonCode: 0x86, reason: 'unknown user' },
  }
  const events = { name: 'events', types: ['client.connected'], report: vi.fn(), stop: vi.fn(async () => {}) }
  const token = `\${HOME}-0123456789abcdef`
  const broker = await started({
    plugins: { auth, events: [() => events], settings: Object.freeze({ provide: () => ({ maximumQos: 1 as const }) }) },
    api: { token },
    log: { level: 'error' },
  })
  await expect(connectAsync(broker.url, { username: 'bob', reconnectPeriod: 0 })).rejects.toThrow(/Bad user/)
  await (await connectAsync(broker.url, { username: 'alice', clientId: 'a1' })).endAsync()
  await until(() => expect(events.report).toHaveBeenCalledWith(expect.objectContaining({ clientId: 'a1' })))
  await expect(broker.publish('a', 'x', { qos: 2 })).rejects.toThrow('maximum QoS is 1')
  const headers = { authorization: `Bearer ${token}` }
  expect((await fetch(`${broker.addresses.api}/api/v1/members`, { headers })).status).toBe(200)

  await Promise.all([broker.stop(), broker.stop()])
  expect(events.stop).toHaveBeenCalledOnce()
  expect(await broker.closed).toBeNull()
  await expect(broker.publish('a', 'x')).rejects.toMatchObject({ code: 'CLOSED' })
  await expect(broker.subscribe('a', () => {})).rejects.toMatchObject({ code: 'CLOSED' })
})

test('a data directory keeps the state, and serves one broker at a time', async () => {
  const data = mkdtempSync(join(tmpdir(), 'flockmq-embedded-'))
  onTestFinished(() => rmSync(data, { recursive: true }))
  const first = await started({ node: { data } })
  await first.publish('kept', 'on disk', { qos: 1, retain: true })
  await expect(startBroker({ node: { data } })).rejects.toThrow(data)
  expect(existsSync(join(data, 'flockmq.pid'))).toBe(true)
  await first.stop()
  expect(payloads(await collect(await started({ node: { data } }), 'kept'))).toEqual(['on disk'])
})

test.each<[unknown, string | RegExp]>([
  ['flockmq.yml', 'The configuration must be an object'],
  [null, 'The configuration must be an object'],
  [{ port: 1883 }, /^port \(startBroker\): /],
  [{ mqtt: { listeners: { tcp: { port: -1 } } }, store: { engine: 'ram' } }, /tcp\.port .*\nstore\.engine .*memory/],
  [{ store: 'memory' }, /^store \(startBroker\): must be a mapping with these keys: engine/],
  [{ mqtt: { listeners: { tcp: { host: '0.0.0.0' } } } }, 'is not a loopback address and plugins.auth is none'],
  [{ mqtt: { listeners: { tcp: { enabled: false } } } }, 'listener'],
  [{ node: { roles: ['dist', 'inbox', 'retain'] } }, 'node.roles: must include mqtt'],
])('the configuration %j is rejected', async (config, message) => {
  const starting = startBroker(config as BrokerConfig)
  await expect(starting).rejects.toThrow(message)
  await expect(starting).rejects.toMatchObject({ code: 'CONFIG_INVALID' })
})

test('a plugin of the wrong shape is named, and those before it are stopped', async () => {
  const events = { name: 'events', types: null, report() {}, stop: vi.fn(async () => {}) }
  await expect(startBroker({ plugins: { events: [events], auth: {} as AuthPlugin } })).rejects.toThrow(
    'Cannot load auth plugin "plugins.auth": it has no function "authenticate"',
  )
  expect(events.stop).toHaveBeenCalledOnce()
})
