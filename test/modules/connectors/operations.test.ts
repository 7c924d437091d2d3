/** A bridge between two real brokers, with the messages and commands that must neither block it nor lose data. */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { connectAsync, type MqttClient } from 'mqtt'
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest'
import { startBroker, type TestBroker } from '../../support/broker.ts'
import { builtMain } from '../../support/build.ts'
import { repeatIfAllowed } from '../../support/repeat.ts'
import { until } from '../../support/wait.ts'
import { runCli } from '../cli/run-cli.ts'

const TOKEN = 'owner-9b1deb4d3b7d'
let local: TestBroker
let remote: TestBroker
let here: MqttClient
let there: MqttClient
/** The messages that the clients of both brokers have received, as `topic payload`. */
const received: string[] = []

beforeAll(async () => {
  await builtMain()
  local = await startBroker({ set: [`api.token=${TOKEN}`, 'tenants.default.retainTopicsMax=1'] })
  remote = await startBroker({ set: ['mqtt.limits.packetBytesMax=4Mi', 'tenants.default.packetBytesMax=4Mi'] })
  here = await connectAsync(`mqtt://127.0.0.1:${local.port}`, { protocolVersion: 5 })
  there = await connectAsync(`mqtt://127.0.0.1:${remote.port}`, { protocolVersion: 5 })
  for (const client of [here, there]) client.on('message', (topic, payload) => received.push(`${topic} ${payload}`))
  await here.subscribeAsync(['in/#', '$dead-letter/#'], { qos: 1 })
  await there.subscribeAsync('site/#', { qos: 1 })
})
afterAll(async () => {
  await Promise.all([here, there].map((client) => client?.endAsync(true)))
  await Promise.all([local, remote].map((broker) => broker?.stop()))
})

async function call(path: string, method = 'GET', body?: object): Promise<string> {
  const headers = { authorization: `Bearer ${TOKEN}`, ...(body && { 'content-type': 'application/json' }) }
  const response = await fetch(local.api + path, { method, headers, body: body ? JSON.stringify(body) : null })
  const text = await response.text()
  expect(response.status, text).toBe(200)
  return text
}

const CONNECTORS = '/api/v1/tenants/default/connectors'
const bridge = (rules: object) => ({ type: 'mqtt', url: `mqtt://127.0.0.1:${remote.port}`, ...rules })

async function create(name: string, rules: object): Promise<void> {
  await repeatIfAllowed(() => call(CONNECTORS, 'POST', { name, definition: bridge(rules) }))
  await until(async () => expect(await call(`${CONNECTORS}/${name}`)).toContain('"state":"connected"'))
}

test('the backlog is delivered after its filter was changed, and the command says so', async () => {
  await create('out', { out: [{ filter: 'old/#', remotePrefix: 'site/' }] })
  await call(`${CONNECTORS}/out/pause`, 'POST')
  const expected = Array.from({ length: 20 }, (_, index) => `site/old/t ${index}`)
  for (const index of expected.keys()) await here.publishAsync('old/t', `${index}`, { qos: 1 })
  const input = JSON.stringify(bridge({ out: [{ filter: 'new/#', remotePrefix: 'site/other/' }] }))
  const env = { FLOCKMQ_API_TOKEN: TOKEN }
  const { stderr } = await runCli(['connectors', 'update', 'out', '--api', local.api], { input, env })
  expect(stderr).toContain(
    'warning: A message in the backlog (messages: 20) that matches only a removed mapping is still',
  )
  await call(`${CONNECTORS}/out/resume`, 'POST')
  for (const topic of ['old/t', 'new/t']) await here.publishAsync(topic, 'later', { qos: 1 })
  await until(() => expect(received).toEqual([...expected, 'site/other/new/t later']))
})

test('an inbound message that is too large or over the retained quota is a dead letter, and does not block', async () => {
  received.length = 0
  await create('in', { in: [{ filter: 'in/#' }] })
  await there.publishAsync('in/large', Buffer.alloc(2_000_000), { qos: 1 })
  await there.publishAsync('in/a', 'first', { qos: 1, retain: true })
  await until(() => expect(received).toEqual(['in/a first']))
  await there.publishAsync('in/b', 'second', { qos: 1, retain: true })
  await there.publishAsync('in/c', 'third', { qos: 1 })
  const expected = ['$dead-letter/in second', 'in/a first', 'in/c third']
  await until(() => expect(received.toSorted()).toEqual(expected))
  expect(JSON.parse(await call(`${CONNECTORS}/in`))).toMatchObject({ storedDeadLetters: 2, retries: 0 })
  expect(JSON.parse(await call(`${CONNECTORS}/in/dead-letters`)).deadLetters).toMatchObject([
    { reason: 'unpublishable', message: { topic: 'in/large', bytes: 2_000_000 } },
  ])
  expect(JSON.parse(await call(`${CONNECTORS}/in/dead-letters?after=1`)).deadLetters).toMatchObject([
    { reason: 'unpublishable', message: { topic: 'in/b', retain: true } },
  ])
  await here.publishAsync('in/a', '', { qos: 1, retain: true })
  const retry = async () => JSON.parse(await call(`${CONNECTORS}/in/dead-letters/retry`, 'POST'))
  expect((await until(retry)).warnings.at(-1)).toContain('Some dead letters were kept')
  await until(() => expect(received).toContain('in/b second'))
  expect(JSON.parse(await call(`${CONNECTORS}/in`))).toMatchObject({ storedDeadLetters: 1 })
})

test('a restored backlog is delivered by the rule that an update had removed', async () => {
  received.length = 0
  await create('moved', { out: [{ filter: 'before/#', remotePrefix: 'site/' }] })
  await call(`${CONNECTORS}/moved/pause`, 'POST')
  await here.publishAsync('before/t', 'queued', { qos: 1 })
  const env = { FLOCKMQ_API_TOKEN: TOKEN }
  const cli = async (args: string[], input = '') =>
    expect(await runCli([...args, '--api', local.api], { input, env })).toMatchObject({ code: 0 })
  const directory = mkdtempSync(join(tmpdir(), 'flockmq-connector-backup-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  await cli(['connectors', 'update', 'moved'], JSON.stringify(bridge({ out: [{ filter: 'after/#' }] })))
  await cli(['backup', join(directory, 'backup')])
  await cli(['connectors', 'delete', 'moved', '--yes'])
  await cli(['restore', join(directory, 'backup'), '--on-conflict', 'skip'])
  await call(`${CONNECTORS}/moved/resume`, 'POST')
  await until(() => expect(received).toEqual(['site/before/t queued']))
})
