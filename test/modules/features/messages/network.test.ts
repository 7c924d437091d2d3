/** Tests a running node with HTTP requests, the CLI's MQTT client and mqtt.js. */
import { connect, type IPublishPacket } from 'mqtt'
import { afterAll, afterEach, beforeAll, expect, test, vi } from 'vitest'
import { run } from '../../../../src/cli/index.ts'
import { startBroker, TEST_AUTH, type TestBroker } from '../../../support/broker.ts'
import { Authority } from '../../mqtt/listener/harness.ts'

const authority = new Authority()
let broker: TestBroker
let url: string

beforeAll(async () => {
  const { cert, key } = authority.issue('server', '/CN=localhost')
  const tls = { type: 'tls', port: 0, 'tls.cert': cert, 'tls.key': key }
  const set = Object.entries(tls).map(([name, value]) => `mqtt.listeners.safe.${name}=${value}`)
  broker = await startBroker({ set: [TEST_AUTH, ...set] })
  url = `mqtt://127.0.0.1:${broker.port}`
})
afterAll(async () => {
  await broker.stop()
  authority.remove()
})
afterEach(() => vi.restoreAllMocks())

/** Captures what commands print during the test. */
function printed(stream: 'stdout' | 'stderr'): () => string {
  const chunks: string[] = []
  vi.spyOn(process[stream], 'write').mockImplementation((chunk) => {
    chunks.push(chunk.toString())
    return true
  })
  return () => chunks.join('')
}

async function post(path: string, body: object): Promise<Record<string, unknown>> {
  const headers = { 'content-type': 'application/json' }
  const address = `${broker.api}/api/v1/tenants/default${path}`
  const response = await fetch(address, { method: 'POST', headers, body: JSON.stringify(body) })
  return (await response.json()) as Record<string, unknown>
}

/** Publishes repeatedly until the message matches a subscriber. */
async function publishTo(topic: string, payload: string): Promise<void> {
  while ((await post('/publish', { topic, payload, qos: 1 })).reasonCode !== 0);
}

test('sub prints a message published over HTTP, with the same JSON fields', async () => {
  const out = printed('stdout')
  const subscribed = run(['sub', '--url', url, '-t', 'sub/#', '-q', '1', '-C', '2', '--json'])
  await publishTo('sub/1', 'one')
  await post('/publish/batch', { messages: [{ topic: 'sub/2', payloadBase64: '/w==', contentType: 'x/y' }] })
  expect(await subscribed).toBe(0)
  const shown = out().trim().split('\n')
  expect(shown.map((line) => JSON.parse(line))).toMatchObject([
    { topic: 'sub/1', payload: 'one', qos: 1, retain: false, bytes: 3 },
    { topic: 'sub/2', payloadBase64: '/w==', qos: 0, contentType: 'x/y' },
  ])
})

test('pub reaches MQTT clients and HTTP streams', async () => {
  const out = printed('stdout')
  const client = connect(url, { protocolVersion: 5, reconnectPeriod: 0 })
  const arrived = new Promise<IPublishPacket>((resolve) =>
    client.once('message', (_topic, _payload, packet) => resolve(packet)),
  )
  await client.subscribeAsync('pub/#', { qos: 2 })
  const stream = await fetch(`${broker.api}/api/v1/tenants/default/messages?filter=pub/%23`)
  const properties = ['--property', 'a=1', '--property', 'a=2', '--content-type', 'text/plain', '--expiry', '60']
  const startedMs = Date.now()
  expect(await run(['pub', '--url', url, '-t', 'pub/1', '-m', 'hi', '-q', '2', ...properties])).toBe(0)
  expect(out()).toBe('published 1 message to pub/1\n')
  const packet = await arrived
  // The broker subtracts the whole seconds for which it has held the message.
  const elapsedSeconds = (Date.now() - startedMs) / 1000
  const messageExpiryInterval = expect.toSatisfy((seconds: number) => seconds <= 60 && seconds >= 60 - elapsedSeconds)
  expect(packet).toMatchObject({
    topic: 'pub/1',
    payload: Buffer.from('hi'),
    qos: 2,
    properties: { contentType: 'text/plain', messageExpiryInterval, userProperties: { a: ['1', '2'] } },
  })
  const reader = stream.body!.pipeThrough(new TextDecoderStream()).getReader()
  let told = ''
  while (!told.includes('\n\n')) told += (await reader.read()).value ?? ''
  expect(told).toMatch(/^event: message\ndata: {"topic":"pub\/1","payload":"hi",/)
  await reader.cancel()
  await client.endAsync()
})

test('connects to a broker whose certificate names its IP address', async () => {
  const out = printed('stdout')
  const warned = vi.fn()
  process.on('warning', warned)
  const { address } = broker.listeners.find(({ name }) => name === 'safe')!
  const args = ['pub', '--url', `mqtts://${address}`, '-t', 'safe', '-m', 'x', '-q', '1']
  expect(await run([...args, '--ca', authority.ca.cert])).toBe(0)
  expect(out()).toMatch(/^published 1 message to safe;/)
  const error = printed('stderr')
  expect(await run(args)).toBe(1)
  expect(error()).toMatch(/certificate/)
  process.off('warning', warned)
  expect(warned).not.toHaveBeenCalled()
})

test('a client reports a session takeover, and its will is published', async () => {
  const error = printed('stderr')
  const out = printed('stdout')
  const will = ['--will-topic', 'will/1', '--will-message', 'gone', '--will-retain']
  const first = run(['sub', '--url', url, '-t', 'first', '--id', 'twin', ...will])
  await publishTo('first', 'hello')
  expect(await run(['sub', '--url', url, '-t', 'will/1', '--id', 'twin', '-C', '1', '-v'])).toBe(0)
  expect(await first).toBe(1)
  expect(error()).toMatch(/^flockmq: Disconnected by the broker: session taken over \(0x8e\)/)
  expect(out()).toBe('hello\nwill/1 gone\n')
})

test('a rejection by the broker is printed as one line', async () => {
  const error = printed('stderr')
  const pub = (...args: string[]) => run(['pub', '--url', url, '-m', 'x', ...args])
  expect(await pub('-t', 'a', '-u', 'bad')).toBe(1)
  expect(await pub('-t', 'denied/a', '-u', 'limited', '-q', '1')).toBe(1)
  expect(await run(['sub', '--url', url, '-t', 'denied/a', '-u', 'limited'])).toBe(1)
  expect(error().split('\n')).toEqual([
    expect.stringMatching(/^flockmq: The broker refused the connection: bad user name or password \(0x86\)/),
    'flockmq: The broker rejected messages for "denied/a": not authorized (0x87)',
    'flockmq: The broker rejected the subscription to "denied/a": not authorized (0x87)',
    '',
  ])
})
