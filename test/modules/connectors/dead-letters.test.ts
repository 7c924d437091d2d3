/** What a connector's external system rejects, as an operator sees it, with the default settings. */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { connectAsync } from 'mqtt'
import { expect, onTestFinished, test } from 'vitest'
import { createBackup } from '../../../src/features/backup/cli/create.ts'
import { restore } from '../../../src/features/backup/cli/restore.ts'
import { type Broker, startBroker } from '../../../src/index.ts'
import { builtMain } from '../../support/build.ts'
import { until } from '../../support/wait.ts'
import { runCli } from '../cli/run-cli.ts'
import { startEndpoint } from './http/endpoint.ts'

async function start(options: Parameters<typeof startBroker>[0] = {}) {
  const broker: Broker = await startBroker({ log: { level: 'error' }, ...options })
  onTestFinished(() => broker.stop())
  const api = `http://127.0.0.1:${new URL(broker.addresses.api!).port}`
  const call = async (path: string, method = 'GET', body?: object) => {
    const content = body && { headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) }
    return JSON.parse(await (await fetch(`${api}/api/v1/tenants/default${path}`, { method, ...content })).text())
  }
  const cli = (...args: string[]) => runCli([...args, '--api', api])
  return { broker, api, call, cli }
}

test('nothing is lost while an endpoint returns 400: the connector pauses, and its dead letter is retried', async () => {
  await builtMain()
  let status = 400
  const { url, accepted } = await startEndpoint(() => [status])
  const { broker, call, cli } = await start({ connectors: { hook: { type: 'http', url, out: [{ filter: 't' }] } } })
  const payloads = Array.from({ length: 20 }, (_, i) => `m${i}`)
  await Promise.all(payloads.map((payload) => broker.publish('t', payload, { qos: 1 })))
  const paused = { state: 'retrying', storedDeadLetters: 1, lastError: { message: expect.stringMatching(/^Paused/) } }
  await until(async () => expect(await call('/connectors/hook')).toMatchObject(paused))
  status = 200
  await until(() => expect(accepted.length).toBeGreaterThan(0))
  expect((await call('/queue-problems')).queues).toMatchObject([{ name: '$connector/hook', kind: 'dead-letters' }])
  expect((await cli('connectors', 'dead-letters', 'hook')).stdout).toMatch(
    /^SEQUENCE .*\n +1 .* rejected +t +"?m0"? +The endpoint returned status 400\n/,
  )
  expect((await cli('connectors', 'dead-letters', 'retry', 'hook', '--all')).stdout).toMatch(/^retried \d+ dead letter/)
  await until(() => expect(accepted.map(({ payload }) => payload).sort()).toEqual(payloads.toSorted()))
  expect(await call('/connectors/hook')).toMatchObject({ state: 'connected', storedDeadLetters: 0 })
})

test.each(['backpressure', 'dropOldest'])(
  'a limit of the backlog with %s does not apply to dead letters',
  async (whenFull) => {
    const { url } = await startEndpoint(() => [400])
    const hook = {
      type: 'http',
      url,
      out: [{ filter: 't' }],
      deadLetterPause: false,
      backlog: { messagesMax: 4, whenFull },
    }
    const { broker, call } = await start({ connectors: { hook } })
    for (let count = 1; count <= 6; count++) {
      await broker.publish('t', `m${count}`, { qos: 1 })
      const settled = { storedDeadLetters: count, backlog: { messages: 0 } }
      await until(async () => expect(await call('/connectors/hook')).toMatchObject(settled))
    }
  },
)

