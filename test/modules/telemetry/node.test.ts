/** Checks the metrics and `$SYS` topics of a running node against docs/reference/metrics.md. */
import { spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { readdirSync, readFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { text } from 'node:stream/consumers'
import { connectAsync, type MqttClient } from 'mqtt'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { startBroker, TEST_AUTH, type TestBroker } from '../../support/broker.ts'
import { until } from '../../support/wait.ts'
import { pageWithHelp, type Row, SECTIONS, TABLE } from './table.ts'

let broker: TestBroker
let client: MqttClient
/** A fake InfluxDB that receives the node's pushes. */
const influx = createServer(async (request, response) => {
  const lines = await text(request).catch(() => null)
  if (lines === null) return // the stopping node aborted the request
  response.writeHead(204).end()
  influx.emit('lines', lines)
})

beforeAll(async () => {
  influx.listen(0, '127.0.0.1')
  await once(influx, 'listening')
  const sys = ['enabled=true', 'periodSeconds=1', 'tenant=ops'].map((setting) => `mqtt.sys.${setting}`)
  const url = `http://127.0.0.1:${(influx.address() as AddressInfo).port}/write?db=flockmq`
  const push = [`url=${url}`, 'periodSeconds=1'].map((setting) => `metrics.influx.${setting}`)
  broker = await startBroker({ set: [TEST_AUTH, 'node.name=n1', 'tenants.fleet.presence=true', ...sys, ...push] })
  client = await connectAsync(`mqtt://127.0.0.1:${broker.port}`, { clientId: 'stays', clean: false })
})
afterAll(async () => {
  await client?.endAsync()
  await broker?.stop()
  influx.close().closeAllConnections()
})

type Exposed = Omit<Row, 'section'>

const metricsText = async () => (await fetch(`${broker.api}/metrics`)).text()

async function scrape(): Promise<Exposed[]> {
  return (await metricsText()).split('# HELP ').flatMap((part) => {
    const [, name, help, type] = /^(flockmq_\w+) (.*?)\.?\n# TYPE \w+ (\w+)\n/.exec(part) ?? []
    if (name === undefined) return []
    const labels = new Set([...part.matchAll(/[{,](\w+)="/g)].map(([, label]) => label!))
    labels.delete('le')
    return [{ name, type: type!, labels: [...labels], meaning: help! }]
  })
}

test('the reference has every metric, with its type, labels and help text', async () => {
  await client.subscribeAsync('a/#', { qos: 1 })
  await client.publishAsync('a/b', 'x', { qos: 1, retain: true })
  const exposed = await scrape()
  expect(exposed.length).toBeGreaterThan(150)
  expect(exposed.map(({ name }) => name)).toContain('flockmq_tenant_sessions')
  const rows = new Map(TABLE.map(({ name, type, labels }) => [name, { name, type, labels }]))
  for (const { name, type, labels } of exposed) expect(rows.get(name)).toEqual({ name, type, labels })
  // Run this test with `-u` to copy changed help texts into the page.
  const help = new Map(exposed.map(({ name, meaning }) => [name, meaning]))
  await expect(pageWithHelp(help)).toMatchFileSnapshot('../../../docs/reference/metrics.md')

  // Metrics that this node does not export in this configuration must at least appear in the source.
  const files = readdirSync('src', { recursive: true, encoding: 'utf8' }).filter((file) => file.endsWith('.ts'))
  const source = files.map((file) => readFileSync(`src/${file}`, 'utf8')).join('')
  const exported = new Set(exposed.map(({ name }) => name))
  expect([...rows.keys()].filter((name) => !exported.has(name) && !source.includes(`'${name}'`))).toEqual([])
})

test('retained messages are counted by tenant', async () => {
  const owner = await connectAsync(`mqtt://127.0.0.1:${broker.port}`, { username: 'shop/u' })
  for (const topic of ['a', 'b']) await owner.publishAsync(topic, 'x', { qos: 1, retain: true })
  await owner.endAsync()
  expect(await metricsText()).toMatch(/^flockmq_tenant_retain_topics{tenant="shop"} 2$/m)
  expect(await metricsText()).toMatch(/^flockmq_tenant_retain_bytes{tenant="shop"} [1-9]\d+$/m)
})

test('failed logins are counted by tenant, and unknown tenants add no label values', async () => {
  const login = (username: string) => connectAsync(`mqtt://127.0.0.1:${broker.port}`, { username, reconnectPeriod: 0 })
  await (await login('acme/u')).endAsync()
  for (const tenant of ['acme', 'made-up', '(other)']) await expect(login(`${tenant}/bad`)).rejects.toThrow()
  expect((await metricsText()).match(/^flockmq_tenant_auth_failures_total.*/gm)).toEqual([
    'flockmq_tenant_auth_failures_total{tenant="(other)"} 1',
    // "(other)" is no valid tenant name, so that login names no tenant.
    'flockmq_tenant_auth_failures_total{tenant="default"} 1',
    'flockmq_tenant_auth_failures_total{tenant="acme"} 1',
  ])
  expect(await metricsText()).not.toContain('made-up')
})

test('clients are counted by their presence', async () => {
  const login = (clientId: string) => connectAsync(`mqtt://127.0.0.1:${broker.port}`, { username: 'fleet/u', clientId })
  const devices = await Promise.all(['a', 'b', 'c'].map(login))
  await devices[0]!.endAsync()
  await until(async () =>
    expect((await metricsText()).match(/^flockmq_presence_clients.*/gm)).toEqual([
      'flockmq_presence_clients{tenant="fleet",state="online"} 2',
      'flockmq_presence_clients{tenant="fleet",state="offline"} 1',
    ]),
  )
  for (const device of devices) await device.endAsync()
})

test('$SYS counts the subscriptions of clean and persistent sessions, and only persistent sessions expire', async () => {
  const url = `mqtt://127.0.0.1:${broker.port}`
  const operator = await connectAsync(url, { username: 'ops/counts' })
  const values: Record<string, number> = {}
  operator.on('message', (topic, payload) => void (values[topic.slice('$SYS/broker/'.length)] = Number(payload)))
  await operator.subscribeAsync(['$SYS/#', '$share/g/x'])
  const lasting = { protocolVersion: 5, clientId: 'brief', properties: { sessionExpiryInterval: 1 } } as const
  const brief = await connectAsync(url, lasting)
  await brief.subscribeAsync(['y', '$share/g/y'], { qos: 1 })
  // The client `stays` has one subscription.
  await until(() => expect(values).toMatchObject({ 'subscriptions/count': 5, 'shared_subscriptions/count': 2 }))
  await brief.endAsync()
  await until(() => expect(values).toMatchObject({ 'subscriptions/count': 3, 'clients/expired': 1 }))
  expect(values['heap/current']).toBeGreaterThan(1e6)
  expect(values['connections/socket/count']).toBeGreaterThanOrEqual(3)
  await operator.endAsync()
})

const hasPromtool = spawnSync('promtool', ['--version']).status === 0

test.skipIf(!hasPromtool)("promtool finds no fault in a scrape (skipped without Debian's prometheus)", async () => {
  const { status, stdout, stderr } = spawnSync('promtool', ['check', 'metrics'], {
    input: await metricsText(),
    encoding: 'utf8',
  })
  expect({ status, said: stdout + stderr }).toEqual({ status: 0, said: '' })
})

test('every metric is in a section of the reference, and every section has a metric', () => {
  expect([...new Set(TABLE.map(({ section }) => section))].sort()).toEqual([...SECTIONS].sort())
})

test('only clients of the configured tenant receive $SYS topics', async () => {
  const operator = await connectAsync(`mqtt://127.0.0.1:${broker.port}`, { username: 'ops/me' })
  const wanted = new Set(['$SYS/broker/clients/connected 2', '$SYS/broker/nodes/n1/clients/connected 2'])
  const others: string[] = []
  client.on('message', (topic) => void others.push(topic))
  await client.subscribeAsync('$SYS/#')
  await new Promise<void>((resolve) => {
    operator.on('message', (topic, payload) => {
      wanted.delete(`${topic} ${payload}`)
      if (wanted.size === 0) resolve()
    })
    operator.subscribe('$SYS/#')
  })
  // The values are retained. They are stored in the background and expire after 3 s, and a live one may arrive first.
  const late = await connectAsync(`mqtt://127.0.0.1:${broker.port}`, { username: 'ops/late' })
  const retainFlags: boolean[] = []
  late.on('message', (_topic, _payload, { retain }) => void retainFlags.push(retain))
  const subscribeAgain = async () => {
    await late.unsubscribeAsync('$SYS/broker/version')
    await late.subscribeAsync('$SYS/broker/version')
    return retainFlags
  }
  await until(async () => expect(await subscribeAgain()).toContain(true))
  expect(others.filter((topic) => topic.startsWith('$SYS'))).toEqual([])
  for (const one of [operator, late]) await one.endAsync()
})

test("the metrics are pushed to InfluxDB with the node's name", async () => {
  const [lines] = await once(influx, 'lines')
  expect(lines).toMatch(/^flockmq_node_ready,node=n1 value=1 \d{19}$/m)
  expect(lines).toMatch(/^flockmq_mqtt_connections,node=n1 value=\d+ \d{19}$/m)
})
