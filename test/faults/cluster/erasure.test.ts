/** Purged and deleted messages leave the data directories of real nodes. */
import { randomBytes } from 'node:crypto'
import { connectAsync, type IClientOptions } from 'mqtt'
import { expect, test } from 'vitest'
import { filesWith } from '../../modules/kv/engine/search-files.ts'
import { type Fleet, using } from '../../support/fleet.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { until } from '../../support/wait.ts'

const STREAMS = '/api/v1/tenants/default/streams'

/** Compression leaves random bytes as they are, except that a payload's first or last ones can extend a repeated sequence. */
const holds = ({ data }: NodeProcess, payload: Buffer) => filesWith(data, payload.subarray(240, 272)).length > 0

async function call(node: NodeProcess, method: string, path: string, body?: object): Promise<unknown> {
  const init = body && { headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) }
  const response = await fetch(`${node.api}${STREAMS}${path}`, { method, ...init })
  const text = await response.text()
  expect(response.ok, text).toBe(true)
  return text === '' ? null : JSON.parse(text)
}

test('one purged message and a deleted stream leave every node, also one that is killed at once', async () => {
  await using(async (fleet) => {
    const nodes = await fleet.star(3, ['--set', 'store.engine=rocksdb'])
    const [first, , last] = nodes as [NodeProcess, NodeProcess, NodeProcess]
    await fleet.replicated(3)
    await fleet.gatesOpen()
    for (const name of ['a', 'b']) await call(first, 'POST', '', { name, filters: [`${name}/#`] })
    await until('three voters', async () => (await first.metric('flockmq_range_voters', '"stream-1"')) === 3)
    const payloads = { 'a/kept': randomBytes(512), 'a/purged': randomBytes(512), 'b/deleted': randomBytes(512) }
    const port = first.listener('tcp').split(':').at(-1)
    const client = await connectAsync(`mqtt://127.0.0.1:${port}`, { reconnectPeriod: 0 })
    for (const [topic, payload] of Object.entries(payloads)) await client.publishAsync(topic, payload, { qos: 1 })
    await client.endAsync()
    const found = () =>
      nodes.map((node) => Object.entries(payloads).flatMap(([topic, bytes]) => (holds(node, bytes) ? [topic] : [])))
    // A search reads hundreds of megabytes and competes with the nodes for CPU, so a poll ends at its first match.
    const isStored = (payload: Buffer) => nodes.some((node) => holds(node, payload))
    await until(async () => expect(await found()).toEqual(nodes.map(() => Object.keys(payloads))))

    expect(await call(first, 'DELETE', '/a/messages?filter=a/purged')).toMatchObject({ purged: 1 })
    await last.kill()
    await last.start()
    await until(async () => expect(await isStored(payloads['a/purged'])).toBe(false))
    expect(found()).toEqual(nodes.map(() => ['a/kept', 'b/deleted']))

    await call(first, 'DELETE', '/b')
    await until(async () => expect(await isStored(payloads['b/deleted'])).toBe(false))
    expect(found()).toEqual(nodes.map(() => ['a/kept']))
    expect(await call(last, 'GET', '/a/messages')).toMatchObject({ messages: [{ topic: 'a/kept' }] })
  })
}, 900_000)

/** Stores a payload in each place where a tenant can have one, and returns them by place. */
async function fillTenant(node: NodeProcess, tenant: string): Promise<Record<string, Buffer>> {
  const topics = ['delivered', 'queued', 'fan-out', 'job', 'recorded', '$delayed/3000/later']
  const payloads = Object.fromEntries(
    [...topics, 'replaced', 'retained', 'will'].map((name) => [name, randomBytes(512)]),
  )
  const connect = (clientId: string, options: IClientOptions = {}) =>
    connectAsync(`mqtt://127.0.0.1:${node.port('tcp')}`, {
      clientId,
      username: `${tenant}/u`,
      protocolVersion: 5,
      clean: false,
      properties: { sessionExpiryInterval: 3_600 },
      reconnectPeriod: 0,
      ...options,
    })
  await node.call('POST', `/tenants/${tenant}/streams`, { name: 's', filters: ['recorded'] })
  for (let i = 0; i < 10; i++) {
    const offline = await connect(`offline${i}`)
    await offline.subscribeAsync(i === 0 ? ['queued', '$share/g/job'] : 'fan-out', { qos: 1 })
    await offline.endAsync()
  }
  const will = { topic: 'will', payload: payloads.will!, properties: { willDelayInterval: 3_000 } }
  const client = await connect('sender', { will })
  await client.subscribeAsync('delivered', { qos: 1 })
  for (const topic of topics) await client.publishAsync(topic, payloads[topic]!, { qos: 1 })
  for (const payload of [payloads.replaced!, payloads.retained!])
    await client.publishAsync('state', payload, { qos: 1, retain: true })
  await client.endAsync(true)
  return payloads
}

test.concurrent.for(['rocksdb', 'lmdb'])(
  'a deleted tenant leaves every node on %s, also one that was down',
  { timeout: 900_000 },
  async (engine, { expect }) => {
    const run = async (fleet: Fleet) => {
      const nodes = await fleet.star(3)
      const [first, second, last] = nodes as [NodeProcess, NodeProcess, NodeProcess]
      await fleet.replicated(3)
      await fleet.gatesOpen()
      const { delivered: _, replaced: __, ...kept } = await fillTenant(first, 'acme-2')
      for (const range of ['"stream-1"', '"delayed-1"'])
        await until('three voters', async () => (await first.metric('flockmq_range_voters', range)) === 3)
      const deleted = await fillTenant(first, 'acme')
      const found = (node: NodeProcess, payloads: Record<string, Buffer>) =>
        Object.keys(payloads).filter((name) => holds(node, payloads[name]!))
      const erased = (node: NodeProcess) =>
        until(() => expect(Object.keys(deleted).find((name) => holds(node, deleted[name]!))).toBeUndefined())
      for (const node of nodes) await until(async () => expect(found(node, deleted)).toEqual(Object.keys(deleted)))

      await last.kill()
      await until(async () => void (await first.call('DELETE', '/tenants/acme')))
      await erased(first)
      await erased(second)
      // The logs are compacted by now, so this node gets snapshots and never applies the deletion.
      await last.start()
      await erased(last)

      expect(await last.get('/api/v1/tenants/acme/deletion')).toMatchObject({ progress: null })
      for (const node of nodes) expect(found(node, kept)).toEqual(Object.keys(kept))
    }
    await using(run, { engine })
  },
)
