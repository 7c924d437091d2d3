/** Purged and deleted messages leave the data directories of real nodes. */
import { randomBytes } from 'node:crypto'
import { connectAsync } from 'mqtt'
import { expect, test } from 'vitest'
import { filesWith } from '../../kv/engine/search-files.ts'
import { using } from '../../support/fleet.ts'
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