test('dead letters are backed up, keep their kind, and are deleted with their connector only on request', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'flockmq-dead-letters-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  let isRepaired = false
  const { url, accepted } = await startEndpoint(({ messages }) => [
    isRepaired || messages.every(({ payload }) => payload === 'good') ? 200 : 422,
  ])
  const [source, target] = await Promise.all([start(), start()])
  const events = { types: ['client.connected'] }
  const definition = { type: 'http', url, partitions: 2, out: [{ filter: '+' }], events, deadLetterPause: false }
  await source.call('/connectors', 'POST', { name: 'hook', definition })
  const client = await connectAsync(`mqtt://127.0.0.1:${new URL(source.broker.url).port}`, { clientId: 'pump' })
  onTestFinished(() => client.endAsync(true))
  for (const topic of ['a', 'b', 'c']) await client.publishAsync(topic, topic === 'b' ? 'good' : topic, { qos: 1 })
  const settled = { storedDeadLetters: 3, backlog: { messages: 0 } }
  await until(async () => expect(await source.call('/connectors/hook')).toMatchObject(settled))

  const file = join(directory, 'backup')
  const flags = { timeout: 200, quiet: true } as const
  await createBackup(file, { api: source.api, history: true, ...flags })
  for (let i = 0; i < 2; i++) await restore(file, { api: target.api, onConflict: 'skip', ...flags })
  const path = '/connectors/hook/dead-letters'
  expect(await target.call(`${path}?payload=true`)).toEqual({
    ...(await source.call(`${path}?payload=true`)),
    purgeMark: expect.any(String),
  })

  expect(await source.call('/connectors/hook', 'DELETE')).toMatchObject({ status: 409 })
  expect(await source.call(`${path}/1`, 'DELETE')).toEqual({ deleted: 1 })
  expect(await source.call('/connectors/hook?force=true', 'DELETE')).toMatchObject({ discarded: 2 })
  expect(await source.call(path)).toMatchObject({ status: 404 })

  isRepaired = true
  await target.call('/connectors/hook/resume', 'POST')
  expect(await target.call(`${path}/retry`, 'POST')).toMatchObject({ retried: 3 })
  const kinds = ['client.connected', 'message', 'message', 'message']
  await until(() => expect(accepted.map(({ type }) => type).sort()).toEqual(kinds))
})

test('a retried inbound dead letter replaces no newer retained message, and stays expired', async () => {
  const remote = await start()
  const url = `mqtt://127.0.0.1:${new URL(remote.broker.url).port}`
  const { broker, call } = await start({ connectors: { bridge: { type: 'mqtt', url, in: [{ filter: 'cmd/#' }] } } })
  await call('/rules', 'PUT', { rules: [{ name: 'check', filter: 'cmd/#', require: 'payload.v > 1' }] })
  await until(async () => expect(await call('/connectors/bridge')).toMatchObject({ state: 'connected' }))
  const publisher = await connectAsync(url, { protocolVersion: 5 })
  const subscriber = await connectAsync(`mqtt://127.0.0.1:${new URL(broker.url).port}`)
  onTestFinished(async () => void (await Promise.all([publisher.endAsync(true), subscriber.endAsync(true)])))
  await publisher.publishAsync('cmd/open', '{"v":0}', { qos: 1, properties: { messageExpiryInterval: 2 } })
  await Promise.all([1, 2].map((v) => publisher.publishAsync('cmd/state', `{"v":${v}}`, { qos: 1, retain: true })))
  await until(async () => expect(await call('/connectors/bridge')).toMatchObject({ storedDeadLetters: 2 }))
  const expiredAtMs = Date.now() + 2_100
  await call('/rules/check', 'DELETE')
  await until(() => expect(Date.now()).toBeGreaterThan(expiredAtMs))

  const received: string[] = []
  subscriber.on('message', (topic, payload) => received.push(`${topic} ${payload}`))
  await subscriber.subscribeAsync('cmd/open', { qos: 1 })
  expect(await call('/connectors/bridge/dead-letters/retry', 'POST')).toMatchObject({ retried: 2 })
  await subscriber.subscribeAsync('cmd/state', { qos: 1 })
  await until(() => expect(received).toEqual(['cmd/state {"v":2}']))
})
