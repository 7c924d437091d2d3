/** Runs real nodes with workers on a Node.js from which internals are removed. */
import { readFileSync } from 'node:fs'
import { connectAsync } from 'mqtt'
import { afterAll, expect, onTestFinished, test } from 'vitest'
import { checkSocketInternals } from '../../../src/base/io/node-internals/sockets.ts'
import { using } from '../../support/fleet.ts'
import { until } from '../../support/wait.ts'
import { Authority } from '../mqtt/listener/harness.ts'

const PRELOAD = new URL('../../support/without-internals.js', import.meta.url)
const authority = new Authority()
const { cert, key } = authority.issue('server', '/CN=broker')
afterAll(() => authority.remove())
const SETTINGS = [
  'node.workers=2',
  'store.engine=lmdb',
  ...['type=tls', 'host=127.0.0.1', 'port=0', `tls.cert=${cert}`, `tls.key=${key}`].map(
    (each) => `mqtt.listeners.mqtts.${each}`,
  ),
  ...['type=ws', 'host=127.0.0.1', 'port=0'].map((each) => `mqtt.listeners.web.${each}`),
].flatMap((setting) => ['--set', setting])

/** Expects the workers to serve TCP, TLS and WebSocket clients, and the log to contain each of `named`. */
async function expectServed(removed: string[], named = removed, clientsPerListener = 2): Promise<void> {
  await using(async (fleet) => {
    const env = { NODE_OPTIONS: `--import=${PRELOAD}`, WITHOUT_INTERNALS: removed.join() }
    const node = fleet.add(SETTINGS, { env })
    await node.start()
    const sumOf = async (name: string) =>
      [...(await node.metrics()).matchAll(new RegExp(`^flockmq_${name}{.*} (\\d+)$`, 'gm'))].reduce(
        (sum, [, value]) => sum + Number(value),
        0,
      )
    await until(async () => expect(await sumOf('worker_up')).toBe(2))

    const payload = Buffer.alloc(100_000, 'abc')
    let received = 0
    const subscriber = async (url: string) => {
      const client = await connectAsync(url, { ca: readFileSync(authority.ca.cert), reconnectPeriod: 0 }, false)
      onTestFinished(() => void client.end(true))
      client.on('message', (_topic, bytes) => (received += Number(bytes.equals(payload))))
      await client.subscribeAsync('news', { qos: 1 })
      return client
    }
    const urls = [node.mqttUrl, `mqtts://127.0.0.1:${node.port('mqtts')}`, `ws://127.0.0.1:${node.port('web')}/mqtt`]
    const clients = await Promise.all(urls.flatMap((url) => Array(clientsPerListener).fill(url).map(subscriber)))
    await until(async () => expect(await sumOf('worker_connections')).toBe(clients.length))
    await clients[0]!.publishAsync('news', payload, { qos: 1 })
    await until(() => expect(received).toBe(clients.length))
    await Promise.all(clients.map((client) => client.endAsync()))
    await until(async () => expect(await sumOf('worker_connections')).toBe(0))
    await node.stop()

    const warnings = node.allOutput.split('\n').filter((line) => line.includes('Node.js internals are missing'))
    for (const name of named) expect(warnings.join('\n')).toContain(name)
    if (named.length === 0) expect(warnings).toEqual([])
    expect(node.allOutput).not.toMatch(/Worker (ended|failed)/)
  })
}

test('this version of Node.js has the internals of sockets', () => {
  expect(checkSocketInternals()).toEqual([])
})

test('workers serve clients without stream_wrap, and the log names what is missing', async () => {
  await expectServed(['stream_wrap', '_sharedCreds'])
})

test.for([
  ...['binding', 'streamBaseState', 'kReadBytesOrError', 'ShutdownWrap', '_handle', 'onconnection', 'pauseOnCreate'],
  ...[
    'fd',
    'useUserBuffer',
    'readStart',
    'readStop',
    'shutdown',
    'close',
    'getpeername',
    'setNoDelay',
    'setKeepAlive',
    'listen',
  ],
  ...['enableTicketKeyCallback', 'requestCert', '_parent', '_final'],
])('workers serve clients if %s is removed', { tags: ['long'] }, (name) => expectServed([name]))

test.for<[string, string[]]>([
  ['stream_wrap', ['stream_wrap']],
  ['stream_wrap-in-workers', ['stream_wrap']],
  ['sending-handles', []],
])('workers serve a burst of clients without %s', { tags: ['long'] }, ([name, named]) =>
  expectServed([name], named, 100),
)
