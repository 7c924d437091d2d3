/** Usage on real nodes, through the API and the CLI. */

import { once } from 'node:events'
import { readdirSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import mqtt from 'mqtt'
import { expect, onTestFinished, test } from 'vitest'
import { backupFormat } from '../../../../src/features/backup/all-stages.ts'
import { decodeRecords } from '../../../../src/features/backup/format/index.ts'
import { decodePage } from '../../../../src/features/backup/pages.ts'
import type { UsageRow } from '../../../../src/features/usage/reader.ts'
import { startBroker } from '../../../support/broker.ts'
import { using } from '../../../support/fleet.ts'
import type { NodeProcess } from '../../../support/node-process.ts'
import { until } from '../../../support/wait.ts'

const set = (...settings: string[]) => settings.flatMap((setting) => ['--set', setting])
const QUICK = set('usage.flushSeconds=1')
/** As an MQTT 5 packet at QoS 0, it has 11 bytes. */
const MESSAGE = { topic: 't', payload: 'hello', qos: 0 }

/** Adds up the days, because a test may run across midnight. */
async function usageOf(node: Pick<NodeProcess, 'call'>, path: string) {
  const { days } = await node.call<{ days: UsageRow[] }>('GET', path)
  const sum = (name: keyof UsageRow) => days.reduce((total, row) => total + Number(row[name]), 0)
  return {
    in: [sum('messagesIn'), sum('bytesIn')],
    out: [sum('messagesOut'), sum('bytesOut')],
    connected: sum('connectedSeconds'),
    stored: days.at(-1)?.storedBytes ?? 0,
  }
}

async function connect(
  node: Pick<NodeProcess, 'mqttPort'>,
  options: mqtt.IClientOptions = {},
): Promise<mqtt.MqttClient> {
  const client = await mqtt.connectAsync(`mqtt://127.0.0.1:${node.mqttPort}`, {
    protocolVersion: 5,
    reconnectPeriod: 0,
    ...options,
  })
  onTestFinished(() => void client.end(true))
  return client.on('error', () => {})
}

test('a node counts traffic of each kind for tenants without a metric label, and hides it after a deletion', () =>
  using(async (fleet) => {
    const node = fleet.add([...QUICK, ...set('metrics.tenantsMax=1', 'usage.retentionDays=400')])
    await node.start()
    await fleet.gatesOpen()
    const hook = createServer((request, response) => request.resume().on('end', () => response.end())).listen(
      0,
      '127.0.0.1',
    )
    onTestFinished(() => void hook.close())
    await once(hook, 'listening')
    const url = `http://127.0.0.1:${(hook.address() as AddressInfo).port}/`
    await node.call('POST', '/tenants/retained/publish', { ...MESSAGE, retain: true })
    await node.call('GET', '/tenants/retained/retained/message?topic=t')
    await node.call('POST', '/tenants/hook/connectors', {
      name: 'h',
      definition: { type: 'http', url, out: [{ filter: 't' }] },
    })
    await node.call('POST', '/tenants/hook/publish', { ...MESSAGE, qos: 1 })
    await node.call('POST', '/tenants/stream/streams', { name: 's', filters: ['t'] })
    await node.call('POST', '/tenants/stream/publish', { ...MESSAGE, qos: 1 })
    await node.call('GET', '/tenants/stream/streams/s/messages')
    await node.call('POST', '/tenants/delayed/publish', { ...MESSAGE, topic: '$delayed/3600/t', qos: 1 })
    const client = await connect(node)
    await client.subscribeAsync('t', { qos: 1 })
    for (const qos of [0, 0, 1] as const) await client.publishAsync('t', 'hello', { qos })

    const some = expect.toSatisfy((value: number) => value > 0)
    const expected = {
      retained: { in: [1, 11], out: [1, 11], stored: some },
      hook: { in: [1, 13], out: [1, 13], stored: 0 },
      stream: { in: [1, 13], out: [1, 13], stored: some },
      delayed: { in: [1, some], out: [0, 0], stored: some },
      default: { in: [3, 35], out: [3, 35], connected: some },
    }
    for (const [tenant, usage] of Object.entries(expected))
      await until(async () => expect(await usageOf(node, `/tenants/${tenant}/usage`), tenant).toMatchObject(usage))
    expect((await node.metrics()).match(/(?<=^flockmq_tenant_connections\{tenant=")[^"]+/gm)).toEqual([
      'retained',
      '(other)',
    ])

    const hasUsage = async (query: string) => {
      const { block } = decodePage(
        Buffer.from(await (await node.fetch('GET', `/api/v1/tenants/hook/backup/pages${query}`)).arrayBuffer()),
      )
      return decodeRecords(backupFormat(), block).some(({ type }) => type === 'usage')
    }
    // Released commands do not request usage, and cannot read it.
    expect([await hasUsage(''), await hasUsage('?usage=true')]).toEqual([false, true])
    await until(async () =>
      expect((await node.run('status', '--json')).stdout).toContain('usage.retentionDays is 400, from the file'),
    )

    await node.call('POST', '/tenants/retained/publish', MESSAGE)
    await node.call('DELETE', '/tenants/retained')
    await until(async () =>
      expect(await node.call('GET', '/tenants/retained/state')).toMatchObject({ state: 'active' }),
    )
    await node.call('POST', '/tenants/retained/publish', MESSAGE)
    await until(async () => expect((await usageOf(node, '/usage?tenant=retained')).in).toEqual([3, 33]))
    expect(await usageOf(node, '/tenants/retained/usage')).toMatchObject({ in: [1, 11], out: [0, 0], stored: 0 })
    expect((await node.run('usage', '--csv')).stdout).toMatch(/^tenant,day,messagesIn,.*\nretained,[\d,-]+T[\d:.]+Z\n/s)
  }))

test('SSE, HTTP devices and requests count each message once, and a response without a body counts nothing', async () => {
  const node = await startBroker({
    set: ['usage.flushSeconds=1', 'mqtt.listeners.devices.type=http', 'mqtt.listeners.devices.port=0'],
  })
  onTestFinished(() => node.stop())
  const call = async <Result>(method: string, path: string, body?: unknown) => {
    const headers = { 'content-type': 'application/json' }
    return (await fetch(`${node.api}/api/v1${path}`, { method, headers, body: JSON.stringify(body) })).json() as Result
  }
  await until(async () => (await fetch(`${node.api}/readyz`)).ok)

  const port = node.listeners
    .find(({ name }) => name === 'devices')!
    .address.split(':')
    .at(-1)
  await fetch(`http://127.0.0.1:${port}/t?retain`, { method: 'POST', body: Buffer.from('hello') })
  const reads: [RequestInit, number][] = [
    [{}, 200],
    [{ method: 'HEAD' }, 200],
    [{ headers: { 'if-none-match': '*' } }, 304],
    [{ headers: { range: 'bytes=0-1' } }, 206],
  ]
  for (const [read, status] of reads) expect((await fetch(`http://127.0.0.1:${port}/t`, read)).status).toBe(status)

  await call('POST', '/tenants/sse/publish', { ...MESSAGE, qos: 1, retain: true })
  let events = ''
  for await (const chunk of (await fetch(`${node.api}/api/v1/tenants/sse/messages?filter=t&retained=true`)).body!) {
    events += Buffer.from(chunk)
    if (events.includes('hello')) break
  }

  const device = await connect({ mqttPort: node.port }, { username: 'request/device' })
  await device.on('message', () => device.publish('r', 'hello')).subscribeAsync('t')
  await call('POST', '/tenants/request/request', { ...MESSAGE, replyTopic: 'r' })

  const expected = {
    default: { in: [1, 13], out: [2, 13 + 10] },
    sse: { in: [1, 13], out: [1, 13] },
    // The command's expiry takes 5 bytes.
    request: { in: [2, 16 + 11], out: [2, 16 + 11] },
  }
  for (const [tenant, usage] of Object.entries(expected))
    await until(async () => expect(await usageOf({ call }, `/tenants/${tenant}/usage`), tenant).toMatchObject(usage))
})

test('usage survives a stop of all nodes and their workers, and is restored once', { tags: 'long' }, () =>
  using(async (fleet) => {
    const nodes = await fleet.addPeers(3, (at) => ({
      workers: at === 0 ? 2 : 1,
      engine: at === 1 ? 'lmdb' : 'rocksdb',
    }))
    const first = nodes[0]!
    await fleet.startAll()
    await fleet.replicated(3)
    await fleet.gatesOpen()
    const offline = await connect(first, {
      clientId: 'offline',
      clean: false,
      properties: { sessionExpiryInterval: 3_600 },
    })
    await offline.subscribeAsync('t', { qos: 1 })
    await offline.endAsync()
    for (const node of [first, first, ...nodes]) await (await connect(node)).publishAsync('t', 'hello', { qos: 1 })
    for (const node of nodes.toReversed()) await node.stop()
    await fleet.startAll()
    const usage = await until(async () => {
      // If a flush preceded the stop, the messages are complete, but the last connected time is still in these files.
      for (const { data } of nodes) expect(readdirSync(data, { recursive: true }).join()).not.toContain('usage.json')
      const queued = await Promise.all(
        nodes.map((node) => node.metric('flockmq_tenant_queued_bytes', 'tenant="default"')),
      )
      const found = await usageOf(first, '/usage')
      expect(found).toMatchObject({ in: [5, 65], stored: Math.max(1, ...queued) })
      return found
    })
    expect((await first.run('usage')).stdout).toMatch(/^TENANT +DAY.*\ndefault /)
    const file = join(fleet.directory, 'usage.backup')
    await first.runUntilOk('backup', file)
    await fleet.kill()
    await using(async (other) => {
      const target = other.add(QUICK)
      await target.start()
      for (let count = 0; count < 2; count++) {
        expect(await target.run('restore', file)).toMatchObject({ code: 0 })
        expect(await usageOf(target, '/usage')).toEqual(usage)
      }
    })
  }),
)
