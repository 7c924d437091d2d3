import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { text } from 'node:stream/consumers'
import { expect, onTestFinished, test } from 'vitest'
import { apiList, apiPages } from '../../../src/command/pages.ts'

const NAMES = ['a', 'b', 'c', 'd', 'e']
const FIRST = { to: 'list streams', query: { limit: 2 } }

/** Starts a node that lists `NAMES`, and records each request's body or query. */
async function startNode() {
  const requests: string[] = []
  const server = createServer(async (request, response) => {
    const query = new URL(request.url!, 'http://127.0.0.1').searchParams
    const body = await text(request)
    requests.push(body || String(query))
    const { after = '', limit = NAMES.length } = body ? { limit: 2, ...JSON.parse(body) } : Object.fromEntries(query)
    const streams = NAMES.filter((name) => name > after).slice(0, Number(limit))
    response.end(JSON.stringify({ streams, next: streams.includes('e') ? null : streams.at(-1) }))
  }).listen(0, '127.0.0.1')
  onTestFinished(() => void server.close())
  await once(server, 'listening')
  return { flags: { api: `http://127.0.0.1:${(server.address() as AddressInfo).port}` }, requests }
}

test('a list follows the cursor to its end', async () => {
  const { flags, requests } = await startNode()
  expect(await apiList(flags, 'GET /streams', FIRST, { items: 'streams' })).toMatchObject({ items: NAMES, next: null })
  expect(requests).toEqual(['limit=2', 'limit=2&after=b', 'limit=2&after=d'])
})

test('a limited list asks for no more than it needs', async () => {
  const { flags, requests } = await startNode()
  const list = await apiList(flags, 'GET /streams', FIRST, { items: 'streams', itemsMax: 3 })
  expect(list).toMatchObject({ items: ['a', 'b', 'c'], next: 'c' })
  expect(requests).toEqual(['limit=2', 'limit=1&after=b'])
})

test('a page is fetched only when it is asked for, and a request with a body has the cursor there', async () => {
  const { flags, requests } = await startNode()
  const first = { to: 'expire sessions', params: { tenant: 'acme' }, body: { idleSeconds: 1 } }
  for await (const { next } of apiPages(flags, 'POST /tenants/{tenant}/sessions/expire', first)) if (next === 'd') break
  expect(requests).toEqual(['{"idleSeconds":1}', '{"idleSeconds":1,"after":"b"}'])
})
